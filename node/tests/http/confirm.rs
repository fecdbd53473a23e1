//! `confirm=everywhere` over HTTP: which verifiers are included, which leases must expire first,
//! and which requests are rejected without making changes.

use crate::feed::EventStream;
use crate::node::{HttpNode, ROOT_KEY, start_with_default_timers};
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

impl HttpNode {
    fn revoke_everywhere(&self, user: &str) -> HttpResponse {
        self.post(
            "/v1/sessions/revoke",
            &json!({"user_id": user, "confirm": "everywhere"}),
        )
    }

    /// Waits until the node can account for every lease, which it can't right after startup.
    fn wait_for_known_leases(&self) {
        wait_until("an early confirmation", || {
            self.revoke_everywhere("nobody").expect(200, "").body["confirmed"]["early"] == true
        });
    }

    /// Spawns a verifier that acknowledges every event until the process exits.
    fn spawn_verifier(&self, key: &str, query: &str) {
        let node = *self;
        let mut events = EventStream::open_as(key, node, query, "");
        let key = key.to_owned();
        let subscriber = events.next_named("hello").data["subscriber"].clone();
        std::thread::spawn(move || {
            loop {
                let event = events.next_matching(&["revocation", "confirm"]);
                let body =
                    json!({"subscriber": subscriber, "index": event.data["index"], "held_ms": 0});
                node.request_as(&key, "POST", "/v1/revocations/ack", Some(&body))
                    .expect(200, "");
            }
        });
    }

    fn metric(&self, series: &str) -> f64 {
        let text = self.get("/metrics").text;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        value.unwrap_or_else(|| panic!("no {series} in {text}"))
    }
}

fn ack_counts(confirmed: &Value) -> (Value, Value) {
    (confirmed["nodes"].clone(), confirmed["verifiers"].clone())
}

