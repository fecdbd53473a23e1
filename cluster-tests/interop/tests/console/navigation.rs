//! The console's search, URLs, and policy editor. Skipped if `chromium` or `chromedriver` is not
//! installed.
//!
//! 1. The search finds a session by its ID, token, JWT, or address, and never puts a credential in
//!    the URL. It distinguishes an unknown user from one without an active session.
//! 2. Dialogs and filters are stored in the URL, so Back, Forward, and a reload preserve them.
//! 3. A view stays on the screen until the next one has loaded. The hourly chart survives a reload.
//! 4. The policy editor shows units and inline errors, warns about unsaved changes, and explains
//!    the effect of a change.
//! 5. A new API key gets the scopes for its purpose.
//! 6. The operator adds two applications that share their users, and is warned about an existing
//!    key. Logging out a user identifies the application. An application can be removed only after
//!    its key is revoked.
//! 7. User IDs are escaped in URLs and requests. Session IDs such as `..` are rejected without a
//!    request.
//! 8. A webhook is listed below the applications until it is removed.
//! 9. A second tab is also signed in. Signing out there signs out the first tab.

use super::helpers::{
    ENTER, ESCAPE, SELECT_ALL, click_danger_button, close_dialog, open_view, sign_in,
    wait_for_dialog,
};
use cluster_tests::browser::Browser;
use cluster_tests::browser::accessibility::PageChecker;
use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use serde_json::json;

const CUSTOM_TOKEN: &str = "a-token-that-the-application-chose";

#[test]
fn console_search_navigation_and_forms_work() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("addresses", 1).settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS),
    );
    let client = cluster.client("test");
    let console = format!("http://{}/console", cluster.admin(1));
    browser.navigate(&console);
    sign_in(
        &browser,
        cluster.root_key(),
        "Healthy: 1 of 1 node, failure tolerance 0",
    );

    check_search(&browser, &client);
    check_history_navigation(&browser);
    check_loading_state(&browser, &cluster);
    check_policy_editor(&browser, &client);
    check_api_key_presets(&browser, &client);
    check_application_management(&browser, &cluster);
    check_id_escaping(&browser, &client);
    check_webhook_list(&browser, &client);
    let errors = browser.console_errors();
    let unexpected: Vec<_> = errors
        .iter()
        .filter(|line| !line.contains("status of 400"))
        .collect();
    assert_eq!(unexpected, Vec::<&String>::new());

    browser.open_window();
    browser.navigate(&console);
    browser.click("Sign out");
    browser.wait_for_text("You have signed out.");
    browser.switch_window();
    browser.wait_for_js("document.querySelector('.signin')");
}

fn check_search(browser: &Browser, client: &RecordingClient) {
    let start = |user, body| client.start_with(1, user, body).expect_applied("a login");
    let ann = start(
        "Ann/ö?#",
        json!({"attributes": {"ip_address": "2001:db8::7"}}),
    );
    let bob = start("bob", json!({"session_token": CUSTOM_TOKEN}));
    client.revoke_with_retry(1, &start("gone", json!({})));

    let bearer = format!("Bearer {}", ann.jwt);
    for (text, session) in [
        (ann.id.as_str(), &ann),
        (&ann.token, &ann),
        (&bearer, &ann),
        (CUSTOM_TOKEN, &bob),
    ] {
        open_view(browser, "live", "Revocations");
        // Simulate pasting.
        let _ = browser.run("document.querySelector('[name=what]').focus()");
        browser.devtools("Input.insertText", &json!({ "text": text }));
        browser.send_keys(ENTER);
        browser.wait_for_text(&format!("Session for {}", session.user));
        let expected_hash = json!(format!("#/session/{}", session.id));
        assert_eq!(browser.run("return location.hash"), expected_hash);
    }
    let requested_urls = browser
        .run("return performance.getEntriesByType('resource').map(({ name }) => name).join()");
    for secret in [&ann.token, &ann.jwt, CUSTOM_TOKEN] {
        assert!(
            !requested_urls.to_string().contains(secret),
            "a URL has a credential"
        );
    }

    browser.type_text("what", "2001:DB8:0:0::7\n");
    browser.wait_for_text("Ann/ö?# on Device");
    browser.type_text("what", "ann/Ö\n");
    browser.wait_for_js("document.querySelector('h1').innerText === 'Ann/ö?#'");
    browser.type_text("what", "gone\n");
    browser.wait_for_text("This user has no active sessions.");
    browser.type_text("what", "nobody\n");
    browser.wait_for_text("No such user. No user ID contains this text");
    browser.wait_for_js("document.activeElement.name === 'what'");
    browser.send_keys(ESCAPE);
    open_view(browser, "sessions/BOB", "No such user");
    browser.wait_for_text("Similar user IDs");
}

