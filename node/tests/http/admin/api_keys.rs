//! The API key lifecycle, from creation to revocation.

use crate::client::send;
use crate::feed::EventStream;
use crate::node::{HttpNode, NewApiKey, ROOT_KEY, node};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

const KEYS_PATH: &str = "/admin/v1/api-keys";

fn is_valid_key(node: HttpNode, key: &str) -> bool {
    let response = node.request_as(key, "GET", "/v1/users/nobody/sessions", None);
    match response.status {
        200 => true,
        401 => {
            assert_eq!(response.problem_code(), "api_key_invalid", "{response:?}");
            false
        }
        _ => panic!("{response:?}"),
    }
}

fn find_listed_key(node: HttpNode, id: &str) -> Option<Value> {
    let mut cursor = String::new();
    loop {
        let page = node
            .get(&format!("{KEYS_PATH}?limit=1000{cursor}"))
            .expect(200, "");
        if let Some(key) = page.body["api_keys"]
            .as_array()
            .expect("a list")
            .iter()
            .find(|key| key["id"] == *id)
        {
            return Some(key.clone());
        }
        cursor = format!("&cursor={}", page.body["next_cursor"].as_str()?);
    }
}

fn jwt_claims(jwt: &str) -> Value {
    let payload = jwt.split('.').nth(1).expect("a JWT has a payload");
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).expect("base64url")).expect("JSON")
}

#[test]
fn key_is_shown_once_and_works_until_revoked() {
    let node = node();
    node.create_api_key("billing", &["sessions:read"]);
    let body = json!({"name": "life-1", "application": "billing", "scopes": ["sessions:read", "sessions:write"], "expires_in_seconds": 3600});
    let response = node.post(KEYS_PATH, &body).expect(201, "");
    let id = response.json_string("/api_key/id");
    let key = response.json_string("/key");
    assert!(
        key.starts_with("cfk_") && key.len() == 47,
        "256 random bits with a prefix that secret scanners recognize"
    );
    assert_eq!(
        response.header("location"),
        Some(format!("{KEYS_PATH}/{id}").as_str())
    );
    assert_eq!(response.header("cache-control"), Some("no-store"));
    assert!(response.header("curfew-position").is_some());
    let api_key = &response.body["api_key"];
    assert_eq!(
        (
            &api_key["name"],
            &api_key["application"],
            &api_key["created_by"]
        ),
        (&json!("life-1"), &json!("billing"), &json!("root"))
    );
    assert_eq!(
        api_key["scopes"],
        json!(["sessions:read", "sessions:write"])
    );
    assert!(
        api_key["expires_at"].is_string()
            && api_key["last_used_at"].is_null()
            && api_key["rotated_at"].is_null()
    );

    for response in [
        node.get(&format!("{KEYS_PATH}/{id}")).expect(200, ""),
        node.get(KEYS_PATH).expect(200, ""),
    ] {
        assert!(
            !response.text.contains(&key) && response.body.get("key").is_none(),
            "the key was shown again"
        );
        assert!(!response.text.contains("hash"), "{response:?}");
    }
    assert_eq!(find_listed_key(node, &id).as_ref(), Some(api_key));

    let session = node
        .request_as(
            &key,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "life-1"})),
        )
        .expect(201, "");
    assert_eq!(
        jwt_claims(&session.json_string("/session_jwt"))["client_id"],
        "billing"
    );
    wait_until("last_used_at is recorded", || {
        find_listed_key(node, &id).is_some_and(|key| key["last_used_at"].is_string())
    });

    let revocation = node
        .request("DELETE", &format!("{KEYS_PATH}/{id}"), None)
        .expect(200, "");
    assert!(revocation.body["index"].is_u64());
    assert_eq!(
        revocation.header("curfew-position"),
        revocation.body["position"].as_str()
    );
    assert!(!is_valid_key(node, &key) && find_listed_key(node, &id).is_none());
    node.request("DELETE", &format!("{KEYS_PATH}/{id}"), None)
        .expect(404, "api_key_not_found");
    node.get(&format!("{KEYS_PATH}/{id}"))
        .expect(404, "api_key_not_found");
    node.request("POST", &format!("{KEYS_PATH}/{id}/rotate"), None)
        .expect(404, "api_key_not_found");
}

#[test]
fn revoked_session_records_the_revoking_api_key() {
    let node = node();
    let api_key = node.create_api_key("the support desk", &["sessions:revoke"]);
    let session = node.create_session("named-1");
    node.request_as(
        &api_key.key,
        "DELETE",
        &format!("/v1/sessions/{}", session.id),
        None,
    )
    .expect(200, "");
    let response = node
        .get(&format!("/v1/sessions/{}", session.id))
        .expect(200, "");
    assert_eq!(
        response.json_string("/session/revoked/by"),
        "the support desk"
    );
}

