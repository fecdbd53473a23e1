//! The audit log. Each test has its own node, so that the log contains only that test's requests.

use crate::client::send;
use crate::node::{HttpNode, ROOT_KEY, start_node};
use serde_json::{Value, json};
use std::io::Write as _;
use test_support::http::HttpResponse;
use test_support::wait_until;

fn fetch_log(node: HttpNode) -> HttpResponse {
    node.get("/admin/v1/audit?limit=1000").expect(200, "")
}

fn entries(response: &HttpResponse) -> Vec<Value> {
    response.body["entries"].as_array().expect("a list").clone()
}

fn wait_for_entry(node: HttpNode, request_id: &str) -> Value {
    wait_until(request_id, || {
        entries(&fetch_log(node))
            .into_iter()
            .find(|entry| entry["request_id"] == request_id)
    })
}

/// Changes the policy, which also flushes pending audit entries, and returns the change's entry.
fn change_policy(node: HttpNode, request_id: &str) -> Value {
    let leeway = json!({"leeway_seconds": 4});
    node.request_with_headers(
        "PATCH",
        "/admin/v1/policy",
        &[("X-Request-Id", request_id)],
        Some(&leeway),
    )
    .expect(200, "");
    wait_for_entry(node, request_id)
}

#[track_caller]
fn assert_fields(entry: &Value, expected: &Value) {
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(&entry[name], value, "{name} of {entry}");
    }
}

