//! The audit log. Each test has its own node, so that the log contains only that test's requests.

use crate::client::send;
use crate::node::{HttpNode, KEY, start_in};
use serde_json::{Value, json};
use std::io::Write as _;
use test_support::http::HttpResponse;
use test_support::wait_until;

fn log(node: HttpNode) -> HttpResponse {
    node.get("/admin/v1/audit?limit=1000").expect(200, "")
}

fn entries(reply: &HttpResponse) -> Vec<Value> {
    reply.body["entries"].as_array().expect("a list").clone()
}

fn entry(node: HttpNode, request_id: &str) -> Value {
    wait_until(request_id, || {
        entries(&log(node))
            .into_iter()
            .find(|entry| entry["request_id"] == request_id)
    })
}

/// Changes the policy, which also flushes pending audit entries, and returns the change's entry.
fn change(node: HttpNode, request_id: &str) -> Value {
    let leeway = json!({"leeway_seconds": 4});
    node.ask_with(
        "PATCH",
        "/admin/v1/policy",
        &[("X-Request-Id", request_id)],
        Some(&leeway),
    )
    .expect(200, "");
    entry(node, request_id)
}

#[track_caller]
fn assert_says(entry: &Value, expected: &Value) {
    for (name, value) in expected.as_object().expect("members") {
        assert_eq!(&entry[name], value, "{name} of {entry}");
    }
}

