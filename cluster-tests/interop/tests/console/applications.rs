//! The console in a cluster whose applications don't share their users.

use super::helpers::{click_danger_button, close_dialog, open_view, sign_in};
use cluster_tests::browser::Browser;
use cluster_tests::cluster::{ClusterPlan, LONG_TIMEOUT_SETTINGS, TestCluster};
use serde_json::json;

#[test]
fn operator_chooses_the_applications_of_keys_and_revocations() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let plan = ClusterPlan::new("console_applications", 1).settings(LONG_TIMEOUT_SETTINGS);
    let cluster = TestCluster::launch_with(plan);
    for application in ["shop", "forum"] {
        let added = cluster.run_command(&["applications", "add", application, "--json"]);
        let added: serde_json::Value = serde_json::from_str(&added).expect("JSON");
        let mut login = cluster.command(&["session", "start", "7"]);
        login.env("CURFEW_API_KEY", added["key"].as_str().expect("the key"));
        assert!(login.output().expect("the command runs").status.success());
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
    let client = cluster.client("test");
    let remaining = json!({"user_id": "7", "all_applications": true, "dry_run": true});
    test_support::wait_until("only the forum's user is logged in", || {
        let response = client.request(1, "POST", "/v1/sessions/revoke", Some(&remaining));
        let counts = response.expect("a response").body["applications"].take();
        (counts == json!({"forum": 1})).then_some(()).ok_or(counts)
    });
}
