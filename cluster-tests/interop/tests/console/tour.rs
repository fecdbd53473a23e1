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

use super::helpers::{ENTER, TAB, close_dialog, open_view, sign_in, wait_for_dialog};
use cluster_tests::acking_subscriber::AckingSubscriber;
use cluster_tests::browser::Browser;
use cluster_tests::browser::accessibility::PageChecker;
use cluster_tests::browser::screenshots;
use cluster_tests::client::{ReadLevel, RecordingClient, StartedSession, WriteOutcome};
use cluster_tests::clock::sleep;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::wait_until;
use cluster_tests::scheduling_latency::LatencyMonitor;
use serde_json::{Value, json};
use std::time::Duration;
use test_support::DEADLINE;

const XSS_USER_ID: &str = "<img src=x onerror=document.title='owned'>";

const MAC: &str = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/537.36 \
                   (KHTML, like Gecko) Chrome/131.0.0.0 Safari/537.36";
const IPHONE: &str = "Mozilla/5.0 (iPhone; CPU iPhone OS 18_1 like Mac OS X) AppleWebKit/605.1.15 \
                      (KHTML, like Gecko) Version/18.1 Mobile/15E148 Safari/604.1";
const WINDOWS: &str =
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64; rv:133.0) Gecko/20100101 Firefox/133.0";

const SCREENSHOT_SIZE: (u32, u32) = (1280, 800);

/// How soon the page must report a killed node.
const DETECTION_TIME_MAX: Duration = Duration::from_secs(2);
/// The number of thread handoffs between the kill and the page update. Each may have to wait for a
/// CPU.
const THREAD_HANDOFFS: u32 = 10;
/// Measures the time until the page reports an unresponsive node.
const DETECTION_TIMER_SCRIPT: &str = "const began = performance.now();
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
            WriteOutcome::Applied(session) => Ok(session),
            other => Err(format!("{other:?}")),
        }
    })
}

/// Presses Tab until the focus is on the control with this name.
#[track_caller]
fn tab_to(browser: &Browser, name: &str) {
    let focused = "return document.activeElement.ariaLabel ?? document.activeElement.innerText";
    let is_reached = (0..20).any(|_| {
        browser.send_keys(TAB);
        browser.run(focused) == json!(name)
    });
    assert!(is_reached, "Tab does not reach {name}");
}

#[test]
fn console_lists_and_revokes_sessions() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let checker = PageChecker::load();
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("tour", 3).settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS),
    );
    let client = cluster.client("test");

    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    browser.wait_for_text("Sign in");
    checker.check(&browser, "the sign-in");
    let wrong_key = "a-wrong-root-key-of-32-characters-or-more";
    sign_in(&browser, wrong_key, "curfew api-keys reset-root");
    let errors = browser.console_errors();
    assert!(
        errors.iter().all(|line| line.contains("/console/session")),
        "expected only sign-in errors: {errors:?}"
    );
    sign_in(
        &browser,
        cluster.root_key(),
        "Healthy: 3 of 3 nodes, 1 may fail",
    );
    browser.wait_for_text("Connected to node 1");

    check_unusual_user_ids(&browser, &checker, &client);
    check_all_views(&browser, &checker, &client);
    check_device_revocation(&browser, &checker, &cluster);
    check_node_failure_is_reported(&browser, &checker, &cluster);
    check_reads_are_not_audited(&client);
    assert_eq!(browser.cross_origin_requests(), json!([]));
    assert_eq!(browser.console_errors(), Vec::<String>::new());

    open_view(&browser, "audit?text=laptop", "Laptop stolen");
    cluster.kill(1);
    browser.wait_for_text("Connection lost");
    browser.wait_for_text("Laptop stolen");
    cluster.start(1);
    cluster.wait_all_fresh();
    browser.wait_for_js("document.querySelector('#connection').innerText === ''");

    client
        .revoke_user(2, "console:root", None)
        .expect_applied("the console's session is revoked");
    browser.wait_for_text("Your console session has ended");
}

