//! The console: its page, its cookie and secret, and the access that they grant.

use crate::client::send;
use crate::node::{HttpNode, ROOT_KEY, node, start_node};
use curfew_crypto::tokens::SessionToken;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

const SESSION_PATH: &str = "/console/session";
const SECRET_HEADER: &str = "curfew-console-secret";
/// Browsers add this header to same-origin requests.
const SAME_ORIGIN: (&str, &str) = ("Sec-Fetch-Site", "same-origin");

fn sign_in(node: HttpNode, key: &str) -> HttpResponse {
    let bearer = format!("Bearer {key}");
    send(
        node.admin,
        "POST",
        SESSION_PATH,
        &[("Authorization", &bearer), SAME_ORIGIN],
        b"",
    )
}

/// The two halves of a console session's token.
struct ConsoleLogin {
    cookie: String,
    secret: String,
}

impl ConsoleLogin {
    fn headers(&self) -> Vec<(&'static str, &str)> {
        vec![
            ("Cookie", self.cookie.as_str()),
            (SECRET_HEADER, self.secret.as_str()),
        ]
    }

    /// Replaces the values, but keeps the cookie's name.
    fn with_values(&self, cookie: &str, secret: &str) -> Self {
        let (name, _) = self.cookie.split_once('=').expect("a name");
        Self {
            cookie: format!("{name}={cookie}"),
            secret: secret.to_owned(),
        }
    }

    fn cookie_value(&self) -> &str {
        self.cookie.split_once('=').expect("a value").1
    }

    /// Joins the halves, as the node does.
    fn session_token(&self) -> String {
        let bytes = |half: &str| SessionToken::parse(half).expect("a token").into_bytes();
        let (cookie, secret) = (bytes(self.cookie_value()), bytes(&self.secret));
        SessionToken::from_bytes(std::array::from_fn(|index| cookie[index] ^ secret[index]))
            .reveal()
    }
}

/// The half that leaves the other one unchanged when the two are joined.
fn zero_half() -> String {
    SessionToken::from_bytes([0; 32]).reveal()
}

fn extract_login(response: &HttpResponse) -> ConsoleLogin {
    let set_cookie = response.header("set-cookie").expect("a cookie");
    let cookie = set_cookie.strip_suffix("; Path=/; Secure; HttpOnly; SameSite=Strict");
    ConsoleLogin {
        cookie: cookie.expect("the cookie's attributes").to_owned(),
        secret: response.header(SECRET_HEADER).expect("a secret").to_owned(),
    }
}

fn console_request(
    node: HttpNode,
    login: &ConsoleLogin,
    method: &str,
    target: &str,
    body: Option<&Value>,
) -> HttpResponse {
    let text = body.map(Value::to_string).unwrap_or_default();
    let mut headers = login.headers();
    headers.push(SAME_ORIGIN);
    headers.extend(body.map(|_| ("Content-Type", "application/json")));
    send(node.admin, method, target, &headers, text.as_bytes())
}

fn create_key(node: HttpNode, name: &str, scopes: &[&str]) -> (String, String) {
    let response = node
        .post(
            "/admin/v1/api-keys",
            &json!({"name": name, "scopes": scopes}),
        )
        .expect(201, "");
    (
        response.json_string("/api_key/id"),
        response.json_string("/key"),
    )
}

/// Returns the ID of the console session for `key`, which is `root` or an API key ID.
fn console_session_id(node: HttpNode, key: &str) -> String {
    let response = node
        .get(&format!("/v1/users/console:{key}/sessions"))
        .expect(200, "");
    response.json_string("/sessions/0/session_id")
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
    let with_slash = send(node.admin, "GET", "/console/", &[], b"").expect(200, "");
    assert_eq!(with_slash.text, page.text);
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
        "/console//",
        "/console/none.js",
        "/console/..%2Fmod.rs",
        "/console/session.js",
    ] {
        send(node.admin, "GET", unknown, &[], b"").expect(404, "not_found");
    }
}

