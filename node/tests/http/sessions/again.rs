//! The node may reuse a cached `authenticate` response only if nothing has changed.

use crate::node::{HttpNode, node, start_in};
use serde_json::{Value, json};
use test_support::http::HttpResponse;

/// Authenticates three times and asserts that the responses are identical.
fn repeated(node: HttpNode, credential: &Value) -> HttpResponse {
    let replies = [0; 3].map(|_| node.authenticate(credential).expect(200, ""));
    assert!(
        replies.iter().all(|reply| reply.body == replies[0].body),
        "{replies:?}"
    );
    let [reply, ..] = replies;
    reply
}

#[test]
fn repeated_response_follows_every_change_of_the_session() {
    let node = node();
    for by in ["session_token", "session_jwt"] {
        let session = node.start("again-1");
        let credential =
            json!({ by: if by == "session_jwt" { &session.jwt } else { &session.token } });
        assert_eq!(
            repeated(node, &credential).text_of("/session_jwt"),
            session.jwt
        );

        let patch = json!({"claims": {"team": by}});
        node.ask(
            "PATCH",
            &format!("/v1/sessions/{}", session.id),
            Some(&patch),
        )
        .expect(200, "");
        let changed = repeated(node, &credential);
        assert_eq!(changed.body["session"]["claims"], patch["claims"]);
        assert_ne!(changed.text_of("/session_jwt"), session.jwt);

        let own =
            node.ask("POST", "/admin/v1/api-keys", Some(&json!({"name": format!("again-{by}"), "scopes": ["sessions:read"], "own_sessions": true})));
        let other = own.expect(201, "").text_of("/key");
        node.ask_as(
            &other,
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
fn repeated_response_follows_policy_and_keys() {
    let (node, stopper) = start_in("http-again");
    let session = node.start("again-2");
    let credential = json!({"session_token": session.token});
    assert_eq!(
        repeated(node, &credential).text_of("/session_jwt"),
        session.jwt
    );
    let set = |policy: &Value| {
        node.ask("PATCH", "/admin/v1/policy", Some(policy))
            .expect(200, "");
        repeated(node, &credential).text_of("/session_jwt")
    };
    let jwts = [
        session.jwt.clone(),
        set(&json!({"jwt_ttl_seconds": 120})),
        set(&json!({"jwt_typ": "JWT"})),
    ];
    for (at, jwt) in jwts.iter().enumerate() {
        assert!(
            !jwts[..at].contains(jwt),
            "the JWT after change {at} is an earlier one"
        );
    }
    stopper.stop().expect("the node stops");
}