#[test]
fn replaced_login_needs_the_scope_and_is_recorded() {
    let (node, stopper) = start_in("http-audit-replaced");
    let earlier = node.start("audit-2");
    let body = json!({"user_id": "audit-2", "replaces_token": earlier.token});
    let writer = node.api_key("writer", &["sessions:write"]);
    let bearer = format!("Bearer {}", writer.key);
    let headers = [
        ("Authorization", bearer.as_str()),
        ("Content-Type", "application/json"),
    ];
    let text = body.to_string();
    send(node.api, "POST", "/v1/sessions", &headers, text.as_bytes())
        .expect(403, "insufficient_scope");

    let id = [("X-Request-Id", "req-replace")];
    node.ask_with("POST", "/v1/sessions", &id, Some(&body))
        .expect(201, "");
    let target = format!("session_id {}", earlier.id);
    let expected = json!({"path": "/v1/sessions", "target": target, "reason": "replaced by a login", "status": 201});
    assert_says(&entry(node, "req-replace"), &expected);
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn changes_revocations_and_refusals_are_recorded() {
    let (node, stopper) = start_in("http-audit");
    let changed = change(node, "req-change");
    let expected = json!({"key_name": "root", "key_id": null, "client": "127.0.0.1", "method": "PATCH", "path": "/admin/v1/policy",
        "target": "leeway_seconds", "reason": null, "status": 200, "code": null, "count": 1});
    assert_says(&changed, &expected);

    let (session, key) = (
        node.start("audit-1"),
        node.api_key("auditor", &["sessions:revoke"]),
    );
    let bearer = format!("Bearer {}", key.key);
    let by_auditor = |id: &'static str| {
        [
            ("Authorization", bearer.as_str()),
            ("Content-Type", "application/json"),
            ("X-Request-Id", id),
        ]
    };
    let body = json!({"session_token": session.token, "reason": "stolen"}).to_string();
    send(
        node.api,
        "POST",
        "/v1/sessions/revoke",
        &by_auditor("req-revoke"),
        body.as_bytes(),
    )
    .expect(200, "");
    let target = format!("session_id {}", session.id);
    let expected = json!({"key_name": "auditor", "key_id": key.id, "path": "/v1/sessions/revoke", "target": target, "reason": "stolen", "status": 200});
    assert_says(&entry(node, "req-revoke"), &expected);
    let body = json!({"user_id": "audit-1", "dry_run": true}).to_string();
    send(
        node.api,
        "POST",
        "/v1/sessions/revoke",
        &by_auditor("req-dry"),
        body.as_bytes(),
    )
    .expect(200, "");
    assert_eq!(
        entry(node, "req-dry")["target"],
        "user_id audit-1 (dry run)"
    );

    // A credential in the path or the reason is redacted.
    let pasted = format!("/v1/sessions/{}", session.token);
    node.ask_with(
        "DELETE",
        &pasted,
        &[("X-Request-Id", "req-pasted")],
        Some(&json!({"reason": session.token})),
    )
    .expect(200, "");
    assert_says(
        &entry(node, "req-pasted"),
        &json!({"path": "/v1/sessions/{session_id}", "reason": "(a credential)"}),
    );

    send(
        node.admin,
        "GET",
        "/admin/v1/policy",
        &by_auditor("req-scope"),
        b"",
    )
    .expect(403, "insufficient_scope");
    let refused = entry(node, "req-scope");
    assert_says(
        &refused,
        &json!({"key_name": "auditor", "key_id": key.id, "status": 403, "code": "insufficient_scope", "path": "/admin/v1/policy"}),
    );
    let wrong = "another-root-key-of-32-characters-or-more";
    send(
        node.api,
        "POST",
        "/v1/sessions",
        &[
            ("Authorization", &format!("Bearer {wrong}")),
            ("X-Request-Id", "req-wrong"),
        ],
        b"",
    )
    .expect(401, "api_key_invalid");
    assert_says(
        &entry(node, "req-wrong"),
        &json!({"key_name": "-", "key_id": null, "client": "127.0.0.1", "status": 401, "path": "/v1/sessions"}),
    );

    let text = log(node).text;
    for secret in [
        KEY,
        &key.key,
        &session.token,
        &session.jwt,
        wrong,
        "cft_",
        "cfk_",
    ] {
        assert!(!text.contains(secret), "{secret} is in {text}");
    }
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn many_equal_refusals_become_one_entry() {
    const REFUSALS: u64 = 40;
    let (node, stopper) = start_in("http-audit-refusals");
    for _ in 0..REFUSALS {
        send(
            node.admin,
            "DELETE",
            "/admin/v1/api-keys/key_AAAAAAAAAAAAAAAA",
            &[],
            b"",
        )
        .expect(401, "api_key_missing");
    }
    change(node, "req-after");
    let refused: Vec<u64> = entries(&log(node))
        .iter()
        .filter(|entry| entry["code"] == "api_key_missing")
        .filter_map(|entry| entry["count"].as_u64())
        .collect();
    // The first rejection may have been flushed separately, within a second. The policy change
    // flushed the rest.
    assert!(
        refused.len() <= 2 && refused.iter().sum::<u64>() == REFUSALS,
        "{refused:?}"
    );
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn sessions_that_start_and_refresh_are_not_recorded() {
    let (node, stopper) = start_in("http-audit-sessions");
    for _ in 0..10 {
        let session = node.start("audit-2");
        node.authenticate(&json!({"session_token": session.token}))
            .expect(200, "");
        node.get(&format!("/v1/sessions/{}", session.id))
            .expect(200, "");
    }
    node.get("/metrics").expect(200, "");
    node.get("/readyz").expect(200, "");
    change(node, "req-after");
    let admin = |entry: &Value| {
        entry["path"]
            .as_str()
            .is_some_and(|path| path.starts_with("/admin/v1/"))
    };
    let all = entries(&log(node));
    assert!(!all.is_empty() && all.iter().all(admin), "{all:?}");
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn audit_log_is_paged_and_limited() {
    let (node, stopper) = start_in("http-audit-pages");
    for n in 0..8 {
        change(node, &format!("req-{n}"));
    }
    let page = node.get("/admin/v1/audit?limit=2&after=1").expect(200, "");
    let indexes = |reply: &HttpResponse| {
        entries(reply)
            .iter()
            .filter_map(|entry| entry["index"].as_u64())
            .collect::<Vec<_>>()
    };
    assert_eq!(indexes(&page), [2, 3]);
    let next = node
        .get(&format!(
            "/admin/v1/audit?limit=2&cursor={}",
            page.text_of("/next_cursor")
        ))
        .expect(200, "");
    assert_eq!(indexes(&next), [4, 5]);
    assert_eq!(entries(&next)[0]["previous"], entries(&page)[1]["hash"]);
    assert!(indexes(&node.get("/admin/v1/audit?key_name=nobody").expect(200, "")).is_empty());
    node.get("/admin/v1/audit?after=x")
        .expect(400, "invalid_field");

    let set = |value: Value| {
        node.ask(
            "PATCH",
            "/admin/v1/policy",
            Some(&json!({"audit_entries_max": value})),
        )
    };
    set(json!(1_000_001)).expect(400, "invalid_field");
    let changed = set(json!(3)).expect(200, "");
    assert_eq!(
        changed.body["changed"],
        json!([{"name": "audit_entries_max", "from": 100_000, "to": 3}])
    );
    wait_until("old entries are deleted", || indexes(&log(node)).len() <= 3);
    let kept = log(node);
    assert_eq!(entries(&kept)[0]["previous"], kept.body["deleted"]["hash"]);
    assert_eq!(
        entries(&kept).last().map(|entry| &entry["hash"]),
        Some(&kept.body["head"]["hash"])
    );

    let keep = |seconds: Value| {
        let body = json!({"audit_retention_seconds": seconds});
        node.ask("PATCH", "/admin/v1/policy", Some(&body))
    };
    keep(json!(0)).expect(400, "invalid_field");
    assert_eq!(
        keep(json!(1)).expect(200, "").body["policy"]["audit_retention_seconds"],
        1
    );
    let head = kept.body["head"]["index"].as_u64();
    wait_until("entries of a second ago are deleted", || {
        log(node).body["deleted"]["index"].as_u64() >= head
    });
    assert_eq!(
        keep(Value::Null).expect(200, "").body["changed"],
        json!([{"name": "audit_retention_seconds", "from": 1, "to": null}])
    );
    assert_eq!(stopper.stop(), Ok(()));
}

/// Disconnecting cancels the handler, but not the write.
#[test]
fn revocation_of_a_client_that_leaves_is_recorded() {
    let (node, stopper) = start_in("http-audit-leaving");
    let mut sent = Vec::new();
    for n in 0..20 {
        let (session, id) = (node.start("audit-3"), format!("req-left-{n}"));
        let body = json!({"session_id": session.id}).to_string();
        let head = format!(
            "POST /v1/sessions/revoke HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {KEY}\r\nX-Request-Id: {id}\r\n"
        );
        let mut socket = std::net::TcpStream::connect(node.api).expect("the node listens");
        let length = body.len();
        write!(
            socket,
            "{head}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .expect("sent");
        drop(socket);
        sent.push((id, session));
    }
    for (id, session) in sent {
        let left = entry(node, &id);
        assert!(left["status"] == 499 || left["status"] == 200, "{left}");
        assert_eq!(left["target"], format!("session_id {}", session.id));
    }
    assert_eq!(stopper.stop(), Ok(()));
}