#[test]
fn api_key_names_are_unique() {
    let node = node();
    let first = node.create_api_key("twice", &["admin:read"]);
    let create =
        |name: &str| node.post(KEYS_PATH, &json!({"name": name, "scopes": ["admin:read"]}));
    create("twice").expect(409, "conflict");
    create("root").expect(409, "conflict");
    node.request("DELETE", &first.path(), None).expect(200, "");
    create("twice").expect(201, "");
}

#[test]
fn rotation_invalidates_old_secret_unless_overlap_is_set() {
    let node = node();
    let api_key = node.create_api_key("rotated", &["sessions:read"]);
    let rotate = |body: Option<Value>| {
        node.request("POST", &format!("{}/rotate", api_key.path()), body.as_ref())
    };
    let response = rotate(Some(json!({"overlap_seconds": 3600}))).expect(200, "");
    let second = response.json_string("/key");
    assert_eq!(response.header("cache-control"), Some("no-store"));
    assert!(
        response.body["api_key"]["overlap_until"].is_string()
            && response.body["api_key"]["rotated_at"].is_string()
    );
    assert!(
        is_valid_key(node, &api_key.key) && is_valid_key(node, &second),
        "both secrets are valid during the overlap"
    );
    let third = rotate(None).expect(200, "");
    assert!(third.body["api_key"]["overlap_until"].is_null());
    let third = third.json_string("/key");
    assert!(
        !is_valid_key(node, &api_key.key)
            && !is_valid_key(node, &second)
            && is_valid_key(node, &third),
        "by default, the old secret expires immediately"
    );
    rotate(Some(json!({"overlap_seconds": 2_592_001}))).expect(400, "invalid_field");
    rotate(Some(json!({"overlap": 1}))).expect(400, "unknown_field");
    assert!(
        is_valid_key(node, &third),
        "a rejected rotation changes nothing"
    );
}

#[test]
fn expired_key_is_rejected_and_cannot_be_rotated() {
    let node = node();
    let response = node
        .post(
            KEYS_PATH,
            &json!({"name": "short", "scopes": ["sessions:read"], "expires_in_seconds": 1}),
        )
        .expect(201, "");
    let api_key = NewApiKey {
        id: response.json_string("/api_key/id"),
        key: response.json_string("/key"),
    };
    wait_until("the key has expired", || !is_valid_key(node, &api_key.key));
    let rejection = node
        .request_as(&api_key.key, "GET", "/v1/users/nobody/sessions", None)
        .expect(401, "api_key_invalid");
    assert!(rejection.detail().contains("expired at"), "{rejection:?}");
    node.request("POST", &format!("{}/rotate", api_key.path()), None)
        .expect(409, "conflict");
    assert!(
        find_listed_key(node, &api_key.id).is_some(),
        "an expired key stays listed for a month unless revoked"
    );
}

const CALLER_SCOPES: &[&str] = &["admin:read", "admin:write", "sessions:read"];

fn assert_missing_scope(response: HttpResponse, scope: &str) {
    let response = response.expect(403, "insufficient_scope");
    assert!(response.detail().contains(scope), "{response:?}");
}

#[test]
fn key_can_grant_only_its_own_scopes() {
    let node = node();
    let caller = node.create_api_key("grants", CALLER_SCOPES);
    let create = |name: &str, scopes: &[&str]| {
        node.request_as(
            &caller.key,
            "POST",
            KEYS_PATH,
            Some(&json!({"name": name, "scopes": scopes})),
        )
    };
    for scope in curfew_service::scope::ApiScope::ALL.map(curfew_service::scope::ApiScope::name) {
        let name = format!("granted {scope}");
        let response = create(&format!("granted {scope}"), &["sessions:read", scope]);
        if CALLER_SCOPES.contains(&scope) {
            assert_eq!(
                response.expect(201, "").json_string("/api_key/created_by"),
                "grants"
            );
        } else {
            assert_missing_scope(response, scope);
            let list = node.get(&format!("{KEYS_PATH}?limit=1000")).expect(200, "");
            assert!(
                !list.text.contains(&name),
                "the rejected request created a key"
            );
        }
    }
}

