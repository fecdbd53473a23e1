//! The console's own credential, and how the console describes the credentials of users.

use super::helpers::sign_in;
use cluster_tests::browser::Browser;
use cluster_tests::cluster::{ClusterPlan, LONG_TIMEOUT_SETTINGS, TestCluster};
use serde_json::json;

fn launch(name: &str) -> TestCluster {
    TestCluster::launch_with(ClusterPlan::new(name, 1).settings(LONG_TIMEOUT_SETTINGS))
}

#[test]
fn sign_in_is_shared_by_tabs_but_not_by_ports() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let (cluster, neighbor) = (launch("console_secret"), launch("console_neighbor"));
    let url = format!("http://{}/console/", cluster.admin(1));
    browser.navigate(&url);
    sign_in(&browser, cluster.root_key(), "Sign out");
    let cookie_only = "return fetch('/admin/v1/cluster').then((response) => response.status)";
    assert_eq!(browser.run(cookie_only), 401);

    browser.open_window();
    browser.navigate(&format!("http://{}/console", neighbor.admin(1)));
    assert_eq!(browser.run("return localStorage.length"), 0);
    sign_in(&browser, neighbor.root_key(), "Sign out");
    browser.navigate(&url);
    browser.wait_for_text("Sign out");

    browser.switch_window();
    browser.reload();
    browser.wait_for_text("Sign out");
    browser.click("Sign out");
    browser.wait_for_text("You have signed out.");
    let secret = "return localStorage.getItem('curfew-console-secret')";
    assert_eq!(browser.run(secret), json!(null));
    browser.switch_window();
    browser.wait_for_text("Sign in");
}

#[test]
fn search_does_not_call_a_rejected_jwt_active() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let cluster = launch("rejected_jwt");
    let client = cluster.client("test");
    let [ada, bob] = ["ada", "bob"].map(|user| client.start_with_retry(1, user));
    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    sign_in(&browser, cluster.root_key(), "Sign out");
    let expect_status = |credential: &str, status: &str| {
        let _ = browser.run(&format!(
            "const input = document.querySelector('[name=what]');
             input.dispatchEvent(new KeyboardEvent('keydown', {{ key: 'Escape' }}));
             input.focus();
             input.value = '{credential}';
             input.dispatchEvent(new Event('input'));"
        ));
        browser.wait_for_js(&format!(
            "document.querySelector('#hits small')?.textContent === '{status}'"
        ));
    };
    expect_status(&ada.jwt, "active");

    let change = json!({"claims": {"role": "guest"}, "apply": "now"});
    let response = client.request(
        1,
        "PATCH",
        &format!("/v1/sessions/{}", bob.id),
        Some(&change),
    );
    assert_eq!(response.expect("a response").status, 200);
    expect_status(&bob.jwt, "rejected");

    let keys = client.request(1, "GET", "/.well-known/jwks.json", None);
    for key in keys.expect("a response").body["keys"]
        .as_array()
        .expect("a list")
    {
        let path = format!(
            "/admin/v1/keys/{}/withdraw",
            key["kid"].as_str().expect("an ID")
        );
        let response = client.admin_request(1, "POST", &path, Some(&json!({})));
        assert_eq!(response.expect("a response").status, 200);
    }
    expect_status(&ada.jwt, "rejected");
    expect_status(&ada.token, "active");
}
