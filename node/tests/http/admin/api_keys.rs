//! The API key lifecycle, from creation to revocation.

use crate::client::send;
use crate::feed::Events;
use crate::node::{HttpNode, KEY, NewApiKey, node};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

const KEYS: &str = "/admin/v1/api-keys";

fn opens(node: HttpNode, key: &str) -> bool {
    let reply = node.ask_as(key, "GET", "/v1/users/nobody/sessions", None);
    match reply.status {
        200 => true,
        401 => {
            assert_eq!(reply.problem(), "api_key_invalid", "{reply:?}");
            false
        }
        _ => panic!("{reply:?}"),
    }
}

fn listed(node: HttpNode, id: &str) -> Option<Value> {
    let mut cursor = String::new();
    loop {
        let page = node
            .get(&format!("{KEYS}?limit=1000{cursor}"))
            .expect(200, "");
        if let Some(found) = page.body["api_keys"]
            .as_array()
            .expect("a list")
            .iter()
            .find(|key| key["id"] == *id)
        {
            return Some(found.clone());
        }
        cursor = format!("&cursor={}", page.body["next_cursor"].as_str()?);
    }
}

fn claims_of(jwt: &str) -> Value {
    let payload = jwt.split('.').nth(1).expect("a JWT has a payload");
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).expect("base64url")).expect("JSON")
}

#[test]
fn key_is_shown_once_and_works_until_revoked() {
    let node = node();
    let body = json!({"name": "life-1", "application": "billing", "scopes": ["sessions:read", "sessions:write"], "expires_in_seconds": 3600});
    let made = node.post(KEYS, &body).expect(201, "");
    let (id, key) = (made.text_of("/api_key/id"), made.text_of("/key"));
    assert!(
        key.starts_with("cfk_") && key.len() == 47,
        "256 random bits behind a prefix that scanners know"
    );
    assert_eq!(
        made.header("location"),
        Some(format!("{KEYS}/{id}").as_str())
    );
    assert_eq!(made.header("cache-control"), Some("no-store"));
    assert!(made.header("curfew-position").is_some());
    let shown = &made.body["api_key"];
    assert_eq!(
        (&shown["name"], &shown["application"], &shown["created_by"]),
        (&json!("life-1"), &json!("billing"), &json!("root"))
    );
    assert_eq!(shown["scopes"], json!(["sessions:read", "sessions:write"]));
    assert!(
        shown["expires_at"].is_string()
            && shown["last_used_at"].is_null()
            && shown["rotated_at"].is_null()
    );

    for reply in [
        node.get(&format!("{KEYS}/{id}")).expect(200, ""),
        node.get(KEYS).expect(200, ""),
    ] {
        assert!(
            !reply.text.contains(&key) && reply.body.get("key").is_none(),
            "the key was shown again"
        );
        assert!(!reply.text.contains("hash"), "{reply:?}");
    }
    assert_eq!(listed(node, &id).as_ref(), Some(shown));

    let session = node
        .ask_as(
            &key,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "life-1"})),
        )
        .expect(201, "");
    assert_eq!(
        claims_of(&session.text_of("/session_jwt"))["client_id"],
        "billing"
    );
    wait_until("the use is noted", || {
        listed(node, &id).is_some_and(|key| key["last_used_at"].is_string())
    });

    let gone = node
        .ask("DELETE", &format!("{KEYS}/{id}"), None)
        .expect(200, "");
    assert!(gone.body["index"].is_u64());
    assert_eq!(
        gone.header("curfew-position"),
        gone.body["position"].as_str()
    );
    assert!(!opens(node, &key) && listed(node, &id).is_none());
    node.ask("DELETE", &format!("{KEYS}/{id}"), None)
        .expect(404, "api_key_not_found");
    node.get(&format!("{KEYS}/{id}"))
        .expect(404, "api_key_not_found");
    node.ask("POST", &format!("{KEYS}/{id}/rotate"), None)
        .expect(404, "api_key_not_found");
}

