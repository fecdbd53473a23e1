//! Custom session tokens and web framework cookies.

use crate::client::send;
use crate::node::{HttpNode, KEY, node};
use serde_json::{Value, json};
use test_support::http::HttpResponse;

fn start(node: HttpNode, user: &str, token: &str) -> HttpResponse {
    node.post(
        "/v1/sessions",
        &json!({"user_id": user, "session_token": token}),
    )
}

fn form(node: HttpNode, path: &str, token: &str) -> Value {
    let bearer = format!("Bearer {KEY}");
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
    let headers = [&[("Curfew-Api-Key", KEY)], headers].concat();
    send(node.api, "GET", "/v1/forward-auth", &headers, b"")
}

#[test]
fn chosen_token_goes_wherever_a_token_goes() {
    let (node, token) = (node(), "own-1.k7Qm2xZp9LwR4tYv8BnC");
    let started = start(node, "own-token-1", token).expect(201, "");
    assert_eq!(started.body["session_token"], token);
    let (id, by_token) = (
        started.text_of("/session/session_id"),
        json!({"session_token": token}),
    );
    let again = node.authenticate(&by_token).expect(200, "");
    assert_eq!(again.body["session_jwt"], started.body["session_jwt"]);
    let explained = node.post("/v1/sessions/explain", &by_token).expect(200, "");
    assert_eq!(explained.body["session_id"], id.as_str());
    assert_eq!(
        form(node, "/oauth2/introspect", token)["sub"],
        "own-token-1"
    );
    let bearer = format!("Bearer {token}");
    let passed = forward_auth(node, &[("Authorization", &bearer)]).expect(200, "");
    assert_eq!(passed.header("x-session-id"), Some(id.as_str()));
    let revoked = node.post("/v1/sessions/revoke", &by_token).expect(200, "");
    assert_eq!(revoked.body["revoked"], 1);
    node.authenticate(&by_token).expect(401, "session_revoked");

    start(node, "own-token-1", token).expect(201, "");
    form(node, "/oauth2/revoke", token);
    node.authenticate(&by_token).expect(401, "session_revoked");
}

#[test]
fn token_belongs_to_one_active_session() {
    let (node, token) = (node(), "own-2.k7Qm2xZp9LwR4tYv8BnC");
    let body = json!({"user_id": "own-token-2", "session_token": token});
    let keyed = || {
        let key = [("Idempotency-Key", "own-token-2-start")];
        node.ask_with("POST", "/v1/sessions", &key, Some(&body))
            .expect(201, "")
    };
    let (first, again) = (keyed(), keyed());
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    assert_eq!(again.body["session_token"], token);
    assert_eq!(
        again.body["session"]["session_id"],
        first.body["session"]["session_id"]
    );
    let taken = start(node, "own-token-3", token).expect(409, "session_token_taken");
    assert!(!taken.text.contains(token));
    node.authenticate(&json!({"session_token": token}))
        .expect(200, "");
}

#[test]
fn each_unsuitable_token_has_its_error() {
    let node = node();
    for (token, says) in [
        ("k7Qm2xZp9LwR4tYv8Bn", "20 to 256"),
        ("k7Qm2xZp9Lw R4tYv8BnC", "20 to 256"),
        ("cft_k7Qm2xZp9LwR4tYv8BnC", "cft_"),
        ("cfk_k7Qm2xZp9LwR4tYv8BnC", "cfk_"),
        ("ses_k7Qm2xZp9LwR4tYv8BnC", "ses_"),
        ("eyJhbGciOiJFUzI1NiJ9.e30.c2ln", "JWT"),
    ] {
        let refused = start(node, "own-token-4", token).expect(400, "invalid_field");
        assert!(refused.detail().contains(says), "{refused:?}");
        assert!(!refused.text.contains(token));
    }
    node.authenticate(&json!({"session_token": "k7Qm2xZp9LwR4tYv8Bn"}))
        .expect(401, "token_invalid");
    node.authenticate(&json!({"session_token": "nobody.k7Qm2xZp9LwR4tYv8BnC"}))
        .expect(401, "session_not_found");
}

#[test]
fn cookie_of_a_web_framework_passes() {
    let (node, id) = (node(), "own5GzQoI0jwk7Qm2xZp9LwR");
    start(node, "own-token-5", &format!("sess:{id}")).expect(201, "");
    let ask = |cookie: &str, more: &[(&str, &str)]| {
        let headers = [
            ("Curfew-Cookie", "sid"),
            ("Curfew-Key-Prefix", "sess:"),
            ("Cookie", cookie),
        ];
        forward_auth(node, &[&headers[..], more].concat())
    };
    let own = format!("sid={id}");
    for cookie in [
        own.clone(),
        format!("sid=s%3A{id}.c2lnbmF0dXJl"),
        format!("sid=another-application-has-this-one; {own}"),
        format!("{own}; sid=eyJfZnJlc2giOmZhbHNlfQ.aUvVxQ.k0x"),
    ] {
        let passed = ask(&cookie, &[]).expect(200, "");
        assert_eq!(passed.header("x-session-user"), Some("own-token-5"));
    }
    let of_application = ("Authorization", "Bearer of another application");
    ask(&own, &[of_application]).expect(200, "");
    ask("sid=another-application-has-this-one", &[]).expect(401, "session_not_found");
    ask("sid=short", &[]).expect(401, "token_missing");

    let other = node.start("own-token-6");
    let two = format!("{own}; sid={}", other.token);
    ask(&two, &[]).expect(401, "invalid_request");
    node.post("/v1/sessions/revoke", &json!({"user_id": "own-token-5"}))
        .expect(200, "");
    ask(&own, &[]).expect(401, "session_revoked");
    ask(&two, &[]).expect(200, "");
}
