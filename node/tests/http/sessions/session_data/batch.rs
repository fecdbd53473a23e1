//! Several calls in one request.

use crate::client::send;
use crate::node::{HttpNode, ROOT_KEY, node};
use serde_json::{Value, json};
use test_support::http::HttpResponse;

const AUTHENTICATE: &str = "/v1/sessions/authenticate";
const DATA: &str = "/v1/sessions/data";

fn send_batch(node: HttpNode, key: &str, requests: &[Value]) -> HttpResponse {
    node.request_as(
        key,
        "POST",
        "/v1/batch",
        Some(&json!({"requests": requests})),
    )
}

fn responses(node: HttpNode, key: &str, requests: &[Value]) -> Vec<Value> {
    let text = send_batch(node, key, requests).expect(200, "").text;
    let mut body: Value = serde_json::from_str(&text).unwrap();
    serde_json::from_value(body["responses"].take()).unwrap()
}

fn check(token: &str) -> Value {
    json!({"path": AUTHENTICATE, "body": {"session_token": token}})
}

#[test]
fn each_call_gets_its_own_response_in_order() {
    let node = node();
    let sessions: Vec<_> = (0..62)
        .map(|index| node.create_session(&format!("batch-{index}")))
        .collect();
    let revoked = node.create_session("batch-revoked");
    node.request("DELETE", &format!("/v1/sessions/{}", revoked.id), None)
        .expect(200, "");
    let mut requests = vec![
        check(&revoked.token),
        json!({"path": AUTHENTICATE, "headers": {"X-Request-Id": "typo"}, "body": {"sesion_token": "x"}}),
    ];
    requests.extend(sessions.iter().map(|session| check(&session.token)));
    let responses = responses(node, ROOT_KEY, &requests);
    assert_eq!(responses.len(), 64);
    assert_eq!(responses[0]["status"], 401);
    assert_eq!(responses[0]["body"]["code"], "session_revoked");
    assert_eq!(responses[1]["body"]["code"], "unknown_field");
    assert_eq!(responses[1]["headers"]["x-request-id"], "typo");
    for (session, response) in sessions.iter().zip(&responses[2..]) {
        assert_eq!(response["body"]["session"]["session_id"], session.id);
    }
}

#[test]
fn write_is_applied_once_whether_it_is_retried_alone_or_in_a_batch() {
    let node = node();
    let session = node.create_session("batch-retry");
    let body = json!({"session_token": session.token, "expect": {"n": null}, "set": {"n": "1"}});
    let headers = json!({"Idempotency-Key": "batch-retry"});
    let requests = [json!({"path": DATA, "headers": headers, "body": body})];
    let first = responses(node, ROOT_KEY, &requests).remove(0);
    assert_eq!(
        (&first["status"], &first["body"]),
        (&json!(204), &Value::Null)
    );

    let headers = [("Idempotency-Key", "batch-retry")];
    let alone = node.request_with_headers("POST", DATA, &headers, Some(&body));
    let alone = alone.expect(204, "");
    assert_eq!(alone.header("idempotency-replayed"), Some("true"));
    assert_eq!(
        alone.header("curfew-position"),
        first["headers"]["curfew-position"].as_str()
    );
    let again = responses(node, ROOT_KEY, &requests).remove(0);
    assert_eq!(again["headers"]["idempotency-replayed"], "true");
}

#[test]
fn each_call_needs_the_scope_and_fits_the_limit_of_its_route() {
    let node = node();
    let session = node.create_session("batch-scope");
    let write = json!({"path": DATA, "body": {"session_token": session.token, "set": {"n": "1"}}});
    let unrelated = node.create_api_key("batch-feed", &["revocations:read"]);
    for response in responses(node, &unrelated.key, &[check(&session.token), write]) {
        assert_eq!(response["body"]["code"], "insufficient_scope");
    }
    let large = responses(node, ROOT_KEY, &[check(&"x".repeat(1 << 20))]);
    assert_eq!(large[0]["body"]["code"], "body_too_large");
    let headers = [("Content-Type", "application/json")];
    send(
        node.api,
        "POST",
        "/v1/batch",
        &headers,
        br#"{"requests":[]}"#,
    )
    .expect(401, "api_key_missing");
}

#[test]
fn invalid_batch_runs_no_call_and_quotes_no_credential() {
    let node = node();
    let session = node.create_session("batch-invalid");
    let write = json!({"path": DATA, "body": {"session_token": session.token, "set": {"n": "1"}}});
    let with_header = |name: &str, value: &str| json!({"path": AUTHENTICATE, "headers": {name: value}, "body": {}});
    for rest in [
        vec![check(&session.token); 64],
        vec![json!({"path": "/v1/batch", "body": {"requests": []}})],
        vec![json!({"path": "/v1/sessions/revoke", "body": {"session_token": session.token}})],
        vec![with_header("Authorization", &session.token)],
        vec![with_header("X-Forwarded-For", "192.0.2.1")],
        vec![with_header("X-Request-Id", "two\nlines")],
        vec![json!(session.token)],
    ] {
        let response = send_batch(node, ROOT_KEY, &[vec![write.clone()], rest].concat());
        let response = response.expect(400, "invalid_field");
        assert!(!response.text.contains(&session.token));
    }
    node.get(&format!("/v1/sessions/{}/data", session.id))
        .expect(404, "data_not_found");
}

#[test]
fn idempotency_key_of_the_batch_does_not_reach_its_calls() {
    let node = node();
    let session = node.create_session("batch-own-key");
    let write = |key: &str| json!({"path": DATA, "body": {"session_token": session.token, "set": {key: "1"}}});
    let headers = [("Idempotency-Key", "batch-own-key")];
    let body = json!({"requests": [write("a"), write("b")]});
    let batch = node.request_with_headers("POST", "/v1/batch", &headers, Some(&body));
    batch.expect(200, "");
    let data = node.get(&format!("/v1/sessions/{}/data", session.id));
    assert_eq!(data.text, r#"{"a":"1","b":"1"}"#);
}
