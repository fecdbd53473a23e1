//! The console: its page, its cookie, and the access that the cookie grants.

use crate::client::send;
use crate::node::{HttpNode, KEY, node, start_in};
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

const SESSION: &str = "/console/session";
/// Browsers add this header to same-origin requests.
const OWN: (&str, &str) = ("Sec-Fetch-Site", "same-origin");

fn sign_in(node: HttpNode, key: &str) -> HttpResponse {
    let bearer = format!("Bearer {key}");
    send(
        node.admin,
        "POST",
        SESSION,
        &[("Authorization", &bearer), OWN],
        b"",
    )
}

/// Extracts the cookie from a sign-in response.
fn cookie(signed_in: &HttpResponse) -> String {
    let set = signed_in.header("set-cookie").expect("a cookie");
    assert!(
        set.ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"),
        "{set}"
    );
    set.split(';')
        .next()
        .expect("a name and a value")
        .to_owned()
}

fn ask(
    node: HttpNode,
    cookie: &str,
    method: &str,
    target: &str,
    body: Option<&Value>,
) -> HttpResponse {
    let text = body.map(Value::to_string).unwrap_or_default();
    let mut headers = vec![("Cookie", cookie), OWN];
    headers.extend(body.map(|_| ("Content-Type", "application/json")));
    send(node.admin, method, target, &headers, text.as_bytes())
}

fn make_key(node: HttpNode, name: &str, scopes: &[&str]) -> (String, String) {
    let made = node
        .post(
            "/admin/v1/api-keys",
            &json!({"name": name, "scopes": scopes}),
        )
        .expect(201, "");
    (made.text_of("/api_key/id"), made.text_of("/key"))
}

/// Returns the ID of the console session for `key`, which is `root` or an API key ID.
fn session_of(node: HttpNode, key: &str) -> String {
    let found = node
        .get(&format!("/v1/users/console:{key}/sessions"))
        .expect(200, "");
    found.text_of("/sessions/0/session_id")
}

#[test]
fn page_is_served_with_strict_headers() {
    let node = node();
    let page = send(node.admin, "GET", "/console", &[], b"").expect(200, "");
    assert_eq!(
        page.header("content-type"),
        Some("text/html; charset=utf-8")
    );
    let policy = page.header("content-security-policy").expect("a policy");
    assert!(
        policy.contains("default-src 'none'")
            && policy.contains("frame-ancestors 'none'")
            && !policy.contains("unsafe"),
        "{policy}"
    );
    assert_eq!(
        (
            page.header("x-frame-options"),
            page.header("referrer-policy")
        ),
        (Some("DENY"), Some("no-referrer"))
    );
    let etag = page.header("etag").expect("a tag");
    assert_eq!(
        send(
            node.admin,
            "GET",
            "/console",
            &[("If-None-Match", etag)],
            b""
        )
        .status,
        304
    );
    let script = send(node.admin, "GET", "/console/app.js", &[], b"").expect(200, "");
    assert_eq!(
        script.header("content-type"),
        Some("text/javascript; charset=utf-8")
    );
    for unknown in [
        "/console/",
        "/console/none.js",
        "/console/..%2Fmod.rs",
        "/console/session.js",
    ] {
        send(node.admin, "GET", unknown, &[], b"").expect(404, "not_found");
    }
}

#[test]
fn cookie_stands_for_the_api_key() {
    let node = node();
    let signed_in = sign_in(node, KEY).expect(201, "");
    assert!(
        signed_in.body["key_name"] == "root" && !signed_in.text.contains("cft_"),
        "{signed_in:?}"
    );
    let cookie = cookie(&signed_in);
    assert_eq!(
        ask(node, &cookie, "GET", SESSION, None)
            .expect(200, "")
            .body,
        signed_in.body
    );
    ask(node, &cookie, "GET", "/admin/v1/cluster", None).expect(200, "");
    ask(node, &cookie, "GET", "/v1/users/ada/sessions", None).expect(200, "");
    ask(
        node,
        &cookie,
        "POST",
        "/v1/sessions/revoke",
        Some(&json!({"user_id": "console-1", "dry_run": true})),
    )
    .expect(200, "");

    let elsewhere = [("Cookie", cookie.as_str()), ("Sec-Fetch-Site", "same-site")];
    send(node.admin, "GET", "/admin/v1/cluster", &elsewhere, b"").expect(400, "invalid_request");
    send(
        node.admin,
        "GET",
        "/admin/v1/cluster",
        &[("Cookie", &cookie)],
        b"",
    )
    .expect(400, "invalid_request");
    send(
        node.api,
        "GET",
        "/v1/users/ada/sessions",
        &[("Cookie", &cookie), OWN],
        b"",
    )
    .expect(401, "api_key_missing");
    ask(node, &cookie, "POST", SESSION, None).expect(401, "api_key_missing");

    ask(node, &cookie, "DELETE", SESSION, None).expect(200, "");
    ask(node, &cookie, "GET", SESSION, None).expect(401, "api_key_invalid");
}

#[test]
fn console_sign_in_needs_page_and_key() {
    let node = node();
    let bearer = format!("Bearer {KEY}");
    send(
        node.admin,
        "POST",
        SESSION,
        &[("Authorization", &bearer)],
        b"",
    )
    .expect(400, "invalid_request");
    sign_in(node, "a-wrong-root-key-of-32-characters-or-more").expect(401, "api_key_invalid");
    let (_, key) = make_key(node, "console-reader", &["sessions:read"]);
    assert!(
        sign_in(node, &key)
            .expect(403, "insufficient_scope")
            .detail()
            .contains("admin:read")
    );
}

