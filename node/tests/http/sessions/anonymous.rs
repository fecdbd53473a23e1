//! Anonymous sessions, and logging in from one.

use crate::client::send;
use crate::node::{HttpNode, ROOT_KEY, node, start_node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

#[test]
fn anonymous_session_has_no_jwt() {
    let node = node();
    let create_response = node
        .post("/v1/sessions", &json!({"attributes": {"lang": "de"}}))
        .expect(201, "");
    assert_eq!(create_response.body["session"]["user_id"], Value::Null);
    let has_jwt =
        |body: &Value| ["session_jwt", "jwt_expires_at"].map(|name| body.get(name).is_some());
    assert_eq!(has_jwt(&create_response.body), [false, false]);
    let id = create_response.json_string("/session/session_id");
    let token = create_response.json_string("/session_token");
    let credential = json!({"session_token": token});
    // The second response comes from the cache.
    for _ in 0..2 {
        let response = node.authenticate(&credential).expect(200, "");
        assert_eq!(response.body["session"], create_response.body["session"]);
        assert_eq!(has_jwt(&response.body), [false, false]);
    }
    let path = format!("/v1/sessions/{id}");
    assert_eq!(
        node.get(&path).expect(200, "").body["session"]["user_id"],
        Value::Null
    );
    let explanation = node.get(&format!("{path}/explain")).expect(200, "");
    assert_eq!(explanation.body["user_id"], Value::Null);

    let bearer = format!("Bearer {token}");
    let headers = [
        ("Curfew-Api-Key", ROOT_KEY),
        ("Authorization", bearer.as_str()),
    ];
    send(node.api, "GET", "/v1/forward-auth", &headers, b"").expect(401, "session_not_found");

    let revocation = node
        .post(
            "/v1/sessions/revoke",
            &json!({"session_token": token, "confirm": "everywhere"}),
        )
        .expect(200, "");
    assert_eq!(revocation.body["revoked"], 1);
    node.authenticate(&credential)
        .expect(401, "session_revoked");
}

#[test]
fn login_replaces_anonymous_session_and_keeps_its_data() {
    let node = node();
    let basket = STANDARD.encode(b"\x00a basket\xff");
    let create_anonymous = || {
        node.post("/v1/sessions", &json!({"data": basket}))
            .expect(201, "")
            .json_string("/session_token")
    };
    let log_in = |anonymous_token: &str, extra_fields: Value| {
        let mut body = json!({"user_id": "visitor-2", "visitor_token": anonymous_token});
        body.as_object_mut()
            .unwrap()
            .extend(extra_fields.as_object().unwrap().clone());
        node.create_session_with(&body).token
    };
    let read_data = |token: &str| {
        node.authenticate(&json!({"session_token": token, "with_data": true}))
            .expect(200, "")
            .body["data"]
            .clone()
    };
    let anonymous_token = create_anonymous();
    let user_token = log_in(&anonymous_token, json!({}));
    assert_eq!(read_data(&user_token), basket.as_str());
    node.authenticate(&json!({"session_token": anonymous_token}))
        .expect(401, "session_not_found");
    let user_token = log_in(&create_anonymous(), json!({"data": "AA=="}));
    assert_eq!(read_data(&user_token), "AA==");
    // Another user's session is not anonymous, so it stays active and keeps its data.
    let other_token = log_in(&user_token, json!({}));
    assert_eq!(
        (read_data(&user_token), read_data(&other_token)),
        (json!("AA=="), Value::Null)
    );

    // An application can keep using the same custom token after login.
    let custom_token = "visitor-2.k7Qm2xZp9LwR4tYv8BnC";
    node.post(
        "/v1/sessions",
        &json!({"session_token": custom_token, "data": basket}),
    )
    .expect(201, "");
    node.post(
        "/v1/sessions",
        &json!({"session_token": custom_token, "user_id": "visitor-2"}),
    )
    .expect(201, "");
    assert_eq!(read_data(custom_token), basket.as_str());
    let list = node.get("/v1/users/visitor-2/sessions").expect(200, "");
    assert_eq!(list.body["sessions"].as_array().map(Vec::len), Some(4));
}

#[test]
fn update_cannot_turn_an_anonymous_session_into_a_login() {
    let node = node();
    let create_response = node.post("/v1/sessions", &json!({})).expect(201, "");
    let path = format!(
        "/v1/sessions/{}",
        create_response.json_string("/session/session_id")
    );
    let change = |body: Value| node.request("PATCH", &path, Some(&body));
    let update = change(json!({"attributes": {"a": 1}, "claims": {"role": "admin"}}));
    assert_eq!(update.expect(200, "").body.get("session_jwt"), None);
    change(json!({"add_factor": {"method": "pwd"}})).expect(400, "invalid_field");
    change(json!({"user_id": "ann"})).expect(400, "unknown_field");
    let token = create_response.json_string("/session_token");
    let response = node
        .authenticate(&json!({"session_token": token, "required_acr": "aal1"}))
        .expect(200, "");
    assert_eq!(response.body.get("session_jwt"), None);
}

#[test]
fn anonymous_session_ttl_is_capped_by_the_policy() {
    const FOURTEEN_DAYS: u64 = 14 * 86_400;
    let node = node();
    let ttl_seconds = |session: &Value| {
        let timestamp = |name: &str| {
            let text = session[name].as_str().expect("a time");
            curfew_model::domain::Timestamp::from_rfc3339(text).expect("a time")
        };
        timestamp("expires_at").ms_since(timestamp("last_seen_at")) / 1_000
    };
    let create_response = node
        .post("/v1/sessions", &json!({"ttl_seconds": 2_592_000}))
        .expect(201, "");
    assert_eq!(ttl_seconds(&create_response.body["session"]), FOURTEEN_DAYS);
    let token = create_response.json_string("/session_token");
    let extension = node
        .authenticate(&json!({"session_token": token, "extend_seconds": 2_592_000}))
        .expect(200, "");
    assert_eq!(ttl_seconds(&extension.body["session"]), FOURTEEN_DAYS);
}

/// Logs in with `inherit_data` and the fallback data `BBBB`, and returns the new session's data.
fn inherited_data(
    node: &HttpNode,
    user_id: &str,
    replaces_token: &str,
    visitor_token: Option<&str>,
) -> Value {
    let session = node.create_session_with(&json!({
        "user_id": user_id, "replaces_token": replaces_token, "visitor_token": visitor_token,
        "inherit_data": true, "data": "BBBB",
    }));
    let credential = json!({"session_token": session.token, "with_data": true});
    node.authenticate(&credential).expect(200, "").body["data"].clone()
}

#[test]
fn login_inherits_data_only_from_the_same_users_current_token() {
    let (node, handle) = start_node("inherited-data");
    let log_in = || node.create_session_with(&json!({"user_id": "heir-1", "data": "AAAA"}));
    let previous = log_in();
    assert_eq!(
        inherited_data(&node, "heir-1", &previous.token, None),
        "AAAA"
    );
    // That login has revoked the session.
    assert_eq!(
        inherited_data(&node, "heir-1", &previous.token, None),
        "BBBB"
    );
    assert_eq!(
        inherited_data(&node, "heir-2", &log_in().token, None),
        "BBBB"
    );

    let previous = log_in();
    let step_up = json!({"add_factor": {"method": "otp"}});
    node.request(
        "PATCH",
        &format!("/v1/sessions/{}", previous.id),
        Some(&step_up),
    )
    .expect(200, "");
    assert_eq!(
        inherited_data(&node, "heir-1", &previous.token, None),
        "BBBB"
    );

    let actor = json!({"session_token": log_in().token, "reason": "support"});
    let impersonation =
        node.create_session_with(&json!({"user_id": "heir-2", "actor": actor, "data": "AAAA"}));
    assert_eq!(
        inherited_data(&node, "heir-2", &impersonation.token, None),
        "BBBB"
    );
    handle.stop().unwrap();
}

#[test]
fn login_ends_both_an_anonymous_session_and_the_previous_login() {
    let (node, handle) = start_node("ends-both");
    let token = "heir-3.k7Qm2xZp9LwR4tYv8BnC";
    for keeps_token in [false, true] {
        node.post(
            "/v1/sessions",
            &json!({"session_token": token, "data": "CCCC"}),
        )
        .expect(201, "");
        let previous = node.create_session_with(&json!({"user_id": "heir-3", "data": "AAAA"}));
        let credential = json!({"session_token": token, "with_data": true});
        if keeps_token {
            let body = json!({"user_id": "heir-3", "session_token": token, "replaces_token": previous.token});
            node.post("/v1/sessions", &body).expect(201, "");
            let response = node.authenticate(&credential).expect(200, "");
            assert_eq!(response.body["session"]["user_id"], "heir-3");
            assert_eq!(response.body["data"], "CCCC");
        } else {
            assert_eq!(
                inherited_data(&node, "heir-3", &previous.token, Some(token)),
                "CCCC"
            );
            node.authenticate(&credential)
                .expect(401, "session_not_found");
        }
        node.authenticate(&json!({"session_token": previous.token}))
            .expect(401, "session_revoked");
    }
    handle.stop().unwrap();
}
