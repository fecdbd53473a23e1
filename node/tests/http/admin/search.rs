//! Searching for users and IP addresses, and listing their sessions.

use crate::node::{HttpNode, node};
use serde_json::{Value, json};
use test_support::run_concurrently;

const CHROME_ON_MAC: &str = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) \
    AppleWebKit/537.36 (KHTML, like Gecko) Chrome/131.0.0.0 Safari/537.36";

fn search(node: HttpNode, body: &Value) -> Value {
    node.post("/admin/v1/search", body).expect(200, "").body
}

/// Extracts the field `name` from each entry in `list`.
fn field_values(list: &Value, name: &str) -> Value {
    list.as_array()
        .expect("a list")
        .iter()
        .map(|entry| entry[name].clone())
        .collect()
}

/// Collects the session IDs from all pages.
fn list_session_ids(node: HttpNode, query: &str) -> Vec<String> {
    let mut ids = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = node
            .get(&format!("/admin/v1/sessions?{query}{cursor}"))
            .expect(200, "")
            .body;
        let page_ids: Vec<String> =
            serde_json::from_value(field_values(&page["sessions"], "session_id")).unwrap();
        ids.extend(page_ids);
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return ids,
        }
    }
}

#[test]
fn search_matches_user_id_prefix() {
    let node = node();
    for user in [
        "find-ä-2",
        "FIND-Ä",
        "find-ä",
        "Find-Ä-1",
        "find-ä-3",
        "find-ä",
        "find-b",
        "not-find-ä",
    ] {
        node.create_session(user);
    }
    node.post("/v1/sessions/revoke", &json!({"user_id": "Find-Ä-1"}))
        .expect(200, "");
    let results = search(node, &json!({"text": "find-ä", "limit": 4}));
    assert_eq!(
        field_values(&results["users"], "user_id"),
        json!(["find-ä", "FIND-Ä", "Find-Ä-1", "find-ä-2"])
    );
    assert_eq!(
        field_values(&results["users"], "active_sessions"),
        json!([2, 1, 0, 1])
    );
    assert_eq!(
        field_values(&results["users"], "ended_sessions"),
        json!([0, 0, 1, 0])
    );
    assert_eq!(results["more_users"], true);
    assert_eq!(
        search(node, &json!({"text": "FIND-ä", "limit": 6}))["more_users"],
        false
    );
    assert_eq!(
        search(node, &json!({"text": "find-c"})),
        json!({"users": [], "more_users": false, "addresses": []})
    );
}

#[test]
fn search_matches_user_id_substring() {
    let node = node();
    let ranked_users = [
        "Lövelace",
        "lövelace-2",
        "ada.LÖVELACE@example.com",
        "xlövelace+lövelace",
        "AdaLövelace",
        "zlövelace",
    ];
    for index in [4, 1, 5, 3, 0, 2] {
        node.create_session(ranked_users[index]);
    }
    for limit in 1..=ranked_users.len() {
        let results = search(node, &json!({"text": "löveLace", "limit": limit}));
        assert_eq!(
            field_values(&results["users"], "user_id"),
            json!(ranked_users[..limit])
        );
        assert_eq!(results["more_users"], limit < ranked_users.len());
    }
}

#[test]
fn sessions_can_be_found_by_ip_address() {
    let node = node();
    let start = |attributes| {
        node.create_session_with(&json!({"user_id": "address-1", "attributes": attributes}))
            .id
    };
    let old_id = start(json!({"ip_address": "2001:db8:31::1"}));
    let revoked_id = start(json!({"ip": "2001:DB8:31:0::1"}));
    let new_id = start(json!({"ip": "2001:db8:31::1"}));
    start(json!({"ip": "2001:db8:31::11"}));
    node.post("/v1/sessions/revoke", &json!({"session_id": revoked_id}))
        .expect(200, "");
    assert_eq!(
        search(node, &json!({"text": "2001:0db8:0031:0:0:0:0:1"}))["addresses"],
        json!([{"ip_address": "2001:db8:31::1", "active_sessions": 2, "ended_sessions": 1}])
    );
    assert_eq!(
        search(node, &json!({"text": "2001:db8:31::2"}))["addresses"],
        json!([])
    );
    assert_eq!(
        list_session_ids(node, "ip_address=2001:db8:31::1&limit=1"),
        [new_id, old_id]
    );
    assert_eq!(
        list_session_ids(node, "ip_address=2001:db8:31::1&status=ended"),
        [revoked_id]
    );
}

