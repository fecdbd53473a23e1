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

use super::console::{ENTER, ESCAPE, SELECT_ALL, choose, close, has_dialog, sign_in, view};
use cluster_tests::browser::Browser;
use cluster_tests::browser::looks::Looks;
use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use serde_json::json;

const OWN_TOKEN: &str = "a-token-that-the-application-chose";

#[test]
fn console_finds_and_keeps_its_place() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(why) => return test_support::skip(&why),
    };
    let cluster = TestCluster::formed_as(
        ClusterPlan::new("addresses", 1).settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS),
    );
    let client = cluster.client("test");
    let console = format!("http://{}/console", cluster.admin(1));
    browser.go(&console);
    sign_in(
        &browser,
        cluster.root_key(),
        "Healthy: 1 of 1 node, failure tolerance 0",
    );

    finds_everything(&browser, &client);
    keeps_dialogs_and_filters(&browser);
    keeps_the_view_while_loading(&browser, &cluster);
    changes_the_policy(&browser, &client);
    makes_a_key_by_purpose(&browser, &client);
    adds_and_removes_applications(&browser, &cluster);
    keeps_ids_as_text(&browser, &client);
    shows_a_webhook(&browser, &client);
    let complaints = browser.complaints();
    let unexpected: Vec<_> = complaints
        .iter()
        .filter(|line| !line.contains("status of 400"))
        .collect();
    assert_eq!(unexpected, Vec::<&String>::new());

    browser.opens_window();
    browser.go(&console);
    browser.clicks("Sign out");
    browser.sees("You have signed out.");
    browser.turns();
    browser.waits("document.querySelector('.signin')");
}

fn finds_everything(browser: &Browser, client: &RecordingClient) {
    let start = |user, body| client.start_with(1, user, body).done("a login");
    let ann = start(
        "Ann/ö?#",
        json!({"attributes": {"ip_address": "2001:db8::7"}}),
    );
    let own = start("bob", json!({"session_token": OWN_TOKEN}));
    client.revoke_with_retry(1, &start("gone", json!({})));

    let bearer = format!("Bearer {}", ann.jwt);
    for (text, session) in [
        (ann.session.as_str(), &ann),
        (&ann.token, &ann),
        (&bearer, &ann),
        (OWN_TOKEN, &own),
    ] {
        view(browser, "live", "Revocations");
        // Simulate pasting.
        let _ = browser.run("document.querySelector('[name=what]').focus()");
        browser.devtools("Input.insertText", &json!({ "text": text }));
        browser.presses(ENTER);
        browser.sees(&format!("Session for {}", session.user));
        let address = json!(format!("#/session/{}", session.session));
        assert_eq!(browser.run("return location.hash"), address);
    }
    let asked = browser
        .run("return performance.getEntriesByType('resource').map(({ name }) => name).join()");
    for secret in [&ann.token, &ann.jwt, OWN_TOKEN] {
        assert!(
            !asked.to_string().contains(secret),
            "a URL has a credential"
        );
    }

    browser.types("what", "2001:DB8:0:0::7\n");
    browser.sees("Ann/ö?# on Device");
    browser.types("what", "ann/Ö\n");
    browser.waits("document.querySelector('h1').innerText === 'Ann/ö?#'");
    browser.types("what", "gone\n");
    browser.sees("This user has no active sessions.");
    browser.types("what", "nobody\n");
    browser.sees("No such user. No user ID contains this text");
    browser.waits("document.activeElement.name === 'what'");
    browser.presses(ESCAPE);
    view(browser, "sessions/BOB", "No such user");
    browser.sees("Similar user IDs");
}

fn keeps_ids_as_text(browser: &Browser, client: &RecordingClient) {
    for user in [".", "..", "%2e%2e", "a/b", "a?b#c", "%", "+", "a b", "Zoë"] {
        let started = client.start_with(1, user, json!({})).done("a login");
        let page = format!("session/{}", started.session);
        view(browser, &page, &format!("Session for {user}"));
        let _ = browser.run("document.querySelector('main a[href^=\"#/sessions/\"]').click()");
        let title = json!(user);
        browser.waits(&format!(
            "document.querySelector('h1').innerText === {title}"
        ));
        browser.sees("1 active session");
    }
    for page in ["session/..", "session/.", "session/%2e%2e"] {
        view(browser, "live", "Revocations");
        view(browser, page, "This link contains an invalid ID.");
    }
}