#[test]
fn confirmation_completes_early_when_all_verifiers_acknowledge() {
    let (node, _stopper) = start_with_default_timers("http-confirm");
    node.wait_for_known_leases();
    node.spawn_verifier(ROOT_KEY, "?ack=1");
    let billing = node.create_api_key("billing", &["revocations:read"]);
    node.spawn_verifier(&billing.key, "?ack=1&stale=accept&accept_seconds=60");
    let _non_acking = EventStream::open(node, "", "");
    let session = node.create_session("ada");
    let response = node.revoke_everywhere("ada").expect(200, "");
    let confirmed = &response.body["confirmed"];
    let expected = (
        json!({"acked": 1, "lease_expired": 0, "total": 1}),
        json!({"acked": 2, "lease_expired": 0, "unbounded": 0, "total": 2}),
    );
    assert_eq!(
        (response.body["revoked"].as_u64(), ack_counts(confirmed)),
        (Some(1), expected.clone()),
        "{response:?}"
    );
    assert_eq!(
        (
            &confirmed["early"],
            &confirmed["waited_for"],
            &confirmed["unbounded"]
        ),
        (&json!(true), &json!([]), &json!([]))
    );
    assert!(response.body["elapsed_ms"].is_u64());

    // Every kind of revocation can be confirmed, even if the session is already revoked.
    let via_query = node
        .request(
            "DELETE",
            &format!("/v1/sessions/{}?confirm=everywhere", session.id),
            None,
        )
        .expect(200, "");
    assert_eq!(
        (
            via_query.body["revoked"].as_u64(),
            ack_counts(&via_query.body["confirmed"])
        ),
        (Some(0), expected.clone())
    );
    let via_body = node
        .request(
            "DELETE",
            &format!("/v1/sessions/{}", session.id),
            Some(&json!({"confirm": "everywhere"})),
        )
        .expect(200, "");
    assert_eq!(ack_counts(&via_body.body["confirmed"]), expected);
    let now = node.get("/v1/revocations").body["now"].clone();
    let cutoff_response = node
        .post(
            "/v1/sessions/revoke",
            &json!({"issued_before": now, "confirm": "everywhere"}),
        )
        .expect(200, "");
    assert_eq!(ack_counts(&cutoff_response.body["confirmed"]), expected);
    let kid = node.get("/admin/v1/keys").body["keys"][0]["kid"]
        .as_str()
        .expect("a key")
        .to_owned();
    let withdrawal = node
        .post(
            &format!("/admin/v1/keys/{kid}/withdraw"),
            &json!({"confirm": "everywhere"}),
        )
        .expect(200, "");
    assert_eq!(
        ack_counts(&withdrawal.body["confirmed"]),
        expected,
        "{withdrawal:?}"
    );
    // Without `confirm=everywhere`, the node doesn't wait for verifiers.
    node.create_session("ada");
    let quorum = node
        .post(
            "/v1/sessions/revoke",
            &json!({"user_id": "ada", "confirm": "quorum"}),
        )
        .expect(200, "");
    assert!(quorum.body.get("confirmed").is_none());

    assert!(node.metric("curfew_revocation_applied_seconds_count") >= 3.0);
    assert!(node.metric("curfew_revocation_acknowledged_seconds_count") >= 6.0);
    assert!(node.metric(r#"curfew_revocation_confirms_total{path="early"}"#) >= 5.0);
}

#[test]
fn confirmation_lists_verifiers_that_did_not_acknowledge() {
    let (node, _stopper) = start_with_default_timers("http-confirm-timer");
    node.wait_for_known_leases();
    let billing = node.create_api_key("billing", &["revocations:read"]);
    let _unresponsive = EventStream::open_as(&billing.key, node, "?ack=1&stale=ask", "");
    let edge = node.create_api_key("edge", &["revocations:read"]);
    let _accepting =
        EventStream::open_as(&edge.key, node, "?ack=1&stale=accept&accept_seconds=60", "");
    node.create_session("ada");
    let response = node.revoke_everywhere("ada").expect(200, "");
    let confirmed = &response.body["confirmed"];
    let verifiers = json!({"acked": 0, "lease_expired": 1, "unbounded": 1, "total": 2});
    assert_eq!(
        (&confirmed["early"], &confirmed["verifiers"]),
        (&json!(false), &verifiers),
        "{response:?}"
    );
    assert_eq!(
        confirmed["waited_for"],
        json!([{"node_id": 1, "why": "not_acknowledged", "api_key": "billing", "verifiers": 1}])
    );
    let expected = json!({"node_id": 1, "why": "not_acknowledged", "api_key": "edge", "verifiers": 1, "accept_seconds": 60});
    assert_eq!(confirmed["unbounded"], json!([expected]));
    assert!(node.metric(r#"curfew_revocation_confirms_total{path="timer"}"#) >= 1.0);
}

/// Parses a Server-Sent Events response into event names and data.
fn parse_events(response: &HttpResponse) -> Vec<(&str, Value)> {
    assert_eq!(
        response.header("content-type"),
        Some("text/event-stream"),
        "{response:?}"
    );
    let parts = response
        .text
        .split_terminator("\n\n")
        .map(|event| event.split_once("\ndata: ").expect("an event"));
    parts
        .map(|(name, data)| {
            (
                name.strip_prefix("event: ").expect("a name"),
                serde_json::from_str(data).expect("JSON"),
            )
        })
        .collect()
}

#[test]
fn streamed_confirmation_emits_progress_events() {
    let (node, _stopper) = start_with_default_timers("http-confirm-watched");
    node.wait_for_known_leases();
    node.spawn_verifier(ROOT_KEY, "?ack=1");
    let billing = node.create_api_key("billing", &["revocations:read"]);
    let _unresponsive = EventStream::open_as(&billing.key, node, "?ack=1&stale=ask", "");
    node.create_session("ada");
    let revoke = |body: &Value| {
        node.request_with_headers(
            "POST",
            "/v1/sessions/revoke",
            &[("Accept", "text/event-stream"), ("Idempotency-Key", "w")],
            Some(body),
        )
    };
    let body = json!({"user_id": "ada", "confirm": "everywhere"});
    let response = revoke(&body).expect(200, "");
    let events = parse_events(&response);
    let ((last_event, result), progress) = events.split_last().expect("events");
    let reports: Vec<&Value> = progress
        .iter()
        .map(|(name, data)| {
            if *name == "progress" {
                &data["nodes"][0]
            } else {
                panic!("{name}")
            }
        })
        .collect();
    let verifiers = json!({"acked": 1, "waiting": 1, "lease_expired": 0, "unbounded": 0, "api_keys": ["billing"]});
    let applied_after_us = result["nodes"][0]["applied_after_us"]
        .as_u64()
        .expect("a time");
    let waiting = json!({"node_id": 1, "applied": true, "verifiers": verifiers,
        "applied_after_us": applied_after_us, "refused_after_us": null});
    assert!(reports.contains(&&waiting), "{reports:?}");
    assert_eq!(result["receipt"], result["position"]);
    assert_eq!(
        (
            *last_event,
            &result["revoked"],
            &result["confirmed"]["early"]
        ),
        ("ended", &json!(1), &json!(false))
    );
    assert_eq!(
        result["confirmed"]["verifiers"],
        json!({"acked": 1, "lease_expired": 1, "unbounded": 0, "total": 2})
    );
    assert_eq!(
        response.header("curfew-position"),
        result["position"].as_str()
    );

    let retry = revoke(&body).expect(200, "");
    assert_eq!(
        (
            retry.header("idempotency-replayed"),
            &parse_events(&retry).last().expect("events").1["revoked"]
        ),
        (Some("true"), &json!(1))
    );
    // Errors and requests without `confirm=everywhere` get a regular response.
    let quorum = node.request_with_headers(
        "POST",
        "/v1/sessions/revoke",
        &[("Accept", "text/event-stream")],
        Some(&json!({"user_id": "ada"})),
    );
    assert_eq!(quorum.expect(200, "").body["revoked"], 0);
    revoke(&json!({"user_id": "eve", "confirm": "everywhere"}))
        .expect(422, "idempotency_key_reused");
}

#[test]
fn retried_revocation_is_confirmed_again() {
    let (node, _stopper) = start_with_default_timers("http-confirm-again");
    node.wait_for_known_leases();
    let session = node.create_session("ada");
    let revoke = |body: &Value| {
        node.request_with_headers(
            "POST",
            "/v1/sessions/revoke",
            &[("Idempotency-Key", "k")],
            Some(body),
        )
    };
    let body = json!({"session_id": session.id, "confirm": "everywhere"});
    let first = revoke(&body).expect(200, "");
    node.spawn_verifier(ROOT_KEY, "?ack=1");
    let second = revoke(&body).expect(200, "");
    assert_eq!(second.header("idempotency-replayed"), Some("true"));
    assert_eq!(
        (&second.body["index"], &second.body["revoked"]),
        (&first.body["index"], &json!(1))
    );
    assert_eq!(
        second.body["confirmed"]["verifiers"]["total"], 1,
        "{second:?}"
    );
    let delete = |key| {
        node.request_with_headers(
            "DELETE",
            &format!("/v1/sessions/{}?confirm=everywhere", session.id),
            &[("Idempotency-Key", key)],
            None,
        )
    };
    delete("d").expect(200, "");
    assert_eq!(
        delete("d").expect(200, "").body["confirmed"]["nodes"]["acked"],
        1
    );
    let kid = node.get("/admin/v1/keys").body["keys"][0]["kid"]
        .as_str()
        .expect("a key")
        .to_owned();
    let withdraw = || {
        node.request_with_headers(
            "POST",
            &format!("/admin/v1/keys/{kid}/withdraw"),
            &[("Idempotency-Key", "w")],
            Some(&json!({"confirm": "everywhere"})),
        )
    };
    withdraw().expect(200, "");
    assert_eq!(
        withdraw().expect(200, "").body["confirmed"]["nodes"]["acked"],
        1
    );
}

#[test]
fn invalid_confirm_option_is_rejected_without_revoking() {
    let (node, _stopper) = start_with_default_timers("http-confirm-refused");
    let session = node.create_session("ada");
    let expect_rejection = |body: Value| {
        node.post("/v1/sessions/revoke", &body)
            .expect(400, "invalid_field")
    };
    assert!(
        expect_rejection(json!({"user_id": "ada", "confirm": "everywhere", "dry_run": true}))
            .detail()
            .contains("dry_run")
    );
    assert!(
        expect_rejection(json!({"user_id": "ada", "confirm": "all"}))
            .detail()
            .contains("confirm")
    );
    let target = format!("/v1/sessions/{}", session.id);
    node.request("DELETE", &format!("{target}?confirm=all"), None)
        .expect(400, "invalid_field");
    node.request("DELETE", &target, Some(&json!({"confirm": "all"})))
        .expect(400, "invalid_field");
    node.request(
        "DELETE",
        &format!("{target}?confirm=quorum"),
        Some(&json!({"confirm": "everywhere"})),
    )
    .expect(400, "invalid_field");
    let kid = node.get("/admin/v1/keys").body["keys"][0]["kid"]
        .as_str()
        .expect("a key")
        .to_owned();
    node.post(
        &format!("/admin/v1/keys/{kid}/withdraw"),
        &json!({"confirm": "all"}),
    )
    .expect(400, "invalid_field");
    assert_eq!(
        node.get(&format!("/v1/sessions/{}", session.id)).body["session"]["status"],
        "active"
    );
}
