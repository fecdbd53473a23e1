//! A side effect needs the same permission as the direct call. The tables list every indirect way to
//! end a session or to gain access.

use crate::node::{HttpNode, ROOT_KEY, start_node, start_node_with};
use crate::redis::{new_key, with_redis};
use serde_json::{Value, json};

const READ_WRITE: [&str; 2] = ["sessions:read", "sessions:write"];
const REVOKE: [&str; 3] = ["sessions:read", "sessions:write", "sessions:revoke"];
const ALL: [&str; 8] = [
    "sessions:read",
    "sessions:write",
    "sessions:revoke",
    "revocations:read",
    "admin:read",
    "admin:write",
    "admin:members",
    "admin:keys",
];

/// Returns the key's ID and its secret.
fn create_key(node: HttpNode, body: &Value) -> (String, String) {
    let response = node.post("/admin/v1/api-keys", body).expect(201, "");
    (
        response.json_string("/api_key/id"),
        response.json_string("/key"),
    )
}

fn log_in(node: HttpNode, key: &str, body: &Value) -> String {
    let response = node.request_as(key, "POST", "/v1/sessions", Some(body));
    response.expect(201, "").json_string("/session_token")
}

fn is_active(node: HttpNode, token: &str) -> bool {
    node.authenticate(&json!({"session_token": token})).status == 200
}

#[test]
fn login_ends_only_what_its_key_could_revoke() {
    let (node, _stopper) = start_node("side-effects-login");
    let (_, other) = create_key(node, &json!({"name": "other", "scopes": READ_WRITE}));
    // The key's scopes, `own_sessions`, the field, the login's status, and whether the other
    // application's session and the key's own session survive.
    let rows: [(&[&str], _, _, u16, _); 11] = [
        (
            &READ_WRITE,
            true,
            "sessions_per_user_max",
            403,
            [true, true],
        ),
        (
            &READ_WRITE,
            false,
            "sessions_per_user_max",
            403,
            [true, true],
        ),
        (&REVOKE, true, "sessions_per_user_max", 201, [true, false]),
        (&REVOKE, false, "sessions_per_user_max", 201, [false, false]),
        (&READ_WRITE, false, "replaces_token", 403, [true, true]),
        (&REVOKE, true, "replaces_token", 201, [true, true]),
        (&REVOKE, false, "replaces_token", 201, [false, true]),
        (&READ_WRITE, false, "visitor_token", 201, [true, true]),
        (&REVOKE, true, "visitor_token", 201, [true, true]),
        (&READ_WRITE, false, "session_token", 409, [true, true]),
        (&REVOKE, true, "session_token", 409, [true, true]),
    ];
    for (number, (scopes, own_sessions, field, status, survivors)) in rows.into_iter().enumerate() {
        let name = format!("row-{number}");
        let body = json!({"name": name, "scopes": scopes, "own_sessions": own_sessions});
        let (_, key) = create_key(node, &body);
        let custom = format!("{name:x<40}");
        let tokens = [
            log_in(
                node,
                &other,
                &json!({"user_id": name, "session_token": custom}),
            ),
            log_in(node, &key, &json!({"user_id": name})),
        ];
        let value = match field {
            "sessions_per_user_max" => json!(1),
            _ => json!(custom),
        };
        let login = json!({"user_id": name, field: value});
        let response = node.request_as(&key, "POST", "/v1/sessions", Some(&login));
        let outcome = (response.status, tokens.map(|token| is_active(node, &token)));
        assert_eq!(outcome, (status, survivors), "{name}: {response:?}");
    }
}

