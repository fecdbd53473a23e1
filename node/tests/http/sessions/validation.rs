//! Request validation: size limits, malformed bodies, and the resulting errors.

use crate::client::send;
use crate::node::{ROOT_KEY, node};
use curfew_model::domain::Timestamp;
use serde_json::{Value, json};
use test_support::http::{HttpResponse, send_raw};

fn post_raw(target: &str, content_type: Option<&str>, body: &[u8]) -> HttpResponse {
    let bearer = format!("Bearer {ROOT_KEY}");
    let mut headers = vec![("Authorization", bearer.as_str())];
    headers.extend(content_type.map(|value| ("Content-Type", value)));
    send(node().api, "POST", target, &headers, body)
}

#[test]
fn body_must_be_declared_as_json() {
    let body = json!({"user_id": "input-1"}).to_string();
    for content_type in [
        "application/json",
        "Application/JSON",
        "application/json; charset=utf-8",
        "application/json;charset=\"UTF-8\"",
    ] {
        post_raw("/v1/sessions", Some(content_type), body.as_bytes()).expect(201, "");
    }
    for content_type in [
        None,
        Some("text/plain"),
        Some("application/x-www-form-urlencoded"),
        Some("application/json; charset=latin1"),
        Some("application/jsonx"),
        Some(""),
    ] {
        post_raw("/v1/sessions", content_type, body.as_bytes())
            .expect(415, "unsupported_media_type");
    }
    let bearer = format!("Bearer {ROOT_KEY}");
    let gzip = [
        ("Authorization", bearer.as_str()),
        ("Content-Type", "application/json"),
        ("Content-Encoding", "gzip"),
    ];
    send(node().api, "POST", "/v1/sessions", &gzip, body.as_bytes())
        .expect(415, "unsupported_media_type");
}

#[test]
fn body_must_be_one_valid_json_object() {
    let deeply_nested = format!(
        "{{\"user_id\":\"u\",\"claims\":{}{}}}",
        "{\"a\":".repeat(10_000),
        "1".to_owned() + &"}".repeat(10_000)
    );
    let malformed: [&[u8]; 14] = [
        b"",
        b" ",
        b"[]",
        b"null",
        b"\"user_id\"",
        b"{",
        b"{\"user_id\":\"u\"",
        b"{\"user_id\":\"u\"}}",
        b"{\"user_id\":\"u\"} {\"user_id\":\"u\"}",
        b"{'user_id':'u'}",
        b"{\"user_id\":\"u\",\"user_id\":\"v\"}",
        b"{\"user_id\":\"u\",\"\\u0075ser_id\":\"v\"}",
        b"{\"user_id\":\"\xff\xfe\"}",
        b"\xef\xbb\xbf{\"user_id\":\"u\"}",
    ];
    for body in malformed.into_iter().chain([deeply_nested.as_bytes()]) {
        post_raw("/v1/sessions", Some("application/json"), body).expect(400, "invalid_json");
    }
}

#[test]
fn oversized_body_is_rejected_with_413() {
    let node = node();
    let body = |bytes: usize| {
        format!("{{\"user_id\":\"u\",\"x\":\"{}\"}}", "y".repeat(bytes - 22)).into_bytes()
    };
    assert_eq!(body(65_536).len(), 65_536);
    post_raw("/v1/sessions", Some("application/json"), &body(65_536)).expect(400, "unknown_field");
    let response = post_raw("/v1/sessions", Some("application/json"), &body(65_537))
        .expect(413, "body_too_large");
    assert!(response.detail().contains("65536"));
    let head = format!(
        "POST /v1/sessions HTTP/1.1\r\nHost: x\r\nConnection: close\r\nAuthorization: Bearer {ROOT_KEY}\r\nContent-Type: application/json\r\n"
    );
    let huge_length_request = format!("{head}Content-Length: 18446744073709551615\r\n\r\n{{}}");
    assert!(matches!(
        send_raw(node.api, huge_length_request.as_bytes()).status,
        400 | 413
    ));
    let mut chunked = format!("{head}Transfer-Encoding: chunked\r\n\r\n").into_bytes();
    for _ in 0..20 {
        chunked.extend_from_slice(format!("1000\r\n{}\r\n", " ".repeat(0x1000)).as_bytes());
    }
    chunked.extend_from_slice(b"0\r\n\r\n");
    send_raw(node.api, &chunked).expect(413, "body_too_large");
}

