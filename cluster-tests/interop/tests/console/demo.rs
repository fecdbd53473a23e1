//! An end-to-end browser test of `curfew demo`. Skipped if `chromium` or `chromedriver` is not
//! installed.
//!
//! 1. The first click logs out both devices. An ordinary JWT library still accepts the JWT, and a
//!    countdown shows for how long.
//! 2. The user kills the leader, logs in and out, and restarts the node. The logout latency appears
//!    before that node's lease expires.
//! 3. A second tab shows the same state, and repeats step 2 with a partition.
//! 4. The page reports when two nodes are down. No session is lost.
//! 5. The page shows an example from the manual. Its API key opens the console and revokes a
//!    session.
//! 6. Ctrl-C leaves no process and no file behind, and the page says that the demo has ended.

use cluster_tests::browser::Browser;
use cluster_tests::browser::demo::{DemoPage, DemoProcess};
use cluster_tests::browser::looks::{self, Looks};
use cluster_tests::browser::pictures;
use cluster_tests::facts::wait_for;
use serde_json::{Value, json};

/// Sets `sawFigureFirst` if the latency appears while confirmation is still pending.
const WATCH_FIGURE: &str = "const measure = document.getElementById('measure');
    window.sawFigureFirst = false;
    new MutationObserver(() => (sawFigureFirst ||= /Rejected after.*still waiting/s.test(measure.textContent)))
        .observe(measure, { childList: true, subtree: true })";

#[test]
fn demo_tells_its_story_on_one_page() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(why) => return test_support::skip(&why),
    };
    let (page, looks) = (DemoPage(&browser), Looks::load());
    let (demo, [first, second]) = DemoProcess::start();
    browser.go(&first);
    page.offers("Log out everywhere");
    page.is_on_one_screen("at the start");
    looks.check(&browser, "the demo at the start");
    first_click(page);

    page.takes_step("Kill the leader");
    let killed = logs_in_and_out(page, "Down");
    page.takes_step(&format!("Start node {killed} again"));
    page.offers("Pull the leader’s cable");

    browser.opens_window();
    browser.go(&second);
    page.offers("Pull the leader’s cable");
    page.shows("#measure", "with one node down");
    // Tab past the header link.
    browser.presses("\t\t");
    page.takes_step("Pull the leader’s cable");
    let cut = logs_in_and_out(page, "Stale");
    page.is_on_one_screen("with a node that is cut off");
    looks.check(&browser, "the demo with a node that is cut off");
    page.takes_step(&format!("Plug node {cut} in again"));
    page.takes_step("Use it in your application");
    assert_eq!(browser.run("return document.activeElement.id"), "next");

    two_nodes_fail(page);
    programs_are_those_of_the_document(page);
    key_opens_the_console(page);
    assert_eq!(browser.foreign(), json!([]));
    // The demo returns 503 for a login or logout that coincides with an election.
    let mut complaints = browser.complaints();
    complaints.retain(|line| !(line.contains("/devices/") && line.contains("status of 503")));
    assert_eq!(complaints, Vec::<String>::new());
    demo.interrupt();
    browser.sees("The demo has ended.");
}

fn first_click(page: DemoPage<'_>) {
    both_devices_show(page, "200 accepted");
    page.shows("#ordinary", "Accepts the phone’s JWT");
    page.clicks_step("Log out everywhere");
    both_devices_show(page, "401 revoked");
    page.shows(
        "#measure",
        "Measured on both devices, with all three nodes.",
    );
    page.shows("#measure .note", " after ");
    shows_the_measured_figure(page);

    page.shows("#ordinary", "Still accepts for");
    let left = page.scenario()["ordinary"]["seconds_left"]
        .as_u64()
        .expect("the library accepts");
    assert!((140..=300).contains(&left), "{left}");
    let shown = page.shows("#ordinary .number", ":");
    wait_for("the countdown", || {
        (page.shows("#ordinary .number", ":") < shown).then_some(())
    });
    pictures::save(page.0, (1280, 800), "demo");
}

/// Checks that login and logout work without the failed leader, and returns its ID.
fn logs_in_and_out(page: DemoPage<'_>, state: &str) -> u64 {
    let gone = node_id(page, ":is([data-state=dead], [data-state=cut])");
    page.completes_step("Log in again");
    both_devices_show(page, "200 accepted");
    assert_ne!(node_id(page, ":has(.leader:not([hidden]))"), gone);
    let _ = page.0.run(WATCH_FIGURE);
    page.completes_step("Log out everywhere");
    both_devices_show(page, "401 revoked");
    page.shows("#measure .note", &format!("Node {gone} was silent."));
    assert_eq!(page.0.run("return sawFigureFirst"), true);
    shows_the_measured_figure(page);
    page.shows(&format!("#nodes li:nth-child({gone})"), state);
    page.shows("#verdict", "2 of 3 nodes are healthy.");
    gone
}

