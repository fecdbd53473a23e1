//! A call reaches exactly the sessions that it names.

use super::{CHANGE, REVOKE, expect_token, list_ids, log_in, node, path};
use crate::node::start_node;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

#[test]
fn null_or_empty_criterion_fails_instead_of_selecting_more() {
    let (node, _stopper) = start_node("http-null-criteria");
    let session = log_in(node, "ann", &["org"]);
    let criteria = [
        "user_id",
        "tag",
        "provider",
        "application",
        "issued_before",
        "except_session_id",
    ];
    let credentials = ["session_id", "session_token", "session_jwt", "browser_id"];
    for name in criteria.into_iter().chain(credentials) {
        for value in [Value::Null, json!("")] {
            for mut body in [
                json!({"tag": "org"}),
                json!({"user_id": "ann"}),
                json!({"application": "root"}),
            ] {
                body[name] = value.clone();
                node.post(REVOKE, &body).expect(400, "invalid_field");
                body["claims"] = json!({"role": "owner"});
                assert_eq!(node.post(CHANGE, &body).status, 400, "{body}");
            }
        }
        let subject = if name == "tag" {
            "user_id=ann"
        } else {
            "tag=org"
        };
        assert_eq!(
            node.get(&format!("/v1/sessions?{subject}&{name}=")).status,
            400,
            "{name}"
        );
    }
    let error = node
        .post(REVOKE, &json!({"tag": "org", "user_id": null}))
        .text;
    assert!(
        error.contains("user_id") && error.contains("null"),
        "{error}"
    );
    assert_eq!(
        expect_token(node, &session, 200, "")["session"]["claims"]["role"],
        "admin"
    );
}

#[test]
fn change_that_does_not_fit_changes_and_ends_nothing() {
    let node = node();
    let half = "x".repeat(2_100);
    let small = log_in(node, "fit-ann", &["fit"]);
    let large = node.create_session_with(
        &json!({"user_id": "fit-bob", "tags": ["fit"], "claims": {"a": half}}),
    );
    node.post(CHANGE, &json!({"tag": "fit", "claims": {"b": half}}))
        .expect(400, "claims_too_large");
    for session in [&small, &large] {
        assert_eq!(
            expect_token(node, session, 200, "")["session"]["version"],
            1
        );
    }
    let replaced = node.post(
        CHANGE,
        &json!({"tag": "fit", "claims": {"a": null, "b": half}}),
    );
    assert_eq!(replaced.expect(200, "").body["changed"], 2);
}

#[test]
fn added_claim_applies_now_and_equal_claims_change_nothing() {
    let node = node();
    let session = log_in(node, "added-ann", &[]);
    let is_immediate = |body: Value| {
        let response = node
            .request("PATCH", &path(&session), Some(&body))
            .expect(200, "");
        response.body.get("elapsed_ms").is_some()
    };
    assert!(is_immediate(json!({"claims": {"suspended": true}})));
    assert!(!is_immediate(json!({"claims": {"suspended": true}})));
    assert!(!is_immediate(
        json!({"claims": {"theme": "dark"}, "apply": "next_jwt"})
    ));
}

#[test]
fn switch_replaces_the_claims_and_shows_in_the_jwt() {
    let node = node();
    let session = log_in(node, "replace-ann", &["replace:a"]);
    let update = |body: Value| node.request("PATCH", &path(&session), Some(&body));
    let jwt_claims = || -> Value {
        let body = expect_token(node, &session, 200, "");
        let payload = body["session_jwt"]
            .as_str()
            .unwrap()
            .split('.')
            .nth(1)
            .unwrap();
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).unwrap()).unwrap()
    };
    let first = jwt_claims();
    update(json!({"claims": {"may": {"pay": true}}})).expect(200, "");
    assert_eq!(jwt_claims()["curfew_tags"], first["curfew_tags"]);
    for incomplete in [
        json!({"replace_claims": true, "tags": []}),
        json!({"replace_claims": true, "claims": {}}),
    ] {
        update(incomplete).expect(400, "invalid_field");
    }
    let claims = json!({"may": {"read": true}});
    let switched = update(json!({"replace_claims": true, "tags": ["replace:b"], "claims": claims}));
    assert_eq!(switched.expect(200, "").body["session"]["claims"], claims);
    let last = jwt_claims();
    assert!(last["curfew_tags"].is_string() && last["curfew_tags"] != first["curfew_tags"]);
    assert_eq!(last.get("role"), None);
}

#[test]
fn limit_for_a_tag_requires_that_tag() {
    let log_in = |mut body: Value| {
        body["user_id"] = json!("limit-ann");
        body["sessions_per_user_tag"] = json!("limit:a");
        node().post("/v1/sessions", &body)
    };
    log_in(json!({"tags": ["limit:a"]})).expect(201, "");
    let null =
        json!({"user_id": "limit-ann", "sessions_per_user_max": 1, "sessions_per_user_tag": null});
    node()
        .post("/v1/sessions", &null)
        .expect(400, "invalid_field");
    log_in(json!({"tags": ["limit:b"], "sessions_per_user_max": 1})).expect(400, "invalid_field");
    for _ in 0..2 {
        log_in(json!({"tags": ["limit:a"], "sessions_per_user_max": 1})).expect(201, "");
    }
    assert_eq!(list_ids(node(), "tag=limit:a").len(), 1);
}
