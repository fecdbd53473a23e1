//! The receipts of confirmed revocations.

use crate::client::send;
use crate::feed::EventStream;
use crate::node::{HttpNode, ROOT_KEY, start_with_default_timers};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use test_support::http::HttpResponse;
use test_support::{run_concurrently, wait_until};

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
pub(crate) fn fetch_receipt(node: HttpNode, key: &str, revocation: &HttpResponse) -> HttpResponse {
    let path = format!("/admin/v1/receipts/{}", revocation.json_string("/receipt"));
    wait_until("the receipt is stored", || node.get(&path).status == 200);
    node.request_as(key, "GET", &path, None)
}

fn session_receipt(node: HttpNode, id: &str) -> Value {
    node.get(&format!("/admin/v1/sessions/{id}"))
        .expect(200, "")
        .body["session"]["receipt"]
        .clone()
}

#[test]
fn receipt_matches_the_revocation_response() {
    let (node, _stopper) = start_with_default_timers("http-receipt");
    let attributes =
        json!({"device": "MacBook Air", "ip_address": "192.0.2.7", "place": "x".repeat(1_000)});
    let session = node.create_session_with(&json!({"user_id": "ann", "attributes": attributes}));
    let revocation = revoke(
        node,
        ROOT_KEY,
        json!({"session_token": session.token, "reason": "stolen"}),
    );
    let receipt = fetch_receipt(node, ROOT_KEY, &revocation)
        .expect(200, "")
        .body;
    let revoked_session =
        node.get(&format!("/admin/v1/sessions/{}", session.id)).body["session"].clone();
    let device = json!({"session_id": session.id, "name": "MacBook Air", "browser": null, "system": null,
        "ip_address": "192.0.2.7", "place": "x".repeat(128)});
    let response = &revocation.body;
    let expected = json!({"position": response["position"], "index": response["index"], "at": revoked_session["ended_at"],
        "node_id": 1, "by": "root", "reason": "stolen", "revoked": 1, "scope": "session", "user_id": "ann",
        "application": "root", "device": device, "elapsed_ms": receipt["elapsed_ms"],
        "confirmed": response["confirmed"], "nodes": response["nodes"]});
    assert_eq!(
        (&receipt, &revoked_session["receipt"]),
        (&expected, &response["position"])
    );

    let limited_key = node.create_api_key("plain", &["admin:read"]);
    fetch_receipt(node, &limited_key.key, &revocation).expect(403, "insufficient_scope");
    let second_revocation = revoke(node, ROOT_KEY, json!({"session_id": session.id}));
    assert!(
        second_revocation.body.get("receipt").is_none(),
        "{second_revocation:?}"
    );
    let foreign_position = format!("00000000.{}", response["index"]);
    for position in [
        second_revocation.json_string("/position"),
        foreign_position,
        "nothing".to_owned(),
    ] {
        node.get(&format!("/admin/v1/receipts/{position}"))
            .expect(404, "receipt_not_found");
    }
}

#[test]
fn bulk_revocations_have_receipts() {
    let (node, _stopper) = start_with_default_timers("http-receipt-wide");
    let key_request = json!({"name": "blog", "scopes": ["sessions:write", "sessions:revoke"], "own_sessions": true});
    let key = node
        .post("/admin/v1/api-keys", &key_request)
        .expect(201, "")
        .json_string("/key");
    let start = |user: &str| {
        let response = node.request_as(
            &key,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": user})),
        );
        response.expect(201, "").json_string("/session/session_id")
    };
    let check = |key: &str, body: Value, session_id: &str, scope: &str, count: u64| {
        let revocation = revoke(node, key, body);
        let receipt = fetch_receipt(node, ROOT_KEY, &revocation)
            .expect(200, "")
            .body;
        assert_eq!(
            json!([receipt["scope"], receipt["revoked"], receipt["device"]]),
            json!([scope, count, null])
        );
        assert_eq!(
            session_receipt(node, session_id),
            revocation.body["receipt"]
        );
    };
    let last = node.create_session("eve").id;
    check(
        ROOT_KEY,
        json!({"user_id": "ann"}),
        &start("ann"),
        "user",
        1,
    );
    check(&key, json!({"user_id": "ann"}), &start("ann"), "user", 1);
    // One log entry lists at most 250 sessions.
    let session_ids = run_concurrently(251, |_| start("bob"));
    check(
        &key,
        json!({"application": "blog"}),
        &session_ids[0],
        "application",
        251,
    );
    let now = node.get("/v1/revocations").json_string("/now");
    check(ROOT_KEY, json!({"issued_before": now}), &last, "all", 1);
}

#[test]
fn receipt_is_stored_even_if_the_client_disconnects() {
    let (node, _stopper) = start_with_default_timers("http-receipt-closed");
    // This verifier never acknowledges, so the confirmation waits for its lease to expire.
    let _unresponsive = EventStream::open(node, "?ack=1&stale=ask", "");
    let session = node.create_session("ann");
    let body = json!({"user_id": "ann", "confirm": "everywhere"}).to_string();
    let mut socket = test_support::connect(node.admin).expect("the node listens");
    let head = format!(
        "POST /v1/sessions/revoke HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {ROOT_KEY}\r\nAccept: text/event-stream\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    write!(socket, "{head}{body}").expect("the request");
    socket
        .read_exact(&mut [0; 12])
        .expect("the response begins");
    drop(socket);
    wait_until("the receipt is stored", || {
        session_receipt(node, &session.id).is_string()
    });
}
