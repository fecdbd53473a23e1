//! The console in a real browser. Skipped if `chromium` or `chromedriver` is not installed.
//!
//! 1. A wrong API key is rejected. The root key opens the overview of node 1.
//! 2. HTML in a user ID is escaped. Long IDs and user agents fit every screen.
//! 3. Every view opens and passes the accessibility checks.
//! 4. A laptop is stolen. The operator revokes its session with the keyboard alone, and gets a
//!    receipt.
//! 5. The receipt's link opens on node 2, in another window. That console revokes the user's other
//!    sessions, and they disappear from the first window without reloading.
//! 6. A follower is killed. The page reports the failure and its impact within 2 seconds.
//! 7. The audit log contains none of the console's reads. The browser reported no page errors, and
//!    the page contacted no other host.
//! 8. Node 1 is killed. The page reports the lost connection, and recovers after a restart.
//! 9. The console's session is revoked, and the page asks for a new sign-in.

use super::console::{ENTER, TAB, close, has_dialog, sign_in, view};
use cluster_tests::acking::AckingSubscriber;
use cluster_tests::browser::Browser;
use cluster_tests::browser::looks::Looks;
use cluster_tests::browser::pictures;
use cluster_tests::client::{ReadLevel, RecordingClient, StartedSession, WriteOutcome};
use cluster_tests::clock::park;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::wait_until;
use cluster_tests::lateness::Lateness;
use serde_json::{Value, json};
use std::time::Duration;
use test_support::DEADLINE;

const HTML: &str = "<img src=x onerror=document.title='owned'>";

const MAC: &str = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/537.36 \
                   (KHTML, like Gecko) Chrome/131.0.0.0 Safari/537.36";
const IPHONE: &str = "Mozilla/5.0 (iPhone; CPU iPhone OS 18_1 like Mac OS X) AppleWebKit/605.1.15 \
                      (KHTML, like Gecko) Version/18.1 Mobile/15E148 Safari/604.1";
const WINDOWS: &str =
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64; rv:133.0) Gecko/20100101 Firefox/133.0";

const PICTURE: (u32, u32) = (1280, 800);

/// How soon the page must report a killed node.
const MARKED_WITHIN: Duration = Duration::from_secs(2);
/// The number of thread handoffs between the kill and the page update. Each may have to wait for a
/// CPU.
const HAND_OVERS: u32 = 10;
/// Measures the time until the page reports an unresponsive node.
const MEASURE: &str = "const began = performance.now();
    window.marked = new Promise((resolve) => new MutationObserver((_, observer) => {
      if (!document.body.textContent.includes('not responding')) return;
      observer.disconnect();
      resolve(Math.round(performance.now() - began));
    }).observe(document.body, { childList: true, characterData: true, subtree: true }))";

/// Starts a session with the given device attributes.
#[track_caller]
fn log_in(client: &RecordingClient, user: &str, attributes: &Value) -> StartedSession {
    let body = json!({"attributes": attributes, "factors": [{"method": "pwd"}, {"method": "otp"}]});
    wait_until("an acknowledged start", || {
        match client.start_with(1, user, body.clone()) {
            WriteOutcome::Done(session) => Ok(session),
            other => Err(format!("{other:?}")),
        }
    })
}

/// Presses Tab until the focus is on the control with this name.
#[track_caller]
fn tab_to(browser: &Browser, name: &str) {
    let focused = "return document.activeElement.ariaLabel ?? document.activeElement.innerText";
    let is_reached = (0..20).any(|_| {
        browser.presses(TAB);
        browser.run(focused) == json!(name)
    });
    assert!(is_reached, "Tab does not reach {name}");
}

#[test]
fn console_shows_and_ends_sessions() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(why) => return test_support::skip(&why),
    };
    let looks = Looks::load();
    let cluster = TestCluster::formed_as(
        ClusterPlan::new("tour", 3).settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS),
    );
    let client = cluster.client("test");

    browser.go(&format!("http://{}/console", cluster.admin(1)));
    browser.sees("Sign in");
    looks.check(&browser, "the sign-in");
    let wrong = "a-wrong-root-key-of-32-characters-or-more";
    sign_in(&browser, wrong, "curfew api-keys reset-root");
    let refused = browser.complaints();
    assert!(
        refused.iter().all(|line| line.contains("/console/session")),
        "only refusals are reported: {refused:?}"
    );
    sign_in(
        &browser,
        cluster.root_key(),
        "Healthy: 3 of 3 nodes, 1 may fail",
    );
    browser.sees("Connected to node 1");

    shows_odd_texts(&browser, &looks, &client);
    opens_every_view(&browser, &looks, &client);
    ends_a_stolen_laptop(&browser, &looks, &cluster);
    marks_a_killed_node(&browser, &looks, &cluster);
    has_no_reads_in_the_audit_log(&client);
    assert_eq!(browser.foreign(), json!([]));
    assert_eq!(browser.complaints(), Vec::<String>::new());

    view(&browser, "audit?text=laptop", "Laptop stolen");
    cluster.kill(1);
    browser.sees("Connection lost");
    browser.sees("Laptop stolen");
    cluster.start(1);
    cluster.all_fresh();
    browser.waits("document.querySelector('#connection').innerText === ''");

    client
        .revoke_user(2, "console:root", None)
        .done("the console's session is revoked");
    browser.sees("Your console session has ended");
}