#[test]
fn revoked_session_names_the_revoking_api_key() {
    let node = node();
    let made = node.api_key("the support desk", &["sessions:revoke"]);
    let session = node.start("named-1");
    node.ask_as(
        &made.key,
        "DELETE",
        &format!("/v1/sessions/{}", session.id),
        None,
    )
    .expect(200, "");
    let shown = node
        .get(&format!("/v1/sessions/{}", session.id))
        .expect(200, "");
    assert_eq!(shown.text_of("/session/revoked/by"), "the support desk");
}

#[test]
fn names_of_api_keys_are_unique() {
    let node = node();
    let first = node.api_key("twice", &["admin:read"]);
    let again = |name: &str| node.post(KEYS, &json!({"name": name, "scopes": ["admin:read"]}));
    again("twice").expect(409, "conflict");
    again("root").expect(409, "conflict");
    node.ask("DELETE", &first.path(), None).expect(200, "");
    again("twice").expect(201, "");
}

#[test]
fn rotation_ends_the_old_key_unless_overlapped() {
    let node = node();
    let made = node.api_key("rotated", &["sessions:read"]);
    let rotate =
        |body: Option<Value>| node.ask("POST", &format!("{}/rotate", made.path()), body.as_ref());
    let kept = rotate(Some(json!({"overlap_seconds": 3600}))).expect(200, "");
    let second = kept.text_of("/key");
    assert_eq!(kept.header("cache-control"), Some("no-store"));
    assert!(
        kept.body["api_key"]["overlap_until"].is_string()
            && kept.body["api_key"]["rotated_at"].is_string()
    );
    assert!(
        opens(node, &made.key) && opens(node, &second),
        "both during the overlap"
    );
    let third = rotate(None).expect(200, "");
    assert!(third.body["api_key"]["overlap_until"].is_null());
    let third = third.text_of("/key");
    assert!(
        !opens(node, &made.key) && !opens(node, &second) && opens(node, &third),
        "without a word the old key goes at once"
    );
    rotate(Some(json!({"overlap_seconds": 2_592_001}))).expect(400, "invalid_field");
    rotate(Some(json!({"overlap": 1}))).expect(400, "unknown_field");
    assert!(opens(node, &third), "what is refused changes nothing");
}

#[test]
fn expired_key_says_so_and_cannot_be_rotated() {
    let node = node();
    let made = node
        .post(
            KEYS,
            &json!({"name": "short", "scopes": ["sessions:read"], "expires_in_seconds": 1}),
        )
        .expect(201, "");
    let made = NewApiKey {
        id: made.text_of("/api_key/id"),
        key: made.text_of("/key"),
    };
    wait_until("the key has expired", || !opens(node, &made.key));
    let refused = node
        .ask_as(&made.key, "GET", "/v1/users/nobody/sessions", None)
        .expect(401, "api_key_invalid");
    assert!(refused.detail().contains("expired at"), "{refused:?}");
    node.ask("POST", &format!("{}/rotate", made.path()), None)
        .expect(409, "conflict");
    assert!(
        listed(node, &made.id).is_some(),
        "it is listed until it is revoked, or for a month"
    );
}

const OWN: &[&str] = &["admin:read", "admin:write", "sessions:read"];

fn lacks(reply: HttpResponse, scope: &str) {
    let reply = reply.expect(403, "insufficient_scope");
    assert!(reply.detail().contains(scope), "{reply:?}");
}

#[test]
fn a_key_grants_only_what_it_has() {
    let node = node();
    let caller = node.api_key("grants", OWN);
    let create = |name: &str, scopes: &[&str]| {
        node.ask_as(
            &caller.key,
            "POST",
            KEYS,
            Some(&json!({"name": name, "scopes": scopes})),
        )
    };
    for scope in curfew_service::scope::ApiScope::ALL.map(curfew_service::scope::ApiScope::name) {
        let (name, reply) = (
            format!("granted {scope}"),
            create(&format!("granted {scope}"), &["sessions:read", scope]),
        );
        if OWN.contains(&scope) {
            assert_eq!(
                reply.expect(201, "").text_of("/api_key/created_by"),
                "grants"
            );
        } else {
            lacks(reply, scope);
            let all = node.get(&format!("{KEYS}?limit=1000")).expect(200, "");
            assert!(
                !all.text.contains(&name),
                "a key was made though it was refused"
            );
        }
    }
}

