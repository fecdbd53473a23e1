//! Retries every kind of write with the same `Idempotency-Key`.

use crate::client::send;
use crate::node::{HttpNode, node, start_node};
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

const REPLAYED_HEADER: &str = "idempotency-replayed";

impl HttpNode {
    fn idempotent_request(
        &self,
        method: &str,
        target: &str,
        key: &str,
        body: Option<&Value>,
    ) -> HttpResponse {
        self.request_with_headers(method, target, &[("Idempotency-Key", key)], body)
    }
}

/// Asserts that `retry` is a replay of `first`. Only `stable_fields` are compared, because other
/// fields reflect the current state.
#[track_caller]
fn assert_replayed(first: &HttpResponse, retry: &HttpResponse, stable_fields: &[&str]) {
    assert_eq!(
        (
            retry.status,
            first.header(REPLAYED_HEADER),
            retry.header(REPLAYED_HEADER)
        ),
        (first.status, None, Some("true")),
        "{retry:?}"
    );
    for header in ["curfew-position", "location", "cache-control"] {
        assert_eq!(retry.header(header), first.header(header), "{header}");
    }
    for pointer in stable_fields {
        assert_eq!(
            retry.body.pointer(pointer),
            first.body.pointer(pointer),
            "{pointer}"
        );
    }
}

#[test]
fn retried_creation_does_not_restore_a_revoked_session() {
    let node = node();
    let body = json!({"user_id": "keyed-1"});
    let first = node
        .idempotent_request("POST", "/v1/sessions", "k1", Some(&body))
        .expect(201, "");
    let retry = node
        .idempotent_request("POST", "/v1/sessions", "\"k1\"", Some(&body))
        .expect(201, "");
    assert_replayed(&first, &retry, &["/session", "/session_token"]);
    assert!(
        retry.json_string("/session_jwt").starts_with("eyJ"),
        "the session is active"
    );

    let id = first.json_string("/session/session_id");
    node.request("DELETE", &format!("/v1/sessions/{id}"), None)
        .expect(200, "");
    let late_retry = node
        .idempotent_request("POST", "/v1/sessions", "k1", Some(&body))
        .expect(201, "");
    assert_replayed(
        &first,
        &late_retry,
        &["/session/session_id", "/session_token"],
    );
    assert_eq!(late_retry.body["session"]["status"], "revoked");
    assert!(
        late_retry.body.get("session_jwt").is_none(),
        "{late_retry:?}"
    );
    node.authenticate(&json!({"session_token": late_retry.json_string("/session_token")}))
        .expect(401, "session_revoked");
    let list = node
        .get("/v1/users/keyed-1/sessions?status=all")
        .expect(200, "");
    assert_eq!(
        list.body["sessions"].as_array().map(Vec::len),
        Some(1),
        "only one session was created"
    );
}

#[test]
fn retried_creation_does_not_restore_a_replaced_token() {
    let node = node();
    let body = json!({"user_id": "keyed-step-up"});
    let create = || {
        node.idempotent_request("POST", "/v1/sessions", "step-up", Some(&body))
            .expect(201, "")
    };
    let first = create();
    let path = format!("/v1/sessions/{}", first.json_string("/session/session_id"));
    let stepped_up = node
        .request(
            "PATCH",
            &path,
            Some(&json!({"add_factor": {"method": "otp"}})),
        )
        .expect(200, "");

    let retry = create();
    assert_replayed(&first, &retry, &["/session/session_id", "/session_token"]);
    assert!(retry.body.get("session_jwt").is_none(), "{retry:?}");
    node.authenticate(&json!({"session_token": retry.body["session_token"]}))
        .expect(401, "session_not_found");
    node.authenticate(&json!({"session_token": stepped_up.body["session_token"]}))
        .expect(200, "");
}

