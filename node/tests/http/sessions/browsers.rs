//! Browser IDs, and changes to individual keys of session data.

use crate::node::{HttpNode, node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;

fn browser(name: &str) -> String {
    format!("{name:x<24}")
}

fn change(node: HttpNode, body: &Value) -> HttpResponse {
    node.post("/v1/sessions/data", body)
}

fn read_keys(node: HttpNode, body: &Value) -> HttpResponse {
    node.post("/v1/sessions/data/read", body)
}

/// Returns the keys, which both routes must agree on.
fn read(node: HttpNode, mut body: Value) -> Value {
    let values = read_keys(node, &body).expect(200, "").body["values"].take();
    body["with_data"] = json!(true);
    let data = node
        .authenticate(&body)
        .expect(200, "")
        .json_string("/data");
    let data: Value = serde_json::from_slice(&STANDARD.decode(data).unwrap()).unwrap();
    assert_eq!(data, values);
    data
}

fn is_replaced(node: HttpNode, token: &str, code: &str) -> bool {
    let response = node
        .authenticate(&json!({"session_token": token}))
        .expect(401, code);
    let problem: Value = serde_json::from_str(&response.text).unwrap();
    problem["replaced"].as_bool().expect("the field is present")
}

#[test]
fn cart_moves_to_the_login_and_ends_with_the_logout() {
    let (node, id) = (node(), browser("cart"));
    let anonymous = json!({"browser_id": id});
    let set_cart = json!({"browser_id": id, "set": {"cart": "tea"}});
    change(node, &json!({"browser_id": id, "remove": ["cart"]})).expect(204, "");
    node.authenticate(&anonymous)
        .expect(401, "session_not_found");
    change(node, &set_cart).expect(204, "");
    assert_eq!(read(node, anonymous.clone()), json!({"cart": "tea"}));

    let login = json!({"user_id": "browser-cart", "browser_id": id});
    let session = node.create_session_with(&login);
    for credential in [
        json!({"session_token": session.token, "touch": false}),
        json!({"session_jwt": session.jwt}),
    ] {
        assert_eq!(read(node, credential), json!({"cart": "tea"}));
    }
    node.authenticate(&anonymous)
        .expect(401, "session_not_found");
    change(node, &set_cart).expect(409, "browser_logged_in");

    let response = node.post("/v1/sessions/revoke", &anonymous).expect(200, "");
    assert!(response.text.contains(r#""revoked":1"#), "{response:?}");
    assert!(!is_replaced(node, &session.token, "session_revoked"));
    change(node, &set_cart).expect(409, "browser_logged_out");
    node.post("/v1/sessions", &login)
        .expect(409, "browser_logged_out");
    change(
        node,
        &json!({"session_token": session.token, "clear": true}),
    )
    .expect(401, "session_revoked");
}

#[test]
fn login_changes_inherited_keys_in_its_own_entry() {
    let (node, id) = (node(), browser("restricted"));
    let visit = json!({"browser_id": id, "set": {"cart": "tea", "nonce": "1"}});
    change(node, &visit).expect(204, "");
    let login =
        |changes| json!({"user_id": "browser-code", "browser_id": id, "data_changes": changes});
    let too_large = login(json!({"set": {"note": "x".repeat(data_max_bytes(node))}}));
    node.post("/v1/sessions", &too_large)
        .expect(413, "body_too_large");
    assert_eq!(read(node, json!({"browser_id": id})), visit["set"]);

    let changes = json!({"set": {"needsCode": "true"}, "remove": ["nonce"]});
    let session = node.create_session_with(&login(changes));
    let credential = json!({"session_token": session.token, "with_data": true});
    assert_eq!(node.authenticate(&credential).body["data_version"], 1);
    assert_eq!(
        read(node, json!({"session_token": session.token})),
        json!({"cart": "tea", "needsCode": "true"})
    );
    let session = node.create_session_with(&login(json!({"clear": true, "set": {"a": "1"}})));
    let values = read(node, json!({"session_token": session.token}));
    assert_eq!(values, json!({"a": "1"}));
}

fn data_max_bytes(node: HttpNode) -> usize {
    let policy = node.get("/admin/v1/policy").body;
    policy["policy"]["session_data_max_bytes"].as_u64().unwrap() as usize
}

#[test]
fn read_of_keys_returns_no_credential_and_only_for_an_active_session() {
    let node = node();
    let attributes = json!({"cookie_lifetime": "browser", "user_agent": "Firefox"});
    let login = json!({"user_id": "browser-reader", "attributes": attributes, "ttl_seconds": 600});
    let session = node.create_session_with(&login);
    let credential = json!({"session_token": session.token});
    let mut body = read_keys(node, &credential).expect(200, "").body;
    assert!((1..=600).contains(&body["expires_in_seconds"].take().as_u64().unwrap()));
    let expected = json!({
        "session_id": session.id, "expires_in_seconds": null, "cookie_lifetime": "browser", "values": {},
    });
    assert_eq!(body, expected);
    node.post("/v1/sessions/revoke", &credential)
        .expect(200, "");
    for touch in [true, false] {
        read_keys(node, &json!({"session_jwt": session.jwt, "touch": touch}))
            .expect(401, "session_revoked");
    }
    read_keys(node, &json!({})).expect(400, "invalid_field");

    let opaque = json!({"user_id": "browser-reader", "data": STANDARD.encode("cart=42")});
    let session = node.create_session_with(&opaque);
    read_keys(node, &json!({"session_token": session.token})).expect(409, "conflict");
}

#[test]
fn rejection_says_whether_the_token_was_replaced() {
    let (node, id) = (node(), browser("replaced"));
    let first = node.create_session_with(&json!({"user_id": "browser-ada", "browser_id": id}));
    let second = node.create_session_with(&json!({"user_id": "browser-bob", "browser_id": id}));
    assert!(is_replaced(node, &first.token, "session_revoked"));
    let step_up = json!({"add_factor": {"method": "otp"}});
    node.request(
        "PATCH",
        &format!("/v1/sessions/{}", second.id),
        Some(&step_up),
    )
    .expect(200, "");
    assert!(is_replaced(node, &second.token, "session_not_found"));
    let logout = json!({"session_token": second.token, "browser_id": browser("unrelated")});
    node.post("/v1/sessions/revoke", &logout).expect(200, "");
    assert!(!is_replaced(node, &second.token, "session_not_found"));
}

#[test]
fn writers_of_different_keys_never_conflict() {
    let node = node();
    let session = node.create_session("browser-writers");
    for owner in [
        json!({"session_token": session.token}),
        json!({"browser_id": browser("writers")}),
    ] {
        std::thread::scope(|scope| {
            for number in 0..30 {
                let mut body = owner.clone();
                body["set"] = json!({format!("key-{number}"): number.to_string()});
                scope.spawn(move || change(node, &body).expect(204, ""));
            }
        });
        assert_eq!(read(node, owner).as_object().unwrap().len(), 30);
    }
}

#[test]
fn changes_apply_together_or_not_at_all() {
    let node = node();
    let token = node.create_session("browser-changes").token;
    let large = "x".repeat(70_000);
    for (mut body, status, code, data) in [
        (
            json!({"set": {"a": "1", "b": "2"}, "expect": {"a": null}}),
            204,
            "",
            json!({"a": "1", "b": "2"}),
        ),
        (
            json!({"set": {"b": "3"}, "expect": {"a": null}}),
            412,
            "version_mismatch",
            json!({"a": "1", "b": "2"}),
        ),
        (
            json!({"remove": ["a"], "expect": {"a": "1"}}),
            204,
            "",
            json!({"b": "2"}),
        ),
        (
            json!({"clear": true, "set": {"c": large}}),
            413,
            "body_too_large",
            json!({"b": "2"}),
        ),
        (
            json!({"set": {"c": 3}}),
            400,
            "invalid_field",
            json!({"b": "2"}),
        ),
        (
            json!({"clear": true, "set": {"c": "3"}}),
            204,
            "",
            json!({"c": "3"}),
        ),
    ] {
        body["session_token"] = json!(token);
        change(node, &body).expect(status, code);
        assert_eq!(read(node, json!({"session_token": token})), data);
    }
}

#[test]
fn data_in_another_format_is_not_overwritten() {
    let node = node();
    for data in ["a basket", r#"{"cart": 1}"#] {
        let login = json!({"user_id": "browser-format", "data": STANDARD.encode(data)});
        let token = node.create_session_with(&login).token;
        change(node, &json!({"session_token": token, "clear": true})).expect(409, "conflict");
    }
}

#[test]
fn browser_id_belongs_to_one_application_and_needs_its_scopes() {
    let (node, id) = (node(), browser("scopes"));
    let key = node
        .create_api_key("browser-writer", &["sessions:write"])
        .key;
    let post = |path, body: Value| node.request_as(&key, "POST", path, Some(&body));
    let own = node.create_session_with(&json!({"user_id": "browser-own", "browser_id": id}));
    post(
        "/v1/sessions",
        json!({"user_id": "browser-1", "browser_id": id}),
    )
    .expect(201, "");
    node.authenticate(&json!({"session_token": own.token}))
        .expect(200, "");
    for (path, body) in [
        (
            "/v1/sessions",
            json!({"user_id": "browser-2", "browser_id": id}),
        ),
        (
            "/v1/sessions/data",
            json!({"browser_id": id, "expect": {"a": "1"}}),
        ),
        ("/v1/sessions/revoke", json!({"browser_id": id})),
    ] {
        post(path, body).expect(403, "insufficient_scope");
    }
}

#[test]
fn misplaced_browser_id_is_rejected() {
    let (node, id) = (node(), browser("invalid"));
    for (path, body) in [
        ("/v1/sessions", json!({"browser_id": id})),
        (
            "/v1/sessions",
            json!({"user_id": "ada", "browser_id": "short"}),
        ),
        (
            "/v1/sessions/revoke",
            json!({"user_id": "ada", "browser_id": id}),
        ),
        (
            "/v1/sessions/authenticate",
            json!({"browser_id": id, "required_acr": "aal2"}),
        ),
        ("/v1/sessions/data", json!({"set": {"a": "1"}})),
    ] {
        node.post(path, &body).expect(400, "invalid_field");
    }
}
