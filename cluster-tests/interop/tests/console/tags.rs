//! The operator finds an organization's sessions by their tag, and revokes them. Skipped if
//! `chromium` or `chromedriver` is not installed.

use super::helpers::{close_dialog, open_view, sign_in, type_confirmation_number};
use cluster_tests::browser::Browser;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use serde_json::json;

#[test]
fn operator_revokes_only_the_sessions_with_a_tag() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("tags", 1).settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS),
    );
    let client = cluster.client("test");
    for (user, tag) in [("ada", "org:a/b"), ("bob", "org:a/b"), ("ada", "org:other")] {
        client
            .start_with(1, user, json!({"tags": [tag]}))
            .expect_applied("a login");
    }
    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    sign_in(&browser, cluster.root_key(), "Sign out");

    open_view(&browser, "sessions", "Find an organization");
    browser.type_text("tag", "org:a/b\n");
    browser.wait_for_text("Active sessions with this tag.");
    browser.click("Revoke all");
    browser.wait_for_text("This will revoke 2 sessions");
    type_confirmation_number(&browser);
    browser.click("Revoke 2 sessions");
    browser.wait_for_text("Revoked everywhere after");
    browser.reload();
    browser.wait_for_text("2 sessions with the tag org:a/b");
    close_dialog(&browser);
    browser.wait_for_text("There are no active sessions.");

    open_view(&browser, "sessions/ada", "1 active session");
    browser.click("Details");
    browser.click("org:other");
    browser.wait_for_text("Active sessions with this tag.");
    browser.click("ses_");
    browser.wait_for_text("Tags");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}
