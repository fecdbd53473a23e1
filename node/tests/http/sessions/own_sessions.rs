//! API keys restricted with `own_sessions`, and revoking all sessions that a leaked key created.

use crate::client::send;
use crate::node::{HttpNode, NewApiKey, node};
use serde_json::{Value, json};
use test_support::concurrently;

const SCOPES: [&str; 3] = ["sessions:read", "sessions:write", "sessions:revoke"];

fn key(node: HttpNode, name: &str, own_sessions: bool) -> NewApiKey {
    let body = json!({"name": name, "scopes": SCOPES, "own_sessions": own_sessions});
    let made = node.post("/admin/v1/api-keys", &body).expect(201, "");
    assert_eq!(made.body["api_key"]["own_sessions"], own_sessions);
    NewApiKey {
        id: made.text_of("/api_key/id"),
        key: made.text_of("/key"),
    }
}

#[test]
fn bound_key_sees_only_its_own_sessions() {
    let node = node();
    let (bound, free) = (key(node, "own bound", true), key(node, "own free", false));
    let start = |key: &NewApiKey| {
        node.ask_as(
            &key.key,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "own-1"})),
        )
        .expect(201, "")
        .body
    };
    let (own, foreign) = (start(&bound), start(&free));
    let ask = |key: &NewApiKey, method: &str, path: &str, body: Option<&Value>| {
        node.ask_as(&key.key, method, path, body)
    };
    let path = |session: &Value| {
        format!(
            "/v1/sessions/{}",
            session["session"]["session_id"].as_str().expect("an id")
        )
    };
    let present = |session: &Value| json!({"session_token": session["session_token"]});

    ask(&bound, "GET", &path(&own), None).expect(200, "");
    ask(&bound, "GET", &path(&foreign), None).expect(404, "session_not_found");
    ask(&bound, "GET", &format!("{}/explain", path(&foreign)), None)
        .expect(404, "session_not_found");
    ask(
        &bound,
        "PATCH",
        &path(&foreign),
        Some(&json!({"add_factor": {"method": "otp"}})),
    )
    .expect(404, "session_not_found");
    ask(
        &bound,
        "POST",
        "/v1/sessions/authenticate",
        Some(&present(&own)),
    )
    .expect(200, "");
    ask(
        &bound,
        "POST",
        "/v1/sessions/authenticate",
        Some(&present(&foreign)),
    )
    .expect(401, "session_not_found");
    let forward = |session: &Value| {
        let token = format!(
            "Bearer {}",
            session["session_token"].as_str().expect("a token")
        );
        send(
            node.api,
            "GET",
            "/v1/forward-auth",
            &[("Curfew-Api-Key", &bound.key), ("Authorization", &token)],
            b"",
        )
        .status
    };
    assert_eq!((forward(&own), forward(&foreign)), (200, 401));
    let listed = ask(&bound, "GET", "/v1/users/own-1/sessions", None).expect(200, "");
    assert_eq!(listed.body["sessions"].as_array().map(Vec::len), Some(1));

    assert_eq!(
        ask(&bound, "DELETE", &path(&foreign), None)
            .expect(200, "")
            .body["revoked"],
        0
    );
    for by in [
        present(&foreign),
        json!({"session_jwt": foreign["session_jwt"]}),
        json!({"application": "own bound", "dry_run": true}),
    ] {
        let count = u64::from(by.get("dry_run").is_some());
        assert_eq!(
            ask(&bound, "POST", "/v1/sessions/revoke", Some(&by))
                .expect(200, "")
                .body["revoked"],
            count,
            "{by}"
        );
    }
    ask(
        &bound,
        "POST",
        "/v1/sessions/revoke",
        Some(&json!({"application": "own free"})),
    )
    .expect(403, "insufficient_scope");
    assert_eq!(
        ask(
            &bound,
            "POST",
            "/v1/sessions/revoke",
            Some(&json!({"user_id": "own-1"}))
        )
        .expect(200, "")
        .body["revoked"],
        1
    );
    ask(
        &free,
        "POST",
        "/v1/sessions/authenticate",
        Some(&present(&foreign)),
    )
    .expect(200, "");
    ask(
        &free,
        "POST",
        "/v1/sessions/authenticate",
        Some(&present(&own)),
    )
    .expect(401, "session_revoked");
    let admin = json!({"name": "own admin", "scopes": ["admin:write"], "own_sessions": true});
    assert!(
        node.post("/admin/v1/api-keys", &admin)
            .expect(400, "invalid_field")
            .detail()
            .contains("own_sessions")
    );
}

#[test]
fn one_call_ends_everything_a_key_started() {
    let node = node();
    let (leaked, other) = (
        key(node, "own leaked", false),
        key(node, "own other", false),
    );
    let start = |key: &NewApiKey, user: usize| {
        let body = json!({"user_id": format!("own-2-{user}")});
        node.ask_as(&key.key, "POST", "/v1/sessions", Some(&body))
            .expect(201, "")
            .text_of("/session_token")
    };
    // More sessions than one log entry can list.
    let tokens = concurrently(300, |user| start(&leaked, user));
    let kept = start(&other, 0);
    node.ask("DELETE", &format!("/admin/v1/api-keys/{}", leaked.id), None)
        .expect(200, "");
    let revoke = |more: Value| {
        let mut body = json!({"application": "own leaked", "reason": "leak"});
        body.as_object_mut()
            .expect("an object")
            .extend(more.as_object().expect("an object").clone());
        node.ask_with(
            "POST",
            "/v1/sessions/revoke",
            &[("Idempotency-Key", "own-leak")],
            Some(&body),
        )
    };
    assert_eq!(
        node.post(
            "/v1/sessions/revoke",
            &json!({"application": "own leaked", "dry_run": true})
        )
        .expect(200, "")
        .body["revoked"],
        300
    );
    let ended = revoke(json!({"confirm": "everywhere"})).expect(200, "");
    assert!(
        ended.body["revoked"] == 300 && ended.body["confirmed"].is_object(),
        "{ended:?}"
    );
    let again = revoke(json!({"confirm": "everywhere"})).expect(200, "");
    assert_eq!(
        (&again.body["revoked"], again.header("idempotency-replayed")),
        (&json!(300), Some("true"))
    );
    for token in [&tokens[0], &tokens[299]] {
        node.authenticate(&json!({"session_token": token}))
            .expect(401, "session_revoked");
    }
    node.authenticate(&json!({"session_token": kept}))
        .expect(200, "");
    node.post(
        "/v1/sessions/revoke",
        &json!({"application": "own leaked", "user_id": "x"}),
    )
    .expect(400, "invalid_field");
}
