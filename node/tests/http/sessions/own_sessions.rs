//! API keys restricted with `own_sessions`, and revoking all sessions that a leaked key created.

use crate::client::send;
use crate::node::{HttpNode, NewApiKey, node};
use serde_json::{Value, json};
use test_support::run_concurrently;

const SCOPES: [&str; 3] = ["sessions:read", "sessions:write", "sessions:revoke"];

fn create_key(node: HttpNode, name: &str, own_sessions: bool) -> NewApiKey {
    let body = json!({"name": name, "scopes": SCOPES, "own_sessions": own_sessions});
    let response = node.post("/admin/v1/api-keys", &body).expect(201, "");
    assert_eq!(response.body["api_key"]["own_sessions"], own_sessions);
    NewApiKey {
        id: response.json_string("/api_key/id"),
        key: response.json_string("/key"),
    }
}

#[test]
fn restricted_key_sees_only_its_own_sessions() {
    let node = node();
    let restricted = create_key(node, "own bound", true);
    let unrestricted = create_key(node, "own free", false);
    let start = |key: &NewApiKey| {
        node.request_as(
            &key.key,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "own-1"})),
        )
        .expect(201, "")
        .body
    };
    let own_session = start(&restricted);
    let other_session = start(&unrestricted);
    let request = |key: &NewApiKey, method: &str, path: &str, body: Option<&Value>| {
        node.request_as(&key.key, method, path, body)
    };
    let path = |session: &Value| {
        format!(
            "/v1/sessions/{}",
            session["session"]["session_id"].as_str().expect("an id")
        )
    };
    let credential = |session: &Value| json!({"session_token": session["session_token"]});

    request(&restricted, "GET", &path(&own_session), None).expect(200, "");
    request(&restricted, "GET", &path(&other_session), None).expect(404, "session_not_found");
    request(
        &restricted,
        "GET",
        &format!("{}/explain", path(&other_session)),
        None,
    )
    .expect(404, "session_not_found");
    request(
        &restricted,
        "PATCH",
        &path(&other_session),
        Some(&json!({"add_factor": {"method": "otp"}})),
    )
    .expect(404, "session_not_found");
    request(
        &restricted,
        "POST",
        "/v1/sessions/authenticate",
        Some(&credential(&own_session)),
    )
    .expect(200, "");
    request(
        &restricted,
        "POST",
        "/v1/sessions/authenticate",
        Some(&credential(&other_session)),
    )
    .expect(401, "session_not_found");
    let forward_auth = |session: &Value| {
        let token = format!(
            "Bearer {}",
            session["session_token"].as_str().expect("a token")
        );
        send(
            node.api,
            "GET",
            "/v1/forward-auth",
            &[
                ("Curfew-Api-Key", &restricted.key),
                ("Authorization", &token),
            ],
            b"",
        )
        .status
    };
    assert_eq!(
        (forward_auth(&own_session), forward_auth(&other_session)),
        (200, 401)
    );
    let list = request(&restricted, "GET", "/v1/users/own-1/sessions", None).expect(200, "");
    assert_eq!(list.body["sessions"].as_array().map(Vec::len), Some(1));

    assert_eq!(
        request(&restricted, "DELETE", &path(&other_session), None)
            .expect(200, "")
            .body["revoked"],
        0
    );
    for selector in [
        credential(&other_session),
        json!({"session_jwt": other_session["session_jwt"]}),
        json!({"application": "own bound", "dry_run": true}),
    ] {
        let count = u64::from(selector.get("dry_run").is_some());
        assert_eq!(
            request(&restricted, "POST", "/v1/sessions/revoke", Some(&selector))
                .expect(200, "")
                .body["revoked"],
            count,
            "{selector}"
        );
    }
    request(
        &restricted,
        "POST",
        "/v1/sessions/revoke",
        Some(&json!({"application": "own free"})),
    )
    .expect(403, "insufficient_scope");
    assert_eq!(
        request(
            &restricted,
            "POST",
            "/v1/sessions/revoke",
            Some(&json!({"user_id": "own-1"}))
        )
        .expect(200, "")
        .body["revoked"],
        1
    );
    request(
        &unrestricted,
        "POST",
        "/v1/sessions/authenticate",
        Some(&credential(&other_session)),
    )
    .expect(200, "");
    request(
        &unrestricted,
        "POST",
        "/v1/sessions/authenticate",
        Some(&credential(&own_session)),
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
fn revoking_by_application_revokes_all_its_sessions() {
    let node = node();
    let leaked_key = create_key(node, "own leaked", false);
    let other_key = create_key(node, "own other", false);
    let start = |key: &NewApiKey, user: usize| {
        let body = json!({"user_id": format!("own-2-{user}")});
        node.request_as(&key.key, "POST", "/v1/sessions", Some(&body))
            .expect(201, "")
            .json_string("/session_token")
    };
    // More sessions than one log entry can list.
    let tokens = run_concurrently(300, |user| start(&leaked_key, user));
    let other_token = start(&other_key, 0);
    node.request(
        "DELETE",
        &format!("/admin/v1/api-keys/{}", leaked_key.id),
        None,
    )
    .expect(200, "");
    let revoke = |extra_fields: Value| {
        let mut body = json!({"application": "own leaked", "reason": "leak"});
        body.as_object_mut()
            .expect("an object")
            .extend(extra_fields.as_object().expect("an object").clone());
        node.request_with_headers(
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
    let revocation = revoke(json!({"confirm": "everywhere"})).expect(200, "");
    assert!(
        revocation.body["revoked"] == 300 && revocation.body["confirmed"].is_object(),
        "{revocation:?}"
    );
    let retry = revoke(json!({"confirm": "everywhere"})).expect(200, "");
    assert_eq!(
        (&retry.body["revoked"], retry.header("idempotency-replayed")),
        (&json!(300), Some("true"))
    );
    for token in [&tokens[0], &tokens[299]] {
        node.authenticate(&json!({"session_token": token}))
            .expect(401, "session_revoked");
    }
    node.authenticate(&json!({"session_token": other_token}))
        .expect(200, "");
    node.post(
        "/v1/sessions/revoke",
        &json!({"application": "own leakd", "user_id": "x"}),
    )
    .expect(400, "invalid_field");
}
