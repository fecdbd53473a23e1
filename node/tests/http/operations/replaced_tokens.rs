//! Replacing a token ends every earlier credential, and a step-up renews only its own level.

use super::{REVOKE, expect_token, log_in, node, path};
use crate::feed::EventStream;
use crate::node::{HttpNode, HttpSession, start_node};
use serde_json::{Value, json};

#[track_caller]
fn assert_replaced(node: HttpNode, session: &HttpSession, response: &Value) {
    for credential in [
        json!({"session_token": session.token}),
        json!({"session_jwt": session.jwt}),
    ] {
        let problem = node.authenticate(&credential);
        assert_eq!(
            problem.expect(401, "session_not_found").body["replaced"],
            true
        );
    }
    let current = node.authenticate(&json!({"session_token": response["session_token"]}));
    let jwt = current.expect(200, "").json_string("/session_jwt");
    let exchanged = node.authenticate(&json!({"session_jwt": jwt}));
    let id = exchanged.expect(200, "").json_string("/session/session_id");
    assert_eq!(id, session.id);
}

#[test]
fn one_entry_revokes_the_others_and_replaces_the_kept_token() {
    let (node, _stopper) = start_node("http-replace-token");
    let [kept, other] = [(); 2].map(|()| log_in(node, "ann", &[]));
    let stranger = log_in(node, "bob", &[]);
    let body = |kept: &HttpSession| json!({"user_id": "ann", "except_session_id": kept.id, "replace_token": true});
    node.post(REVOKE, &body(&stranger))
        .expect(400, "invalid_field");
    expect_token(node, &other, 200, "");

    let mut stream = EventStream::open(node, "", "");
    let [response, retry] = [(); 2].map(|()| {
        let key = [("Idempotency-Key", "a-key-for-a-password-change")];
        let response = node.request_with_headers("POST", REVOKE, &key, Some(&body(&kept)));
        response.expect(200, "").body
    });
    assert_eq!(response["revoked"], 1);
    assert_eq!(response["session_token"], retry["session_token"]);
    assert_replaced(node, &kept, &response);
    expect_token(node, &other, 401, "session_revoked");
    let event = stream.next_named("revocation").data;
    assert_eq!(event["index"], response["index"]);
    let revocations = event["revocations"].as_array().unwrap().iter();
    let scopes = Vec::from_iter(revocations.map(|revocation| &revocation["scope"]));
    assert_eq!(scopes, ["user", "change"]);
}

#[test]
fn device_that_ends_the_others_can_replace_its_token() {
    let node = node();
    let [kept, other] = [(); 2].map(|()| log_in(node, "replace-device", &[]));
    let body = json!({"others": true, "replace_token": true});
    let end_others = || node.request_as(&kept.token, "POST", "/v1/devices/end", Some(&body));
    assert_replaced(node, &kept, &end_others().expect(200, "").body);
    expect_token(node, &other, 401, "session_revoked");
    assert_eq!(end_others().status, 401);
}

#[test]
fn jwt_from_before_a_step_up_can_only_log_out() {
    let node = node();
    let session = log_in(node, "replace-step-up", &[]);
    let step_up = json!({"add_factor": {"method": "otp"}});
    let response = node.request("PATCH", &path(&session), Some(&step_up));
    assert_replaced(node, &session, &response.expect(200, "").body);
    let logout = node.post(REVOKE, &json!({"session_jwt": session.jwt}));
    assert_eq!(logout.expect(200, "").body["revoked"], 1);
}

#[test]
fn new_password_does_not_make_an_old_second_factor_recent() {
    let node = node();
    for (old, new, code) in [
        ("pwd", "otp", ""),
        ("otp", "pwd", "reauthentication_required"),
    ] {
        let factors = json!([{"method": old, "at": "2026-01-01T10:00:00.000Z"}, {"method": new}]);
        let session = node.create_session_with(&json!({"user_id": "levels", "factors": factors}));
        let require = |acr| {
            let body = json!({"session_token": session.token, "required_acr": acr, "max_factor_age_seconds": 300});
            node.authenticate(&body)
        };
        require("aal1").expect(200, "");
        require("aal2").expect(if code.is_empty() { 200 } else { 401 }, code);
    }
}
