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
use cluster_tests::facts::{self, wait_until};
use cluster_tests::verifier::{JwksVerifier, kid_of};
use serde_json::{Value, json};

#[test]
fn withdrawal_refuses_the_jwts_of_one_key() {
    let cluster = TestCluster::formed("withdrawal", 3);
    let client = cluster.client("test");
    let old: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "ada"))
        .collect();
    let rotated = client
        .admin(
            2,
            "POST",
            "/admin/v1/keys/rotate",
            Some(&json!({"force": true})),
        )
        .done("a rotation");
    (1..=3)
        .for_each(|node| cluster.applied(node, rotated.index().expect("a write has a position")));
    let withdrawn: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "eve"))
        .collect();
    let (first, second) = (kid_of(&old[0].jwt), kid_of(&withdrawn[0].jwt));
    assert!(first != second && withdrawn.iter().all(|it| kid_of(&it.jwt) == second));

    let leader = cluster.wait_leader();
    let followers: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    let (asked, lonely) = (followers[0], followers[1]);
    let subscriber = cluster.follow(asked, None, "");
    subscriber.wait("hello", |received| {
        received.iter().any(|it| it.event == "hello").then_some(())
    });
    cluster.cut_off(lonely);
    cluster.fresh(&[leader, asked]);
    let path = format!("/admin/v1/keys/{second}/withdraw");
    let done = client
        .admin(asked, "POST", &path, Some(&json!({"reason": "leaked"})))
        .done("a withdrawal");
    let index = done.index().expect("a write has a position");
    subscriber.wait(
        "that the keys changed, and the revocation of the key",
        |received| {
            let at = received
                .iter()
                .position(|it| it.event == "revocation" && it.index() == Some(index))?;
            let body = received[at].json();
            assert_eq!(
                (
                    &body["revocations"][0]["scope"],
                    &body["revocations"][0]["kid"]
                ),
                (&json!("key"), &json!(second))
            );
            assert_eq!(body["revocations"][0]["reason"], "leaked");
            received[..at]
                .iter()
                .any(|it| it.event == "keys")
                .then_some(())
        },
    );

    // A verifier that fetches the JWKS right after the event gets the new keys.
    let verifier = JwksVerifier::from_jwks(
        &client
            .ask(asked, "GET", "/.well-known/jwks.json", None)
            .expect("keys")
            .body,
    );
    assert!(!verifier.kids().contains(&&*second) && verifier.kids().contains(&&*first));
    cluster.applied(leader, index);
    for node in [leader, asked] {
        agree(&client, node, &old, &withdrawn, &verifier);
    }

    wait_until("the lonely node is stale", || {
        match client.clone().without_retries().authenticate_jwt(
            lonely,
            &withdrawn[0],
            ReadLevel::Local,
        ) {
            ReadOutcome::NotNow(code) if code == "node_stale" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let stale = client
        .ask(lonely, "GET", "/.well-known/jwks.json", None)
        .expect("a node answers, fresh or not");
    assert_eq!(
        (stale.header("curfew-stale"), stale.header("cache-control")),
        (Some("true"), Some("public, max-age=0"))
    );
    assert!(
        JwksVerifier::from_jwks(&stale.body)
            .kids()
            .contains(&&*second),
        "it cannot know"
    );

    cluster.kill(leader);
    cluster.heal();
    cluster.fresh(&followers);
    cluster.start(leader);
    cluster.all_fresh();
    for node in 1..=3 {
        cluster.applied(node, index);
        agree(&client, node, &old, &withdrawn, &verifier);
        let fresh = client
            .ask(node, "GET", "/.well-known/jwks.json", None)
            .expect("keys");
        assert_eq!(
            (fresh.header("curfew-stale"), fresh.header("cache-control")),
            (None, Some("public, max-age=300"))
        );
    }
    let before = generation(&client, leader);
    match client.admin(leader, "POST", &path, Some(&json!({}))) {
        WriteOutcome::Done(again) => assert_eq!(again.body["generation"], before),
        other => panic!("a second withdrawal: {other:?}"),
    }
    facts::check_final_state(&cluster);
}

fn generation(client: &RecordingClient, node: u64) -> Value {
    client
        .ask_admin(node, "GET", "/admin/v1/keys", None)
        .expect("keys")
        .body["generation"]
        .clone()
}

#[track_caller]
fn agree(
    client: &RecordingClient,
    node: u64,
    old: &[StartedSession],
    withdrawn: &[StartedSession],
    verifier: &JwksVerifier,
) {
    for level in [ReadLevel::Local, ReadLevel::Strict] {
        for session in withdrawn {
            let refused = client.ask(
                node,
                "POST",
                "/v1/sessions/authenticate",
                Some(&json!({"session_jwt": session.jwt, "consistency": level.word()})),
            );
            let refused = refused.expect("an answer");
            assert_eq!(
                (refused.status, refused.code()),
                (401, "token_invalid".to_owned()),
                "node {node}, a JWT under the withdrawn key"
            );
            active(client.authenticate(node, session, level), node, verifier);
        }
        for session in old {
            active(
                client.authenticate_jwt(node, session, level),
                node,
                verifier,
            );
        }
    }
}

/// Checks that the session is active, and that the verifier accepts its JWT.
#[track_caller]
fn active(seen: ReadOutcome, node: u64, verifier: &JwksVerifier) {
    let ReadOutcome::Active(body) = seen else {
        panic!("node {node}: {seen:?}")
    };
    verifier
        .check(body["session_jwt"].as_str().expect("a JWT"))
        .expect("a fresh JWT is good");
}
