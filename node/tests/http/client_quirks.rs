//! Unusual requests that real clients send.

use crate::client::send;
use crate::node::{ROOT_KEY, node};
use serde_json::json;
use std::io::{BufRead as _, BufReader, Write as _};
use test_support::http::send_raw;

/// Java's `HttpClient` offers HTTP/2 with each request on a new connection.
#[test]
fn http2_upgrade_is_ignored_and_the_connection_closed() {
    let node = node();
    let body = json!({"user_id": "odd-1"}).to_string();
    let head = format!(
        "POST /v1/sessions HTTP/1.1\r\nConnection: Upgrade, HTTP2-Settings\r\nContent-Length: {}\r\nHost: x\r\n\
         HTTP2-Settings: AAEAAEAAAAIAAAAAAAMAAAAAAAQBAAAAAAUAAEAAAAYABgAA\r\nUpgrade: h2c\r\nContent-Type: application/json\r\n\
         Authorization: Bearer {ROOT_KEY}\r\n\r\n{body}",
        body.len()
    );
    let response = send_raw(node.api, head.as_bytes()).expect(201, "");
    assert_eq!(response.header("connection"), Some("close"));
}

/// With `Upgrade: websocket`, actix treats everything after the headers as the body.
#[test]
fn websocket_upgrade_is_ignored() {
    let body = json!({"user_id": "odd-3"}).to_string();
    let head = format!(
        "Upgrade: websocket\r\nContent-Length: {}\r\nHost: x\r\nContent-Type: application/json\r\nAuthorization: Bearer {ROOT_KEY}",
        body.len()
    );
    for connection in ["", "Connection: Upgrade\r\n"] {
        let response = send_raw(
            node().api,
            format!("POST /v1/sessions HTTP/1.1\r\n{connection}{head}\r\n\r\n{body}").as_bytes(),
        );
        assert_eq!(response.expect(201, "").header("connection"), Some("close"));
    }
}

#[test]
fn error_mentions_byte_order_mark() {
    let body = format!("\u{feff}{}", json!({"user_id": "odd-4"}));
    let headers = [
        ("Authorization", &*format!("Bearer {ROOT_KEY}")),
        ("Content-Type", "application/json"),
    ];
    let rejection = send(
        node().api,
        "POST",
        "/v1/sessions",
        &headers,
        body.as_bytes(),
    )
    .expect(400, "invalid_json");
    assert!(
        rejection.detail().contains("byte-order mark"),
        "{rejection:?}"
    );
}

#[test]
fn errors_explain_misplaced_credentials_and_weak_etags() {
    let node = node();
    let session = node.create_session("odd-5");
    for path in [
        "/v1/sessions/authenticate",
        "/v1/sessions/revoke",
        "/v1/sessions/explain",
    ] {
        let error_detail = |body: &serde_json::Value| node.post(path, body).detail().to_owned();
        assert!(
            error_detail(&json!({"session_jwt": session.token}))
                .ends_with("send it as session_token"),
            "{path}"
        );
        assert!(
            error_detail(&json!({"session_token": session.jwt}))
                .ends_with("send it as session_jwt"),
            "{path}"
        );
    }
    let response = node.request_with_headers(
        "PATCH",
        &format!("/v1/sessions/{}", session.id),
        &[("If-Match", "W/\"1\"")],
        Some(&json!({"attributes": {}})),
    );
    assert!(
        response
            .expect(412, "version_mismatch")
            .detail()
            .contains("weak tags never")
    );
}

/// A forwarded request is treated as remote, even on a loopback listener.
#[test]
fn readiness_details_require_a_key_behind_a_proxy() {
    let has_details = |headers: &[(&str, &str)]| {
        send(node().api, "GET", "/readyz?verbose", headers, b"").body["conditions"].is_array()
    };
    let forwarded = ("X-Forwarded-For", "192.0.2.7");
    assert!(
        has_details(&[])
            && !has_details(&[forwarded])
            && has_details(&[forwarded, ("Authorization", &format!("Bearer {ROOT_KEY}"))])
    );
}

/// ureq uses chunked encoding for a `POST` without a body.
#[test]
fn empty_chunked_body_is_treated_as_absent() {
    let promote = |chunks: &str| {
        let request = format!(
            "POST /admin/v1/cluster/members/1/promote HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
             Authorization: Bearer {ROOT_KEY}\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}0\r\n\r\n"
        );
        send_raw(node().admin, request.as_bytes()).status
    };
    assert_eq!((promote(""), promote("2\r\n{}\r\n")), (200, 415));
}

#[test]
fn http_10_client_gets_an_unchunked_stream() {
    let node = node();
    let mut socket = test_support::connect(node.api).expect("the node is listening");
    socket
        .write_all(
            format!(
                "GET /v1/revocations/stream HTTP/1.0\r\nAuthorization: Bearer {ROOT_KEY}\r\n\r\n"
            )
            .as_bytes(),
        )
        .expect("sent");
    let mut lines = BufReader::new(socket)
        .lines()
        .map(|line| line.expect("a line"));
    let head: Vec<String> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    assert!(
        head[0].contains(" 200 ")
            && !head
                .iter()
                .any(|line| line.to_lowercase().starts_with("transfer-encoding")),
        "{head:?}"
    );
    let first = lines.next().expect("the stream begins");
    assert!(
        ["id:", "event:", "data:", "retry:", ":"]
            .iter()
            .any(|field| first.starts_with(field)),
        "{first:?}"
    );
}

#[test]
fn head_request_for_stream_omits_content_length() {
    let head = node().request("HEAD", "/v1/revocations/stream", None);
    assert_eq!(
        (
            head.status,
            head.header("content-type"),
            head.header("content-length")
        ),
        (200, Some("text/event-stream"), None)
    );
}

#[test]
fn quoted_idempotency_key_may_contain_a_space() {
    let node = node();
    let start = |key: &str| {
        node.request_with_headers(
            "POST",
            "/v1/sessions",
            &[("Idempotency-Key", key)],
            Some(&json!({"user_id": "odd-2"})),
        )
    };
    let first = start("\"order 1\"")
        .expect(201, "")
        .json_string("/session/session_id");
    assert_eq!(
        start("\"order 1\"")
            .expect(201, "")
            .json_string("/session/session_id"),
        first
    );
    start("order 1").expect(400, "invalid_request");
}

#[test]
fn invalid_session_token_gets_session_challenge() {
    let rejection = node()
        .authenticate(&json!({"session_token": "cft_x"}))
        .expect(401, "token_invalid");
    let challenge = rejection.header("www-authenticate").expect("a challenge");
    assert!(
        challenge.starts_with("Session ") && !challenge.contains("Bearer"),
        "{challenge}"
    );
}

#[test]
fn cors_is_enabled_only_for_public_keys() {
    let node = node();
    let origin = [("Origin", "https://app.example")];
    let allowed_origin = |path: &str| {
        send(node.api, "GET", path, &origin, b"")
            .header("access-control-allow-origin")
            .map(str::to_owned)
    };
    let kid = send(node.api, "GET", "/.well-known/jwks.json", &[], b"").json_string("/keys/0/kid");
    assert_eq!(
        allowed_origin("/.well-known/jwks.json").as_deref(),
        Some("*")
    );
    assert_eq!(
        allowed_origin(&format!("/keys/{kid}.pem")).as_deref(),
        Some("*")
    );
    for path in ["/livez", "/readyz", "/v1/sessions", "/v1/revocations"] {
        assert_eq!(allowed_origin(path), None, "{path}");
    }
}
