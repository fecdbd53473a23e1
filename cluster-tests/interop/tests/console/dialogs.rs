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

use super::helpers::{
    ENTER, ESCAPE, click_danger_button, close_dialog, open_view, sign_in, type_confirmation_number,
    wait_for_dialog,
};
use cluster_tests::browser::Browser;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::redis_client::RedisClient;
use serde_json::json;

const USERS: usize = 3;

/// Focuses the page's first destructive button, and presses Enter several times.
#[track_caller]
fn press_enter_repeatedly(browser: &Browser) {
    let _ = browser.run("document.querySelector('main button.danger').focus()");
    browser.send_keys(ENTER);
    wait_for_dialog(browser, true);
    for _ in 0..4 {
        browser.send_keys(ENTER);
        // Make a round trip so that any request from the dialog completes first.
        let _ = browser.run(
            "return fetch('/livez').then(() => new Promise((resolve) => setTimeout(resolve)))",
        );
    }
}

#[test]
fn destructive_actions_require_explicit_confirmation() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let cluster = TestCluster::launch_with(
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
    let key_response = client
        .admin_write(
            1,
            "POST",
            "/admin/v1/api-keys",
            Some(&json!({"name": "operator", "scopes": scopes})),
        )
        .expect_applied("an API key");
    let view = |name: &str, text: &str| open_view(&browser, name, text);
    let is_active = |session: &str| {
        client
            .admin_request(1, "GET", &format!("/v1/sessions/{session}"), None)
            .expect("a response")
            .body["session"]["status"]
            == "active"
    };

    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    sign_in(
        &browser,
        key_response.body["key"].as_str().expect("the API key"),
        "Sign out",
    );
    let mut redis =
        RedisClient::connect(cluster.redis(1), cluster.root_key()).expect("a connection");
    redis.request_with_retry(&["SET", "sess:unseen", r#"{"cookie":{},"patron":"ann"}"#]);
    view("overview", "root: 1 session, 0 with a user");
    view("sessions/ann", "root: 1 session, 0 with a user");
    view(
        "overview?dialog=end&dialog.user=ann",
        "No sessions were found for this user, but Curfew may not have identified all of them.",
    );
    close_dialog(&browser);
    redis.request_with_retry(&["DEL", "sess:unseen"]);

    view("sessions", "Respond to a leak");
    press_enter_repeatedly(&browser);
    wait_for_dialog(&browser, true);
    assert!(
        sessions.iter().all(|session| is_active(&session.id)),
        "Enter revoked sessions"
    );

    view("keys", "Withdraw");
    wait_for_dialog(&browser, false);
    press_enter_repeatedly(&browser);
    let keys = client
        .admin_request(1, "GET", "/admin/v1/keys", None)
        .expect("a response")
        .body;
    assert!(
        !keys.to_string().contains("withdrawn"),
        "Enter has withdrawn a key: {keys}"
    );

    view("api-keys", "created by root");
    browser.click("Rotate");
    wait_for_dialog(&browser, true);
    // With no overlap period, the console's session ends immediately.
    let _ = browser.run("document.querySelector('[name=minutes]').value = 0");
    // Press Escape while the request is pending.
    cluster.pause(1);
    click_danger_button(&browser);
    browser.send_keys(ESCAPE);
    cluster.resume(1);
    browser.wait_for_text("Your console session has ended");
    for _ in 0..2 {
        browser.send_keys(ENTER);
        browser.send_keys(ESCAPE);
    }
    let secret = browser.run("return document.querySelector('dialog pre').innerText");
    browser.click("I have saved it");
    wait_for_dialog(&browser, false);
    browser.wait_for_js("!location.hash.includes('dialog')");
    sign_in(
        &browser,
        secret.as_str().expect("the new secret"),
        "Sign out",
    );

    view("sessions", "Respond to a leak");
    browser.click("Revoke older sessions for all users");
    browser.click("Now");
    browser.click("Count sessions");
    browser.type_text("typed", "7");
    click_danger_button(&browser);
    assert!(
        is_active(&sessions[0].id),
        "a wrong number revoked sessions"
    );
    let _ = browser.run("document.querySelector('[name=typed]').value = ''");
    type_confirmation_number(&browser);
    click_danger_button(&browser);
    browser.wait_for_text("Revoked everywhere after");
    browser.wait_for_text("Node 1 confirmed");
    assert!(!sessions.iter().any(|session| is_active(&session.id)));
    let errors: Vec<String> = browser
        .console_errors()
        .into_iter()
        .filter(|line| !line.contains("401"))
        .collect();
    assert_eq!(errors, Vec::<String>::new());
}