#[test]
fn console_ends_with_its_key_and_its_session() {
    let node = node();
    let (id, key) = make_key(node, "console-ops", &["admin:read", "sessions:read"]);
    let first = cookie(&sign_in(node, &key).expect(201, ""));
    ask(node, &first, "POST", "/admin/v1/keys/rotate", None).expect(403, "insufficient_scope");
    ask(
        node,
        &first,
        "POST",
        "/v1/sessions/revoke",
        Some(&json!({"user_id": "ada"})),
    )
    .expect(403, "insufficient_scope");

    let revoked = node
        .post(
            "/v1/sessions/revoke",
            &json!({"session_id": session_of(node, &id)}),
        )
        .expect(200, "");
    assert_eq!(revoked.body["revoked"], 1);
    ask(node, &first, "GET", "/admin/v1/cluster", None).expect(401, "api_key_invalid");

    let second = cookie(&sign_in(node, &key).expect(201, ""));
    let path = format!("/admin/v1/api-keys/{id}");
    let rotated = node
        .post(&format!("{path}/rotate"), &json!({"overlap_seconds": 0}))
        .expect(200, "");
    ask(node, &second, "GET", "/admin/v1/cluster", None).expect(401, "api_key_invalid");

    let third = cookie(&sign_in(node, &rotated.text_of("/key")).expect(201, ""));
    ask(node, &third, "GET", "/admin/v1/cluster", None).expect(200, "");
    node.ask("DELETE", &path, None).expect(200, "");
    ask(node, &third, "GET", "/admin/v1/cluster", None).expect(401, "api_key_invalid");
}

#[test]
fn applications_cannot_use_or_make_a_console() {
    let node = node();
    let (id, key) = make_key(node, "console-app", &["admin:read"]);
    let cookie = cookie(&sign_in(node, &key).expect(201, ""));
    let token = cookie.split_once('=').expect("a value").1;
    node.post(
        "/v1/sessions/authenticate",
        &json!({"session_token": token}),
    )
    .expect(401, "session_not_found");

    // Try to obtain a console token by creating a session for the same user, and by rotating the
    // console session's token.
    let user = format!("console:{id}");
    let made = node
        .post("/v1/sessions", &json!({"user_id": user}))
        .expect(201, "")
        .text_of("/session_token");
    let path = format!("/v1/sessions/{}", session_of(node, &id));
    let changed = node
        .ask(
            "PATCH",
            &path,
            Some(&json!({"add_factor": {"method": "otp"}})),
        )
        .expect(200, "")
        .text_of("/session_token");
    for token in [made, changed] {
        ask(
            node,
            &format!("__Host-curfew-console={token}"),
            "GET",
            "/admin/v1/cluster",
            None,
        )
        .expect(401, "api_key_invalid");
    }
}

#[test]
fn audit_log_leaves_out_the_consoles_reads() {
    let (node, _stopper) = start_in("http-console-audit");
    let (_, key) = make_key(
        node,
        "night",
        &[
            "admin:read",
            "admin:write",
            "sessions:read",
            "sessions:revoke",
        ],
    );
    let cookie = cookie(&sign_in(node, &key).expect(201, ""));
    let search = json!({"text": "a-pasted-secret"});
    for (method, target, body, status) in [
        ("GET", "/admin/v1/cluster", None, 200),
        ("GET", "/admin/v1/activity", None, 200),
        ("POST", "/admin/v1/search", Some(search.clone()), 200),
        (
            "POST",
            "/v1/sessions/revoke",
            Some(json!({"user_id": "ann", "dry_run": true})),
            200,
        ),
        (
            "PATCH",
            "/admin/v1/policy",
            Some(json!({"leeway_seconds": 4, "dry_run": true})),
            200,
        ),
        (
            "POST",
            "/v1/sessions/revoke",
            Some(json!({"user_id": "bob"})),
            200,
        ),
        (
            "PATCH",
            "/admin/v1/policy",
            Some(json!({"leeway_seconds": 400, "dry_run": true})),
            400,
        ),
        ("GET", "/admin/v1/sessions/ses_unknown", None, 404),
        ("POST", "/admin/v1/keys/rotate", None, 403),
    ] {
        assert_eq!(
            ask(node, &cookie, method, target, body.as_ref()).status,
            status,
            "{target}"
        );
    }
    node.ask_as(&key, "POST", "/admin/v1/search", Some(&search))
        .expect(200, "");
    // A write also flushes pending audit entries.
    ask(node, &cookie, "DELETE", SESSION, None).expect(200, "");
    let log = || node.get("/admin/v1/audit?key_name=night").expect(200, "");
    wait_until("the sign-out is recorded", || log().text.contains("DELETE"));
    let log = log();
    let entries = log.body["entries"].as_array().expect("a list").iter();
    let call =
        |it: &Value| format!("{} {} x{}", it["method"], it["path"], it["count"]).replace('"', "");
    let mut calls: Vec<String> = entries.map(call).collect();
    calls.sort();
    assert_eq!(
        calls,
        [
            "DELETE /console/session x1",
            "POST /admin/v1/keys/rotate x1",
            "POST /admin/v1/search x1",
            "POST /console/session x1",
            "POST /v1/sessions/revoke x1",
        ]
    );
    assert!(
        log.text.contains("user_id bob") && !log.text.contains("pasted"),
        "{log:?}"
    );
}

#[test]
fn console_users_are_found_only_when_meant() {
    let node = node();
    let (id, key) = make_key(node, "console-found", &["admin:read"]);
    sign_in(node, &key).expect(201, "");
    let is_found = |text: &str| {
        let found = node.post("/admin/v1/search", &json!({"text": text, "limit": 100}));
        found.expect(200, "").text.contains(&id)
    };
    assert_eq!((is_found("consol"), is_found("Console")), (false, true));
}