#[test]
fn cookie_authenticates_as_the_api_key() {
    let node = node();
    let response = sign_in(node, ROOT_KEY).expect(201, "");
    assert!(
        response.body["key_name"] == "root" && !response.text.contains("cft_"),
        "{response:?}"
    );
    let login = extract_login(&response);
    assert_eq!(
        console_request(node, &login, "GET", SESSION_PATH, None)
            .expect(200, "")
            .body,
        response.body
    );
    console_request(node, &login, "GET", "/admin/v1/cluster", None).expect(200, "");
    console_request(node, &login, "GET", "/v1/users/ada/sessions", None).expect(200, "");
    console_request(
        node,
        &login,
        "POST",
        "/v1/sessions/revoke",
        Some(&json!({"user_id": "console-1", "dry_run": true})),
    )
    .expect(200, "");

    let send_with = |address, target: &str, site: &[(&'static str, &'static str)]| {
        let headers = [login.headers().as_slice(), site].concat();
        send(address, "GET", target, &headers, b"")
    };
    send_with(
        node.admin,
        "/admin/v1/cluster",
        &[("Sec-Fetch-Site", "same-site")],
    )
    .expect(400, "invalid_request");
    send_with(node.admin, "/admin/v1/cluster", &[]).expect(400, "invalid_request");
    send_with(node.api, "/v1/users/ada/sessions", &[SAME_ORIGIN]).expect(401, "api_key_missing");
    console_request(node, &login, "POST", SESSION_PATH, None).expect(401, "api_key_missing");

    console_request(node, &login, "DELETE", SESSION_PATH, None).expect(200, "");
    console_request(node, &login, "GET", SESSION_PATH, None).expect(401, "api_key_invalid");
}

#[test]
fn neither_half_authorizes_anything_alone() {
    let node = node();
    let login = extract_login(&sign_in(node, ROOT_KEY).expect(201, ""));
    let other = extract_login(&sign_in(node, ROOT_KEY).expect(201, ""));
    let (cookie, secret) = (login.cookie_value(), login.secret.as_str());
    for (method, target) in [
        ("GET", "/admin/v1/cluster"),
        ("GET", "/metrics"),
        ("GET", "/v1/revocations"),
        ("POST", "/admin/v1/api-keys"),
        ("GET", SESSION_PATH),
        ("POST", SESSION_PATH),
        ("DELETE", SESSION_PATH),
    ] {
        for half in login.headers() {
            send(node.admin, method, target, &[half, SAME_ORIGIN], b"")
                .expect(401, "api_key_missing");
        }
        for guess in [
            login.with_values(cookie, &zero_half()),
            login.with_values(cookie, cookie),
            login.with_values(cookie, &other.secret),
            login.with_values(&zero_half(), secret),
        ] {
            console_request(node, &guess, method, target, None).expect(401, "api_key_invalid");
        }
    }
    for half in [cookie, secret] {
        node.post("/v1/sessions/explain", &json!({"session_token": half}))
            .expect(404, "session_not_found");
    }
    console_request(node, &login, "GET", "/admin/v1/cluster", None).expect(200, "");
}

#[test]
fn sign_in_requires_same_origin_and_admin_key() {
    let node = node();
    let bearer = format!("Bearer {ROOT_KEY}");
    send(
        node.admin,
        "POST",
        SESSION_PATH,
        &[("Authorization", &bearer)],
        b"",
    )
    .expect(400, "invalid_request");
    sign_in(node, "a-wrong-root-key-of-32-characters-or-more").expect(401, "api_key_invalid");
    let (_, key) = create_key(node, "console-reader", &["sessions:read"]);
    assert!(
        sign_in(node, &key)
            .expect(403, "insufficient_scope")
            .detail()
            .contains("admin:read")
    );
}