#[test]
fn long_lists_contain_each_session_exactly_once() {
    let node = node();
    // Create more sessions than a list or scan processes in one batch.
    let mut sessions = run_concurrently(520, |_| node.create_session("many-1"));
    // Positions differ only in their log index, so the shorter one is earlier.
    sessions.sort_by_key(|session| (session.position.len(), session.position.clone()));
    let mut ids: Vec<String> = sessions.into_iter().map(|session| session.id).collect();
    let oldest = ids.remove(0);
    node.post("/v1/sessions/revoke", &json!({"session_id": oldest}))
        .expect(200, "");
    ids.reverse();
    assert_eq!(list_session_ids(node, "user_id=many-1&limit=300"), ids);
    assert_eq!(
        list_session_ids(node, "user_id=many-1&status=ended"),
        [oldest]
    );
    let page = node.get("/admin/v1/sessions?user_id=many-1&limit=1").body;
    assert_eq!(
        json!([page["active_sessions"], page["ended_sessions"]]),
        json!([519, 1])
    );

    node.create_session("many-0");
    run_concurrently(520, |_| node.create_session("many-2"));
    let results = search(node, &json!({"text": "many-"}));
    assert_eq!(
        field_values(&results["users"], "active_sessions"),
        json!([1, 519, 520])
    );
}

#[test]
fn session_shows_its_device() {
    let node = node();
    let attributes = json!({"device_name": "MacBook Air", "device": "laptop", "user_agent": CHROME_ON_MAC,
        "place": "Berlin", "ip": "192.0.2.31"});
    let session =
        node.create_session_with(&json!({"user_id": "device-31", "attributes": attributes}));
    let response = node
        .get(&format!("/admin/v1/sessions/{}", session.id))
        .expect(200, "");
    let started_at = response.json_string("/session/started_at");
    let expected = json!({"session_id": session.id, "user_id": "device-31", "status": "active", "name": "MacBook Air",
        "browser": "Chrome", "system": "macOS", "place": "Berlin", "ip_address": "192.0.2.31",
        "attributes": attributes, "application": "root", "started_at": started_at, "last_seen_at": started_at, "ended_at": null,
        "revoked": null, "actor": null, "receipt": null});
    assert_eq!(response.body["session"], expected);
}

#[test]
fn own_sessions_key_cannot_search() {
    let node = node();
    let create_key = |scopes| {
        let body = json!({"name": "search bound", "scopes": scopes, "own_sessions": true});
        node.post("/admin/v1/api-keys", &body)
    };
    // Admin routes rely on this check, because they expose the sessions of all applications.
    create_key(json!(["admin:read", "sessions:read"])).expect(400, "invalid_field");
    let key = create_key(json!(["sessions:read"]))
        .expect(201, "")
        .json_string("/key");
    node.request_as(
        &key,
        "POST",
        "/admin/v1/search",
        Some(&json!({"text": "a"})),
    )
    .expect(403, "insufficient_scope");
}

#[test]
fn invalid_searches_are_rejected() {
    let node = node();
    for body in [
        json!({"text": "a", "limit": 0}),
        json!({"text": "a", "limit": 101}),
        json!({"text": 1}),
    ] {
        node.post("/admin/v1/search", &body)
            .expect(400, "invalid_field");
    }
    for query in [
        "",
        "user_id=a&ip_address=::1",
        "ip_address=a",
        "user_id=a&status=all",
        "user_id=a&cursor=a",
    ] {
        node.get(&format!("/admin/v1/sessions?{query}"))
            .expect(400, "invalid_field");
    }
}