#[test]
fn unexpected_body_is_rejected() {
    let node = node();
    let session = node.create_session("input-2");
    let target = format!("/v1/sessions/{}", session.id);
    for (method, target) in [
        ("GET", target.as_str()),
        ("DELETE", "/admin/v1/cluster/members/9"),
    ] {
        node.request(method, target, Some(&json!({"reason": "logout"})))
            .expect(400, "invalid_request");
    }
    node.get(&target).expect(200, "");
    node.request(
        "POST",
        "/admin/v1/cluster/snapshots",
        Some(&json!({"name": "x"})),
    )
    .expect(400, "unknown_field");
}

#[test]
fn unknown_fields_are_rejected() {
    let node = node();
    let session = node.create_session("input-3");
    let session_path = format!("/v1/sessions/{}", session.id);
    for (method, target, body) in [
        ("POST", "/v1/sessions", json!({"user_id": "u"})),
        (
            "POST",
            "/v1/sessions/authenticate",
            json!({"session_token": session.token}),
        ),
        ("POST", "/v1/sessions/revoke", json!({"user_id": "input-3"})),
        ("PATCH", session_path.as_str(), json!({"claims": {}})),
        (
            "DELETE",
            session_path.as_str(),
            json!({"confirm": "quorum"}),
        ),
        (
            "POST",
            "/v1/revocations/ack",
            json!({"subscriber": "s", "index": 1}),
        ),
        ("POST", "/admin/v1/cluster/init", json!({})),
        (
            "POST",
            "/admin/v1/cluster/members",
            json!({"node_id": 9, "peer": "127.0.0.1:1", "api": "127.0.0.1:2"}),
        ),
        ("POST", "/admin/v1/cluster/members/9/promote", json!({})),
        ("POST", "/admin/v1/cluster/members/9/admit", json!({})),
        ("POST", "/admin/v1/cluster/leader/transfer", json!({})),
        ("POST", "/admin/v1/cluster/snapshots", json!({})),
    ] {
        let mut body = body;
        body["suprise"] = Value::Null;
        let response = node.request(method, target, Some(&body));
        // An unknown field is rejected even if it is null, because the node must never ignore a
        // misspelled name.
        let response = response.expect(400, "unknown_field");
        assert!(response.detail().contains("suprise"), "{response:?}");
    }
    node.get(&session_path).expect(200, "");
}

#[test]
fn session_creation_enforces_every_limit() {
    let node = node();
    let body_with = |field: &str, value: Value| json!({"user_id": "input-4", field: value});
    let factor = |method: &str| json!([{"method": method, "at": "2020-01-01T00:00:00.000Z"}]);
    let cases = [
        (
            json!({"user_id": "u".repeat(255)}),
            json!({"user_id": "u".repeat(256)}),
            "user_id",
        ),
        (
            body_with("attributes", json!({"a": "x".repeat(4_088)})),
            body_with("attributes", json!({"a": "x".repeat(4_089)})),
            "attributes",
        ),
        (
            body_with("claims", json!({"a": "x".repeat(4_088)})),
            body_with("claims", json!({"a": "x".repeat(4_089)})),
            "4096",
        ),
        (
            body_with("factors", json!(vec![factor("pwd")[0].clone(); 16])),
            body_with("factors", json!(vec![factor("pwd")[0].clone(); 17])),
            "factors",
        ),
        (
            body_with("factors", factor(&"m".repeat(64))),
            body_with("factors", factor(&"m".repeat(65))),
            "factors[0].method",
        ),
        (
            body_with("audience", json!(vec!["a"; 16])),
            body_with("audience", json!(vec!["a"; 17])),
            "audience",
        ),
        (
            body_with("audience", json!(["a".repeat(255)])),
            body_with("audience", json!(["a".repeat(256)])),
            "audience[0]",
        ),
    ];
    for (at_limit, over_limit, expected_detail) in cases {
        node.post("/v1/sessions", &at_limit).expect(201, "");
        let code = match expected_detail {
            "user_id" => "user_id_invalid",
            "attributes" => "attributes_too_large",
            "4096" => "claims_too_large",
            _ => "invalid_field",
        };
        let response = node.post("/v1/sessions", &over_limit).expect(400, code);
        assert!(
            response.detail().contains(expected_detail),
            "{response:?} does not mention {expected_detail}"
        );
    }
    node.post("/v1/sessions", &body_with("ttl_seconds", json!(2_592_000)))
        .expect(201, "");
    let response = node
        .post("/v1/sessions", &body_with("ttl_seconds", json!(2_592_001)))
        .expect(400, "above_policy_cap");
    assert!(response.detail().contains("2592000"), "{response:?}");
    node.post(
        "/v1/sessions",
        &body_with(
            "factors",
            json!([{"method": "pwd", "at": "2999-01-01T00:00:00.000Z"}]),
        ),
    )
    .expect(400, "invalid_field");
    node.post(
        "/v1/sessions",
        &body_with("claims", json!({"sub": "somebody else"})),
    )
    .expect(400, "invalid_field");
    // Each field is within its limit, but their combined size is not.
    let combined = json!({"user_id": "u".repeat(255), "claims": {"a": "x".repeat(4_088)}, "audience": vec!["a".repeat(255); 16]});
    assert!(
        node.post("/v1/sessions", &combined)
            .expect(400, "claims_too_large")
            .detail()
            .contains("too large combined")
    );
}