fn keeps_dialogs_and_filters(browser: &Browser) {
    view(browser, "sessions/bob", "1 active session");
    browser.clicks("Revoke all");
    browser.sees("Revoke all sessions for bob?");
    browser.back();
    has_dialog(browser, false);
    browser.forward();
    browser.sees("Revoke all sessions for bob?");
    browser.reload();
    browser.sees("Revoke all sessions for bob?");
    close(browser);
    browser.sees("1 active session");

    view(browser, "audit", "Sign in");
    browser.types("text", "revoke sessions\n");
    let is_filtered = "document.querySelector('main [name=text]')?.value === 'revoke sessions' \
                       && document.querySelectorAll('tbody tr').length === 1";
    browser.waits(is_filtered);
    browser.reload();
    browser.waits(is_filtered);
    browser.back();
    browser.sees("Sign in");
    browser.waits("document.querySelector('main [name=text]').value === ''");
}

fn keeps_the_view_while_loading(browser: &Browser, cluster: &TestCluster) {
    cluster.pause(1);
    let _ = browser.run("location.hash = '#/overview'");
    browser.waits("document.querySelector('main[aria-busy]')");
    let shown = browser.run("return document.querySelector('main').innerText");
    cluster.resume(1);
    assert!(
        shown.to_string().contains("POST /console/session"),
        "{shown}"
    );

    // The page loaded after these logins, so the chart data must come from the node.
    browser.sees("Recent logins");
    browser.waits(
        "[...document.querySelectorAll('.tile')[1].querySelectorAll('title')]
           .reduce((sum, it) => sum + (parseInt(it.textContent.split(': ')[1]) || 0), 0) === 3",
    );
}

fn changes_the_policy(browser: &Browser, client: &RecordingClient) {
    let retype = |name: &str, text: &str| browser.types(name, &format!("{SELECT_ALL}{text}\n"));
    let says = |name: &str, text: &str| {
        let note = format!("document.querySelector('#policy-{name}-note').innerText");
        browser.waits(&format!("{note}.includes({})", json!(text)));
    };
    view(browser, "policy", "Session lifetimes");
    let lifetime = "const { elements } = document.querySelector('main form');
        return [elements.session_ttl_seconds.value, elements['session_ttl_seconds.unit'].selectedOptions[0].text]";
    assert_eq!(browser.run(lifetime), json!(["30", "days"]));
    let undescribed = "return document.querySelector('section[data-key=Other]')?.innerText ?? null";
    assert_eq!(
        browser.run(undescribed),
        json!(null),
        "describe it in settings.js"
    );

    for (typed, unit) in [("1", "day"), ("2", "days")] {
        browser.types("session_ttl_seconds", &format!("{SELECT_ALL}{typed}"));
        assert_eq!(browser.run(lifetime), json!([typed, unit]));
    }

    retype("session_ttl_seconds", "1,5");
    says("session_ttl_seconds", "Enter a number");
    retype("session_ttl_seconds", "60");
    says(
        "session_ttl_seconds",
        "60 days is above “Maximum session lifetime” (30 days)",
    );
    Looks::load().check(browser, "an error in the policy");

    browser.clicks("Cluster");
    browser.sees("Leave without saving?");
    browser.clicks("Stay");
    browser.waits("!document.querySelector('dialog') && location.hash === '#/policy'");
    browser.back();
    browser.sees("Leave without saving?");
    browser.clicks("Stay");
    has_dialog(browser, false);
    assert_eq!(browser.run(lifetime), json!(["60", "days"]));

    retype("session_ttl_seconds", "7");
    browser.sees("30 days → 7 days");
    browser.waits(
        "document.querySelector('dialog').innerText.includes('Existing sessions keep their expiration time')",
    );
    browser.clicks("Save");
    browser.sees("Saved.");
    let saved = client.ask_admin(1, "GET", "/admin/v1/policy", None);
    assert_eq!(
        saved.expect("an answer").body["policy"]["session_ttl_seconds"],
        7 * 86_400
    );

    has_dialog(browser, false);
    browser.types("session_ttl_seconds", &format!("{SELECT_ALL}8"));
    browser.sees("1 unsaved change");
    browser.clicks("Sign out");
    browser.clicks("Stay");
    has_dialog(browser, false);
    browser.clicks("API keys");
    browser.clicks("Discard and leave");
    browser.sees("No API keys other than the root key");
    browser.back();
    browser.sees("Session lifetimes");
    assert_eq!(browser.run(lifetime), json!(["7", "days"]));
}