#[test]
fn cookie_is_invalidated_with_its_key_or_session() {
    let node = node();
    let (id, key) = create_key(node, "console-ops", &["admin:read", "sessions:read"]);
    let first = extract_login(&sign_in(node, &key).expect(201, ""));
    console_request(node, &first, "POST", "/admin/v1/keys/rotate", None)
        .expect(403, "insufficient_scope");
    console_request(
        node,
        &first,
        "POST",
        "/v1/sessions/revoke",
        Some(&json!({"user_id": "ada"})),
    )
    .expect(403, "insufficient_scope");

    let revocation = node
        .post(
            "/v1/sessions/revoke",
            &json!({"session_id": console_session_id(node, &id)}),
        )
        .expect(200, "");
    assert_eq!(revocation.body["revoked"], 1);
    console_request(node, &first, "GET", "/admin/v1/cluster", None).expect(401, "api_key_invalid");

    let second = extract_login(&sign_in(node, &key).expect(201, ""));
    let path = format!("/admin/v1/api-keys/{id}");
    let rotation = node
        .post(&format!("{path}/rotate"), &json!({"overlap_seconds": 0}))
        .expect(200, "");
    console_request(node, &second, "GET", "/admin/v1/cluster", None).expect(401, "api_key_invalid");

    let third = extract_login(&sign_in(node, &rotation.json_string("/key")).expect(201, ""));
    console_request(node, &third, "GET", "/admin/v1/cluster", None).expect(200, "");
    node.request("DELETE", &path, None).expect(200, "");
    console_request(node, &third, "GET", "/admin/v1/cluster", None).expect(401, "api_key_invalid");
}

#[test]
fn applications_cannot_use_or_forge_console_sessions() {
    let node = node();
    let (id, key) = create_key(node, "console-app", &["admin:read"]);
    let login = extract_login(&sign_in(node, &key).expect(201, ""));
    let token = login.session_token();
    node.post(
        "/v1/sessions/authenticate",
        &json!({"session_token": token}),
    )
    .expect(401, "session_not_found");

    // Try to obtain a console token by creating a session for the same user, and by rotating the
    // console session's token.
    let user = format!("console:{id}");
    let created_token = node
        .post("/v1/sessions", &json!({"user_id": user}))
        .expect(201, "")
        .json_string("/session_token");
    let path = format!("/v1/sessions/{}", console_session_id(node, &id));
    let rotated_token = node
        .request(
            "PATCH",
            &path,
            Some(&json!({"add_factor": {"method": "otp"}})),
        )
        .expect(200, "")
        .json_string("/session_token");
    for token in [created_token, rotated_token] {
        console_request(
            node,
            &login.with_values(&zero_half(), &token),
            "GET",
            "/admin/v1/cluster",
            None,
        )
        .expect(401, "api_key_invalid");
    }
}

#[test]
fn console_reads_are_not_audited() {
    let (node, _stopper) = start_node("http-console-audit");
    let (_, key) = create_key(
        node,
        "night",
        &[
            "admin:read",
            "admin:write",
            "sessions:read",
            "sessions:revoke",
        ],
    );
    let login = extract_login(&sign_in(node, &key).expect(201, ""));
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
            console_request(node, &login, method, target, body.as_ref()).status,
            status,
            "{target}"
        );
    }
    node.request_as(&key, "POST", "/admin/v1/search", Some(&search))
        .expect(200, "");
    // A write also flushes pending audit entries.
    console_request(node, &login, "DELETE", SESSION_PATH, None).expect(200, "");
    let log = || node.get("/admin/v1/audit?key_name=night").expect(200, "");
    wait_until("the sign-out is recorded", || log().text.contains("DELETE"));
    let log = log();
    let entries = log.body["entries"].as_array().expect("a list").iter();
    let describe = |entry: &Value| {
        format!("{} {} x{}", entry["method"], entry["path"], entry["count"]).replace('"', "")
    };
    let mut calls: Vec<String> = entries.map(describe).collect();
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
fn search_hides_console_users_unless_requested() {
    let node = node();
    let (id, key) = create_key(node, "console-found", &["admin:read"]);
    sign_in(node, &key).expect(201, "");
    let is_found = |text: &str| {
        let response = node.post("/admin/v1/search", &json!({"text": text, "limit": 100}));
        response.expect(200, "").text.contains(&id)
    };
    assert_eq!((is_found("consol"), is_found("Console")), (false, true));
}