#[test]
fn lifetimes_are_capped_on_request() {
    let node = node();
    let lifetime_ms = |session: &Value, from: &str| {
        let time = |field: &str| session[field].as_str()?.parse::<Timestamp>().ok();
        Some(time("expires_at")?.ms_since(time(from)?))
    };
    let body = json!({"user_id": "input-8", "ttl_seconds": u64::MAX, "cap_lifetimes": true});
    let created = node.post("/v1/sessions", &body).expect(201, "").body;
    assert_eq!(
        lifetime_ms(&created["session"], "started_at"),
        Some(2_592_000_000)
    );
    let body = json!({"session_token": created["session_token"], "extend_seconds": 2_678_400, "cap_lifetimes": true});
    let extended = node.authenticate(&body).expect(200, "").body;
    let remaining_ms = lifetime_ms(&extended["session"], "last_seen_at");
    assert!(remaining_ms.is_some_and(|ms| ms <= 2_592_000_000));
}

#[test]
fn invalid_user_ids_and_reasons_are_rejected() {
    let node = node();
    for user in ["", "a\nb", "a\u{0}b", "\u{7f}", "\u{85}"] {
        node.post("/v1/sessions", &json!({"user_id": user}))
            .expect(400, "user_id_invalid");
        node.post("/v1/sessions/revoke", &json!({"user_id": user}))
            .expect(400, "invalid_field");
    }
    let session = node.create_session("input-5");
    for reason in ["a\nb", &"r".repeat(256)] {
        node.post(
            "/v1/sessions/revoke",
            &json!({"session_id": session.id, "reason": reason}),
        )
        .expect(400, "invalid_field");
    }
    node.get(&format!("/v1/sessions/{}", session.id))
        .expect(200, "");
}

#[test]
fn list_routes_validate_limit_and_cursor() {
    let node = node();
    let list = |query: &str| node.get(&format!("/v1/users/input-6/sessions?{query}"));
    for _ in 0..3 {
        node.create_session("input-6");
    }
    let first = list("limit=2").expect(200, "");
    assert_eq!(first.body["sessions"].as_array().map(Vec::len), Some(2));
    let cursor = first.json_string("/next_cursor");
    let second = list(&format!("limit=2&cursor={cursor}")).expect(200, "");
    assert_eq!(
        (
            second.body["sessions"].as_array().map(Vec::len),
            &second.body["next_cursor"]
        ),
        (Some(1), &Value::Null)
    );
    for query in [
        "limit=0",
        "limit=1001",
        "limit=-1",
        "limit=x",
        "cursor=x",
        "cursor=",
        "status=ended",
    ] {
        list(query).expect(400, "invalid_field");
    }
    node.get(&format!("/v1/revocations?cursor={cursor}"))
        .expect(400, "invalid_field");
    for query in ["after=x", "after=7f3ac210", "nonce=a%20b", "nonce="] {
        node.get(&format!("/v1/revocations?{query}"))
            .expect(400, "invalid_field");
    }
}

#[test]
fn user_id_in_the_path_is_percent_decoded() {
    let node = node();
    for (user, encoded) in [
        ("a/b", "a%2Fb"),
        ("50%", "50%25"),
        ("é ü", "%C3%A9%20%C3%BC"),
        ("a+b", "a+b"),
        ("x?y#z", "x%3Fy%23z"),
        ("%2F", "%252F"),
    ] {
        let user = format!("input-7-{user}");
        let session = node.create_session(&user);
        let response = node
            .get(&format!("/v1/users/input-7-{encoded}/sessions"))
            .expect(200, "");
        assert_eq!(
            response.json_string("/sessions/0/session_id"),
            session.id,
            "{user}"
        );
    }
    node.get("/v1/users/sessions").expect(400, "invalid_field");
    node.get("/v1/users/ada/sessions?user_id=bob")
        .expect(400, "unknown_field");
    for malformed in ["%ff", "%00", "%0a", "%zz"] {
        node.get(&format!("/v1/users/{malformed}/sessions"))
            .expect(400, "invalid_field");
    }
}
