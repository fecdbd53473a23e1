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
use cluster_tests::browser::accessibility::{self, PageChecker};
use cluster_tests::browser::demo::{DemoPage, DemoProcess};
use cluster_tests::browser::screenshots;
use cluster_tests::conditions::wait_for;
use serde_json::{Value, json};

/// Sets `sawFigureFirst` if the latency appears while confirmation is still pending.
const WATCH_LATENCY_SCRIPT: &str = "const measure = document.getElementById('measure');
    window.sawFigureFirst = false;
    new MutationObserver(() => (sawFigureFirst ||= /Rejected after.*still waiting/s.test(measure.textContent)))
        .observe(measure, { childList: true, subtree: true })";

#[test]
fn demo_works_end_to_end() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let page = DemoPage(&browser);
    let checker = PageChecker::load();
    let (demo, [first_url, second_url]) = DemoProcess::start();
    browser.navigate(&first_url);
    page.wait_for_step("Log out everywhere");
    page.assert_fits_screen("at the start");
    checker.check(&browser, "the demo at the start");
    check_first_logout(page);

    page.run_step("Kill the leader");
    let killed = check_login_after_failover(page, "Down");
    page.run_step(&format!("Start node {killed} again"));
    page.wait_for_step("Pull the leader’s cable");

    browser.open_window();
    browser.navigate(&second_url);
    page.wait_for_step("Pull the leader’s cable");
    page.wait_for_text("#measure", "with one node down");
    // Tab past the header link.
    browser.send_keys("\t\t");
    page.run_step("Pull the leader’s cable");
    let partitioned = check_login_after_failover(page, "Stale");
    page.assert_fits_screen("with a partitioned node");
    checker.check(&browser, "the demo with a partitioned node");
    page.run_step(&format!("Plug node {partitioned} in again"));
    page.run_step("Use it in your application");
    assert_eq!(browser.run("return document.activeElement.id"), "next");

    check_quorum_loss(page);
    check_examples_match_manual(page);
    check_console_api_key(page);
    assert_eq!(browser.cross_origin_requests(), json!([]));
    // The demo returns 503 for a login or logout that coincides with an election.
    let mut errors = browser.console_errors();
    errors.retain(|line| !(line.contains("/devices/") && line.contains("status of 503")));
    assert_eq!(errors, Vec::<String>::new());
    demo.interrupt();
    browser.wait_for_text("The demo has ended.");
}

fn check_first_logout(page: DemoPage<'_>) {
    wait_for_device_status(page, "200 accepted");
    page.wait_for_text("#ordinary", "Accepts the phone’s JWT");
    page.click_step("Log out everywhere");
    wait_for_device_status(page, "401 revoked");
    page.wait_for_text(
        "#measure",
        "Measured on both devices, with all three nodes.",
    );
    page.wait_for_text("#measure .note", " after ");
    check_displayed_latency(page);

    page.wait_for_text("#ordinary", "Still accepts for");
    let seconds_left = page.scenario()["ordinary"]["seconds_left"]
        .as_u64()
        .expect("the library accepts");
    assert!((140..=300).contains(&seconds_left), "{seconds_left}");
    let displayed = page.wait_for_text("#ordinary .number", ":");
    wait_for("the countdown", || {
        (page.wait_for_text("#ordinary .number", ":") < displayed).then_some(())
    });
    screenshots::save(page.0, (1280, 800), "demo");
}

/// Checks that login and logout work without the failed leader, and returns its ID.
fn check_login_after_failover(page: DemoPage<'_>, state: &str) -> u64 {
    let failed_node = node_id(page, ":is([data-state=dead], [data-state=cut])");
    page.complete_step("Log in again");
    wait_for_device_status(page, "200 accepted");
    assert_ne!(node_id(page, ":has(.leader:not([hidden]))"), failed_node);
    let _ = page.0.run(WATCH_LATENCY_SCRIPT);
    page.complete_step("Log out everywhere");
    wait_for_device_status(page, "401 revoked");
    page.wait_for_text("#measure .note", &format!("Node {failed_node} was silent."));
    assert_eq!(page.0.run("return sawFigureFirst"), true);
    check_displayed_latency(page);
    page.wait_for_text(&format!("#nodes li:nth-child({failed_node})"), state);
    page.wait_for_text("#verdict", "2 of 3 nodes are healthy.");
    failed_node
}

