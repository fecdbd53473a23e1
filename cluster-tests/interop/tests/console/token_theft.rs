//! The console shows a reused refresh token as a compromise, and identifies the user.

use super::helpers::{open_view, sign_in};
use cluster_tests::browser::Browser;
use cluster_tests::cluster::{ClusterPlan, LONG_TIMEOUT_SETTINGS, TestCluster};
use serde_json::{Value, json};

#[test]
fn token_theft_is_shown_with_its_user() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let plan = ClusterPlan::new("token_theft", 1).settings(LONG_TIMEOUT_SETTINGS);
    let cluster = TestCluster::launch_with(plan);
    let client = cluster.client("test");
    let post = |path: &str, body: Value| {
        let response = client.request(1, "POST", path, Some(&body));
        response.expect("a response").body
    };
    let login = post(
        "/v1/sessions",
        json!({"user_id": "ada king", "rotation": true}),
    );
    let token = login["refresh_token"].as_str().expect("a refresh token");
    // Both copies keep the session's secret, but have different nonces and a timestamp of zero.
    for nonce in ["A", "B"] {
        let copy = format!("{}{}{}", &token[..48], nonce.repeat(40), "A".repeat(12));
        post("/v1/sessions/refresh", json!({"refresh_token": copy}));
    }

    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    sign_in(&browser, cluster.root_key(), "Sign out");
    let id = login["session"]["session_id"].as_str().expect("an ID");
    for route in ["overview", "live", "audit", &format!("session/{id}")] {
        open_view(&browser, route, "Token theft detected");
        browser.wait_for_text("ada king");
    }
}