fn check_id_escaping(browser: &Browser, client: &RecordingClient) {
    for user in [".", "..", "%2e%2e", "a/b", "a?b#c", "%", "+", "a b", "Zoë"] {
        let session = client
            .start_with(1, user, json!({}))
            .expect_applied("a login");
        let page = format!("session/{}", session.id);
        open_view(browser, &page, &format!("Session for {user}"));
        let _ = browser.run("document.querySelector('main a[href^=\"#/sessions/\"]').click()");
        let title = json!(user);
        browser.wait_for_js(&format!(
            "document.querySelector('h1').innerText === {title}"
        ));
        browser.wait_for_text("1 active session");
    }
    for page in ["session/..", "session/.", "session/%2e%2e"] {
        open_view(browser, "live", "Revocations");
        open_view(browser, page, "This link contains an invalid ID.");
    }
}

fn check_history_navigation(browser: &Browser) {
    open_view(browser, "sessions/bob", "1 active session");
    browser.click("Revoke all");
    browser.wait_for_text("Revoke all sessions for bob?");
    browser.back();
    wait_for_dialog(browser, false);
    browser.forward();
    browser.wait_for_text("Revoke all sessions for bob?");
    browser.reload();
    browser.wait_for_text("Revoke all sessions for bob?");
    close_dialog(browser);
    browser.wait_for_text("1 active session");

    open_view(browser, "audit", "Sign in");
    browser.type_text("text", "revoke sessions\n");
    let is_filtered = "document.querySelector('main [name=text]')?.value === 'revoke sessions' \
                       && document.querySelectorAll('tbody tr').length === 1";
    browser.wait_for_js(is_filtered);
    browser.reload();
    browser.wait_for_js(is_filtered);
    browser.back();
    browser.wait_for_text("Sign in");
    browser.wait_for_js("document.querySelector('main [name=text]').value === ''");
}

fn check_loading_state(browser: &Browser, cluster: &TestCluster) {
    cluster.pause(1);
    let _ = browser.run("location.hash = '#/overview'");
    browser.wait_for_js("document.querySelector('main[aria-busy]')");
    let text = browser.run("return document.querySelector('main').innerText");
    cluster.resume(1);
    assert!(text.to_string().contains("POST /console/session"), "{text}");

    // The page loaded after these logins, so the chart data must come from the node.
    browser.wait_for_text("Recent logins");
    browser.wait_for_js(
        "[...document.querySelectorAll('.tile')[1].querySelectorAll('title')]
           .reduce((sum, it) => sum + (parseInt(it.textContent.split(': ')[1]) || 0), 0) === 3",
    );
}

fn check_policy_editor(browser: &Browser, client: &RecordingClient) {
    let retype = |name: &str, text: &str| browser.type_text(name, &format!("{SELECT_ALL}{text}\n"));
    let wait_for_hint = |name: &str, text: &str| {
        let note = format!("document.querySelector('#policy-{name}-note').innerText");
        browser.wait_for_js(&format!("{note}.includes({})", json!(text)));
    };
    open_view(browser, "policy", "Session lifetimes");
    let lifetime = "const { elements } = document.querySelector('main form');
        return [elements.session_ttl_seconds.value, elements['session_ttl_seconds.unit'].selectedOptions[0].text]";
    assert_eq!(browser.run(lifetime), json!(["30", "days"]));
    let undescribed = "return document.querySelector('section[data-key=Other]')?.innerText ?? null";
    assert_eq!(
        browser.run(undescribed),
        json!(null),
        "describe it in settings.js"
    );

    for (input, unit) in [("1", "day"), ("2", "days")] {
        browser.type_text("session_ttl_seconds", &format!("{SELECT_ALL}{input}"));
        assert_eq!(browser.run(lifetime), json!([input, unit]));
    }

    retype("session_ttl_seconds", "1,5");
    wait_for_hint("session_ttl_seconds", "Enter a number");
    retype("session_ttl_seconds", "60");
    wait_for_hint(
        "session_ttl_seconds",
        "60 days is above “Maximum session lifetime” (30 days)",
    );
    PageChecker::load().check(browser, "an error in the policy");

    browser.click("Cluster");
    browser.wait_for_text("Leave without saving?");
    browser.click("Stay");
    browser.wait_for_js("!document.querySelector('dialog') && location.hash === '#/policy'");
    browser.back();
    browser.wait_for_text("Leave without saving?");
    browser.click("Stay");
    wait_for_dialog(browser, false);
    assert_eq!(browser.run(lifetime), json!(["60", "days"]));

    retype("session_ttl_seconds", "7");
    browser.wait_for_text("30 days → 7 days");
    browser.wait_for_js(
        "document.querySelector('dialog').innerText.includes('Existing sessions keep their expiration time')",
    );
    browser.click("Save");
    browser.wait_for_text("Saved.");
    let response = client.admin_request(1, "GET", "/admin/v1/policy", None);
    assert_eq!(
        response.expect("a response").body["policy"]["session_ttl_seconds"],
        7 * 86_400
    );

    wait_for_dialog(browser, false);
    // Chrome returns the focus to the field without a caret.
    let _ = browser.run("document.activeElement.blur()");
    browser.type_text("session_ttl_seconds", &format!("{SELECT_ALL}8"));
    assert_eq!(browser.run(lifetime), json!(["8", "days"]));
    let other_editor = json!({"session_ttl_seconds": 6 * 86_400});
    (client.admin_write(1, "PATCH", "/admin/v1/policy", Some(&other_editor)))
        .expect_applied("another editor's change");
    browser.type_text("session_ttl_seconds", "\n");
    wait_for_hint(
        "session_ttl_seconds",
        "Someone else has changed this to 6 days",
    );
    browser.click("Sign out");
    browser.click("Stay");
    wait_for_dialog(browser, false);
    browser.click("API keys");
    browser.click("Discard and leave");
    browser.wait_for_text("No API keys other than the root key");
    browser.back();
    browser.wait_for_text("Version 3");
    assert_eq!(browser.run(lifetime), json!(["6", "days"]));
}