#[test]
fn replacing_a_session_requires_revoke_scope_and_is_audited() {
    let (node, stopper) = start_node("http-audit-replaced");
    let old_session = node.create_session("audit-2");
    let body = json!({"user_id": "audit-2", "replaces_token": old_session.token});
    let writer = node.create_api_key("writer", &["sessions:write"]);
    let bearer = format!("Bearer {}", writer.key);
    let headers = [
        ("Authorization", bearer.as_str()),
        ("Content-Type", "application/json"),
    ];
    let text = body.to_string();
    send(node.api, "POST", "/v1/sessions", &headers, text.as_bytes())
        .expect(403, "insufficient_scope");

    let id = [("X-Request-Id", "req-replace")];
    node.request_with_headers("POST", "/v1/sessions", &id, Some(&body))
        .expect(201, "");
    let target = format!("session_id {} user_id audit-2", old_session.id);
    let expected = json!({"path": "/v1/sessions", "target": target, "reason": "replaced by a login", "status": 201});
    assert_fields(&wait_for_entry(node, "req-replace"), &expected);
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn changes_revocations_and_rejections_are_audited() {
    let (node, stopper) = start_node("http-audit");
    let change_entry = change_policy(node, "req-change");
    let expected = json!({"key_name": "root", "key_id": null, "client": "127.0.0.1", "method": "PATCH", "path": "/admin/v1/policy",
        "target": "policy: leeway_seconds: 5 -> 4", "reason": null, "status": 200, "code": null, "count": 1});
    assert_fields(&change_entry, &expected);

    let session = node.create_session("audit-1");
    let key = node.create_api_key("auditor", &["sessions:revoke"]);
    let bearer = format!("Bearer {}", key.key);
    let auditor_headers = |id: &'static str| {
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
        &auditor_headers("req-revoke"),
        body.as_bytes(),
    )
    .expect(200, "");
    let target = format!("session_id {} user_id audit-1", session.id);
    let expected = json!({"key_name": "auditor", "key_id": key.id, "path": "/v1/sessions/revoke", "target": target, "reason": "stolen", "status": 200});
    assert_fields(&wait_for_entry(node, "req-revoke"), &expected);
    let body = json!({"user_id": "audit-1", "dry_run": true}).to_string();
    send(
        node.api,
        "POST",
        "/v1/sessions/revoke",
        &auditor_headers("req-dry"),
        body.as_bytes(),
    )
    .expect(200, "");
    assert_eq!(
        wait_for_entry(node, "req-dry")["target"],
        "user_id audit-1 (dry run)"
    );

    // A credential in the path or the reason is redacted.
    let path_with_token = format!("/v1/sessions/token={}", session.token);
    node.request_with_headers("DELETE", &path_with_token, &[], None)
        .expect(400, "invalid_field");
    node.request_with_headers(
        "DELETE",
        &format!("/admin/v1/api-keys/token={}", session.token),
        &[("X-Request-Id", "req-pasted")],
        None,
    );
    node.request_with_headers(
        "DELETE",
        "/v1/sessions/ses_AAAAAAAAAAAAAAAAAAAAAA",
        &[("X-Request-Id", "req-reason")],
        Some(&json!({"reason": session.token})),
    )
    .expect(200, "");
    assert_fields(
        &wait_for_entry(node, "req-pasted"),
        &json!({"path": "/admin/v1/api-keys/{key_id}"}),
    );
    assert_fields(
        &wait_for_entry(node, "req-reason"),
        &json!({"path": "/v1/sessions/ses_AAAAAAAAAAAAAAAAAAAAAA", "reason": "(a credential)"}),
    );
    let log = node.get("/admin/v1/audit?limit=1000").expect(200, "").text;
    assert!(!log.contains(&session.token), "{log}");

    send(
        node.admin,
        "GET",
        "/admin/v1/policy",
        &auditor_headers("req-scope"),
        b"",
    )
    .expect(403, "insufficient_scope");
    let rejection_entry = wait_for_entry(node, "req-scope");
    assert_fields(
        &rejection_entry,
        &json!({"key_name": "auditor", "key_id": key.id, "status": 403, "code": "insufficient_scope", "path": "/admin/v1/policy"}),
    );
    let wrong_key = "another-root-key-of-32-characters-or-more";
    send(
        node.api,
        "POST",
        "/v1/sessions",
        &[
            ("Authorization", &format!("Bearer {wrong_key}")),
            ("X-Request-Id", "req-wrong"),
        ],
        b"",
    )
    .expect(401, "api_key_invalid");
    assert_fields(
        &wait_for_entry(node, "req-wrong"),
        &json!({"key_name": "-", "key_id": null, "client": "127.0.0.1", "status": 401, "path": "/v1/sessions"}),
    );

    let text = fetch_log(node).text;
    for secret in [
        ROOT_KEY,
        &key.key,
        &session.token,
        &session.jwt,
        wrong_key,
        "cft_",
        "cfk_",
    ] {
        assert!(!text.contains(secret), "{secret} is in {text}");
    }
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn identical_rejections_are_merged() {
    const REJECTIONS: u64 = 40;
    let (node, stopper) = start_node("http-audit-refusals");
    for _ in 0..REJECTIONS {
        send(
            node.admin,
            "DELETE",
            "/admin/v1/api-keys/key_AAAAAAAAAAAAAAAA",
            &[],
            b"",
        )
        .expect(401, "api_key_missing");
    }
    change_policy(node, "req-after");
    let counts: Vec<u64> = entries(&fetch_log(node))
        .iter()
        .filter(|entry| entry["code"] == "api_key_missing")
        .filter_map(|entry| entry["count"].as_u64())
        .collect();
    // The first rejection may have been flushed separately, within a second. The policy change
    // flushed the rest.
    assert!(
        counts.len() <= 2 && counts.iter().sum::<u64>() == REJECTIONS,
        "{counts:?}"
    );
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn routine_session_requests_are_not_audited() {
    let (node, stopper) = start_node("http-audit-sessions");
    for _ in 0..10 {
        let session = node.create_session("audit-2");
        node.authenticate(&json!({"session_token": session.token}))
            .expect(200, "");
        node.get(&format!("/v1/sessions/{}", session.id))
            .expect(200, "");
    }
    node.get("/metrics").expect(200, "");
    node.get("/readyz").expect(200, "");
    change_policy(node, "req-after");
    let is_admin_route = |entry: &Value| {
        entry["path"]
            .as_str()
            .is_some_and(|path| path.starts_with("/admin/v1/"))
    };
    let all_entries = entries(&fetch_log(node));
    assert!(
        !all_entries.is_empty() && all_entries.iter().all(is_admin_route),
        "{all_entries:?}"
    );
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn audit_log_is_paginated_and_pruned() {
    let (node, stopper) = start_node("http-audit-pages");
    for n in 0..8 {
        change_policy(node, &format!("req-{n}"));
    }
    let page = node.get("/admin/v1/audit?limit=2&after=1").expect(200, "");
    let indexes = |response: &HttpResponse| {
        entries(response)
            .iter()
            .filter_map(|entry| entry["index"].as_u64())
            .collect::<Vec<_>>()
    };
    assert_eq!(indexes(&page), [2, 3]);
    let next = node
        .get(&format!(
            "/admin/v1/audit?limit=2&cursor={}",
            page.json_string("/next_cursor")
        ))
        .expect(200, "");
    assert_eq!(indexes(&next), [4, 5]);
    assert_eq!(entries(&next)[0]["previous"], entries(&page)[1]["hash"]);
    assert!(indexes(&node.get("/admin/v1/audit?key_name=nobody").expect(200, "")).is_empty());
    node.get("/admin/v1/audit?after=x")
        .expect(400, "invalid_field");

    let set_entries_max = |value: Value| {
        node.request(
            "PATCH",
            "/admin/v1/policy",
            Some(&json!({"audit_entries_max": value})),
        )
    };
    set_entries_max(json!(1_000_001)).expect(400, "invalid_field");
    let response = set_entries_max(json!(3)).expect(200, "");
    assert_eq!(
        response.body["changed"],
        json!([{"name": "audit_entries_max", "from": 100_000, "to": 3}])
    );
    wait_until("old entries are deleted", || {
        indexes(&fetch_log(node)).len() <= 3
    });
    let pruned_log = fetch_log(node);
    assert_eq!(
        entries(&pruned_log)[0]["previous"],
        pruned_log.body["deleted"]["hash"]
    );
    assert_eq!(
        entries(&pruned_log).last().map(|entry| &entry["hash"]),
        Some(&pruned_log.body["head"]["hash"])
    );

    let set_retention = |seconds: Value| {
        let body = json!({"audit_retention_seconds": seconds});
        node.request("PATCH", "/admin/v1/policy", Some(&body))
    };
    set_retention(json!(0)).expect(400, "invalid_field");
    assert_eq!(
        set_retention(json!(1)).expect(200, "").body["policy"]["audit_retention_seconds"],
        1
    );
    let head = pruned_log.body["head"]["index"].as_u64();
    wait_until("entries older than a second are deleted", || {
        fetch_log(node).body["deleted"]["index"].as_u64() >= head
    });
    assert_eq!(
        set_retention(Value::Null).expect(200, "").body["changed"],
        json!([{"name": "audit_retention_seconds", "from": 1, "to": null}])
    );
    assert_eq!(stopper.stop(), Ok(()));
}

/// Disconnecting cancels the handler, but not the write.
#[test]
fn revocation_is_audited_even_if_the_client_disconnects() {
    let (node, stopper) = start_node("http-audit-leaving");
    let mut requests = Vec::new();
    for n in 0..20 {
        let session = node.create_session("audit-3");
        let id = format!("req-left-{n}");
        let body = json!({"session_id": session.id}).to_string();
        let head = format!(
            "POST /v1/sessions/revoke HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {ROOT_KEY}\r\nX-Request-Id: {id}\r\n"
        );
        let mut socket = std::net::TcpStream::connect(node.api).expect("the node listens");
        let length = body.len();
        write!(
            socket,
            "{head}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .expect("sent");
        drop(socket);
        requests.push((id, session));
    }
    for (id, session) in requests {
        let entry = wait_for_entry(node, &id);
        assert!(entry["status"] == 499 || entry["status"] == 200, "{entry}");
        assert_eq!(
            entry["target"],
            format!("session_id {} user_id audit-3", session.id)
        );
    }
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn requests_about_unknown_sessions_are_not_audited() {
    let (node, _stopper) = start_node("http-audit-unknown");
    let known = node.create_session("audit-3");
    let unknown = format!("cft_{}", "A".repeat(43));
    let revoke = "/v1/sessions/revoke";
    for (method, path, body) in [
        (
            "POST",
            revoke,
            json!({"session_token": unknown, "dry_run": true}),
        ),
        ("POST", revoke, json!({"session_token": unknown})),
        ("POST", revoke, json!({"session_token": "not a token"})),
        ("POST", revoke, json!({"session_jwt": "not.a.jwt"})),
        (
            "POST",
            "/v1/sessions",
            json!({"user_id": "audit-3", "replaces_token": unknown}),
        ),
    ] {
        node.request_with_headers(method, path, &[("X-Request-Id", "noise")], Some(&body));
    }
    for (id, body) in [
        (
            "dry-run",
            json!({"session_token": known.token, "dry_run": true}),
        ),
        ("logout", json!({"session_token": known.token})),
        ("nobody", json!({"user_id": "nobody"})),
    ] {
        node.request_with_headers("POST", revoke, &[("X-Request-Id", id)], Some(&body))
            .expect(200, "");
    }
    change_policy(node, "flush");
    let log = entries(&fetch_log(node));
    let calls = log.iter().filter(|entry| entry["method"] != "GET");
    let ids: Vec<_> = calls.map(|entry| &entry["request_id"]).collect();
    assert_eq!(ids, ["dry-run", "logout", "nobody", "flush"]);
}