fn two_nodes_fail(page: DemoPage<'_>) {
    for device in ["laptop", "phone"] {
        page.presses(&format!("#{device} button"), "Log in");
        page.shows(&format!("#{device}"), "200 accepted");
    }
    page.presses("[aria-label='Kill: node 1']", "Kill");
    page.presses("[aria-label='Pull cable: node 2']", "Pull cable");
    page.shows("#story", "Two nodes are unavailable");
    both_devices_show(page, "503 stale");
    page.shows("#nodes li:nth-child(3)", "Not ready");
    page.is_on_one_screen("with two nodes gone");
    looks::fits(page.0, "the demo with two nodes gone");
    page.presses("#go", "Start node 1 again");
    both_devices_show(page, "200 accepted");
    page.presses("[aria-label='Plug in: node 2']", "Plug in");
    page.shows("#verdict", "3 of 3 nodes are healthy.");
}

fn programs_are_those_of_the_document(page: DemoPage<'_>) {
    let document = concat!(
        include_str!("../../../../docs/use/node.md"),
        include_str!("../../../../docs/use/python.md")
    );
    for (framework, import) in [("Express", "curfew/express"), ("Flask", "curfew.flask")] {
        page.0.clicks(framework);
        let program = page.shows("#program", import);
        assert!(
            document.contains(&format!("\n{}\n```", program.trim_end())),
            "{program}"
        );
    }
}

fn key_opens_the_console(page: DemoPage<'_>) {
    let text = |script| page.0.run(script).as_str().expect("a text").to_owned();
    let key = text("return document.getElementById('key').value");
    let console = text("return document.getElementById('console').href");
    let admin = console
        .strip_suffix("/console")
        .expect("the link has nothing else");
    let config = ureq::Agent::config_builder().proxy(None);
    let (agent, bearer) = (config.build().new_agent(), format!("Bearer {key}"));
    agent.get(&console).call().expect("the console loads");
    let request = agent
        .post(format!("{console}/session"))
        .header("Origin", admin);
    request
        .header("Authorization", &bearer)
        .send_empty()
        .expect("the key signs in");
    let rotated = agent
        .post(format!("{admin}/admin/v1/keys/rotate"))
        .header("Authorization", &bearer)
        .send_empty();
    assert!(
        matches!(rotated, Err(ureq::Error::StatusCode(403))),
        "{rotated:?}"
    );

    let request = agent
        .get(format!("{admin}/v1/users/ada/sessions"))
        .header("Authorization", &bearer);
    let list: Value = request
        .call()
        .expect("the key reads")
        .body_mut()
        .read_json()
        .expect("JSON");
    let sessions = list["sessions"].as_array().expect("a list");
    let session_of = |name: &str| {
        let found = sessions
            .iter()
            .find(|it| it["attributes"]["device_name"] == name && it["status"] == "active");
        found.unwrap_or_else(|| panic!("no session of {name} in {list}"))
    };
    assert_eq!(
        session_of("MacBook Air")["attributes"]["ip_address"],
        "203.0.113.69"
    );
    let phone = session_of("iPhone");
    assert!(
        phone["attributes"]["user_agent"]
            .to_string()
            .contains("iPhone OS")
    );
    let request = agent
        .post(format!("{admin}/v1/sessions/revoke"))
        .header("Authorization", &bearer);
    request
        .send_json(json!({"session_id": phone["session_id"]}))
        .expect("the key ends a session");
    page.shows("#phone", "401 revoked");
    page.shows("#laptop", "200 accepted");
}

fn shows_the_measured_figure(page: DemoPage<'_>) {
    let measured = page.scenario()["logouts"]["last"]["ms"]
        .as_f64()
        .expect("a figure");
    let shown: f64 = page
        .shows("#measure .number", "")
        .parse()
        .expect("a number");
    assert!(
        measured > 0.0 && (shown - measured).abs() <= 0.5,
        "{shown}, {measured}"
    );
}

fn both_devices_show(page: DemoPage<'_>, answer: &str) {
    page.shows("#laptop", answer);
    page.shows("#phone", answer);
}

/// Returns the ID of the node whose list item matches `selector`.
fn node_id(page: DemoPage<'_>, selector: &str) -> u64 {
    let name = page.shows(&format!("#nodes li{selector} h3"), "Node");
    name.trim_start_matches("Node ")
        .parse()
        .expect("the id of a node")
}