#[test]
fn policy_limit_applies_whatever_the_key_may_do() {
    let (node, _stopper) = start_node("side-effects-policy");
    let limit = json!({"sessions_per_user_max": 3});
    node.request("PATCH", "/admin/v1/policy", Some(&limit))
        .expect(200, "");
    let body = json!({"name": "video", "scopes": READ_WRITE, "own_sessions": true});
    let (_, key) = create_key(node, &body);
    let others = [(); 3].map(|()| log_in(node, ROOT_KEY, &json!({"user_id": "7"})));
    log_in(
        node,
        &key,
        &json!({"user_id": "7", "sessions_per_user_max": 1}),
    );
    assert_eq!(
        others.map(|token| is_active(node, &token)),
        [false, true, true]
    );
}

#[test]
fn redis_command_deletes_only_with_the_revoke_scope() {
    const LOGIN: &str = r#"{"cookie":{},"passport":{"user":"ada"}}"#;
    let (node, _stopper) = start_node_with("side-effects-redis", with_redis);
    let (_, writer) = create_key(node, &json!({"name": "shop", "scopes": READ_WRITE}));
    let (_, other) = create_key(node, &json!({"name": "blog", "scopes": REVOKE}));
    let deletions = [
        "DEL KEY",
        "UNLINK KEY",
        "GETDEL KEY",
        "RENAME KEY elsewhere",
        "EXPIRE KEY 0",
        "PEXPIRE KEY -1",
        "EXPIREAT KEY 1",
        "GETEX KEY EXAT 1",
        "SET KEY 1 EXAT 1",
    ];
    // An application's own writes may end its login, but no other application's may.
    let writes = ["SET KEY {}", "PEXPIRE KEY 1"];
    let rows = deletions
        .iter()
        .flat_map(|command| [(&writer, command), (&other, command)])
        .chain(writes.iter().map(|command| (&other, command)));
    let mut owner = node.redis_as(&writer);
    for (api_key, command) in rows {
        let key = new_key();
        assert_eq!(owner.call(&["SET", &key, LOGIN]), "+OK\r\n");
        let reply = node.redis_as(api_key).run(&command.replace("KEY", &key));
        assert!(reply.starts_with("-NOPERM"), "{command}: {reply}");
        assert!(owner.call(&["GET", &key]).contains("ada"), "{command}");
    }
}

#[test]
fn admin_call_revokes_only_with_the_revoke_scope() {
    let (node, _stopper) = start_node("side-effects-admin");
    let scopes = ["admin:read", "admin:write"];
    let (_, admin) = create_key(node, &json!({"name": "admin", "scopes": scopes}));
    node.post("/admin/v1/applications", &json!({"name": "shop"}))
        .expect(201, "");
    let fields = json!({"plain": {"patterns": ["sess:*"], "exceptions": []}, "end_logins": true});
    let provider = json!({"name": "id", "issuer": "https://id.example", "client_id": "shop", "application": "shop"});
    for (path, body) in [
        ("applications/shop/fields", fields.clone()),
        (
            "apply",
            json!({"applications": {"shop": {"fields": fields}}}),
        ),
        ("providers", provider),
    ] {
        let response = node.request_as(&admin, "POST", &format!("/admin/v1/{path}"), Some(&body));
        assert!(
            response
                .expect(403, "insufficient_scope")
                .detail()
                .contains("sessions:revoke")
        );
    }
}

#[test]
fn policy_ends_logins_only_with_the_revoke_scope() {
    let (node, _stopper) = start_node("side-effects-limits");
    let scopes = ["admin:read", "admin:write"];
    let (_, admin) = create_key(node, &json!({"name": "admin", "scopes": scopes}));
    let patch = |change: &Value| node.request_as(&admin, "PATCH", "/admin/v1/policy", Some(change));
    for change in [
        json!({"session_max_age_seconds": 60}),
        json!({"preset": "aal3"}),
        json!({"session_ttl_seconds": 3_600, "session_ttl_max_seconds": 3_600}),
        json!({"idle_timeout_max_seconds": 3_600}),
        json!({"sessions_per_user_max": 1}),
    ] {
        let declaration = json!({"policy": change});
        let applied = node.request_as(&admin, "POST", "/admin/v1/apply", Some(&declaration));
        for response in [patch(&change), applied] {
            let response = response.expect(403, "insufficient_scope");
            assert!(response.detail().contains("sessions:revoke"), "{change}");
        }
    }
    let limit = json!({"session_max_age_seconds": 3_600});
    node.request("PATCH", "/admin/v1/policy", Some(&limit))
        .expect(200, "");
    for change in [
        json!({"session_max_age_seconds": 7_200}),
        json!({"session_ttl_seconds": 600, "jwt_ttl_seconds": 60}),
        json!({"sessions_per_user_max": 1, "sessions_per_user_mode": "refuse"}),
    ] {
        patch(&change).expect(200, "");
    }
    patch(&json!({"sessions_per_user_mode": "evict_oldest"})).expect(403, "insufficient_scope");
}