fn check_device_revocation(browser: &Browser, checker: &PageChecker, cluster: &TestCluster) {
    let client = cluster.client("laptop");
    // A newly started node delays its first confirmation by one lease duration.
    let warm_up = cluster
        .client("first")
        .confirm_everywhere()
        .with_timeout(DEADLINE);
    warm_up
        .revoke_user(1, "nobody", None)
        .expect_applied("a confirmation");
    let verifiers = [1, 2, 2, 3].map(|node| AckingSubscriber::subscribe(cluster, node));
    verifiers.iter().for_each(AckingSubscriber::wait_registered);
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

    browser.send_keys("/");
    browser.send_keys(&format!("AD{ENTER}"));
    browser.wait_for_text("3 active sessions");
    browser.wait_for_text("Chrome on macOS · 203.0.113.69 · just now");
    browser.wait_for_js(
        "document.activeElement.matches('h1') && document.activeElement.innerText === 'ada'",
    );
    screenshots::save(browser, (1280, 560), "console-sessions");
    tab_to(browser, "Revoke MacBook Air");
    browser.send_keys(ENTER);
    browser.wait_for_text("Revoke the session for ada on MacBook Air?");
    checker.check(browser, "a dialog");
    browser.send_keys("Laptop stolen");
    tab_to(browser, "Revoke 1 session");
    browser.send_keys(ENTER);
    browser.wait_for_text("Revoked everywhere after");
    browser.wait_for_text("3 nodes and 4 verifiers confirmed it.");
    browser.wait_for_text("Node 2 confirmed, along with 2 verifiers");
    drop(verifiers);
    screenshots::save(browser, SCREENSHOT_SIZE, "console-receipt");
    checker.check(browser, "a receipt");
    let is_active =
        |session: &StartedSession| client.is_session_active(2, &session.id, ReadLevel::Strict);
    assert_eq!(
        (is_active(&laptop), is_active(&phone)),
        (Ok(false), Ok(true))
    );

    let receipt = "return document.querySelector('.receipt').innerText.split('Revoked by')[0]";
    let link = browser.run("return document.querySelector('.share a').hash");
    let receipt_text = browser.run(receipt);
    browser.send_keys(ENTER);
    wait_for_dialog(browser, false);
    browser.wait_for_text("2 active sessions");
    browser.wait_for_js("document.activeElement.matches('h1')");

    browser.open_window();
    let link = link.as_str().expect("a link");
    browser.navigate(&format!("http://{}/console{link}", cluster.admin(2)));
    sign_in(browser, cluster.root_key(), "“Laptop stolen”");
    assert_eq!(browser.run(receipt), receipt_text);
    checker.check(browser, "a stored receipt");
    browser.click("View session");
    browser.wait_for_text("Session for ada");
    browser.wait_for_text("Revoked everywhere after");
    checker.check(browser, "a session");
    browser.click("Revoke all other sessions");
    browser.wait_for_text("This will revoke 2 sessions");
    browser.click("Revoke 2 sessions");
    browser.wait_for_js("document.querySelector('dialog .share')");
    browser.wait_for_text("2 sessions for ada");
    close_dialog(browser);
    browser.navigate("about:blank");
    browser.switch_window();
    browser.wait_for_text("This user has no active sessions.");
    open_view(browser, "sessions/ada?status=ended", "Receipt");

    open_view(browser, "overview", "Laptop stolen");
    browser.wait_for_js("[...document.querySelectorAll('.tile .figure')].map((el) => el.innerText).join() === '3,7,4,None yet'");
    if screenshots::is_enabled() {
        populate_charts(cluster);
        screenshots::save(browser, SCREENSHOT_SIZE, "console-overview");
    }
}

/// Generates three minutes of logins and logouts for the screenshots.
fn populate_charts(cluster: &TestCluster) {
    let client = cluster.client("plots");
    for step in 1..=360_usize {
        let number = step * step % 997;
        let agent = [MAC, IPHONE, WINDOWS][number % 3];
        let ip = format!("198.51.100.{}", number % 250);
        let attributes = json!({"user_agent": agent, "ip_address": ip});
        let session = log_in(&client, &format!("user-{number}"), &attributes);
        if number % 4 == 0 {
            let logout = json!({"session_id": session.id, "confirm": "everywhere"});
            client
                .admin_write(1, "POST", "/v1/sessions/revoke", Some(&logout))
                .expect_applied("a logout");
        }
        sleep(Duration::from_millis(number as u64));
    }
}