fn makes_a_key_by_purpose(browser: &Browser, client: &RecordingClient) {
    view(browser, "api-keys?dialog=new-api-key", "Purpose");
    browser.clicks("Support");
    browser.types("name", &format!("{}\n", "ö".repeat(64)));
    browser.waits("document.querySelector('#field-name-error').innerText.includes('64')");
    Looks::load().check(browser, "an error in a dialog");
    browser.types("name", &format!("{SELECT_ALL}help desk\n"));
    browser.clicks("I have saved it");
    browser.sees("help desk");
    let keys = client.ask_admin(1, "GET", "/admin/v1/api-keys", None);
    assert_eq!(
        keys.expect("an answer").body["api_keys"][0]["scopes"],
        json!([
            "sessions:read",
            "sessions:revoke",
            "revocations:read",
            "admin:read"
        ])
    );
}

fn adds_and_removes_applications(browser: &Browser, cluster: &TestCluster) {
    let looks = Looks::load();
    let closed = "!document.querySelector('dialog') && !location.hash.includes('dialog')";
    browser.waits(closed);
    view(browser, "applications", "No applications yet");
    browser.clicks("Add an application");
    browser.types("name", "shop");
    browser.types("audience", "<b>shop</b>\n");
    browser.sees("The API key is shown only once");
    browser.sees("<b>shop</b>");
    browser.sees("Can read, update, or revoke its sessions: help desk");
    looks.check(browser, "a new application");
    let key =
        "return /^CURFEW_API_KEY=(.*)$/m.exec(document.querySelector('dialog pre').innerText)[1]";
    let key = browser.run(key);
    browser.sees("CURFEW_AUDIENCE='<b>shop</b>'");
    browser.clicks("I have saved it");
    browser.sees("Waiting for the first session");
    browser.back();

    browser.clicks("Add an application");
    browser.types("name", "forum");
    let _ = browser.run("document.querySelector('[name=shares_users_with]').value = 'shop'");
    browser.clicks("Add application");
    browser.clicks("I have saved it");
    browser.sees("Waiting for the first session");
    let current = "return document.querySelector('#menu [aria-current]').innerText";
    assert_eq!(browser.run(current), json!("Applications"));
    browser.clicks("Applications");
    browser.sees("shares users with shop");
    looks.check(browser, "applications");

    let key = key.as_str().expect("the API key");
    let shop = cluster.client("shop").with_key(key);
    let _ = shop.start_with_retry(1, "carol");
    view(browser, "sessions/carol", "Revoke all");
    browser.clicks("Revoke all");
    browser.sees("By application: 1 in shop");
    browser.clicks("Revoke 1 session");
    browser.sees("Rejected everywhere after");
    browser.waits(
        "document.querySelector('dialog .receipt').innerText.includes('By application: 1 in shop')",
    );
    close(browser);

    let removal = "applications?dialog=remove-application&dialog.application=forum";
    view(browser, removal, "Revoke its API keys first: forum");
    close(browser);
    view(browser, "api-keys", "forum");
    let _ = browser.run("document.querySelector('[aria-label=\"Revoke forum\"]').click()");
    browser.sees("Revoke forum?");
    choose(browser);
    browser.waits(closed);
    view(browser, removal, "Its name and audience can then be reused");
    choose(browser);
    browser.waits("!document.body.innerText.includes('forum')");
}

fn shows_a_webhook(browser: &Browser, client: &RecordingClient) {
    let webhook = json!({"name": "crm", "url": "https://crm.invalid/"});
    client
        .admin(1, "POST", "/admin/v1/webhooks", Some(&webhook))
        .done("a webhook");
    view(browser, "applications", "https://crm.invalid/");
    client
        .admin(1, "DELETE", "/admin/v1/webhooks/crm", None)
        .done("the removal of the webhook");
    browser.waits("!document.body.innerText.includes('Webhooks')");
}
