//! The API reference at `/docs`. Skipped if `chromium` or `chromedriver` is not installed.

use cluster_tests::browser::Browser;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use serde_json::json;

/// Collects the page's text, including the text in the renderer's shadow trees.
const PAGE_TEXT: &str = "(function text(node) {
    return node.nodeValue ?? [node.shadowRoot ?? [], ...node.childNodes].flat().map(text).join('');
})(document.body)";

#[test]
fn api_reference_renders_without_external_requests() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let cluster = TestCluster::launch_with(ClusterPlan::new("api_reference", 1));
    for (address, path) in [
        (cluster.api(1), "docs"),
        (cluster.admin(1), "docs"),
        (cluster.api(1), "docs/"),
    ] {
        browser.navigate(&format!(
            "http://{address}/{path}#post-/admin/v1/keys/rotate"
        ));
        for text in [
            "admin:keys",
            "curl -X POST",
            "key_lead_seconds",
            "Idempotency-Key",
        ] {
            browser.wait_for_js(&format!("{PAGE_TEXT}.includes('{text}')"));
        }
        browser.navigate(&format!("http://{address}/{path}#post-/v1/sessions"));
        for pattern in [
            &format!("{}.v1.sessions", cluster.api(1)),
            "Create a session.*Revoke sessions.*Explain a credential",
            "The user ID, up to.*Custom claims.*A staff member who",
        ] {
            browser.wait_for_js(&format!("/{pattern}/s.test({PAGE_TEXT})"));
        }
        browser.wait_for_js(
            "[...document.querySelectorAll('.example-response')].some((figure) =>
                figure.checkVisibility() && figure.textContent.includes('session_token'))",
        );
        browser.wait_for_js(&format!("!{PAGE_TEXT}.includes('ANY OF')"));
        assert_eq!(browser.cross_origin_requests(), json!([]));
        assert_eq!(browser.console_errors(), Vec::<String>::new());
    }
}

#[test]
fn filter_finds_login_and_logout_and_a_sample_is_always_visible() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let cluster = TestCluster::launch_with(ClusterPlan::new("api_reference_samples", 1));
    browser.set_viewport(1400, 900, "light");
    let visible = |selector: &str| {
        format!(
            "[...document.querySelector('rapi-doc').shadowRoot?.querySelectorAll('{selector}') ?? []]
                .filter((element) => element.checkVisibility())"
        )
    };
    let samples = visible(".code-samples-container code");
    let open = |operation: &str, text: &str| {
        browser.navigate(&format!("http://{}/docs#{operation}", cluster.api(1)));
        browser.wait_for_js(&format!(
            "{samples}.length === 1 && {samples}[0].textContent.includes('{text}')"
        ));
    };
    open("post-/v1/sessions", "curl -X POST");
    let tabs = visible(".code-samples-container .tab-btn");
    let _ = browser.run(&format!(
        "{tabs}.find((tab) => tab.textContent === 'Python').click()"
    ));
    open("post-/v1/sessions/explain", "/v1/sessions/explain");
    open("post-/v1/sessions/revoke", "client.revoke(session_token=");

    let (filter, links) = (visible("#nav-bar-search"), visible(".nav-bar-path"));
    for (word, title) in [("login", "Create a session"), ("logout", "Revoke sessions")] {
        let _ = browser.run(&format!(
            "const [filter] = {filter}; filter.focus(); filter.select()"
        ));
        browser.send_keys(word);
        let has =
            |title: &str| format!("{links}.some((link) => link.textContent.includes('{title}'))");
        browser.wait_for_js(&format!("{} && !{}", has(title), has("Get session data")));
    }
}