#[test]
fn idempotency_key_is_scoped_to_method_and_path() {
    let node = node();
    let start = |user: &str| {
        node.idempotent_request(
            "POST",
            "/v1/sessions",
            "k2",
            Some(&json!({"user_id": user})),
        )
    };
    let first = start("keyed-2").expect(201, "");
    let rejection = start("keyed-2b").expect(422, "idempotency_key_reused");
    assert!(!rejection.text.contains("k2\"") && rejection.header(REPLAYED_HEADER).is_none());
    assert_eq!(
        node.get("/v1/users/keyed-2b/sessions").expect(200, "").body["sessions"],
        json!([])
    );
    let target = format!("/v1/sessions/{}", first.json_string("/session/session_id"));
    node.idempotent_request("PATCH", &target, "k2", Some(&json!({"claims": {"a": 1}})))
        .expect(200, "");
    assert_eq!(
        node.idempotent_request("DELETE", &target, "k2", None)
            .expect(200, "")
            .body["revoked"],
        1
    );
}

#[test]
fn retried_update_returns_the_same_token() {
    let node = node();
    let session = node.create_session("keyed-3");
    let target = format!("/v1/sessions/{}", session.id);
    let body = json!({"claims": {"a": 1}, "add_factor": {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}});
    let first = node
        .request_with_headers(
            "PATCH",
            &target,
            &[("Idempotency-Key", "k3"), ("If-Match", "\"1\"")],
            Some(&body),
        )
        .expect(200, "");
    let retry = node
        .request_with_headers(
            "PATCH",
            &target,
            &[("Idempotency-Key", "k3"), ("If-Match", "\"1\"")],
            Some(&body),
        )
        .expect(200, "");
    assert_replayed(&first, &retry, &["/session", "/session_token"]);
    node.authenticate(&json!({"session_token": retry.json_string("/session_token")}))
        .expect(200, "");

    node.idempotent_request("PATCH", &target, "k3b", Some(&json!({"claims": {"b": 2}})))
        .expect(200, "");
    let retry_after_update = node
        .idempotent_request("PATCH", &target, "k3", Some(&body))
        .expect(200, "");
    assert_eq!(
        (
            &retry_after_update.body["session"]["version"],
            retry_after_update.header("etag")
        ),
        (&json!(3), Some("\"3\"")),
        "a replay returns the current version"
    );
    node.request("DELETE", &target, None).expect(200, "");
    let retry_after_revocation = node
        .idempotent_request("PATCH", &target, "k3", Some(&body))
        .expect(200, "");
    assert_replayed(&first, &retry_after_revocation, &["/session_token"]);
    assert_eq!(retry_after_revocation.body["session"]["status"], "revoked");
    node.idempotent_request("PATCH", &target, "k3c", Some(&body))
        .expect(409, "session_ended");
}

#[test]
fn retried_revocation_does_not_affect_newer_sessions() {
    let node = node();
    node.create_session("keyed-4");
    let body = json!({"user_id": "keyed-4"});
    let first = node
        .idempotent_request("POST", "/v1/sessions/revoke", "k4", Some(&body))
        .expect(200, "");
    let new_session = node.create_session("keyed-4");
    let retry = node
        .idempotent_request("POST", "/v1/sessions/revoke", "k4", Some(&body))
        .expect(200, "");
    assert_replayed(&first, &retry, &["/revoked", "/index", "/position"]);
    assert_eq!(retry.body["revoked"], 1);
    node.authenticate(&json!({"session_token": new_session.token}))
        .expect(200, "");

    let target = format!("/v1/sessions/{}", new_session.id);
    let first = node
        .idempotent_request("DELETE", &target, "k4", None)
        .expect(200, "");
    assert_replayed(
        &first,
        &node.idempotent_request("DELETE", &target, "k4", None),
        &["/revoked", "/index", "/position"],
    );
    let no_op = node
        .idempotent_request("DELETE", &target, "k4b", None)
        .expect(200, "");
    assert_eq!(no_op.body["revoked"], 0);
    assert_replayed(
        &no_op,
        &node.idempotent_request("DELETE", &target, "k4b", None),
        &["/revoked", "/index", "/position"],
    );
}

#[test]
fn dry_run_does_not_consume_the_idempotency_key() {
    let node = node();
    node.create_session("keyed-5");
    let dry_run = json!({"user_id": "keyed-5", "dry_run": true});
    for _ in 0..2 {
        let response = node
            .idempotent_request("POST", "/v1/sessions/revoke", "k5", Some(&dry_run))
            .expect(200, "");
        assert_eq!(
            (response.header(REPLAYED_HEADER), &response.body["revoked"]),
            (None, &json!(1))
        );
    }
    assert_eq!(
        node.idempotent_request(
            "POST",
            "/v1/sessions/revoke",
            "k5",
            Some(&json!({"user_id": "keyed-5"}))
        )
        .expect(200, "")
        .body["revoked"],
        1
    );
}

