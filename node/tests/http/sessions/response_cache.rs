//! The node may reuse a cached `authenticate` response only if nothing has changed.

use crate::node::{HttpNode, node, start_node};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_crypto::tokens::SessionToken;
use serde_json::{Value, json};
use test_support::http::HttpResponse;

/// Authenticates three times and asserts that the responses are identical.
fn authenticate_repeatedly(node: HttpNode, credential: &Value) -> HttpResponse {
    let responses = [0; 3].map(|_| node.authenticate(credential).expect(200, ""));
    assert!(
        responses
            .iter()
            .all(|response| response.body == responses[0].body),
        "{responses:?}"
    );
    let [response, ..] = responses;
    response
}

#[test]
fn session_changes_invalidate_the_cached_response() {
    let node = node();
    for field in ["session_token", "session_jwt"] {
        let session = node.create_session("again-1");
        let credential =
            json!({ field: if field == "session_jwt" { &session.jwt } else { &session.token } });
        assert_eq!(
            authenticate_repeatedly(node, &credential).json_string("/session_jwt"),
            session.jwt
        );

        let patch = json!({"claims": {"team": field}});
        node.request(
            "PATCH",
            &format!("/v1/sessions/{}", session.id),
            Some(&patch),
        )
        .expect(200, "");
        let response = authenticate_repeatedly(node, &credential);
        assert_eq!(response.body["session"]["claims"], patch["claims"]);
        assert_ne!(response.json_string("/session_jwt"), session.jwt);

        let key_response =
            node.request("POST", "/admin/v1/api-keys", Some(&json!({"name": format!("again-{field}"), "scopes": ["sessions:read"], "own_sessions": true})));
        let other_app_key = key_response.expect(201, "").json_string("/key");
        node.request_as(
            &other_app_key,
            "POST",
            "/v1/sessions/authenticate",
            Some(&credential),
        )
        .expect(401, "session_not_found");

        // Revoking a user doesn't immediately modify the session's record.
        node.post("/v1/sessions/revoke", &json!({"user_id": "again-1"}))
            .expect(200, "");
        node.authenticate(&credential)
            .expect(401, "session_revoked");
    }
}

#[test]
fn policy_changes_invalidate_the_cached_response() {
    let (node, stopper) = start_node("http-again");
    let session = node.create_session("again-2");
    let credential = json!({"session_token": session.token});
    assert_eq!(
        authenticate_repeatedly(node, &credential).json_string("/session_jwt"),
        session.jwt
    );
    let jwt_after_change = |policy: &Value| {
        node.request("PATCH", "/admin/v1/policy", Some(policy))
            .expect(200, "");
        authenticate_repeatedly(node, &credential).json_string("/session_jwt")
    };
    let jwts = [
        session.jwt.clone(),
        jwt_after_change(&json!({"jwt_ttl_seconds": 120})),
        jwt_after_change(&json!({"jwt_typ": "JWT"})),
    ];
    for (index, jwt) in jwts.iter().enumerate() {
        assert!(
            !jwts[..index].contains(jwt),
            "the JWT after change {index} was reused"
        );
    }
    stopper.stop().expect("the node stops");
}

#[test]
fn hash_of_a_cached_token_is_not_a_credential() {
    let node = node();
    let session = node.create_session("again-3");
    authenticate_repeatedly(node, &json!({"session_token": session.token}));
    let hash = URL_SAFE_NO_PAD.encode(SessionToken::parse(&session.token).unwrap().hash().0);
    node.authenticate(&json!({"session_jwt": hash}))
        .expect(401, "token_invalid");
    node.authenticate(&json!({"session_token": hash}))
        .expect(401, "session_not_found");
}

#[test]
fn extension_that_overlaps_a_step_up_does_not_gain_the_factor() {
    let node = node();
    for _ in 0..20 {
        let session = node.create_session("again-4");
        let extension = json!({"session_token": session.token, "extend_seconds": 3600});
        std::thread::scope(|scope| {
            let step_up = scope.spawn(|| {
                let path = format!("/v1/sessions/{}", session.id);
                let patch = json!({"add_factor": {"method": "otp"}});
                node.request("PATCH", &path, Some(&patch)).expect(200, "");
            });
            while !step_up.is_finished() {
                let response = node.authenticate(&extension);
                let factors = response.body["session"]["factors"].to_string();
                assert!(!factors.contains("otp"), "{response:?}");
            }
        });
        node.authenticate(&extension)
            .expect(401, "session_not_found");
    }
}