fn check_quorum_loss(page: DemoPage<'_>) {
    for device in ["laptop", "phone"] {
        page.press_button(&format!("#{device} button"), "Log in");
        page.wait_for_text(&format!("#{device}"), "200 accepted");
    }
    page.press_button("[aria-label='Kill: node 1']", "Kill");
    page.press_button("[aria-label='Pull cable: node 2']", "Pull cable");
    page.wait_for_text("#story", "Two nodes are unavailable");
    wait_for_device_status(page, "503 stale");
    page.wait_for_text("#nodes li:nth-child(3)", "Not ready");
    page.assert_fits_screen("with two nodes gone");
    accessibility::check_layout(page.0, "the demo with two nodes gone");
    page.press_button("#go", "Start node 1 again");
    wait_for_device_status(page, "200 accepted");
    page.press_button("[aria-label='Plug in: node 2']", "Plug in");
    page.wait_for_text("#verdict", "3 of 3 nodes are healthy.");
}

fn check_examples_match_manual(page: DemoPage<'_>) {
    let document = concat!(
        include_str!("../../../../docs/use/node.md"),
        include_str!("../../../../docs/use/python.md")
    );
    for (framework, import) in [("Express", "curfew/express"), ("Flask", "curfew.flask")] {
        page.0.click(framework);
        let program = page.wait_for_text("#program", import);
        assert!(
            document.contains(&format!("\n{}\n```", program.trim_end())),
            "{program}"
        );
    }
}

fn check_console_api_key(page: DemoPage<'_>) {
    let text = |script| page.0.run(script).as_str().expect("a string").to_owned();
    let key = text("return document.getElementById('key').value");
    let console = text("return document.getElementById('console').href");
    let admin = console
        .strip_suffix("/console")
        .expect("the link ends with /console");
    let config = ureq::Agent::config_builder().proxy(None);
    let agent = config.build().new_agent();
    let bearer = format!("Bearer {key}");
    agent.get(&console).call().expect("the console loads");
    let request = agent
        .post(format!("{console}/session"))
        .header("Origin", admin);
    request
        .header("Authorization", &bearer)
        .send_empty()
        .expect("the key signs in");
    let rotation = agent
        .post(format!("{admin}/admin/v1/keys/rotate"))
        .header("Authorization", &bearer)
        .send_empty();
    assert!(
        matches!(rotation, Err(ureq::Error::StatusCode(403))),
        "{rotation:?}"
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
    let find_session = |name: &str| {
        let session = sessions.iter().find(|session| {
            session["attributes"]["device_name"] == name && session["status"] == "active"
        });
        session.unwrap_or_else(|| panic!("no session of {name} in {list}"))
    };
    assert_eq!(
        find_session("MacBook Air")["attributes"]["ip_address"],
        "203.0.113.69"
    );
    let phone = find_session("iPhone");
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
        .expect("the key revokes a session");
    page.wait_for_text("#phone", "401 revoked");
    page.wait_for_text("#laptop", "200 accepted");
}

fn check_displayed_latency(page: DemoPage<'_>) {
    let measured = page.scenario()["logouts"]["last"]["ms"]
        .as_f64()
        .expect("a number");
    let displayed: f64 = page
        .wait_for_text("#measure .number", "")
        .parse()
        .expect("a number");
    assert!(
        measured > 0.0 && (displayed - measured).abs() <= 0.5,
        "{displayed}, {measured}"
    );
}

fn wait_for_device_status(page: DemoPage<'_>, status: &str) {
    page.wait_for_text("#laptop", status);
    page.wait_for_text("#phone", status);
}

/// Returns the ID of the node whose list item matches `selector`.
fn node_id(page: DemoPage<'_>, selector: &str) -> u64 {
    let name = page.wait_for_text(&format!("#nodes li{selector} h3"), "Node");
    name.trim_start_matches("Node ")
        .parse()
        .expect("the id of a node")
}