fn check_unusual_user_ids(browser: &Browser, checker: &PageChecker, client: &RecordingClient) {
    client.start_with_retry(1, XSS_USER_ID);
    browser.type_text("what", &format!("{XSS_USER_ID}\n"));
    browser.wait_for_js(&format!(
        "document.querySelector('h1').innerText === {}",
        json!(XSS_USER_ID)
    ));
    assert_eq!(
        browser.run("return document.title"),
        json!("Sessions – Curfew")
    );

    let user = "w".repeat(255);
    let agent = format!("{MAC} {} end", "x".repeat(600));
    log_in(
        client,
        &user,
        &json!({"user_agent": agent, "device_name": "m".repeat(200), "ip": "192.0.2.1"}),
    );
    browser.type_text("what", "WWW");
    browser.wait_for_text("1 active session");
    browser.wait_for_js("document.querySelector('[role=option]')?.checkVisibility()");
    checker.check(browser, "search results");
    browser.send_keys(ENTER);
    browser.wait_for_text("mmm");
    browser.click("Details");
    browser.wait_for_text(&agent);
    checker.check(browser, "a long user id");
    client
        .revoke_user(1, &user, None)
        .expect_applied("a logout");
}

fn check_node_failure_is_reported(browser: &Browser, checker: &PageChecker, cluster: &TestCluster) {
    open_view(browser, "cluster", "Healthy: 3 of 3 nodes");
    if cluster.wait_leader() == 3 {
        let path = "/admin/v1/cluster/leader/transfer";
        let body = json!({"node_id": 1});
        let client = cluster.client("leader");
        client
            .admin_write(1, "POST", path, Some(&body))
            .expect_applied("another leader");
        browser.wait_for_js(
            "!document.querySelector('tr[data-key=\"3\"]').innerText.includes('Leader')",
        );
    }
    let monitor = LatencyMonitor::start();
    let _ = browser.run(DETECTION_TIMER_SCRIPT);
    cluster.kill(3);
    let elapsed = Duration::from_millis(browser.run("return marked").as_u64().expect("a number"));
    let scheduling_delay = monitor.finish();
    println!(
        "the killed node was marked after {elapsed:?}; the machine was late by {scheduling_delay:?}"
    );
    assert!(
        elapsed <= DETECTION_TIME_MAX + scheduling_delay * THREAD_HANDOFFS,
        "marked after {elapsed:?}, while the machine was late by {scheduling_delay:?}"
    );
    let states = "return [...document.querySelectorAll('tr[data-key=\"3\"] .badge')].map((el) => el.className)";
    assert_eq!(browser.run(states), json!(["badge bad"]));
    checker.check(browser, "the cluster");

    open_view(browser, "overview", "Node 3 is down since");
    browser.wait_for_text("Logins continue to work, but one more node failure would stop them.");
    browser.wait_for_text("Restart node 3");
    checker.check(browser, "the overview with a node that is down");
    cluster.start(3);
    cluster.wait_all_fresh();
    browser.wait_for_text("Healthy: 3 of 3 nodes");
}

fn check_all_views(browser: &Browser, checker: &PageChecker, client: &RecordingClient) {
    let force = json!({"force": true});
    client
        .admin_write(1, "POST", "/admin/v1/keys/rotate", Some(&force))
        .expect_applied("a key that only verifies");
    let key = json!({"name": "n".repeat(64), "scopes": ["revocations:read"]});
    client
        .admin_write(1, "POST", "/admin/v1/api-keys", Some(&key))
        .expect_applied("an API key");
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
        open_view(browser, name, text);
        checker.check(browser, name);
        if name == "keys" {
            let dates = "const next = [...document.querySelectorAll('.signer')].at(-1);
                return [...next.querySelectorAll('time')].map((el) => el.innerText)";
            assert_eq!(browser.run(dates), json!(["in 30 days"]));
        }
    }
}

fn check_reads_are_not_audited(client: &RecordingClient) {
    let log = client.admin_request(1, "GET", "/admin/v1/audit?limit=1000", None);
    let log = log.expect("a response").body["entries"].to_string();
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
