//! The console's dialogs before and after an irreversible action. Skipped if `chromium` or
//! `chromedriver` is not installed.
//!
//! 1. The operator repeatedly presses Enter on the button that revokes all sessions, and none is
//!    revoked. The same holds for a signing key.
//! 2. Navigating away closes an open dialog.
//! 3. The operator rotates the API key that opened the console, which ends the console's session.
//!    The new secret stays on the page until the operator has stored it.
//! 4. All sessions are revoked after the operator types their count.
//!
//! The test first checks that the console warns about stored sessions with no identifiable user.

use super::console::{ENTER, ESCAPE, choose, close, confirm_number, has_dialog, sign_in, view};
use cluster_tests::browser::Browser;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::redis_client::RedisClient;
use serde_json::json;

const USERS: usize = 3;

/// Focuses the page's first destructive button, and presses Enter several times.
#[track_caller]
fn press_enter_again_and_again(browser: &Browser) {
    let _ = browser.run("document.querySelector('main button.danger').focus()");
    browser.presses(ENTER);
    has_dialog(browser, true);
    for _ in 0..4 {
        browser.presses(ENTER);
        // Make a round trip so that any request from the dialog completes first.
        let _ = browser.run(
            "return fetch('/livez').then(() => new Promise((resolve) => setTimeout(resolve)))",
        );
    }
}

#[test]
fn dangerous_dialogs_need_more_than_enter() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(why) => return test_support::skip(&why),
    };
    let cluster = TestCluster::formed_as(
        ClusterPlan::new("dialogs", 1)
            .redis(&[])
            .settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS),
    );
    let client = cluster.client("test");
    let sessions: Vec<_> = (0..USERS)
        .map(|user| client.start_with_retry(1, &format!("user-{user}")))
        .collect();
    let scopes = json!([
        "sessions:read",
        "sessions:write",
        "sessions:revoke",
        "revocations:read",
        "admin:read",
        "admin:write",
        "admin:keys"
    ]);
    let made = client
        .admin(
            1,
            "POST",
            "/admin/v1/api-keys",
            Some(&json!({"name": "operator", "scopes": scopes})),
        )
        .done("an API key");
    let view = |name: &str, text: &str| view(&browser, name, text);
    let is_active = |session: &str| {
        client
            .ask_admin(1, "GET", &format!("/v1/sessions/{session}"), None)
            .expect("an answer")
            .body["session"]["status"]
            == "active"
    };

    browser.go(&format!("http://{}/console", cluster.admin(1)));
    sign_in(
        &browser,
        made.body["key"].as_str().expect("the API key"),
        "Sign out",
    );
    let mut redis =
        RedisClient::connect(cluster.redis(1), cluster.root_key()).expect("a connection");
    redis.ask_until_applied(&["SET", "sess:unseen", r#"{"userId":"ann"}"#]);
    view("overview", "root: 1 session, 0 with a user");
    view("sessions/ann", "root: 1 session, 0 with a user");
    view(
        "overview?dialog=end&dialog.user=ann",
        "No sessions were found for this user, but Curfew may not have identified all of them.",
    );
    close(&browser);
    redis.ask_until_applied(&["DEL", "sess:unseen"]);

    view("sessions", "Respond to a leak");
    press_enter_again_and_again(&browser);
    has_dialog(&browser, true);
    assert!(
        sessions.iter().all(|session| is_active(&session.session)),
        "Enter has ended sessions"
    );

    view("keys", "Withdraw");
    has_dialog(&browser, false);
    press_enter_again_and_again(&browser);
    let keys = client
        .ask_admin(1, "GET", "/admin/v1/keys", None)
        .expect("an answer")
        .body;
    assert!(
        !keys.to_string().contains("withdrawn"),
        "Enter has withdrawn a key: {keys}"
    );

    view("api-keys", "created by root");
    browser.clicks("Rotate");
    has_dialog(&browser, true);
    // With no overlap period, the console's session ends immediately.
    let _ = browser.run("document.querySelector('[name=minutes]').value = 0");
    // Press Escape while the request is pending.
    cluster.pause(1);
    choose(&browser);
    browser.presses(ESCAPE);
    cluster.resume(1);
    browser.sees("Your console session has ended");
    for _ in 0..2 {
        browser.presses(ENTER);
        browser.presses(ESCAPE);
    }
    let secret = browser.run("return document.querySelector('dialog pre').innerText");
    browser.clicks("I have saved it");
    has_dialog(&browser, false);
    browser.waits("!location.hash.includes('dialog')");
    sign_in(
        &browser,
        secret.as_str().expect("the new secret"),
        "Sign out",
    );

    view("sessions", "Respond to a leak");
    browser.clicks("Revoke older sessions for all users");
    browser.clicks("Now");
    browser.clicks("Count sessions");
    browser.types("typed", "7");
    choose(&browser);
    assert!(
        is_active(&sessions[0].session),
        "a wrong number has ended sessions"
    );
    let _ = browser.run("document.querySelector('[name=typed]').value = ''");
    confirm_number(&browser);
    choose(&browser);
    browser.sees("Rejected everywhere after");
    browser.sees("Node 1 confirmed");
    assert!(!sessions.iter().any(|session| is_active(&session.session)));
    let complaints: Vec<String> = browser
        .complaints()
        .into_iter()
        .filter(|line| !line.contains("401"))
        .collect();
    assert_eq!(complaints, Vec::<String>::new());
}
