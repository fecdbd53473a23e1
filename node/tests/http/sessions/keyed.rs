//! Retries every kind of write with the same `Idempotency-Key`.

use crate::client::send;
use crate::node::{HttpNode, node, start_in};
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

const AGAIN: &str = "idempotency-replayed";

impl HttpNode {
    fn keyed(&self, method: &str, target: &str, key: &str, body: Option<&Value>) -> HttpResponse {
        self.ask_with(method, target, &[("Idempotency-Key", key)], body)
    }
}

/// Asserts that `retry` is a replay of `first`. Only `stable_fields` are compared, because other
/// fields reflect the current state.
#[track_caller]
fn told_again(first: &HttpResponse, again: &HttpResponse, same: &[&str]) {
    assert_eq!(
        (again.status, first.header(AGAIN), again.header(AGAIN)),
        (first.status, None, Some("true")),
        "{again:?}"
    );
    for header in ["curfew-position", "location", "cache-control"] {
        assert_eq!(again.header(header), first.header(header), "{header}");
    }
    for pointer in same {
        assert_eq!(
            again.body.pointer(pointer),
            first.body.pointer(pointer),
            "{pointer}"
        );
    }
}

#[test]
fn g5_retried_start_revives_no_revoked_session() {
    let node = node();
    let body = json!({"user_id": "keyed-1"});
    let first = node
        .keyed("POST", "/v1/sessions", "k1", Some(&body))
        .expect(201, "");
    let again = node
        .keyed("POST", "/v1/sessions", "\"k1\"", Some(&body))
        .expect(201, "");
    told_again(&first, &again, &["/session", "/session_token"]);
    assert!(
        again.text_of("/session_jwt").starts_with("eyJ"),
        "the session is active"
    );

    let id = first.text_of("/session/session_id");
    node.ask("DELETE", &format!("/v1/sessions/{id}"), None)
        .expect(200, "");
    let after = node
        .keyed("POST", "/v1/sessions", "k1", Some(&body))
        .expect(201, "");
    told_again(&first, &after, &["/session/session_id", "/session_token"]);
    assert_eq!(after.body["session"]["status"], "revoked");
    assert!(after.body.get("session_jwt").is_none(), "{after:?}");
    node.authenticate(&json!({"session_token": after.text_of("/session_token")}))
        .expect(401, "session_revoked");
    let listed = node
        .get("/v1/users/keyed-1/sessions?status=all")
        .expect(200, "");
    assert_eq!(
        listed.body["sessions"].as_array().map(Vec::len),
        Some(1),
        "one session was started in all"
    );
}

#[test]
fn idempotency_key_belongs_to_one_method_and_path() {
    let node = node();
    let start = |user: &str| {
        node.keyed(
            "POST",
            "/v1/sessions",
            "k2",
            Some(&json!({"user_id": user})),
        )
    };
    let first = start("keyed-2").expect(201, "");
    let reused = start("keyed-2b").expect(422, "idempotency_key_reused");
    assert!(!reused.text.contains("k2\"") && reused.header(AGAIN).is_none());
    assert_eq!(
        node.get("/v1/users/keyed-2b/sessions").expect(200, "").body["sessions"],
        json!([])
    );
    let target = format!("/v1/sessions/{}", first.text_of("/session/session_id"));
    node.keyed("PATCH", &target, "k2", Some(&json!({"claims": {"a": 1}})))
        .expect(200, "");
    assert_eq!(
        node.keyed("DELETE", &target, "k2", None)
            .expect(200, "")
            .body["revoked"],
        1
    );
}

#[test]
fn repeated_change_returns_its_token_again() {
    let node = node();
    let session = node.start("keyed-3");
    let target = format!("/v1/sessions/{}", session.id);
    let body = json!({"claims": {"a": 1}, "add_factor": {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}});
    let first = node
        .ask_with(
            "PATCH",
            &target,
            &[("Idempotency-Key", "k3"), ("If-Match", "\"1\"")],
            Some(&body),
        )
        .expect(200, "");
    let again = node
        .ask_with(
            "PATCH",
            &target,
            &[("Idempotency-Key", "k3"), ("If-Match", "\"1\"")],
            Some(&body),
        )
        .expect(200, "");
    told_again(&first, &again, &["/session", "/session_token"]);
    node.authenticate(&json!({"session_token": again.text_of("/session_token")}))
        .expect(200, "");

    node.keyed("PATCH", &target, "k3b", Some(&json!({"claims": {"b": 2}})))
        .expect(200, "");
    let later = node
        .keyed("PATCH", &target, "k3", Some(&body))
        .expect(200, "");
    assert_eq!(
        (&later.body["session"]["version"], later.header("etag")),
        (&json!(3), Some("\"3\"")),
        "as it is by now"
    );
    node.ask("DELETE", &target, None).expect(200, "");
    let ended = node
        .keyed("PATCH", &target, "k3", Some(&body))
        .expect(200, "");
    told_again(&first, &ended, &["/session_token"]);
    assert_eq!(ended.body["session"]["status"], "revoked");
    node.keyed("PATCH", &target, "k3c", Some(&body))
        .expect(409, "session_ended");
}

