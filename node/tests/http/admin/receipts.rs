//! The receipts of confirmed revocations.

use crate::client::send;
use crate::feed::Events;
use crate::node::{HttpNode, KEY, start_with_default_timers};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use test_support::http::HttpResponse;
use test_support::{concurrently, wait_until};

/// Revokes on the `admin` listener, and waits for the confirmation.
fn revoke(node: HttpNode, key: &str, mut body: Value) -> HttpResponse {
    body["confirm"] = json!("everywhere");
    let bearer = format!("Bearer {key}");
    let headers = [
        ("Authorization", bearer.as_str()),
        ("Content-Type", "application/json"),
    ];
    send(
        node.admin,
        "POST",
        "/v1/sessions/revoke",
        &headers,
        body.to_string().as_bytes(),
    )
    .expect(200, "")
}

/// Waits for the receipt, which is written after the response, and fetches it with `key`.
pub(crate) fn receipt(node: HttpNode, key: &str, revoked: &HttpResponse) -> HttpResponse {
    let path = format!("/admin/v1/receipts/{}", revoked.text_of("/receipt"));
    wait_until("the receipt is kept", || node.get(&path).status == 200);
    node.ask_as(key, "GET", &path, None)
}

fn receipt_of_session(node: HttpNode, id: &str) -> Value {
    node.get(&format!("/admin/v1/sessions/{id}"))
        .expect(200, "")
        .body["session"]["receipt"]
        .clone()
}

#[test]
fn receipt_repeats_the_response() {
    let (node, _stopper) = start_with_default_timers("http-receipt");
    let attributes =
        json!({"device": "MacBook Air", "ip_address": "192.0.2.7", "place": "x".repeat(1_000)});
    let session = node.start_with(&json!({"user_id": "ann", "attributes": attributes}));
    let revoked = revoke(
        node,
        KEY,
        json!({"session_token": session.token, "reason": "stolen"}),
    );
    let shown = receipt(node, KEY, &revoked).expect(200, "").body;
    let ended = node.get(&format!("/admin/v1/sessions/{}", session.id)).body["session"].clone();
    let device = json!({"session_id": session.id, "name": "MacBook Air", "browser": null, "system": null,
        "ip_address": "192.0.2.7", "place": "x".repeat(128)});
    let response = &revoked.body;
    let wanted = json!({"position": response["position"], "index": response["index"], "at": ended["ended_at"],
        "node_id": 1, "by": "root", "reason": "stolen", "revoked": 1, "scope": "session", "user_id": "ann",
        "application": "root", "device": device, "elapsed_ms": shown["elapsed_ms"],
        "confirmed": response["confirmed"], "nodes": response["nodes"]});
    assert_eq!(
        (&shown, &ended["receipt"]),
        (&wanted, &response["position"])
    );

    let plain = node.api_key("plain", &["admin:read"]);
    receipt(node, &plain.key, &revoked).expect(403, "insufficient_scope");
    let again = revoke(node, KEY, json!({"session_id": session.id}));
    assert!(again.body.get("receipt").is_none(), "{again:?}");
    let elsewhere = format!("00000000.{}", response["index"]);
    for position in [again.text_of("/position"), elsewhere, "nothing".to_owned()] {
        node.get(&format!("/admin/v1/receipts/{position}"))
            .expect(404, "receipt_not_found");
    }
}

#[test]
fn wide_revocations_have_receipts_too() {
    let (node, _stopper) = start_with_default_timers("http-receipt-wide");
    let bound = json!({"name": "blog", "scopes": ["sessions:write", "sessions:revoke"], "own_sessions": true});
    let key = node
        .post("/admin/v1/api-keys", &bound)
        .expect(201, "")
        .text_of("/key");
    let start = |user: &str| {
        let started = node.ask_as(
            &key,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": user})),
        );
        started.expect(201, "").text_of("/session/session_id")
    };
    let check = |key: &str, body: Value, first: &str, scope: &str, count: u64| {
        let revoked = revoke(node, key, body);
        let shown = receipt(node, KEY, &revoked).expect(200, "").body;
        assert_eq!(
            json!([shown["scope"], shown["revoked"], shown["device"]]),
            json!([scope, count, null])
        );
        assert_eq!(receipt_of_session(node, first), revoked.body["receipt"]);
    };
    let last = node.start("eve").id;
    check(KEY, json!({"user_id": "ann"}), &start("ann"), "user", 1);
    check(&key, json!({"user_id": "ann"}), &start("ann"), "user", 1);
    // One log entry lists at most 250 sessions.
    let many = concurrently(251, |_| start("bob"));
    check(
        &key,
        json!({"application": "blog"}),
        &many[0],
        "application",
        251,
    );
    let now = node.get("/v1/revocations").text_of("/now");
    check(KEY, json!({"issued_before": now}), &last, "all", 1);
}

#[test]
fn closed_stream_still_leaves_a_receipt() {
    let (node, _stopper) = start_with_default_timers("http-receipt-closed");
    // This verifier never acknowledges, so the confirmation waits for its lease to expire.
    let _silent = Events::open(node, "?ack=1&stale=ask", "");
    let session = node.start("ann");
    let body = json!({"user_id": "ann", "confirm": "everywhere"}).to_string();
    let mut socket = test_support::connect(node.admin).expect("the node listens");
    let head = format!(
        "POST /v1/sessions/revoke HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {KEY}\r\nAccept: text/event-stream\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    write!(socket, "{head}{body}").expect("the request");
    socket
        .read_exact(&mut [0; 12])
        .expect("the response begins");
    drop(socket);
    wait_until("the receipt is kept", || {
        receipt_of_session(node, &session.id).is_string()
    });
}
