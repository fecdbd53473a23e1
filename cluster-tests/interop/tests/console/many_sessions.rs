//! The console with a read-only API key and very many users and sessions. Skipped if `chromium` or
//! `chromedriver` is not installed.
//!
//! 1. There are 100,000 users, plus one who has 10,000 sessions.
//! 2. A read-only API key opens the console and finds a user by an ID prefix. Paging through the
//!    sessions takes little browser work. Back, a reload, and "Previous" preserve the page.
//! 3. The key can see every view, and no view has a control that changes anything.
//! 4. The root key revokes all 10,000 sessions at once.

use super::helpers::{ENTER, UP, close_dialog, open_view, sign_in};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::browser::Browser;
use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use serde_json::{Value, json};
use std::time::Duration;

const IMPORT_BATCH_SIZE: usize = 1_000;
const USERS: usize = 100_000;
const ADA_SESSIONS: usize = 10_000;
const PAGES: usize = 5;
/// Rendering a page takes about 50 ms of CPU time, but would take far longer without pagination.
const PAGE_CPU_TIME_MAX: Duration = Duration::from_millis(300);

const READ_ONLY_CONTROLS: [&str; 1] = ["Search"];
/// Lists the view's buttons and inputs, excluding filters.
const LIST_CONTROLS_SCRIPT: &str =
    "return [...document.querySelectorAll('main :is(button, input, select, textarea)')]
    .filter((el) => !el.closest('[role=search]')).map((el) => el.innerText || el.name)";

#[test]
fn read_only_key_can_browse_100000_users() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("many_sessions", 1)
            .settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS),
    );
    let client = cluster.client("test");
    let shop = json!({"name": "shop", "scopes": ["sessions:read", "sessions:write"]});
    client
        .admin_write(1, "POST", "/admin/v1/api-keys", Some(&shop))
        .expect_applied("an application");
    import_sessions(&client, USERS, |index| format!("User-{index:06}"));
    import_sessions(&client, ADA_SESSIONS, |_| "ada".to_owned());
    let reader =
        json!({"name": "support", "scopes": ["sessions:read", "revocations:read", "admin:read"]});
    let reader = client
        .admin_write(1, "POST", "/admin/v1/api-keys", Some(&reader))
        .expect_applied("an API key");

    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    sign_in(
        &browser,
        reader.body["key"].as_str().expect("the API key"),
        "Sign out",
    );
    browser.wait_for_text("110,000");
    check_user_search(&browser);

    open_view(&browser, "sessions/ada", "Page 1");
    browser.devtools("Performance.enable", &json!({"timeDomain": "threadTicks"}));
    let before = page_cpu_time(&browser);
    for page in 2..=PAGES {
        browser.click("Next");
        browser.wait_for_text(&format!("Page {page}"));
        assert_eq!(
            browser.run("return document.querySelectorAll('.devices > li').length"),
            json!(50)
        );
    }
    let per_page =
        (page_cpu_time(&browser) - before) / u32::try_from(PAGES - 1).expect("fits in a u32");
    println!("each page of sessions takes the browser {per_page:?}");
    assert!(
        per_page < PAGE_CPU_TIME_MAX,
        "each page of sessions takes the browser {per_page:?}"
    );

    check_pagination_is_preserved(&browser);

    for (name, text) in [
        ("overview", "Recent logins"),
        ("sessions", "on any page to search"),
        ("sessions/ada", "Page 1"),
        ("applications", "can access only its own sessions"),
        ("cluster", "1 of 1 node"),
        ("live", "Revocations"),
        ("keys", "Next key"),
        ("policy", "max_staleness_ms"),
        ("api-keys", "created by root"),
        ("audit", "POST /console/session"),
    ] {
        open_view(&browser, name, text);
        assert_read_only(&browser, name);
    }
    // A link cannot open a dialog that the API key may not use.
    open_view(
        &browser,
        "sessions/ada?dialog=end&dialog.user=ada",
        "Page 1",
    );
    browser.wait_for_js("location.hash === '#/sessions/ada' && !document.querySelector('dialog')");

    browser.click("Sign out");
    browser.wait_for_text("You have signed out.");
    sign_in(&browser, cluster.root_key(), "Sign out");
    browser.click("Revoke all");
    browser.wait_for_text("This will revoke 10,000 sessions");
    browser.click("Revoke 10,000 sessions");
    browser.wait_for_text("Revoked everywhere after");
    browser.wait_for_text("Node 1 confirmed");
    close_dialog(&browser);
    browser.wait_for_text("This user has no active sessions.");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}

fn check_user_search(browser: &Browser) {
    browser.type_text("what", "user-0");
    browser.wait_for_text("More users");
    browser.send_keys(&format!("{UP}{ENTER}"));
    browser.wait_for_text("Showing the first 100.");
    browser.type_text("what", "uSER-09999");
    browser.wait_for_text("User-099997");
    browser.send_keys("9\n");
    browser.wait_for_js("document.querySelector('h1').innerText === 'User-099999'");
    browser.type_text("what", "user-1\n");
    browser.wait_for_text("No such user");
}

/// Expects the browser to be on page `PAGES`.
fn check_pagination_is_preserved(browser: &Browser) {
    let first = "return document.querySelector('.devices > li').dataset.key";
    let before = browser.run(first);
    browser.click("Details");
    browser.click("ses_");
    browser.wait_for_text("Expires if idle");
    assert_read_only(browser, "a session");
    browser.back();
    browser.wait_for_text(&format!("Page {PAGES}"));
    browser.reload();
    browser.wait_for_text(&format!("Page {PAGES}"));
    assert_eq!(browser.run(first), before);
    browser.click("Previous");
    browser.wait_for_text(&format!("Page {}", PAGES - 1));
}

/// Importing is faster than starting sessions, because no JWTs are signed.
fn import_sessions(client: &RecordingClient, sessions: usize, user: fn(usize) -> String) {
    let session = |index: usize| {
        let user = user(index);
        let encode = |text: String| STANDARD.encode(text);
        let value = json!({"cookie": {"path": "/"}, "passport": {"user": user}});
        json!({"key": encode(format!("sess:{user}-{index:020}")), "value": encode(value.to_string())})
    };
    for first in (0..sessions).step_by(IMPORT_BATCH_SIZE) {
        let batch: Vec<Value> = (first..first + IMPORT_BATCH_SIZE).map(session).collect();
        let body = json!({"application": "shop", "sessions": batch});
        let outcome = client.admin_write(1, "POST", "/admin/v1/sessions/import", Some(&body));
        let statuses = &outcome.expect_applied("an import").body["sessions"];
        assert_eq!(*statuses, json!(vec!["stored"; IMPORT_BATCH_SIZE]));
    }
}

#[track_caller]
fn assert_read_only(browser: &Browser, view: &str) {
    let controls = browser.run(LIST_CONTROLS_SCRIPT);
    let controls: Vec<&str> = controls
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    assert!(
        controls
            .iter()
            .all(|control| READ_ONLY_CONTROLS.contains(control)),
        "{view} is not read-only: {controls:?}"
    );
}

fn page_cpu_time(browser: &Browser) -> Duration {
    let metrics = browser.devtools("Performance.getMetrics", &json!({}));
    let task_duration = metrics["metrics"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|metric| metric["name"] == "TaskDuration");
    Duration::from_secs_f64(
        task_duration
            .and_then(|metric| metric["value"].as_f64())
            .expect("a time"),
    )
}