fn ends_a_stolen_laptop(browser: &Browser, looks: &Looks, cluster: &TestCluster) {
    let client = cluster.client("laptop");
    // A newly started node delays its first confirmation by one lease duration.
    let first = cluster.client("first").everywhere().time_limit(DEADLINE);
    first.revoke_user(1, "nobody", None).done("a confirmation");
    let verifiers = [1, 2, 2, 3].map(|node| AckingSubscriber::on(cluster, node));
    verifiers.iter().for_each(AckingSubscriber::wait_counted);
    let device = |user, agent, ip, place| {
        let attributes = json!({"user_agent": agent, "ip_address": ip, "place": place});
        log_in(&client, user, &attributes)
    };
    device("user-207", WINDOWS, "192.0.2.41", "Leeds");
    device("user-318", IPHONE, "192.0.2.150", "Graz");
    device("ada", WINDOWS, "198.51.100.7", "Porto");
    let phone = device("ada", IPHONE, "198.51.100.23", "Lisbon");
    let laptop =
        json!({"device_name": "MacBook Air", "user_agent": MAC, "ip_address": "203.0.113.69"});
    let laptop = log_in(&client, "ada", &laptop);

    browser.presses("/");
    browser.presses(&format!("AD{ENTER}"));
    browser.sees("3 active sessions");
    browser.sees("Chrome on macOS · 203.0.113.69 · just now");
    browser.waits(
        "document.activeElement.matches('h1') && document.activeElement.innerText === 'ada'",
    );
    pictures::save(browser, (1280, 560), "console-sessions");
    tab_to(browser, "Revoke MacBook Air");
    browser.presses(ENTER);
    browser.sees("Revoke the session for ada on MacBook Air?");
    looks.check(browser, "a dialog");
    browser.presses("Laptop stolen");
    tab_to(browser, "Revoke 1 session");
    browser.presses(ENTER);
    browser.sees("Rejected everywhere after");
    browser.sees("3 nodes and 4 verifiers confirmed it.");
    browser.sees("Node 2 confirmed, along with 2 verifiers");
    drop(verifiers);
    pictures::save(browser, PICTURE, "console-receipt");
    looks.check(browser, "a receipt");
    let is_active = |session: &StartedSession| client.look(2, &session.session, ReadLevel::Strict);
    assert_eq!(
        (is_active(&laptop), is_active(&phone)),
        (Ok(false), Ok(true))
    );

    let receipt = "return document.querySelector('.receipt').innerText.split('Revoked by')[0]";
    let link = browser.run("return document.querySelector('.share a').hash");
    let received = browser.run(receipt);
    browser.presses(ENTER);
    has_dialog(browser, false);
    browser.sees("2 active sessions");
    browser.waits("document.activeElement.matches('h1')");

    browser.opens_window();
    let link = link.as_str().expect("a link");
    browser.go(&format!("http://{}/console{link}", cluster.admin(2)));
    sign_in(browser, cluster.root_key(), "“Laptop stolen”");
    assert_eq!(browser.run(receipt), received);
    looks.check(browser, "a kept receipt");
    browser.clicks("View session");
    browser.sees("Session for ada");
    browser.sees("Rejected everywhere after");
    looks.check(browser, "a session");
    browser.clicks("Revoke all other sessions");
    browser.sees("This will revoke 2 sessions");
    browser.clicks("Revoke 2 sessions");
    browser.waits("document.querySelector('dialog .share')");
    browser.sees("2 sessions for ada");
    close(browser);
    browser.go("about:blank");
    browser.turns();
    browser.sees("This user has no active sessions.");
    view(browser, "sessions/ada?status=ended", "Receipt");

    view(browser, "overview", "Laptop stolen");
    browser.waits("[...document.querySelectorAll('.tile .figure')].map((it) => it.innerText).join() === '3,7,4,None yet'");
    if pictures::are_wanted() {
        fill_the_plots(cluster);
        pictures::save(browser, PICTURE, "console-overview");
    }
}

