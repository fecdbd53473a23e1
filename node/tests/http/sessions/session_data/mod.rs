//! Data attached to a session.

mod batch;

use crate::client::send;
use crate::node::{HttpNode, ROOT_KEY, node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;

fn put(node: HttpNode, id: &str, extra_headers: &[(&str, &str)], data: &[u8]) -> HttpResponse {
    let path = format!("/v1/sessions/{id}/data");
    let bearer = format!("Bearer {ROOT_KEY}");
    let headers = [&[("Authorization", bearer.as_str())], extra_headers].concat();
    send(node.api, "PUT", &path, &headers, data)
}

fn get(node: HttpNode, id: &str) -> HttpResponse {
    node.get(&format!("/v1/sessions/{id}/data"))
}

#[test]
fn data_writes_honor_preconditions() {
    let node = node();
    let session = node.create_session("data-1");
    let put =
        |extra_headers: &[(&str, &str)], data: &[u8]| put(node, &session.id, extra_headers, data);
    get(node, &session.id).expect(404, "data_not_found");
    put(&[("If-Match", "\"1\"")], b"a").expect(412, "version_mismatch");
    let first = put(
        &[("If-None-Match", "*"), ("Content-Type", "text/x")],
        b"one",
    );
    assert_eq!(first.expect(204, "").header("etag"), Some("\"1\""));
    put(&[("If-None-Match", "*")], b"two").expect(412, "version_mismatch");
    put(&[("If-None-Match", "\"1\"")], b"two").expect(400, "invalid_field");
    let headers = [("If-Match", "\"1\""), ("Idempotency-Key", "data-1")];
    for replayed in [None, Some("true")] {
        let second = put(&headers, b"two").expect(204, "");
        assert_eq!(second.header("etag"), Some("\"2\""));
        assert_eq!(second.header("idempotency-replayed"), replayed);
    }
    put(&[("If-Match", "\"1\"")], b"late").expect(412, "version_mismatch");
    put(&[], b"").expect(204, "");
    put(&[], b"three").expect(204, "");
    let response = get(node, &session.id).expect(200, "");
    assert_eq!(
        (
            response.text.as_str(),
            response.header("etag"),
            response.header("content-type")
        ),
        ("three", Some("\"4\""), Some("application/octet-stream"))
    );
    put(&[("Content-Encoding", "gzip")], b"x").expect(415, "unsupported_media_type");
}

#[test]
fn data_size_is_limited_by_the_policy() {
    let node = node();
    let at_limit = vec![0xff; 65_536];
    let body = json!({"user_id": "data-2", "data": STANDARD.encode(&at_limit)});
    let session = node.create_session_with(&body);
    put(node, &session.id, &[], &at_limit).expect(204, "");
    let over_limit = [at_limit, vec![0]].concat();
    let rejection = put(node, &session.id, &[], &over_limit).expect(413, "body_too_large");
    assert!(rejection.detail().contains("session_data_max_bytes"));
    let body = json!({"user_id": "data-2", "data": STANDARD.encode(&over_limit)});
    let rejection = node
        .post("/v1/sessions", &body)
        .expect(400, "session_data_too_large");
    assert!(rejection.detail().contains("session_data_max_bytes"));
}

#[test]
fn authenticate_returns_data_only_on_request() {
    let node = node();
    let session = node.create_session_with(&json!({"user_id": "data-3", "data": "/wA="}));
    let credential = json!({"session_token": session.token});
    let with_data = || {
        node.authenticate(&json!({"session_token": session.token, "with_data": true}))
            .expect(200, "")
            .body
    };
    let default_response = node.authenticate(&credential).expect(200, "");
    assert_eq!(default_response.body.get("data"), None);
    let response = with_data();
    assert_eq!(
        (&response["data"], &response["data_version"]),
        (&json!("/wA="), &json!(1))
    );
    put(node, &session.id, &[], b"changed").expect(204, "");
    assert_eq!(with_data()["data"], STANDARD.encode("changed"));
    assert_eq!(response["session"], default_response.body["session"]);
    assert_eq!(
        node.authenticate(&credential).expect(200, "").text,
        default_response.text
    );
    let empty_session = node.create_session("data-3");
    let response =
        node.authenticate(&json!({"session_token": empty_session.token, "with_data": true}));
    assert_eq!(response.expect(200, "").body.get("data"), None);
}

#[test]
fn data_requires_access_and_an_active_session() {
    let node = node();
    let reader = node.create_api_key("data other", &["sessions:read"]);
    let session = node.create_session_with(&json!({"user_id": "data-4", "data": "AA=="}));
    let path = format!("/v1/sessions/{}/data", session.id);
    node.request_as(&reader.key, "GET", &path, None)
        .expect(200, "");
    node.request_as(&reader.key, "PUT", &path, None)
        .expect(403, "insufficient_scope");
    let key_request = json!({"name": "data bound", "scopes": ["sessions:read", "sessions:write"], "own_sessions": true});
    let restricted_key = node
        .post("/admin/v1/api-keys", &key_request)
        .expect(201, "")
        .json_string("/key");
    for method in ["GET", "PUT"] {
        node.request_as(&restricted_key, method, &path, None)
            .expect(404, "session_not_found");
    }
    // A user cutoff takes effect before the session records are updated.
    node.post("/v1/sessions/revoke", &json!({"user_id": "data-4"}))
        .expect(200, "");
    get(node, &session.id).expect(404, "data_not_found");
    put(node, &session.id, &[], b"late").expect(409, "session_ended");
    let rejection: Value = node
        .authenticate(&json!({"session_token": session.token, "with_data": true}))
        .expect(401, "session_revoked")
        .body;
    assert_eq!(rejection.get("data"), None);
}
