//! Data attached to a session.

use crate::client::send;
use crate::node::{HttpNode, KEY, node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;

fn put(node: HttpNode, id: &str, more: &[(&str, &str)], data: &[u8]) -> HttpResponse {
    let (path, bearer) = (format!("/v1/sessions/{id}/data"), format!("Bearer {KEY}"));
    let headers = [&[("Authorization", bearer.as_str())], more].concat();
    send(node.api, "PUT", &path, &headers, data)
}

fn get(node: HttpNode, id: &str) -> HttpResponse {
    node.get(&format!("/v1/sessions/{id}/data"))
}

#[test]
fn data_is_replaced_only_in_the_expected_version() {
    let (node, session) = (node(), node().start("data-1"));
    let put = |more: &[(&str, &str)], data: &[u8]| put(node, &session.id, more, data);
    get(node, &session.id).expect(404, "data_not_found");
    put(&[("If-Match", "\"1\"")], b"a").expect(412, "version_mismatch");
    let first = put(
        &[("If-None-Match", "*"), ("Content-Type", "text/x")],
        b"one",
    );
    assert_eq!(first.expect(204, "").header("etag"), Some("\"1\""));
    put(&[("If-None-Match", "*")], b"two").expect(412, "version_mismatch");
    put(&[("If-None-Match", "\"1\"")], b"two").expect(400, "invalid_field");
    let keyed = [("If-Match", "\"1\""), ("Idempotency-Key", "data-1")];
    for replayed in [None, Some("true")] {
        let second = put(&keyed, b"two").expect(204, "");
        assert_eq!(second.header("etag"), Some("\"2\""));
        assert_eq!(second.header("idempotency-replayed"), replayed);
    }
    put(&[("If-Match", "\"1\"")], b"late").expect(412, "version_mismatch");
    put(&[], b"").expect(204, "");
    put(&[], b"three").expect(204, "");
    let shown = get(node, &session.id).expect(200, "");
    assert_eq!(
        (
            shown.text.as_str(),
            shown.header("etag"),
            shown.header("content-type")
        ),
        ("three", Some("\"4\""), Some("application/octet-stream"))
    );
    put(&[("Content-Encoding", "gzip")], b"x").expect(415, "unsupported_media_type");
}

#[test]
fn data_has_the_bound_of_the_policy() {
    let (node, most) = (node(), vec![0xff; 65_536]);
    let body = json!({"user_id": "data-2", "data": STANDARD.encode(&most)});
    let session = node.start_with(&body);
    put(node, &session.id, &[], &most).expect(204, "");
    let more = [most, vec![0]].concat();
    let refused = put(node, &session.id, &[], &more).expect(413, "body_too_large");
    assert!(refused.detail().contains("session_data_max_bytes"));
    let body = json!({"user_id": "data-2", "data": STANDARD.encode(&more)});
    let refused = node
        .post("/v1/sessions", &body)
        .expect(400, "invalid_field");
    assert!(refused.detail().contains("session_data_max_bytes"));
}

#[test]
fn authenticate_shows_data_only_if_asked() {
    let node = node();
    let session = node.start_with(&json!({"user_id": "data-3", "data": "/wA="}));
    let by_token = json!({"session_token": session.token});
    let with_data = || {
        node.authenticate(&json!({"session_token": session.token, "with_data": true}))
            .expect(200, "")
            .body
    };
    let plain = node.authenticate(&by_token).expect(200, "");
    assert_eq!(plain.body.get("data"), None);
    let shown = with_data();
    assert_eq!(
        (&shown["data"], &shown["data_version"]),
        (&json!("/wA="), &json!(1))
    );
    put(node, &session.id, &[], b"changed").expect(204, "");
    assert_eq!(with_data()["data"], STANDARD.encode("changed"));
    assert_eq!(shown["session"], plain.body["session"]);
    assert_eq!(
        node.authenticate(&by_token).expect(200, "").text,
        plain.text
    );
    let without = node.start("data-3");
    let shown = node.authenticate(&json!({"session_token": without.token, "with_data": true}));
    assert_eq!(shown.expect(200, "").body.get("data"), None);
}

#[test]
fn data_ends_with_its_session() {
    let (node, other) = (node(), node().api_key("data other", &["sessions:read"]));
    let session = node.start_with(&json!({"user_id": "data-4", "data": "AA=="}));
    let path = format!("/v1/sessions/{}/data", session.id);
    node.ask_as(&other.key, "GET", &path, None).expect(200, "");
    node.ask_as(&other.key, "PUT", &path, None)
        .expect(403, "insufficient_scope");
    let bound = json!({"name": "data bound", "scopes": ["sessions:read", "sessions:write"], "own_sessions": true});
    let bound = node
        .post("/admin/v1/api-keys", &bound)
        .expect(201, "")
        .text_of("/key");
    for method in ["GET", "PUT"] {
        node.ask_as(&bound, method, &path, None)
            .expect(404, "session_not_found");
    }
    // A user cutoff takes effect before the session records are updated.
    node.post("/v1/sessions/revoke", &json!({"user_id": "data-4"}))
        .expect(200, "");
    get(node, &session.id).expect(404, "data_not_found");
    put(node, &session.id, &[], b"late").expect(409, "session_ended");
    let refused: Value = node
        .authenticate(&json!({"session_token": session.token, "with_data": true}))
        .expect(401, "session_revoked")
        .body;
    assert_eq!(refused.get("data"), None);
}