#[test]
fn key_cannot_rotate_a_key_with_more_scopes() {
    let node = node();
    let caller = node.api_key("rotates", OWN);
    let (stronger, weaker) = (
        node.api_key("stronger", &["sessions:read", "admin:keys"]),
        node.api_key("weaker", &["sessions:read"]),
    );
    let rotate = |made: &NewApiKey| {
        node.ask_as(
            &caller.key,
            "POST",
            &format!("{}/rotate", made.path()),
            None,
        )
    };
    let refused = rotate(&stronger);
    assert!(refused.body.get("key").is_none(), "{refused:?}");
    lacks(refused, "admin:keys");
    assert!(
        opens(node, &stronger.key),
        "the refused rotation left the key as it was"
    );
    let new = rotate(&weaker).expect(200, "").text_of("/key");
    assert!(opens(node, &new) && !opens(node, &weaker.key));
    let own = rotate(&caller).expect(200, "").text_of("/key");
    node.ask_as(&caller.key, "GET", KEYS, None)
        .expect(401, "api_key_invalid");
    // Revocation is allowed even if the target key has more scopes.
    node.ask_as(&own, "DELETE", &stronger.path(), None)
        .expect(200, "");
    assert!(!opens(node, &stronger.key));
}

#[test]
fn the_streams_of_a_key_end_with_it() {
    let node = node();
    for how in ["revoked", "replaced", "expired"] {
        let mut expires_in = if how == "expired" { 1 } else { 3600 };
        // On a busy machine, a short-lived key can expire before its stream is open.
        let (made, mut stream) = wait_until("the stream is open", || {
            expires_in *= 2;
            let body = json!({"name": format!("stream {how} {expires_in}"), "scopes": ["revocations:read"], "expires_in_seconds": expires_in});
            let made = node.post(KEYS, &body).expect(201, "");
            let made = NewApiKey {
                id: made.text_of("/api_key/id"),
                key: made.text_of("/key"),
            };
            let stream = Events::open_as(&made.key, node, "", "Connection: close\r\n");
            (stream.head.status == 200).then_some((made, stream))
        });
        stream.next_named(if how == "expired" {
            "hello"
        } else {
            "heartbeat"
        });
        match how {
            "revoked" => drop(node.ask("DELETE", &made.path(), None).expect(200, "")),
            "replaced" => drop(
                node.ask("POST", &format!("{}/rotate", made.path()), None)
                    .expect(200, ""),
            ),
            _ => {}
        }
        stream.end();
        let again = send(
            node.api,
            "GET",
            "/v1/revocations/stream",
            &[("Authorization", &format!("Bearer {}", made.key))],
            b"",
        );
        again.expect(401, "api_key_invalid");
    }
}

#[test]
fn lists_are_paged_and_read_strictly() {
    let node = node();
    for n in 0..3 {
        node.api_key(&format!("page {n}"), &["admin:read"]);
    }
    let first = node.get(&format!("{KEYS}?limit=1")).expect(200, "");
    let cursor = first.text_of("/next_cursor");
    let second = node
        .get(&format!("{KEYS}?limit=1&cursor={cursor}"))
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
        node.get(&format!("{KEYS}?{query}")).expect(400, code);
    }
    for (body, names) in [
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
        let reply = node.post(KEYS, &body).expect(400, "invalid_field");
        assert!(reply.detail().contains(names), "{reply:?}");
    }
    node.get(&format!("{KEYS}/key_x"))
        .expect(404, "api_key_not_found");
    node.get(&format!("{KEYS}?x={}", KEY.replace("a-root", "cfk_a-root")))
        .expect(400, "credential_in_query");
}
