//! A request can't overtake an operation that was written after it began.

use super::{CHANGE, REVOKE, log_in, node, path};
use serde_json::{Value, json};
use test_support::http::HttpResponse;

fn post(request: &str, target: &str, body: &Value) -> HttpResponse {
    node().request_with_headers("POST", target, &[("Curfew-Request", request)], Some(body))
}

#[test]
fn login_is_rejected_until_it_claims_to_follow_the_operation() {
    let node = node();
    let clock = curfew_platform::clock::Clock::system();
    let started = clock.boot();
    let revoked = post("admin", REVOKE, &json!({"tag": "overlap:a"})).expect(200, "");
    let login = json!({"user_id": "overlap-ann", "tags": ["overlap:a"]});
    let send = |after: &[(&str, &str)]| {
        let mut headers = vec![
            ("Curfew-Request", "login"),
            ("Idempotency-Key", "a-key-for-a-login-in-flight"),
        ];
        headers.extend(after);
        node.request_with_headers("POST", "/v1/sessions", &headers, Some(&login))
    };
    let rejected = send(&[]).expect(409, "request_superseded");
    let position = rejected.json_string("/superseded_by/position");
    assert_eq!(position, revoked.json_string("/position"));
    let age_ms = rejected.body["superseded_by"]["age_ms"].as_u64().unwrap();
    assert!(age_ms <= clock.boot().ms_since(started) + 1);
    assert_eq!(send(&[("Curfew-After", "soon")]).status, 400);
    send(&[("Curfew-After", &position)]).expect(201, "");

    post("admin", "/v1/sessions", &login).expect(201, "");
    node.post("/v1/sessions", &login).expect(201, "");
    let untagged = json!({"user_id": "overlap-ann"});
    post("login", "/v1/sessions", &untagged).expect(201, "");
    post("a space", "/v1/sessions", &untagged).expect(400, "invalid_request");
}

#[test]
fn update_cannot_undo_a_change_or_switch_into_a_revoked_tag() {
    let node = node();
    let session = log_in(node, "overlap-bob", &[]);
    let update = |body| {
        let headers = [("Curfew-Request", "update")];
        node.request_with_headers("PATCH", &path(&session), &headers, Some(&body))
    };
    (node.post(REVOKE, &json!({"tag": "overlap:b"}))).expect(200, "");
    update(json!({"tags": ["overlap:b"]})).expect(409, "request_superseded");
    update(json!({"tags": ["overlap:c"]})).expect(200, "");
    let demotion = json!({"user_id": "overlap-bob", "claims": {"role": "guest"}});
    node.post(CHANGE, &demotion).expect(200, "");
    update(json!({"claims": {"role": "admin"}})).expect(409, "request_superseded");
    let response = update(json!({"attributes": {"theme": "dark"}})).expect(200, "");
    assert_eq!(response.body["session"]["claims"]["role"], "guest");
}

#[test]
fn login_includes_a_change_once_it_says_when_its_request_began() {
    let change = json!({"tag": "overlap:plan", "claims": {"plan": "free"}});
    node().post(CHANGE, &change).expect(200, "");
    let login =
        json!({"user_id": "overlap-cy", "tags": ["overlap:plan"], "claims": {"plan": "pro"}});
    let rejected = post("login", "/v1/sessions", &login).expect(409, "request_superseded");
    assert_eq!(rejected.body["superseded_by"]["kind"], "change");
    let at_ms = rejected.body["superseded_by"]["at_ms"].as_u64().unwrap();
    let send = |started: &str| {
        let headers = [("Curfew-Request", "login"), ("Curfew-Started", started)];
        node().request_with_headers("POST", "/v1/sessions", &headers, Some(&login))
    };
    send("soon").expect(400, "invalid_request");
    for (started_ms, plan) in [(at_ms, "free"), (at_ms + 1, "pro")] {
        let response = send(&started_ms.to_string()).expect(201, "");
        assert_eq!(response.body["session"]["claims"]["plan"], plan);
    }
}
