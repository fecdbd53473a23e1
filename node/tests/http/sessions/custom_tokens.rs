//! Custom session tokens and web framework cookies.

use crate::client::send;
use crate::node::{HttpNode, ROOT_KEY, node};
use serde_json::{Value, json};
use test_support::http::HttpResponse;

fn create_with_token(node: HttpNode, user: &str, token: &str) -> HttpResponse {
    node.post(
        "/v1/sessions",
        &json!({"user_id": user, "session_token": token}),
    )
}

fn post_form(node: HttpNode, path: &str, token: &str) -> Value {
    let bearer = format!("Bearer {ROOT_KEY}");
    let headers = [
        ("Authorization", bearer.as_str()),
        ("Content-Type", "application/x-www-form-urlencoded"),
    ];
    let body = format!("token={token}");
    send(node.api, "POST", path, &headers, body.as_bytes())
        .expect(200, "")
        .body
}

fn forward_auth(node: HttpNode, headers: &[(&str, &str)]) -> HttpResponse {
    let headers = [&[("Curfew-Api-Key", ROOT_KEY)], headers].concat();
    send(node.api, "GET", "/v1/forward-auth", &headers, b"")
}

#[test]
fn custom_token_works_on_every_route() {
    let node = node();
    let token = "own-1.k7Qm2xZp9LwR4tYv8BnC";
    let login = create_with_token(node, "own-token-1", token).expect(201, "");
    assert_eq!(login.body["session_token"], token);
    let id = login.json_string("/session/session_id");
    let credential = json!({"session_token": token});
    let auth_response = node.authenticate(&credential).expect(200, "");
    assert_eq!(auth_response.body["session_jwt"], login.body["session_jwt"]);
    let explanation = node
        .post("/v1/sessions/explain", &credential)
        .expect(200, "");
    assert_eq!(explanation.body["session_id"], id.as_str());
    assert_eq!(
        post_form(node, "/oauth2/introspect", token)["sub"],
        "own-token-1"
    );
    let bearer = format!("Bearer {token}");
    let response = forward_auth(node, &[("Authorization", &bearer)]).expect(200, "");
    assert_eq!(response.header("x-session-id"), Some(id.as_str()));
    let revocation = node
        .post("/v1/sessions/revoke", &credential)
        .expect(200, "");
    assert_eq!(revocation.body["revoked"], 1);
    node.authenticate(&credential)
        .expect(401, "session_revoked");

    create_with_token(node, "own-token-1", token).expect(201, "");
    post_form(node, "/oauth2/revoke", token);
    node.authenticate(&credential)
        .expect(401, "session_revoked");
}

#[test]
fn token_belongs_to_one_active_session() {
    let node = node();
    let token = "own-2.k7Qm2xZp9LwR4tYv8BnC";
    let body = json!({"user_id": "own-token-2", "session_token": token});
    let create = || {
        let key = [("Idempotency-Key", "own-token-2-start")];
        node.request_with_headers("POST", "/v1/sessions", &key, Some(&body))
            .expect(201, "")
    };
    let first = create();
    let retry = create();
    assert_eq!(retry.header("idempotency-replayed"), Some("true"));
    assert_eq!(retry.body["session_token"], token);
    assert_eq!(
        retry.body["session"]["session_id"],
        first.body["session"]["session_id"]
    );
    let conflict = create_with_token(node, "own-token-3", token).expect(409, "session_token_taken");
    assert!(!conflict.text.contains(token));
    node.authenticate(&json!({"session_token": token}))
        .expect(200, "");
}

#[test]
fn invalid_custom_tokens_get_specific_errors() {
    let node = node();
    for (token, expected_detail) in [
        ("k7Qm2xZp9LwR4tYv8Bn", "20 to 256"),
        ("k7Qm2xZp9Lw R4tYv8BnC", "20 to 256"),
        ("cft_k7Qm2xZp9LwR4tYv8BnC", "cft_"),
        ("cfk_k7Qm2xZp9LwR4tYv8BnC", "cfk_"),
        ("ses_k7Qm2xZp9LwR4tYv8BnC", "ses_"),
        ("eyJhbGciOiJFUzI1NiJ9.e30.c2ln", "JWT"),
    ] {
        let rejection = create_with_token(node, "own-token-4", token).expect(400, "invalid_field");
        assert!(
            rejection.detail().contains(expected_detail),
            "{rejection:?}"
        );
        assert!(!rejection.text.contains(token));
    }
    node.authenticate(&json!({"session_token": "k7Qm2xZp9LwR4tYv8Bn"}))
        .expect(401, "token_invalid");
    node.authenticate(&json!({"session_token": "nobody.k7Qm2xZp9LwR4tYv8BnC"}))
        .expect(401, "session_not_found");
}

#[test]
fn forward_auth_accepts_framework_cookies() {
    let node = node();
    let id = "own5GzQoI0jwk7Qm2xZp9LwR";
    create_with_token(node, "own-token-5", &format!("sess:{id}")).expect(201, "");
    let check = |cookie: &str, extra_headers: &[(&str, &str)]| {
        let headers = [
            ("Curfew-Cookie", "sid"),
            ("Curfew-Key-Prefix", "sess:"),
            ("Cookie", cookie),
        ];
        forward_auth(node, &[&headers[..], extra_headers].concat())
    };
    let session_cookie = format!("sid={id}");
    for cookie in [
        session_cookie.clone(),
        format!("sid=s%3A{id}.c2lnbmF0dXJl"),
        format!("sid=another-application-has-this-one; {session_cookie}"),
        format!("{session_cookie}; sid=eyJfZnJlc2giOmZhbHNlfQ.aUvVxQ.k0x"),
    ] {
        let response = check(&cookie, &[]).expect(200, "");
        assert_eq!(response.header("x-session-user"), Some("own-token-5"));
    }
    let unrelated_header = ("Authorization", "Bearer of another application");
    check(&session_cookie, &[unrelated_header]).expect(200, "");
    check("sid=another-application-has-this-one", &[]).expect(401, "session_not_found");
    check("sid=short", &[]).expect(401, "token_missing");

    let other_session = node.create_session("own-token-6");
    let both_cookies = format!("{session_cookie}; sid={}", other_session.token);
    check(&both_cookies, &[]).expect(401, "invalid_request");
    node.post("/v1/sessions/revoke", &json!({"user_id": "own-token-5"}))
        .expect(200, "");
    check(&session_cookie, &[]).expect(401, "session_revoked");
    check(&both_cookies, &[]).expect(200, "");
}

#[test]
fn custom_token_is_not_accepted_as_a_jwt() {
    let node = node();
    let token = "a-custom-token-that-is-not-a-jwt-0123456789";
    node.create_session_with(&json!({"user_id": "custom-jwt", "session_token": token}));
    for touch in [true, false] {
        node.authenticate(&json!({"session_token": token, "touch": touch}))
            .expect(200, "");
        node.authenticate(&json!({"session_jwt": token, "touch": touch}))
            .expect(401, "token_invalid");
    }
}
