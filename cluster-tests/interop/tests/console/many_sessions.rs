//! The console with a read-only API key and very many users and sessions. Skipped if `chromium` or
//! `chromedriver` is not installed.
//!
//! 1. There are 100,000 users, plus one who has 10,000 sessions.
//! 2. A read-only API key opens the console and finds a user by an ID prefix. Paging through the
//!    sessions takes little browser work. Back, a reload, and "Previous" preserve the page.
//! 3. The key can see every view, and no view has a control that changes anything.
//! 4. The root key revokes all 10,000 sessions at once.

use super::console::{ENTER, UP, close, sign_in, view};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::browser::Browser;
use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use serde_json::{Value, json};
use std::time::Duration;

const IMPORTED_AT_ONCE: usize = 1_000;
const USERS: usize = 100_000;
const SESSIONS_OF_ADA: usize = 10_000;
const PAGES: usize = 5;
/// Rendering a page takes about 50 ms of CPU time, but would take far longer without pagination.
const WORK_OF_A_PAGE_MAX: Duration = Duration::from_millis(300);

const HARMLESS: [&str; 1] = ["Search"];
/// Lists the view's buttons and inputs, excluding filters.
const CONTROLS: &str =
    "return [...document.querySelectorAll('main :is(button, input, select, textarea)')]
    .filter((it) => !it.closest('[role=search]')).map((it) => it.innerText || it.name)";

#[test]
fn readers_see_100000_users_and_change_none() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(why) => return test_support::skip(&why),
    };
    let cluster = TestCluster::formed_as(
        ClusterPlan::new("many_sessions", 1)
            .settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS),
    );
    let client = cluster.client("test");
    let shop = json!({"name": "shop", "scopes": ["sessions:read", "sessions:write"]});
    client
        .admin(1, "POST", "/admin/v1/api-keys", Some(&shop))
        .done("an application");
    import_many(&client, USERS, |at| format!("User-{at:06}"));
    import_many(&client, SESSIONS_OF_ADA, |_| "ada".to_owned());
    let reader =
        json!({"name": "support", "scopes": ["sessions:read", "revocations:read", "admin:read"]});
    let reader = client
        .admin(1, "POST", "/admin/v1/api-keys", Some(&reader))
        .done("an API key");

    browser.go(&format!("http://{}/console", cluster.admin(1)));
    sign_in(
        &browser,
        reader.body["key"].as_str().expect("the API key"),
        "Sign out",
    );
    browser.sees("110,000");
    finds_one_of_many(&browser);

    view(&browser, "sessions/ada", "Page 1");
    browser.devtools("Performance.enable", &json!({"timeDomain": "threadTicks"}));
    let before = work(&browser);
    for page in 2..=PAGES {
        browser.clicks("Next");
        browser.sees(&format!("Page {page}"));
        assert_eq!(
            browser.run("return document.querySelectorAll('.devices > li').length"),
            json!(50)
        );
    }
    let each = (work(&browser) - before) / u32::try_from(PAGES - 1).expect("few");
    println!("each page of sessions takes the browser {each:?}");
    assert!(
        each < WORK_OF_A_PAGE_MAX,
        "each page of sessions takes the browser {each:?}"
    );

    keeps_the_page(&browser);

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
        view(&browser, name, text);
        only_shows(&browser, name);
    }
    // A link cannot open a dialog that the API key may not use.
    view(
        &browser,
        "sessions/ada?dialog=end&dialog.user=ada",
        "Page 1",
    );
    browser.waits("location.hash === '#/sessions/ada' && !document.querySelector('dialog')");

    browser.clicks("Sign out");
    browser.sees("You have signed out.");
    sign_in(&browser, cluster.root_key(), "Sign out");
    browser.clicks("Revoke all");
    browser.sees("This will revoke 10,000 sessions");
    browser.clicks("Revoke 10,000 sessions");
    browser.sees("Rejected everywhere after");
    browser.sees("Node 1 confirmed");
    close(&browser);
    browser.sees("This user has no active sessions.");
    assert_eq!(browser.complaints(), Vec::<String>::new());
}

fn finds_one_of_many(browser: &Browser) {
    browser.types("what", "user-0");
    browser.sees("More users");
    browser.presses(&format!("{UP}{ENTER}"));
    browser.sees("Showing the first 100.");
    browser.types("what", "uSER-09999");
    browser.sees("User-099997");
    browser.presses("9\n");
    browser.waits("document.querySelector('h1').innerText === 'User-099999'");
    browser.types("what", "user-1\n");
    browser.sees("No such user");
}

/// Expects the browser to be on page `PAGES`.
fn keeps_the_page(browser: &Browser) {
    let first = "return document.querySelector('.devices > li').dataset.key";
    let before = browser.run(first);
    browser.clicks("Details");
    browser.clicks("ses_");
    browser.sees("Expires if idle");
    only_shows(browser, "a session");
    browser.back();
    browser.sees(&format!("Page {PAGES}"));
    browser.reload();
    browser.sees(&format!("Page {PAGES}"));
    assert_eq!(browser.run(first), before);
    browser.clicks("Previous");
    browser.sees(&format!("Page {}", PAGES - 1));
}

/// Importing is faster than starting sessions, because no JWTs are signed.
fn import_many(client: &RecordingClient, sessions: usize, user: fn(usize) -> String) {
    let session = |at: usize| {
        let (user, encode) = (user(at), |text: String| STANDARD.encode(text));
        let value = json!({"cookie": {"path": "/"}, "passport": {"user": user}});
        json!({"key": encode(format!("sess:{user}-{at:020}")), "value": encode(value.to_string())})
    };
    for first in (0..sessions).step_by(IMPORTED_AT_ONCE) {
        let part: Vec<Value> = (first..first + IMPORTED_AT_ONCE).map(session).collect();
        let body = json!({"application": "shop", "sessions": part});
        let imported = client.admin(1, "POST", "/admin/v1/sessions/import", Some(&body));
        let words = &imported.done("an import").body["sessions"];
        assert_eq!(*words, json!(vec!["stored"; IMPORTED_AT_ONCE]));
    }
}

#[track_caller]
fn only_shows(browser: &Browser, view: &str) {
    let controls = browser.run(CONTROLS);
    let controls: Vec<&str> = controls
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    assert!(
        controls.iter().all(|control| HARMLESS.contains(control)),
        "{view} offers a reader more than to read: {controls:?}"
    );
}

fn work(browser: &Browser) -> Duration {
    let metrics = browser.devtools("Performance.getMetrics", &json!({}));
    let work = metrics["metrics"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|metric| metric["name"] == "TaskDuration");
    Duration::from_secs_f64(
        work.and_then(|metric| metric["value"].as_f64())
            .expect("a time"),
    )
}
