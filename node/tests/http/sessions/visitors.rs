//! Anonymous sessions, and logging in from one.

use crate::client::send;
use crate::node::{KEY, node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

#[test]
fn visitor_has_a_session_but_no_jwt() {
    let node = node();
    let started = node
        .post("/v1/sessions", &json!({"attributes": {"lang": "de"}}))
        .expect(201, "");
    assert_eq!(started.body["session"]["user_id"], Value::Null);
    let has_jwt =
        |body: &Value| ["session_jwt", "jwt_expires_at"].map(|name| body.get(name).is_some());
    assert_eq!(has_jwt(&started.body), [false, false]);
    let (id, token) = (
        started.text_of("/session/session_id"),
        started.text_of("/session_token"),
    );
    let by_token = json!({"session_token": token});
    // The second response comes from the cache.
    for _ in 0..2 {
        let good = node.authenticate(&by_token).expect(200, "");
        assert_eq!(good.body["session"], started.body["session"]);
        assert_eq!(has_jwt(&good.body), [false, false]);
    }
    let path = format!("/v1/sessions/{id}");
    assert_eq!(
        node.get(&path).expect(200, "").body["session"]["user_id"],
        Value::Null
    );
    let explained = node.get(&format!("{path}/explain")).expect(200, "");
    assert_eq!(explained.body["user_id"], Value::Null);

    let bearer = format!("Bearer {token}");
    let headers = [("Curfew-Api-Key", KEY), ("Authorization", bearer.as_str())];
    send(node.api, "GET", "/v1/forward-auth", &headers, b"").expect(401, "session_not_found");

    let ended = node
        .post(
            "/v1/sessions/revoke",
            &json!({"session_token": token, "confirm": "everywhere"}),
        )
        .expect(200, "");
    assert_eq!(ended.body["revoked"], 1);
    node.authenticate(&by_token).expect(401, "session_revoked");
}

#[test]
fn login_ends_the_visitor_and_keeps_the_data() {
    let node = node();
    let basket = STANDARD.encode(b"\x00a basket\xff");
    let visitor = || {
        node.post("/v1/sessions", &json!({"data": basket}))
            .expect(201, "")
            .text_of("/session_token")
    };
    let log_in = |visitor: &str, more: Value| {
        let mut body = json!({"user_id": "visitor-2", "visitor_token": visitor});
        body.as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        node.start_with(&body).token
    };
    let data_of = |token: &str| {
        node.authenticate(&json!({"session_token": token, "with_data": true}))
            .expect(200, "")
            .body["data"]
            .clone()
    };
    let old = visitor();
    let user = log_in(&old, json!({}));
    assert_eq!(data_of(&user), basket.as_str());
    node.authenticate(&json!({"session_token": old}))
        .expect(401, "session_not_found");
    let user = log_in(&visitor(), json!({"data": "AA=="}));
    assert_eq!(data_of(&user), "AA==");
    // Another user's session is not anonymous, so it stays active and keeps its data.
    let other = log_in(&user, json!({}));
    assert_eq!(
        (data_of(&user), data_of(&other)),
        (json!("AA=="), Value::Null)
    );

    // An application can keep using the same custom token after login.
    let own = "visitor-2.k7Qm2xZp9LwR4tYv8BnC";
    node.post(
        "/v1/sessions",
        &json!({"session_token": own, "data": basket}),
    )
    .expect(201, "");
    node.post(
        "/v1/sessions",
        &json!({"session_token": own, "user_id": "visitor-2"}),
    )
    .expect(201, "");
    assert_eq!(data_of(own), basket.as_str());
    let listed = node.get("/v1/users/visitor-2/sessions").expect(200, "");
    assert_eq!(listed.body["sessions"].as_array().map(Vec::len), Some(4));
}

#[test]
fn no_change_makes_a_visitor_a_user() {
    let node = node();
    let started = node.post("/v1/sessions", &json!({})).expect(201, "");
    let path = format!("/v1/sessions/{}", started.text_of("/session/session_id"));
    let change = |body: Value| node.ask("PATCH", &path, Some(&body));
    let changed = change(json!({"attributes": {"a": 1}, "claims": {"role": "admin"}}));
    assert_eq!(changed.expect(200, "").body.get("session_jwt"), None);
    change(json!({"add_factor": {"method": "pwd"}})).expect(400, "invalid_field");
    change(json!({"user_id": "ann"})).expect(400, "unknown_field");
    let token = started.text_of("/session_token");
    let good = node
        .authenticate(&json!({"session_token": token, "required_acr": "aal1"}))
        .expect(200, "");
    assert_eq!(good.body.get("session_jwt"), None);
}

#[test]
fn visitor_lives_no_longer_than_the_policy_allows() {
    const FOURTEEN_DAYS: u64 = 14 * 86_400;
    let node = node();
    let ends_after = |session: &Value| {
        let at = |name: &str| {
            let text = session[name].as_str().expect("a time");
            curfew_model::domain::Timestamp::from_rfc3339(text).expect("a time")
        };
        at("expires_at").ms_since(at("last_seen_at")) / 1_000
    };
    let started = node
        .post("/v1/sessions", &json!({"ttl_seconds": 2_592_000}))
        .expect(201, "");
    assert_eq!(ends_after(&started.body["session"]), FOURTEEN_DAYS);
    let token = started.text_of("/session_token");
    let extended = node
        .authenticate(&json!({"session_token": token, "extend_seconds": 2_592_000}))
        .expect(200, "");
    assert_eq!(ends_after(&extended.body["session"]), FOURTEEN_DAYS);
}