/// Generates three minutes of logins and logouts for the screenshots.
fn fill_the_plots(cluster: &TestCluster) {
    let client = cluster.client("plots");
    for turn in 1..=360_usize {
        let number = turn * turn % 997;
        let agent = [MAC, IPHONE, WINDOWS][number % 3];
        let ip = format!("198.51.100.{}", number % 250);
        let attributes = json!({"user_agent": agent, "ip_address": ip});
        let session = log_in(&client, &format!("user-{number}"), &attributes);
        if number % 4 == 0 {
            let logout = json!({"session_id": session.session, "confirm": "everywhere"});
            client
                .admin(1, "POST", "/v1/sessions/revoke", Some(&logout))
                .done("a logout");
        }
        park(Duration::from_millis(number as u64));
    }
}

fn shows_odd_texts(browser: &Browser, looks: &Looks, client: &RecordingClient) {
    client.start_with_retry(1, HTML);
    browser.types("what", &format!("{HTML}\n"));
    browser.waits(&format!(
        "document.querySelector('h1').innerText === {}",
        json!(HTML)
    ));
    assert_eq!(
        browser.run("return document.title"),
        json!("Sessions – Curfew")
    );

    let (user, agent) = ("w".repeat(255), format!("{MAC} {} end", "x".repeat(600)));
    log_in(
        client,
        &user,
        &json!({"user_agent": agent, "device_name": "m".repeat(200), "ip": "192.0.2.1"}),
    );
    browser.types("what", "WWW");
    browser.sees("1 active session");
    browser.waits("document.querySelector('[role=option]')?.checkVisibility()");
    looks.check(browser, "the hits of the search");
    browser.presses(ENTER);
    browser.sees("mmm");
    browser.clicks("Details");
    browser.sees(&agent);
    looks.check(browser, "a long user id");
    client.revoke_user(1, &user, None).done("a logout");
}

fn marks_a_killed_node(browser: &Browser, looks: &Looks, cluster: &TestCluster) {
    view(browser, "cluster", "Healthy: 3 of 3 nodes");
    if cluster.wait_leader() == 3 {
        let (path, to) = ("/admin/v1/cluster/leader/transfer", json!({"node_id": 1}));
        let client = cluster.client("leader");
        client
            .admin(1, "POST", path, Some(&to))
            .done("another leader");
        browser.waits("!document.querySelector('tr[data-key=\"3\"]').innerText.includes('Leader')");
    }
    let lateness = Lateness::begin();
    let _ = browser.run(MEASURE);
    cluster.kill(3);
    let took = Duration::from_millis(browser.run("return marked").as_u64().expect("a number"));
    let late = lateness.worst();
    println!("the killed node was marked after {took:?}; the machine was late by {late:?}");
    assert!(
        took <= MARKED_WITHIN + late * HAND_OVERS,
        "marked after {took:?}, while the machine was late by {late:?}"
    );
    let states = "return [...document.querySelectorAll('tr[data-key=\"3\"] .badge')].map((it) => it.className)";
    assert_eq!(browser.run(states), json!(["badge bad"]));
    looks.check(browser, "the cluster");

    view(browser, "overview", "Node 3 is down since");
    browser.sees("Logins continue to work, but one more node failure would stop them.");
    browser.sees("Restart node 3");
    looks.check(browser, "the overview with a node that is down");
    cluster.start(3);
    cluster.all_fresh();
    browser.sees("Healthy: 3 of 3 nodes");
}

fn opens_every_view(browser: &Browser, looks: &Looks, client: &RecordingClient) {
    let force = json!({"force": true});
    client
        .admin(1, "POST", "/admin/v1/keys/rotate", Some(&force))
        .done("a key that only verifies");
    let key = json!({"name": "n".repeat(64), "scopes": ["revocations:read"]});
    client
        .admin(1, "POST", "/admin/v1/api-keys", Some(&key))
        .done("an API key");
    for (name, text) in [
        ("sessions", "Respond to a leak"),
        ("overview", "Recent logouts"),
        ("address/192.0.2.1?status=ended", "www on mmm"),
        ("live", "All sessions for www"),
        ("applications", "No applications yet"),
        ("keys", "Previous keys"),
        ("policy", "max_staleness_ms"),
        ("api-keys", "Verifier"),
        ("audit", "POST /admin/v1/api-keys"),
    ] {
        view(browser, name, text);
        looks.check(browser, name);
        if name == "keys" {
            let dates = "const next = [...document.querySelectorAll('.signer')].at(-1);
                return [...next.querySelectorAll('time')].map((it) => it.innerText)";
            assert_eq!(browser.run(dates), json!(["in 30 days"]));
        }
    }
}

fn has_no_reads_in_the_audit_log(client: &RecordingClient) {
    let log = client.ask_admin(1, "GET", "/admin/v1/audit?limit=1000", None);
    let log = log.expect("an answer").body["entries"].to_string();
    assert!(log.contains("Laptop stolen"), "{log}");
    for read in [
        "/admin/v1/activity",
        "/admin/v1/search",
        "/admin/v1/sessions",
        "/admin/v1/receipts",
    ] {
        assert!(!log.contains(read), "{read}: {log}");
    }
}