#[test]
fn key_cannot_rotate_a_key_with_more_scopes() {
    let node = node();
    let caller = node.create_api_key("rotates", CALLER_SCOPES);
    let stronger = node.create_api_key("stronger", &["sessions:read", "admin:keys"]);
    let weaker = node.create_api_key("weaker", &["sessions:read"]);
    let rotate = |api_key: &NewApiKey| {
        node.request_as(
            &caller.key,
            "POST",
            &format!("{}/rotate", api_key.path()),
            None,
        )
    };
    let rejection = rotate(&stronger);
    assert!(rejection.body.get("key").is_none(), "{rejection:?}");
    assert_missing_scope(rejection, "admin:keys");
    assert!(
        is_valid_key(node, &stronger.key),
        "a rejected rotation leaves the key unchanged"
    );
    let new_secret = rotate(&weaker).expect(200, "").json_string("/key");
    assert!(is_valid_key(node, &new_secret) && !is_valid_key(node, &weaker.key));
    let caller_secret = rotate(&caller).expect(200, "").json_string("/key");
    node.request_as(&caller.key, "GET", KEYS_PATH, None)
        .expect(401, "api_key_invalid");
    // Revocation is allowed even if the target key has more scopes.
    node.request_as(&caller_secret, "DELETE", &stronger.path(), None)
        .expect(200, "");
    assert!(!is_valid_key(node, &stronger.key));
}

#[test]
fn streams_close_when_their_key_becomes_invalid() {
    let node = node();
    for case in ["revoked", "replaced", "expired"] {
        let mut expires_in = if case == "expired" { 1 } else { 3600 };
        // On a busy machine, a short-lived key can expire before its stream is open.
        let (api_key, mut stream) = wait_until("the stream is open", || {
            expires_in *= 2;
            let body = json!({"name": format!("stream {case} {expires_in}"), "scopes": ["revocations:read"], "expires_in_seconds": expires_in});
            let response = node.post(KEYS_PATH, &body).expect(201, "");
            let api_key = NewApiKey {
                id: response.json_string("/api_key/id"),
                key: response.json_string("/key"),
            };
            let stream = EventStream::open_as(&api_key.key, node, "", "Connection: close\r\n");
            (stream.head.status == 200).then_some((api_key, stream))
        });
        stream.next_named(if case == "expired" {
            "hello"
        } else {
            "heartbeat"
        });
        match case {
            "revoked" => drop(
                node.request("DELETE", &api_key.path(), None)
                    .expect(200, ""),
            ),
            "replaced" => drop(
                node.request("POST", &format!("{}/rotate", api_key.path()), None)
                    .expect(200, ""),
            ),
            _ => {}
        }
        stream.assert_clean_end();
        let response = send(
            node.api,
            "GET",
            "/v1/revocations/stream",
            &[("Authorization", &format!("Bearer {}", api_key.key))],
            b"",
        );
        response.expect(401, "api_key_invalid");
    }
}

#[test]
fn key_routes_paginate_and_reject_invalid_input() {
    let node = node();
    for n in 0..3 {
        node.create_api_key(&format!("page {n}"), &["admin:read"]);
    }
    let first = node.get(&format!("{KEYS_PATH}?limit=1")).expect(200, "");
    let cursor = first.json_string("/next_cursor");
    let second = node
        .get(&format!("{KEYS_PATH}?limit=1&cursor={cursor}"))
        .expect(200, "");
    assert_ne!(
        first.body["api_keys"][0]["id"],
        second.body["api_keys"][0]["id"]
    );
    for (query, code) in [
        ("limit=0", "invalid_field"),
        ("limit=1001", "invalid_field"),
        ("cursor=x", "invalid_field"),
        ("name=x", "unknown_field"),
    ] {
        node.get(&format!("{KEYS_PATH}?{query}")).expect(400, code);
    }
    for (body, expected_detail) in [
        (json!({"scopes": ["admin:read"]}), "name"),
        (json!({"name": "n"}), "scopes"),
        (
            json!({"name": "n", "scopes": ["admin:*"]}),
            "sessions:revoke",
        ),
        (
            json!({"name": "n", "scopes": ["admin:read"], "expires_at": "2020-01-01T00:00:00Z"}),
            "expires_at",
        ),
    ] {
        let response = node.post(KEYS_PATH, &body).expect(400, "invalid_field");
        assert!(response.detail().contains(expected_detail), "{response:?}");
    }
    node.get(&format!("{KEYS_PATH}/key_x"))
        .expect(404, "api_key_not_found");
    node.get(&format!(
        "{KEYS_PATH}?x={}",
        ROOT_KEY.replace("a-root", "cfk_a-root")
    ))
    .expect(400, "credential_in_query");
}
