//! A revocation has a real, unambiguous target, and the audit log says whose session it ended.

use crate::node::{HttpNode, ROOT_KEY, start_node};
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

fn add_application(node: HttpNode, body: &Value) -> String {
    let response = node.post("/admin/v1/applications", body);
    response.expect(201, "").json_string("/key")
}

fn log_in(node: HttpNode, key: &str) -> Value {
    let response = node.request_as(key, "POST", "/v1/sessions", Some(&json!({"user_id": "7"})));
    response.expect(201, "").body
}

fn revoke(node: HttpNode, key: &str, body: &Value) -> HttpResponse {
    node.request_as(key, "POST", "/v1/sessions/revoke", Some(body))
}

#[test]
fn misspelled_application_is_an_error() {
    let (node, _stopper) = start_node("targets-application");
    let [shop, _] = ["shop", "forum"].map(|name| add_application(node, &json!({"name": name})));
    for body in [
        json!({"application": "shpo"}),
        json!({"application": "shpo", "dry_run": true}),
        json!({"application": "shpo", "user_id": "7"}),
    ] {
        let response = revoke(node, ROOT_KEY, &body).expect(400, "invalid_field");
        assert!(response.detail().contains("forum, shop"), "{response:?}");
    }
    let foreign = json!({"application": "forum", "user_id": "7"});
    let response = revoke(node, &shop, &foreign).expect(400, "invalid_field");
    assert!(
        response.detail().contains("known ones are shop."),
        "{response:?}"
    );
    revoke(node, ROOT_KEY, &json!({"application": "forum"})).expect(200, "");
}

#[test]
fn application_of_a_revoked_key_is_known_by_its_sessions() {
    let (node, _stopper) = start_node("targets-leak");
    let leaked = node.create_api_key("billing", &["sessions:write"]);
    log_in(node, &leaked.key);
    node.request("DELETE", &format!("/admin/v1/api-keys/{}", leaked.id), None)
        .expect(200, "");
    for revoked in [1, 0] {
        let response = revoke(node, ROOT_KEY, &json!({"application": "billing"}));
        assert_eq!(response.expect(200, "").body["revoked"], revoked);
    }
    let replacement =
        json!({"name": "billing-2", "application": "billing", "scopes": ["sessions:write"]});
    node.post("/admin/v1/api-keys", &replacement)
        .expect(201, "");
}

#[test]
fn operator_must_choose_among_unrelated_applications() {
    let (node, _stopper) = start_node("targets-user");
    let support = node.create_api_key("support", &["sessions:revoke"]).key;
    let backend = node
        .create_api_key("backend", &["sessions:write", "sessions:revoke"])
        .key;
    let [shop, forum] = ["shop", "forum"].map(|name| add_application(node, &json!({"name": name})));
    let app = add_application(node, &json!({"name": "app", "shares_users_with": "shop"}));
    let scopes = ["sessions:write", "sessions:revoke"];
    let tool = json!({"name": "tool", "scopes": scopes, "all_applications": true});
    let tool = node.post("/admin/v1/api-keys", &tool).json_string("/key");
    let revoked = |key: &str, body: Value| {
        revoke(node, key, &body).expect(200, "").body["applications"].take()
    };

    log_in(node, &shop);
    log_in(node, &app);
    assert_eq!(
        revoked(&support, json!({"user_id": "7"})),
        json!({"app": 1, "shop": 1})
    );

    let kept = log_in(node, &shop)["session"]["session_id"].take();
    for key in [&shop, &forum, &backend, &tool] {
        log_in(node, key);
    }
    for key in [ROOT_KEY, &support, &tool] {
        for body in [
            json!({"user_id": "7"}),
            json!({"user_id": "7", "dry_run": true}),
            json!({"user_id": "7", "except_session_id": kept}),
            json!({"user_id": "7", "confirm": "everywhere"}),
        ] {
            let response = revoke(node, key, &body).expect(409, "user_ambiguous");
            assert!(
                response.detail().contains("backend, forum, shop"),
                "{response:?}"
            );
        }
    }
    assert_eq!(
        revoked(&backend, json!({"user_id": "7"})),
        json!({"backend": 1, "tool": 1})
    );
    // A repeated logout still means the same person.
    assert_eq!(revoked(&backend, json!({"user_id": "7"})), json!({}));
    assert_eq!(
        revoked(&forum, json!({"user_id": "7"})),
        json!({"forum": 1})
    );
    log_in(node, &forum);
    let all = json!({"user_id": "7", "all_applications": true});
    assert_eq!(revoked(&app, all.clone()), json!({"shop": 2}));
    log_in(node, &shop);
    assert_eq!(revoked(&support, all), json!({"forum": 1, "shop": 1}));

    for body in [
        json!({"application": "shop", "all_applications": true}),
        json!({"user_id": "7", "application": "shop", "all_applications": true}),
    ] {
        revoke(node, ROOT_KEY, &body).expect(400, "invalid_field");
    }
}

#[test]
fn audit_log_records_the_user_of_a_single_session() {
    let (node, _stopper) = start_node("targets-audit");
    let logins = [(); 4].map(|()| log_in(node, ROOT_KEY));
    let id = |login: &Value| login["session"]["session_id"].as_str().unwrap().to_owned();
    revoke(node, ROOT_KEY, &json!({"session_id": id(&logins[0])})).expect(200, "");
    revoke(
        node,
        ROOT_KEY,
        &json!({"session_token": logins[1]["session_token"]}),
    )
    .expect(200, "");
    node.request("DELETE", &format!("/v1/sessions/{}", id(&logins[2])), None)
        .expect(200, "");
    let token = logins[3]["session_token"].as_str().unwrap();
    let device = json!({"session_id": id(&logins[3])});
    node.request_as(token, "POST", "/v1/devices/end", Some(&device))
        .expect(200, "");
    wait_until("each revocation is audited with its user", || {
        let log = node.get("/admin/v1/audit").body.to_string();
        let is_listed = |login| log.contains(&format!("session_id {} user_id 7\"", id(login)));
        logins.iter().all(is_listed).then_some(()).ok_or(log)
    });
}

#[test]
fn callers_reason_is_only_text() {
    let (node, _stopper) = start_node("targets-reason");
    let reason = "new login in the same browser";
    let token = json!({"session_token": log_in(node, ROOT_KEY)["session_token"]});
    let mut body = token.clone();
    body["reason"] = reason.into();
    revoke(node, ROOT_KEY, &body).expect(200, "");
    let rejection = node.authenticate(&token).expect(401, "session_revoked");
    assert_eq!(rejection.body["replaced"], false, "{rejection:?}");
    let ended = node.get("/v1/users/7/sessions?status=all");
    assert_eq!(ended.json_string("/sessions/0/revoked/reason"), reason);
}
