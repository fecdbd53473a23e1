//! Provisional sessions, which are revoked with their user but don't authenticate that user.

use crate::client::send;
use crate::node::{HttpNode, ROOT_KEY, node};
use serde_json::{Value, json};

/// Returns the session's token and ID.
fn start_provisional(node: HttpNode, user: &str) -> (String, String) {
    let body = json!({"user_id": user, "provisional": true});
    let response = node.post("/v1/sessions", &body).expect(201, "");
    assert_unauthenticated(&response.body, user);
    let id = response.json_string("/session/session_id");
    (response.json_string("/session_token"), id)
}

#[track_caller]
fn assert_unauthenticated(response: &Value, user: &str) {
    assert_eq!(response["session"]["provisional_user_id"], user);
    assert!(response["session"]["user_id"].is_null(), "{response}");
    assert!(response["session_jwt"].is_null(), "{response}");
}

#[test]
fn provisional_session_authenticates_nobody() {
    let node = node();
    let (token, id) = start_provisional(node, "provisional-1");
    // The second response comes from the cache.
    for touch in [true, true, false] {
        let response = node.authenticate(&json!({"session_token": token, "touch": touch}));
        assert_unauthenticated(&response.expect(200, "").body, "provisional-1");
    }
    let bearer = format!("Bearer {token}");
    let headers = [("Curfew-Api-Key", ROOT_KEY), ("Authorization", &bearer)];
    send(node.api, "GET", "/v1/forward-auth", &headers, b"").expect(401, "session_not_found");
    let headers = [
        ("Authorization", &*format!("Bearer {ROOT_KEY}")),
        ("Content-Type", "application/x-www-form-urlencoded"),
    ];
    let form = format!("token={token}");
    let response = send(
        node.api,
        "POST",
        "/oauth2/introspect",
        &headers,
        form.as_bytes(),
    );
    assert_eq!(response.expect(200, "").body["active"], false);
    node.request_as(&token, "GET", "/v1/devices", None)
        .expect(401, "token_invalid");
    let actor = json!({"session_id": id, "reason": "support"});
    let response = node.post("/v1/sessions", &json!({"user_id": "ada", "actor": actor}));
    assert!(
        response
            .expect(400, "invalid_field")
            .detail()
            .contains("provisional")
    );
    let factor = json!({"add_factor": {"method": "otp"}});
    node.request("PATCH", &format!("/v1/sessions/{id}"), Some(&factor))
        .expect(400, "invalid_field");
}

#[test]
fn revoking_the_user_ends_a_provisional_session() {
    let node = node();
    let (token, _) = start_provisional(node, "provisional-2");
    node.post("/v1/sessions/revoke", &json!({"user_id": "provisional-2"}))
        .expect(200, "");
    node.authenticate(&json!({"session_token": token}))
        .expect(401, "session_revoked");
}

#[test]
fn login_replaces_a_provisional_session_and_keeps_its_data() {
    let node = node();
    let (token, _) = start_provisional(node, "provisional-3");
    let change = json!({"session_token": token, "set": {"cart": "1"}});
    node.post("/v1/sessions/data", &change).expect(204, "");
    let login = node.create_session_with(
        &json!({"user_id": "provisional-3", "replaces_token": token, "inherit_data": true}),
    );
    let response = node.authenticate(&json!({"session_token": login.token, "with_data": true}));
    let body = response.expect(200, "").body;
    assert_eq!(body["session"]["user_id"], "provisional-3");
    assert_eq!(body["data"], "eyJjYXJ0IjoiMSJ9");
    node.authenticate(&json!({"session_token": token}))
        .expect(401, "session_revoked");
}

#[test]
fn provisional_sessions_evict_only_each_other() {
    let node = node();
    let start = |is_provisional: bool| {
        let body = json!({"user_id": "provisional-4", "provisional": is_provisional, "sessions_per_user_max": 1});
        let response = node.post("/v1/sessions", &body).expect(201, "");
        json!({"session_token": response.json_string("/session_token")})
    };
    let credentials = [false, true, true].map(start);
    let statuses = credentials.map(|credential| node.authenticate(&credential).status);
    assert_eq!(statuses, [200, 401, 200]);
}