#[test]
fn expiring_secret_obtains_nothing_that_outlasts_it() {
    let (node, _stopper) = start_node("side-effects-expiry");
    let (permanent, _) = create_key(node, &json!({"name": "permanent", "scopes": READ_WRITE}));
    let body = json!({"name": "expiring", "scopes": ALL, "expires_in_seconds": 3_600});
    let (_, expiring) = create_key(node, &body);
    let (rotated, replaced) = create_key(node, &json!({"name": "rotated", "scopes": ALL}));
    let overlap = json!({"overlap_seconds": 3_600});
    node.post(&format!("/admin/v1/api-keys/{rotated}/rotate"), &overlap)
        .expect(200, "");
    let body = json!({"name": "brief", "scopes": READ_WRITE, "expires_in_seconds": 600});
    let (brief, _) = create_key(node, &body);

    let secret = "s".repeat(48);
    let rotate = |id: &str| format!("api-keys/{id}/rotate");
    let denied = [
        (
            "POST",
            "api-keys",
            json!({"name": "new", "scopes": READ_WRITE}),
        ),
        (
            "POST",
            "api-keys",
            json!({"name": "new", "scopes": READ_WRITE, "expires_in_seconds": 7_200}),
        ),
        ("POST", &rotate(&permanent), json!({})),
        ("POST", &rotate(&rotated), json!({})),
        ("POST", &format!("api-keys/{permanent}/resume"), json!({})),
        ("POST", "applications", json!({"name": "new"})),
        ("PUT", "applications/new", json!({})),
        ("PUT", "api-keys/new", json!({"scopes": READ_WRITE})),
        (
            "PUT",
            "api-keys/permanent",
            json!({"scopes": READ_WRITE, "key": secret}),
        ),
        ("PUT", "api-keys/permanent", json!({"scopes": ALL})),
        (
            "PUT",
            "api-keys/brief",
            json!({"scopes": READ_WRITE, "expires_at": null}),
        ),
        (
            "POST",
            "apply",
            json!({"applications": {"new": {"key": secret}}, "dry_run": true}),
        ),
        ("POST", "cluster/invitations", json!({})),
        ("POST", "secrets/replace", json!({"dry_run": true})),
    ];
    let allowed = [
        ("POST", &*rotate(&brief), json!({})),
        (
            "PUT",
            "api-keys/permanent",
            json!({"scopes": ["sessions:read"]}),
        ),
    ];
    let send = |key: &str, (method, path, body): &(&str, &str, Value)| {
        node.request_as(key, method, &format!("/admin/v1/{path}"), Some(body))
    };
    for key in [&expiring, &replaced] {
        for row in &denied {
            let response = send(key, row);
            let is_denied =
                response.status == 400 && response.detail().contains("stops working at");
            assert!(is_denied, "{row:?}: {response:?}");
        }
    }
    for row in &allowed {
        let response = send(&expiring, row);
        assert!(response.status < 300, "{row:?}: {response:?}");
    }
    let body = json!({"name": "new", "scopes": READ_WRITE, "expires_in_seconds": 60});
    send(&expiring, &("POST", "api-keys", body)).expect(201, "");
}