fn check_api_key_presets(browser: &Browser, client: &RecordingClient) {
    open_view(browser, "api-keys?dialog=new-api-key", "Purpose");
    browser.click("Support");
    browser.type_text("name", &format!("{}\n", "ö".repeat(64)));
    browser.wait_for_js("document.querySelector('#field-name-error').innerText.includes('64')");
    PageChecker::load().check(browser, "an error in a dialog");
    browser.type_text("name", &format!("{SELECT_ALL}help desk\n"));
    browser.click("I have saved it");
    browser.wait_for_text("help desk");
    let keys = client.admin_request(1, "GET", "/admin/v1/api-keys", None);
    assert_eq!(
        keys.expect("a response").body["api_keys"][0]["scopes"],
        json!([
            "sessions:read",
            "sessions:revoke",
            "revocations:read",
            "admin:read"
        ])
    );
}

fn check_application_management(browser: &Browser, cluster: &TestCluster) {
    let checker = PageChecker::load();
    let closed = "!document.querySelector('dialog') && !location.hash.includes('dialog')";
    browser.wait_for_js(closed);
    open_view(browser, "applications", "No applications yet");
    browser.click("Add an application");
    browser.type_text("name", "shop");
    browser.type_text("audience", "<b>shop</b>\n");
    browser.wait_for_text("The API key is shown only once");
    browser.wait_for_text("<b>shop</b>");
    browser.wait_for_text("Can read, update, or revoke its sessions: help desk");
    checker.check(browser, "a new application");
    let key =
        "return /^CURFEW_API_KEY=(.*)$/m.exec(document.querySelector('dialog pre').innerText)[1]";
    let key = browser.run(key);
    browser.wait_for_text("CURFEW_AUDIENCE='<b>shop</b>'");
    browser.click("I have saved it");
    browser.wait_for_text("Waiting for the first session");
    browser.back();

    browser.click("Add an application");
    browser.type_text("name", "forum");
    let _ = browser.run("document.querySelector('[name=shares_users_with]').value = 'shop'");
    browser.click("Add application");
    browser.click("I have saved it");
    browser.wait_for_text("Waiting for the first session");
    let current = "return document.querySelector('#menu [aria-current]').innerText";
    assert_eq!(browser.run(current), json!("Applications"));
    browser.click("Applications");
    browser.wait_for_text("shares users with shop");
    checker.check(browser, "applications");

    let key = key.as_str().expect("the API key");
    let shop = cluster.client("shop").with_key(key);
    let _ = shop.start_with_retry(1, "carol");
    open_view(browser, "sessions/carol", "Revoke all");
    browser.click("Revoke all");
    browser.wait_for_text("By application: 1 in shop");
    browser.click("Revoke 1 session");
    browser.wait_for_text("Revoked everywhere after");
    browser.wait_for_js(
        "document.querySelector('dialog .receipt').innerText.includes('By application: 1 in shop')",
    );
    close_dialog(browser);

    let removal = "applications?dialog=remove-application&dialog.application=forum";
    open_view(browser, removal, "Revoke its API keys first: forum");
    close_dialog(browser);
    open_view(browser, "api-keys", "forum");
    let _ = browser.run("document.querySelector('[aria-label=\"Revoke forum\"]').click()");
    browser.wait_for_text("Revoke forum?");
    click_danger_button(browser);
    browser.wait_for_js(closed);
    open_view(browser, removal, "Its name and audience can then be reused");
    click_danger_button(browser);
    browser.wait_for_js("!document.body.innerText.includes('forum')");
}

fn check_webhook_list(browser: &Browser, client: &RecordingClient) {
    let webhook = json!({"name": "crm", "url": "https://crm.invalid/"});
    client
        .admin_write(1, "POST", "/admin/v1/webhooks", Some(&webhook))
        .expect_applied("a webhook");
    open_view(browser, "applications", "https://crm.invalid/");
    client
        .admin_write(1, "DELETE", "/admin/v1/webhooks/crm", None)
        .expect_applied("the removal of the webhook");
    browser.wait_for_js("!document.body.innerText.includes('Webhooks')");
}
