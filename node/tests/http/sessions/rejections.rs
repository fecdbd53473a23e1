//! What an application and an operator can learn about a rejected credential.

use crate::client::send;
use crate::log_scanner::lines_containing;
use crate::node::{ROOT_KEY, node};
use serde_json::json;
use test_support::wait_until;

#[test]
fn only_a_key_that_can_read_sessions_learns_the_reason() {
    let node = node();
    let session = node.create_session("ended-1");
    let revocation = json!({"user_id": "ended-1", "reason": "suspected fraud"});
    node.post("/v1/sessions/revoke", &revocation)
        .expect(200, "");
    let credential = json!({"session_token": session.token});
    let rejection = node
        .authenticate(&credential)
        .expect(401, "session_revoked");
    let record = node.get(&format!("/v1/sessions/{}", session.id)).body;
    assert_eq!(
        rejection.body["ended"],
        json!({"session_id": session.id, "user_id": "ended-1", "cause": "revoked",
            "reason": "suspected fraud", "at": record["session"]["ended_at"]})
    );
    assert!(!rejection.detail().contains("fraud"));

    let writer = node.create_api_key("ended writer", &["sessions:write"]);
    let bearer = format!("Bearer {}", session.token);
    let headers = [("Curfew-Api-Key", ROOT_KEY), ("Authorization", &bearer)];
    for response in [
        send(node.api, "GET", "/v1/forward-auth", &headers, b""),
        node.request_as(&session.token, "GET", "/v1/devices", None),
        node.request_as(&writer.key, "POST", "/v1/sessions/data", Some(&credential)),
    ] {
        assert!(
            !response
                .expect(401, "session_revoked")
                .text
                .contains("fraud")
        );
    }
}

#[test]
fn rejection_distinguishes_eviction_and_expiry() {
    let node = node();
    let cause = |token: &str| {
        let response = node.authenticate(&json!({"session_token": token, "touch": false}));
        response.body["ended"]["cause"].as_str().map(str::to_owned)
    };
    let start = |field: &str| {
        let response = node.post("/v1/sessions", &json!({"user_id": field, field: 1}));
        response.expect(201, "").json_string("/session_token")
    };
    let sessions = [
        (start("sessions_per_user_max"), "limit_eviction"),
        (start("ttl_seconds"), "absolute"),
        (start("idle_timeout_seconds"), "idle"),
    ];
    start("sessions_per_user_max");
    for (token, expected) in sessions {
        assert_eq!(wait_until(expected, || cause(&token)), expected);
    }
}

#[test]
fn failed_read_is_logged_with_the_callers_ids() {
    let node = node();
    let session = node.create_session("ended-2");
    let check = |id: &str| {
        let traceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let headers = [("X-Request-Id", id), ("traceparent", traceparent)];
        let body = json!({"session_token": session.token});
        node.request_with_headers("POST", "/v1/sessions/authenticate", &headers, Some(&body));
        let mut lines = lines_containing(id);
        lines.retain(|line| line.contains(" INFO "));
        lines
    };
    assert_eq!(check("req-traced-success"), [""; 0]);
    node.post("/v1/sessions/revoke", &json!({"user_id": "ended-2"}))
        .expect(200, "");
    let line = check("req-traced-failure").concat();
    assert!(
        line.contains("4bf92f3577b34da6a3ce929d0e0e4736") && line.contains("session_revoked"),
        "{line}"
    );
}
