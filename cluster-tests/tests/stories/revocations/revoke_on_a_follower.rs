//! G2, G3: a revocation through a follower holds everywhere.
//!
//! 1. A user has sessions in a cluster of three nodes. One session is revoked through a follower.
//!    With `strict`, every node refuses it at once. With `local`, every node refuses requests that
//!    start later than `max_staleness` after the acknowledgement.
//! 2. Every node refuses the session's JWT too. A second revocation ends nothing, and its response
//!    says so.
//! 3. All of the user's sessions but one are revoked through the other follower. Every node refuses
//!    them, and accepts the remaining one.

use cluster_tests::client::{ReadLevel, StartedSession};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, MAX_STALENESS_MS, wait_until};
use std::time::Duration;

#[test]
fn revoke_on_a_follower_is_refused_everywhere() {
    let cluster = TestCluster::formed("revoke_on_a_follower", 3);
    let client = cluster.client("story");
    let leader = cluster.wait_leader();
    let followers: Vec<u64> = (1..=3).filter(|it| *it != leader).collect();
    let sessions: Vec<StartedSession> = (0..4)
        .map(|at| client.start_surely(1 + at % 3, "ada"))
        .collect();
    for session in &sessions {
        (1..=3).for_each(|node| {
            assert!(
                client
                    .authenticate(node, session, ReadLevel::Local)
                    .is_active()
            )
        });
    }

    let revoked = client
        .revoke(followers[0], &sessions[0])
        .done("a revocation through a follower");
    assert_eq!(revoked.count, 1);
    refused_everywhere(&cluster, &sessions[0]);
    assert_eq!(
        client
            .revoke(followers[1], &sessions[0])
            .done("the same again")
            .count,
        0
    );

    let revoked = client
        .revoke_user(followers[1], "ada", Some(&sessions[3]))
        .done("a wide revocation");
    assert_eq!(revoked.count, 2, "two of four are active and not excepted");
    refused_everywhere(&cluster, &sessions[1]);
    refused_everywhere(&cluster, &sessions[2]);
    for node in 1..=3 {
        assert!(
            client
                .authenticate(node, &sessions[3], ReadLevel::Strict)
                .is_active()
        );
        assert!(
            client
                .authenticate(node, &sessions[3], ReadLevel::Local)
                .is_active()
        );
    }
    facts::happy_end(&cluster);
}

/// Checks a session right after the acknowledgement of its revocation. The check of the history at
/// the end also finds a `local` accept that began later than `max_staleness`.
#[track_caller]
fn refused_everywhere(cluster: &TestCluster, session: &StartedSession) {
    let client = cluster.client("refused");
    for node in 1..=3 {
        let seen = client.authenticate(node, session, ReadLevel::Strict);
        assert!(
            seen.is_no("session_revoked"),
            "strict at node {node}: {seen:?}"
        );
        let seen = client.authenticate_jwt(node, session, ReadLevel::Strict);
        assert!(
            seen.is_no("session_revoked"),
            "strict by JWT at node {node}: {seen:?}"
        );
    }
    for node in 1..=3 {
        wait_until(
            &format!("node {node} refuses locally"),
            Duration::from_millis(MAX_STALENESS_MS),
            || {
                let seen = client.authenticate(node, session, ReadLevel::Local);
                if seen.is_no("session_revoked") {
                    Ok(())
                } else {
                    Err(format!("{seen:?}"))
                }
            },
        );
    }
}
