//! The console in a cluster whose applications don't share their users.

use super::helpers::{click_danger_button, close_dialog, open_view, sign_in};
use cluster_tests::browser::Browser;
use cluster_tests::cluster::{ClusterPlan, LONG_TIMEOUT_SETTINGS, TestCluster};
use serde_json::{Value, json};

#[test]
fn operator_chooses_the_applications_of_keys_and_revocations() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let plan = ClusterPlan::new("console_applications", 1).settings(LONG_TIMEOUT_SETTINGS);
    let cluster = TestCluster::launch_with(plan);
    for application in ["shop", "forum"] {
        log_in(&cluster, &add_application(&cluster, application), "7");
    }
    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    sign_in(&browser, cluster.root_key(), "Sign out");

    open_view(&browser, "api-keys", "New API key");
    browser.click("New API key");
    browser.click("Read-only support");
    let chosen = browser.run(
        "return [...document.querySelectorAll('dialog [type=checkbox]:checked')].map(({ name }) => name).sort()",
    );
    let expected = [
        "admin:read",
        "all_applications",
        "revocations:read",
        "sessions:read",
    ];
    assert_eq!(chosen, json!(expected));
    close_dialog(&browser);

    open_view(&browser, "applications", "Add an application");
    browser.click("Add an application");
    browser.wait_for_text("Share user IDs with");
    let _ = browser.run("document.querySelector('dialog select').focus()");
    browser.send_keys("shop");
    browser.wait_for_text("can revoke the users of shop");
    close_dialog(&browser);

    open_view(&browser, "sessions/7", "in forum");
    browser.wait_for_text("in shop");

    open_view(
        &browser,
        "overview?dialog=end&dialog.user=7",
        "do you mean?",
    );
    browser.click("Revoke in shop");
    browser.wait_for_text("The user must log in again");
    click_danger_button(&browser);
    wait_for_sessions(&cluster, "7", &json!({"forum": 1}));
}

#[test]
fn revocation_reaches_only_the_sessions_that_the_page_shows() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let plan = ClusterPlan::new("console_selectors", 1).settings(LONG_TIMEOUT_SETTINGS);
    let cluster = TestCluster::launch_with(plan);
    let [shop, forum] = ["shop", "forum"].map(|name| add_application(&cluster, name));
    let kept = log_in(&cluster, &shop, "8");
    log_in(&cluster, &forum, "8");
    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    sign_in(&browser, cluster.root_key(), "Sign out");

    open_view(&browser, &format!("session/{kept}"), "Session for 8");
    browser.click("Revoke all other sessions");
    browser.wait_for_text("There are no active sessions to revoke.");
    close_dialog(&browser);

    log_in(&cluster, &shop, "8");
    browser.click("Revoke all other sessions");
    browser.wait_for_text("Revoke all other sessions for 8 in shop?");
    browser.click("Revoke 1 session");
    wait_for_sessions(&cluster, "8", &json!({"forum": 1, "shop": 1}));
    browser.wait_for_text("Revoked everywhere after");
    close_dialog(&browser);

    for (dialog, error) in [
        ("end-older&dialog.user=", "is incomplete"),
        ("end&dialog.user=8&dialog.application=", "is incomplete"),
        ("end&dialog.user=8&dialog.app=shop", "an invalid parameter"),
        ("end&dialog.user=8&dialog.all=no", "an invalid parameter"),
    ] {
        open_view(&browser, &format!("overview?dialog={dialog}"), error);
        close_dialog(&browser);
    }

    let older = "overview?dialog=end-older&dialog.user=8&dialog.application=forum";
    open_view(&browser, older, "Created before");
    browser.click("Now");
    browser.click("Count sessions");
    browser.wait_for_text("Revoke older sessions for 8 in forum?");
}

/// Returns the application's API key.
fn add_application(cluster: &TestCluster, name: &str) -> String {
    let added = cluster.run_command(&["applications", "add", name, "--json"]);
    let added: Value = serde_json::from_str(&added).expect("JSON");
    added["key"].as_str().expect("the key").to_owned()
}

/// Returns the session's ID.
fn log_in(cluster: &TestCluster, api_key: &str, user: &str) -> String {
    let mut login = cluster.command(&["session", "start", user, "--json"]);
    login.env_remove("CURFEW_KEY_FILE");
    let output = login.env("CURFEW_API_KEY", api_key).output();
    let started: Value =
        serde_json::from_slice(&output.expect("the command runs").stdout).expect("JSON");
    let id = started["session"]["session_id"].as_str();
    id.expect("the login succeeds").to_owned()
}

/// Waits until the user has this number of active sessions in each application.
fn wait_for_sessions(cluster: &TestCluster, user: &str, expected: &Value) {
    let client = cluster.client("test");
    let remaining = json!({"user_id": user, "all_applications": true, "dry_run": true});
    test_support::wait_until("only the expected sessions remain", || {
        let response = client.request(1, "POST", "/v1/sessions/revoke", Some(&remaining));
        let counts = response.expect("a response").body["applications"].take();
        (counts == *expected).then_some(()).ok_or(counts)
    });
}
