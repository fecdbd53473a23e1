//! G6: withdrawing a signing key invalidates only the JWTs that it signed.
//!
//! 1. Sessions get JWTs signed by the first key. After a forced rotation, more sessions get JWTs
//!    signed by the second key.
//! 2. One follower is partitioned, and the second key is withdrawn through the other. The feed
//!    reports the withdrawal in a single entry.
//! 3. Both connected nodes reject JWTs from the second key and accept those from the first. All
//!    session tokens remain valid and get JWTs from a third key. A verifier that fetches keys on
//!    the feed's `keys` event has that key.
//! 4. The partitioned node cannot know about the withdrawal. It serves its JWKS with `max-age=0` to
//!    prevent caching.
//! 5. The leader is killed and restarted, the partition heals, and all three nodes agree.
//!    Withdrawing the key again has no effect.

use cluster_tests::client::{
    ReadLevel, ReadOutcome, RecordingClient, StartedSession, WriteOutcome,
};
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::verifier::{JwksVerifier, jwt_key_id};
use serde_json::{Value, json};

#[test]
fn withdrawing_a_key_invalidates_only_its_jwts() {
    let cluster = TestCluster::launch("withdrawal", 3);
    let client = cluster.client("test");
    let old_sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "ada"))
        .collect();
    let rotated = client
        .admin_write(
            2,
            "POST",
            "/admin/v1/keys/rotate",
            Some(&json!({"force": true})),
        )
        .expect_applied("a rotation");
    (1..=3).for_each(|node| {
        cluster.wait_applied(node, rotated.index().expect("a write has a position"))
    });
    let withdrawn_sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "eve"))
        .collect();
    let first_key = jwt_key_id(&old_sessions[0].jwt);
    let second_key = jwt_key_id(&withdrawn_sessions[0].jwt);
    assert!(
        first_key != second_key
            && withdrawn_sessions
                .iter()
                .all(|session| jwt_key_id(&session.jwt) == second_key)
    );

    let leader = cluster.wait_leader();
    let followers: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    let connected = followers[0];
    let isolated = followers[1];
    let subscriber = cluster.subscribe(connected, None, "");
    subscriber.wait("hello", |received| {
        received
            .iter()
            .any(|event| event.event == "hello")
            .then_some(())
    });
    cluster.isolate(isolated);
    cluster.wait_fresh(&[leader, connected]);
    let path = format!("/admin/v1/keys/{second_key}/withdraw");
    let response = client
        .admin_write(connected, "POST", &path, Some(&json!({"reason": "leaked"})))
        .expect_applied("a withdrawal");
    let index = response.index().expect("a write has a position");
    subscriber.wait(
        "a keys event followed by the key's revocation",
        |received| {
            let offset = received
                .iter()
                .position(|event| event.event == "revocation" && event.index() == Some(index))?;
            let body = received[offset].json();
            assert_eq!(
                (
                    &body["revocations"][0]["scope"],
                    &body["revocations"][0]["kid"]
                ),
                (&json!("key"), &json!(second_key))
            );
            assert_eq!(body["revocations"][0]["reason"], "leaked");
            received[..offset]
                .iter()
                .any(|event| event.event == "keys")
                .then_some(())
        },
    );

    // A verifier that fetches the JWKS right after the event gets the new keys.
    let verifier = JwksVerifier::from_jwks(
        &client
            .request(connected, "GET", "/.well-known/jwks.json", None)
            .expect("keys")
            .body,
    );
    assert!(
        !verifier.key_ids().contains(&&*second_key) && verifier.key_ids().contains(&&*first_key)
    );
    cluster.wait_applied(leader, index);
    for node in [leader, connected] {
        assert_withdrawal_applied(&client, node, &old_sessions, &withdrawn_sessions, &verifier);
    }

    wait_until("the isolated node is stale", || {
        match client.clone().without_retries().authenticate_jwt(
            isolated,
            &withdrawn_sessions[0],
            ReadLevel::Local,
        ) {
            ReadOutcome::Unavailable(code) if code == "node_stale" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let stale = client
        .request(isolated, "GET", "/.well-known/jwks.json", None)
        .expect("a stale node still serves its JWKS");
    assert_eq!(
        (stale.header("curfew-stale"), stale.header("cache-control")),
        (Some("true"), Some("public, max-age=0"))
    );
    assert!(
        JwksVerifier::from_jwks(&stale.body)
            .key_ids()
            .contains(&&*second_key),
        "the isolated node still lists the withdrawn key"
    );

    cluster.kill(leader);
    cluster.heal();
    cluster.wait_fresh(&followers);
    cluster.start(leader);
    cluster.wait_all_fresh();
    for node in 1..=3 {
        cluster.wait_applied(node, index);
        assert_withdrawal_applied(&client, node, &old_sessions, &withdrawn_sessions, &verifier);
        let fresh = client
            .request(node, "GET", "/.well-known/jwks.json", None)
            .expect("keys");
        assert_eq!(
            (fresh.header("curfew-stale"), fresh.header("cache-control")),
            (None, Some("public, max-age=300"))
        );
    }
    let before = keyring_generation(&client, leader);
    match client.admin_write(leader, "POST", &path, Some(&json!({}))) {
        WriteOutcome::Applied(response) => assert_eq!(response.body["generation"], before),
        other => panic!("a second withdrawal: {other:?}"),
    }
    conditions::check_final_state(&cluster);
}

fn keyring_generation(client: &RecordingClient, node: u64) -> Value {
    client
        .admin_request(node, "GET", "/admin/v1/keys", None)
        .expect("keys")
        .body["generation"]
        .clone()
}

#[track_caller]
fn assert_withdrawal_applied(
    client: &RecordingClient,
    node: u64,
    old_sessions: &[StartedSession],
    withdrawn_sessions: &[StartedSession],
    verifier: &JwksVerifier,
) {
    for level in [ReadLevel::Local, ReadLevel::Strict] {
        for session in withdrawn_sessions {
            let response = client.request(
                node,
                "POST",
                "/v1/sessions/authenticate",
                Some(&json!({"session_jwt": session.jwt, "consistency": level.as_str()})),
            );
            let response = response.expect("a response");
            assert_eq!(
                (response.status, response.code()),
                (401, "token_invalid".to_owned()),
                "node {node}, a JWT under the withdrawn key"
            );
            assert_active(client.authenticate(node, session, level), node, verifier);
        }
        for session in old_sessions {
            assert_active(
                client.authenticate_jwt(node, session, level),
                node,
                verifier,
            );
        }
    }
}

/// Checks that the session is active, and that the verifier accepts its JWT.
#[track_caller]
fn assert_active(outcome: ReadOutcome, node: u64, verifier: &JwksVerifier) {
    let ReadOutcome::Active(body) = outcome else {
        panic!("node {node}: {outcome:?}")
    };
    verifier
        .verify_signature(body["session_jwt"].as_str().expect("a JWT"))
        .expect("a fresh JWT is valid");
}
