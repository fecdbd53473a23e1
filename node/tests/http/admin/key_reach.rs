//! A new API key reaches only what its creator named, through every route that creates one.

use crate::node::{HttpNode, start_node};
use serde_json::{Value, json};
use test_support::http::HttpResponse;

const READ_WRITE: [&str; 2] = ["sessions:read", "sessions:write"];

/// Sends the same key through `POST`, `PUT`, and a declaration, each under a different name.
fn create_everywhere(node: HttpNode, stem: &str, fields: &Value) -> [HttpResponse; 3] {
    let with = |field: &str, value: String| {
        let mut fields = fields.clone();
        fields[field] = value.into();
        fields
    };
    let declared = with("key", format!("{stem:x<40}"));
    [
        node.post("/admin/v1/api-keys", &with("name", format!("{stem}-post"))),
        node.request(
            "PUT",
            &format!("/admin/v1/api-keys/{stem}-put"),
            Some(fields),
        ),
        node.post(
            "/admin/v1/apply",
            &json!({"api_keys": {format!("{stem}-apply"): declared}}),
        ),
    ]
}

fn add_application(node: HttpNode, name: &str) -> String {
    let response = node.post("/admin/v1/applications", &json!({"name": name}));
    response.expect(201, "").json_string("/key")
}

fn key_count(node: HttpNode) -> usize {
    let keys = node.get("/admin/v1/api-keys").expect(200, "").body;
    keys["api_keys"].as_array().unwrap().len()
}

#[test]
fn unknown_application_is_an_error_that_lists_the_known_ones() {
    let (node, _stopper) = start_node("key-reach-unknown");
    let typo = json!({"application": "shpo", "scopes": READ_WRITE});
    for response in create_everywhere(node, "early", &typo) {
        let response = response.expect(404, "application_not_found");
        assert!(response.detail().contains("no applications yet"));
    }
    add_application(node, "shop");
    add_application(node, "forum");
    for fields in [
        typo,
        json!({"application": "shpo", "scopes": ["revocations:read"]}),
        json!({"application": "shpo", "scopes": READ_WRITE, "own_sessions": true}),
        json!({"application": "shpo", "scopes": READ_WRITE, "all_applications": true}),
    ] {
        for response in create_everywhere(node, "typo", &fields) {
            let response = response.expect(404, "application_not_found");
            assert!(response.detail().contains("forum, shop"), "{response:?}");
        }
    }
    assert_eq!(key_count(node), 2);
}

#[test]
fn oauth_client_may_name_the_default_audience() {
    let (node, _stopper) = start_node("key-reach-oauth");
    let fields = json!({"application": "curfew", "scopes": ["sessions:read"]});
    for response in create_everywhere(node, "proxy", &fields) {
        assert!(response.status < 300, "{response:?}");
    }
    add_application(node, "shop");
    for response in create_everywhere(node, "late", &fields) {
        let response = response.expect(400, "invalid_field");
        assert!(response.detail().contains("--all-applications"));
    }
}

#[test]
fn declaration_cannot_deny_the_reach_that_a_key_keeps() {
    let (node, _stopper) = start_node("key-reach-denied");
    add_application(node, "shop");
    let declare = |all_applications: Value| {
        let key = json!({"key": "k".repeat(40), "scopes": READ_WRITE, "all_applications": all_applications});
        node.post("/admin/v1/apply", &json!({"api_keys": {"support": key}}))
    };
    declare(json!(true)).expect(200, "");
    for unchanged in [json!(true), Value::Null] {
        assert_eq!(
            declare(unchanged).expect(200, "").body["changes"],
            json!({})
        );
    }
    declare(json!(false)).expect(400, "invalid_field");
}

#[test]
fn key_for_all_applications_must_ask_once_there_is_an_application() {
    let (node, _stopper) = start_node("key-reach-all");
    let create_all = |stem, fields: &Value| {
        for response in create_everywhere(node, stem, fields) {
            assert!(response.status < 300, "{response:?}");
        }
    };
    let unnamed = json!({"scopes": READ_WRITE});
    create_all("first", &unnamed);
    add_application(node, "shop");
    for fields in [
        &unnamed,
        &json!({"scopes": ["sessions:revoke"], "own_sessions": false}),
        &json!({"scopes": ["sessions:read", "admin:read"]}),
        &json!({"scopes": READ_WRITE, "application": "first-post"}),
        &json!({"scopes": READ_WRITE, "application": "shop", "all_applications": true}),
    ] {
        for response in create_everywhere(node, "denied", fields) {
            let response = response.expect(400, "invalid_field");
            assert!(response.detail().contains("all_applications"), "{fields}");
        }
    }
    create_all(
        "asked",
        &json!({"scopes": READ_WRITE, "all_applications": true}),
    );
    create_all(
        "named",
        &json!({"scopes": READ_WRITE, "application": "shop"}),
    );
    create_all("metrics", &json!({"scopes": ["admin:read"]}));

    // An existing key keeps what it has, but gains nothing without asking.
    let put = |name: &str, fields: Value| {
        node.request("PUT", &format!("/admin/v1/api-keys/{name}"), Some(&fields))
    };
    assert_eq!(
        put("first-put", unnamed.clone()).expect(200, "").body["changes"],
        json!({})
    );
    put("first-put", json!({"scopes": ["sessions:read"]})).expect(200, "");
    put("first-put", unnamed.clone()).expect(400, "invalid_field");
    put("metrics-put", unnamed).expect(400, "invalid_field");

    let export = node.get("/admin/v1/apply").expect(200, "").body;
    assert_eq!(export["api_keys"]["asked-post"]["all_applications"], true);
    assert_eq!(
        node.post("/admin/v1/apply", &export).expect(200, "").body["changes"],
        json!({})
    );
}

#[test]
fn key_for_its_own_sessions_cannot_log_in_to_another_application() {
    let (node, _stopper) = start_node("key-reach-audience");
    let own = json!({"name": "video", "scopes": READ_WRITE, "own_sessions": true});
    let key = node
        .post("/admin/v1/api-keys", &own)
        .expect(201, "")
        .json_string("/key");
    add_application(node, "shop");
    let log_in = |audience: &str| {
        let login = json!({"user_id": "1", "audience": ["player", audience]});
        node.request_as(&key, "POST", "/v1/sessions", Some(&login))
    };
    log_in("shop").expect(400, "invalid_field");
    log_in("video").expect(201, "");
    let widened = json!({"scopes": READ_WRITE, "own_sessions": false});
    node.request("PUT", "/admin/v1/api-keys/video", Some(&widened))
        .expect(400, "invalid_field");
}
