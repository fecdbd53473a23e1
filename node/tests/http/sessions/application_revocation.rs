//! Revoking all sessions of an application through the HTTP API.

use super::immediate_changes::{start_verifier, verify_when_fresh};
use crate::node::start_with_default_timers;
use serde_json::json;

#[test]
fn every_consumer_learns_of_a_revoked_application() {
    let (node, _stopper) = start_with_default_timers("http-revoke-application");
    let verifier = start_verifier(node);
    let sessions =
        ["ada", "bob", "eve"].map(|user| node.create_session_with(&json!({"user_id": user})));
    assert!(verify_when_fresh(&verifier, &sessions[0].jwt).is_ok());
    let revoke = json!({"application": "root", "confirm": "everywhere"});
    assert_eq!(
        node.post("/v1/sessions/revoke", &revoke)
            .expect(200, "")
            .body["revoked"],
        3
    );
    for session in &sessions {
        let verdict = verify_when_fresh(&verifier, &session.jwt);
        assert_eq!(verdict.unwrap_err().code(), "session_revoked");
        node.authenticate(&json!({"session_token": session.token}))
            .expect(401, "session_revoked");
    }
    let later = node.create_session_with(&json!({"user_id": "ada"}));
    assert!(verify_when_fresh(&verifier, &later.jwt).is_ok());

    let export = format!("/v1/revocations/export?after={}", sessions[2].position);
    for path in ["/v1/revocations", &export] {
        let body = node.get(path).expect(200, "").body;
        let revocations = body["revocations"].as_array().unwrap();
        assert_eq!(
            Vec::from_iter(revocations.iter().map(|found| &found["scope"])),
            ["application"]
        );
    }
}