#[test]
fn repeated_revocation_ends_nothing_new() {
    let node = node();
    node.start("keyed-4");
    let body = json!({"user_id": "keyed-4"});
    let first = node
        .keyed("POST", "/v1/sessions/revoke", "k4", Some(&body))
        .expect(200, "");
    let fresh = node.start("keyed-4");
    let again = node
        .keyed("POST", "/v1/sessions/revoke", "k4", Some(&body))
        .expect(200, "");
    told_again(&first, &again, &["/revoked", "/index", "/position"]);
    assert_eq!(again.body["revoked"], 1);
    node.authenticate(&json!({"session_token": fresh.token}))
        .expect(200, "");

    let target = format!("/v1/sessions/{}", fresh.id);
    let first = node.keyed("DELETE", &target, "k4", None).expect(200, "");
    told_again(
        &first,
        &node.keyed("DELETE", &target, "k4", None),
        &["/revoked", "/index", "/position"],
    );
    let nothing = node.keyed("DELETE", &target, "k4b", None).expect(200, "");
    assert_eq!(nothing.body["revoked"], 0);
    told_again(
        &nothing,
        &node.keyed("DELETE", &target, "k4b", None),
        &["/revoked", "/index", "/position"],
    );
}

#[test]
fn dry_run_uses_up_no_idempotency_key() {
    let node = node();
    node.start("keyed-5");
    let rehearsal = json!({"user_id": "keyed-5", "dry_run": true});
    for _ in 0..2 {
        let reply = node
            .keyed("POST", "/v1/sessions/revoke", "k5", Some(&rehearsal))
            .expect(200, "");
        assert_eq!(
            (reply.header(AGAIN), &reply.body["revoked"]),
            (None, &json!(1))
        );
    }
    assert_eq!(
        node.keyed(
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
fn repeated_extension_is_done_once() {
    let node = node();
    let session = node.start_with(&json!({"user_id": "keyed-6", "ttl_seconds": 600}));
    let body = json!({"session_token": session.token, "extend_seconds": 3_600});
    let first = node
        .keyed("POST", "/v1/sessions/authenticate", "k6", Some(&body))
        .expect(200, "");
    let again = node
        .keyed("POST", "/v1/sessions/authenticate", "k6", Some(&body))
        .expect(200, "");
    told_again(&first, &again, &["/session/expires_at"]);
    let unkeyed = json!({"session_token": session.token});
    assert_eq!(
        node.keyed("POST", "/v1/sessions/authenticate", "k6", Some(&unkeyed))
            .expect(200, "")
            .header(AGAIN),
        None,
        "a read has no key"
    );
    let other = json!({"session_token": session.token, "extend_seconds": 7_200});
    node.keyed("POST", "/v1/sessions/authenticate", "k6", Some(&other))
        .expect(422, "idempotency_key_reused");
    node.ask("DELETE", &format!("/v1/sessions/{}", session.id), None)
        .expect(200, "");
    node.keyed("POST", "/v1/sessions/authenticate", "k6", Some(&body))
        .expect(401, "session_revoked");
}

#[test]
fn refused_write_uses_up_no_idempotency_key() {
    let node = node();
    let start = |ttl: u64| {
        node.keyed(
            "POST",
            "/v1/sessions",
            "k7",
            Some(&json!({"user_id": "keyed-7", "ttl_seconds": ttl})),
        )
    };
    start(99_999_999_999).expect(400, "above_policy_cap");
    start(60).expect(201, "");
    start(99_999_999_999).expect(422, "idempotency_key_reused");
    let text = [("Idempotency-Key", "k7b"), ("Content-Type", "text/plain")];
    node.ask_with(
        "POST",
        "/v1/sessions",
        &text,
        Some(&json!({"user_id": "x"})),
    )
    .expect(415, "unsupported_media_type");
}

#[test]
fn repeated_snapshot_and_rewrap_are_done_once() {
    let node = node();
    node.start("keyed-8");
    let snapshot = |key: &str| {
        node.keyed("POST", "/admin/v1/cluster/snapshots", key, None)
            .expect(200, "")
    };
    let first = snapshot("k8");
    node.start("keyed-8");
    let again = snapshot("k8");
    told_again(&first, &again, &["/snapshot_index"]);
    assert!(
        first.header("curfew-position").is_some(),
        "every write says where it stands"
    );
    let newer = snapshot("k8b");
    assert!(
        newer.body["snapshot_index"].as_u64() > first.body["snapshot_index"].as_u64(),
        "{newer:?}"
    );
    node.keyed("POST", "/admin/v1/cluster/init", "k8", None)
        .expect(409, "conflict");
    let rewrap = || {
        node.keyed("POST", "/admin/v1/secrets/rewrap", "k8", None)
            .expect(200, "")
    };
    told_again(&rewrap(), &rewrap(), &["/secret_id", "/index", "/position"]);
}

#[test]
fn keyed_writes_are_counted_and_hide_their_key() {
    let node = node();
    let body = json!({"user_id": "keyed-9"});
    for _ in 0..2 {
        let reply = node
            .keyed("POST", "/v1/sessions", "a-key-of-keyed-9", Some(&body))
            .expect(201, "");
        assert!(!reply.text.contains("a-key-of-keyed-9"));
    }
    // Retry, because all nodes in this process share these gauges and overwrite them when scraped.
    wait_until("the write is counted, and its repetition", || {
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
fn repeated_creation_returns_the_same_api_key() {
    let node = node();
    let body =
        json!({"name": "keyed-10", "scopes": ["sessions:write", "sessions:read", "admin:write"]});
    let first = node
        .keyed("POST", "/admin/v1/api-keys", "k10", Some(&body))
        .expect(201, "");
    let again = node
        .keyed("POST", "/admin/v1/api-keys", "k10", Some(&body))
        .expect(201, "");
    told_again(&first, &again, &["/api_key", "/key"]);
    node.keyed("POST", "/admin/v1/api-keys", "k10b", Some(&body))
        .expect(409, "conflict");
    let bearer = format!("Bearer {}", again.text_of("/key"));
    let by_it = |path: &str, to, body: &Value| {
        let headers = [
            ("Authorization", bearer.as_str()),
            ("Content-Type", "application/json"),
            ("Idempotency-Key", "k10"),
        ];
        send(to, "POST", path, &headers, body.to_string().as_bytes())
    };
    let user = json!({"user_id": "keyed-10"});
    let of_root = node
        .keyed("POST", "/v1/sessions", "k10", Some(&user))
        .expect(201, "");
    let of_key = by_it("/v1/sessions", node.api, &user).expect(201, "");
    assert_ne!(
        of_root.text_of("/session/session_id"),
        of_key.text_of("/session/session_id"),
        "the names of two callers do not meet"
    );

    let target = format!("/admin/v1/api-keys/{}", first.text_of("/api_key/id"));
    // `last_used_at` is updated in the background. Wait for it, so that it can't change between the
    // two rotations.
    wait_until("the key's use is recorded", || {
        let shown = node.ask("GET", &target, None).expect(200, "");
        shown.body["api_key"]["last_used_at"].is_string()
    });
    let rotate = |key: &str| {
        node.keyed(
            "POST",
            &format!("{target}/rotate"),
            key,
            Some(&json!({"overlap_seconds": 3_600})),
        )
        .expect(200, "")
    };
    let rotated = rotate("k10");
    told_again(&rotated, &rotate("k10"), &["/api_key", "/key"]);
    assert_ne!(rotated.text_of("/key"), first.text_of("/key"));
    told_again(
        &of_key,
        &by_it("/v1/sessions", node.api, &user),
        &["/session/session_id", "/session_token"],
    );

    let removed = node.keyed("DELETE", &target, "k10", None).expect(200, "");
    told_again(
        &removed,
        &node.keyed("DELETE", &target, "k10", None),
        &["/index", "/position"],
    );
    by_it("/v1/sessions", node.api, &user).expect(401, "api_key_invalid");
    node.keyed("POST", "/admin/v1/api-keys", "k10", Some(&body))
        .expect(410, "first_answer_gone");
}

#[test]
fn repeated_rotation_and_withdrawal_are_done_once() {
    let (node, stopper) = start_in("keyed-keys");
    let first = node
        .keyed(
            "POST",
            "/admin/v1/keys/rotate",
            "k11",
            Some(&json!({"force": true})),
        )
        .expect(200, "");
    let again = node
        .keyed(
            "POST",
            "/admin/v1/keys/rotate",
            "k11",
            Some(&json!({"force": true})),
        )
        .expect(200, "");
    told_again(
        &first,
        &again,
        &["/generation", "/keys", "/index", "/position"],
    );
    let kid = first.text_of("/keys/0/kid");
    let withdraw = |key: &str| {
        node.keyed(
            "POST",
            &format!("/admin/v1/keys/{kid}/withdraw"),
            key,
            Some(&json!({"reason": "stolen"})),
        )
        .expect(200, "")
    };
    let first = withdraw("k11");
    let again = withdraw("k11");
    told_again(
        &first,
        &again,
        &["/generation", "/keys", "/index", "/position"],
    );
    stopper.stop().expect("a clean end");
}