#[test]
fn retried_extension_is_applied_once() {
    let node = node();
    let session = node.create_session_with(&json!({"user_id": "keyed-6", "ttl_seconds": 600}));
    let body = json!({"session_token": session.token, "extend_seconds": 3_600});
    let first = node
        .idempotent_request("POST", "/v1/sessions/authenticate", "k6", Some(&body))
        .expect(200, "");
    let retry = node
        .idempotent_request("POST", "/v1/sessions/authenticate", "k6", Some(&body))
        .expect(200, "");
    assert_replayed(&first, &retry, &["/session/expires_at"]);
    let read_body = json!({"session_token": session.token});
    assert_eq!(
        node.idempotent_request("POST", "/v1/sessions/authenticate", "k6", Some(&read_body))
            .expect(200, "")
            .header(REPLAYED_HEADER),
        None,
        "reads ignore the idempotency key"
    );
    let different_body = json!({"session_token": session.token, "extend_seconds": 7_200});
    node.idempotent_request(
        "POST",
        "/v1/sessions/authenticate",
        "k6",
        Some(&different_body),
    )
    .expect(422, "idempotency_key_reused");
    node.request("DELETE", &format!("/v1/sessions/{}", session.id), None)
        .expect(200, "");
    node.idempotent_request("POST", "/v1/sessions/authenticate", "k6", Some(&body))
        .expect(401, "session_revoked");
}

#[test]
fn rejected_write_does_not_consume_the_idempotency_key() {
    let node = node();
    let start = |ttl: u64| {
        node.idempotent_request(
            "POST",
            "/v1/sessions",
            "k7",
            Some(&json!({"user_id": "keyed-7", "ttl_seconds": ttl})),
        )
    };
    start(99_999_999_999).expect(400, "above_policy_cap");
    start(60).expect(201, "");
    start(99_999_999_999).expect(422, "idempotency_key_reused");
    let headers = [("Idempotency-Key", "k7b"), ("Content-Type", "text/plain")];
    node.request_with_headers(
        "POST",
        "/v1/sessions",
        &headers,
        Some(&json!({"user_id": "x"})),
    )
    .expect(415, "unsupported_media_type");
}

#[test]
fn retried_snapshot_and_rewrap_run_once() {
    let node = node();
    node.create_session("keyed-8");
    let snapshot = |key: &str| {
        node.idempotent_request("POST", "/admin/v1/cluster/snapshots", key, None)
            .expect(200, "")
    };
    let first = snapshot("k8");
    node.create_session("keyed-8");
    let retry = snapshot("k8");
    assert_replayed(&first, &retry, &["/snapshot_index"]);
    assert!(
        first.header("curfew-position").is_some(),
        "every write returns its position"
    );
    let newer = snapshot("k8b");
    assert!(
        newer.body["snapshot_index"].as_u64() > first.body["snapshot_index"].as_u64(),
        "{newer:?}"
    );
    node.idempotent_request("POST", "/admin/v1/cluster/init", "k8", None)
        .expect(409, "conflict");
    let rewrap = || {
        node.idempotent_request("POST", "/admin/v1/secrets/rewrap", "k8", None)
            .expect(200, "")
    };
    assert_replayed(&rewrap(), &rewrap(), &["/secret_id", "/index", "/position"]);
}

#[test]
fn idempotent_writes_are_counted_and_do_not_echo_the_key() {
    let node = node();
    let body = json!({"user_id": "keyed-9"});
    for _ in 0..2 {
        let response = node
            .idempotent_request("POST", "/v1/sessions", "a-key-of-keyed-9", Some(&body))
            .expect(201, "");
        assert!(!response.text.contains("a-key-of-keyed-9"));
    }
    // Retry, because all nodes in this process share these gauges and overwrite them when scraped.
    wait_until("the write and its retry are counted", || {
        let metrics = node.get("/metrics").expect(200, "").text;
        let value = |name: &str| {
            metrics
                .lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok())
                .unwrap_or(-1.0)
        };
        value("curfew_keyed_writes ") >= 1.0 && value("curfew_keyed_writes_replayed_total ") >= 1.0
    });
}

