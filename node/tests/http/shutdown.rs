//! Graceful shutdown as seen by clients.

use crate::node::{ROOT_KEY, start_node};
use serde_json::json;
use std::io::Write as _;
use test_support::connect;
use test_support::http::encode;
use test_support::wait_until;

/// If the connection were just dropped, a client could report an error or mistake a partial event
/// for a complete one.
#[test]
fn shutdown_closes_streams_cleanly() {
    let (node, stopper) = start_node("http-stopping");
    let session = node.create_session("stopping-1");
    let mut stream = connect(node.api).expect("the node listens");
    let headers = [
        ("Host", "x"),
        ("Authorization", &format!("Bearer {ROOT_KEY}")),
    ];
    let request = encode("GET", "/v1/revocations/stream", &headers, b"");
    stream.write_all(&request).expect("sent");
    wait_until("the stream is open", || {
        node.get("/metrics")
            .text
            .lines()
            .any(|line| line.starts_with("curfew_feed_subscribers") && line.ends_with(" 1"))
    });
    node.post("/v1/sessions/revoke", &json!({"session_id": session.id}))
        .expect(200, "");
    let reader = std::thread::spawn(move || std::io::read_to_string(stream));
    stopper.stop().expect("a clean stop");
    let body = reader.join().expect("the reader").expect("the stream ends");
    assert!(
        body.contains("event: revocation") && body.contains(&session.id),
        "the last revocation was not delivered: {body}"
    );
    assert!(
        body.ends_with("\r\n0\r\n\r\n"),
        "the body was truncated: {body:?}"
    );
    assert!(connect(node.api).is_err(), "the node is still listening");
}