#[test]
fn retried_creation_returns_the_same_api_key() {
    let node = node();
    let body =
        json!({"name": "keyed-10", "scopes": ["sessions:write", "sessions:read", "admin:write"]});
    let first = node
        .idempotent_request("POST", "/admin/v1/api-keys", "k10", Some(&body))
        .expect(201, "");
    let retry = node
        .idempotent_request("POST", "/admin/v1/api-keys", "k10", Some(&body))
        .expect(201, "");
    assert_replayed(&first, &retry, &["/api_key", "/key"]);
    node.idempotent_request("POST", "/admin/v1/api-keys", "k10b", Some(&body))
        .expect(409, "conflict");
    let bearer = format!("Bearer {}", retry.json_string("/key"));
    let post_with_new_key = |path: &str, address, body: &Value| {
        let headers = [
            ("Authorization", bearer.as_str()),
            ("Content-Type", "application/json"),
            ("Idempotency-Key", "k10"),
        ];
        send(address, "POST", path, &headers, body.to_string().as_bytes())
    };
    let user = json!({"user_id": "keyed-10"});
    let root_response = node
        .idempotent_request("POST", "/v1/sessions", "k10", Some(&user))
        .expect(201, "");
    let key_response = post_with_new_key("/v1/sessions", node.api, &user).expect(201, "");
    assert_ne!(
        root_response.json_string("/session/session_id"),
        key_response.json_string("/session/session_id"),
        "idempotency keys are scoped to the caller"
    );

    let target = format!("/admin/v1/api-keys/{}", first.json_string("/api_key/id"));
    // `last_used_at` is updated in the background. Wait for it, so that it can't change between the
    // two rotations.
    wait_until("the key's use is recorded", || {
        let response = node.request("GET", &target, None).expect(200, "");
        response.body["api_key"]["last_used_at"].is_string()
    });
    let rotate = |key: &str| {
        node.idempotent_request(
            "POST",
            &format!("{target}/rotate"),
            key,
            Some(&json!({"overlap_seconds": 3_600})),
        )
        .expect(200, "")
    };
    let rotation = rotate("k10");
    assert_replayed(&rotation, &rotate("k10"), &["/api_key", "/key"]);
    assert_ne!(rotation.json_string("/key"), first.json_string("/key"));
    assert_replayed(
        &key_response,
        &post_with_new_key("/v1/sessions", node.api, &user),
        &["/session/session_id", "/session_token"],
    );

    let revocation = node
        .idempotent_request("DELETE", &target, "k10", None)
        .expect(200, "");
    assert_replayed(
        &revocation,
        &node.idempotent_request("DELETE", &target, "k10", None),
        &["/index", "/position"],
    );
    post_with_new_key("/v1/sessions", node.api, &user).expect(401, "api_key_invalid");
    node.idempotent_request("POST", "/admin/v1/api-keys", "k10", Some(&body))
        .expect(410, "first_answer_gone");
}

#[test]
fn retried_rotation_and_withdrawal_are_applied_once() {
    let (node, stopper) = start_node("keyed-keys");
    let first = node
        .idempotent_request(
            "POST",
            "/admin/v1/keys/rotate",
            "k11",
            Some(&json!({"force": true})),
        )
        .expect(200, "");
    let retry = node
        .idempotent_request(
            "POST",
            "/admin/v1/keys/rotate",
            "k11",
            Some(&json!({"force": true})),
        )
        .expect(200, "");
    assert_replayed(
        &first,
        &retry,
        &["/generation", "/keys", "/index", "/position"],
    );
    let kid = first.json_string("/keys/0/kid");
    let withdraw = |key: &str| {
        node.idempotent_request(
            "POST",
            &format!("/admin/v1/keys/{kid}/withdraw"),
            key,
            Some(&json!({"reason": "stolen"})),
        )
        .expect(200, "")
    };
    let first = withdraw("k11");
    let retry = withdraw("k11");
    assert_replayed(
        &first,
        &retry,
        &["/generation", "/keys", "/index", "/position"],
    );
    stopper.stop().expect("a clean stop");
}
