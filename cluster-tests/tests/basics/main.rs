//! Three-node tests of the core design, which `cargo test` runs: any node issues and verifies
//! sessions, revocations reach every node, signing keys rotate, and the cluster survives the loss
//! of its leader and a restart of all nodes.

mod all_killed;
#[allow(dead_code, reason = "each tier uses a different subset")]
#[path = "../common/mod.rs"]
mod common;
mod start_anywhere;

use cluster_tests::client::{ReadLevel, ReadOutcome, StartedSession};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_until};
use cluster_tests::verifier::kid_of;
use common::proxied_verifier::ProxiedVerifier;
use curfew_verifier::Refused;
use serde_json::json;

const NODES: [u64; 3] = [1, 2, 3];

#[test]
fn revocation_reaches_every_node_and_verifier() {
    let cluster = TestCluster::formed("basics-revocation", 3);
    let client = cluster.client("application");
    let verifier = ProxiedVerifier::ready(&cluster, 1);
    let [revoked, active] = ["ada", "bob"].map(|user| client.start_with_retry(1, user));
    assert_active(&cluster, &revoked);
    wait_for_result(&verifier, &revoked, &Ok(()));

    client.revoke_with_retry(2, &revoked);

    assert_revoked(&cluster, &revoked);
    wait_for_result(&verifier, &revoked, &Err(Refused::Revoked));
    assert_active(&cluster, &active);
    wait_for_result(&verifier, &active, &Ok(()));
    facts::check_final_state(&cluster);
}

#[test]
fn key_rotation_keeps_old_jwts_valid_on_every_node() {
    let cluster = TestCluster::formed("basics-rotation", 3);
    let client = cluster.client("application");
    let verifier = ProxiedVerifier::ready(&cluster, 1);
    let old = client.start_with_retry(1, "ada");

    let force = json!({"force": true});
    let rotation = client.admin(2, "POST", "/admin/v1/keys/rotate", Some(&force));
    rotation.done("a key rotation");

    let new = NODES.map(|node| client.start_with_retry(node, "bob"));
    let new_key = kid_of(&new[0].jwt);
    assert_ne!(new_key, kid_of(&old.jwt));
    assert!(new.iter().all(|session| kid_of(&session.jwt) == new_key));
    for session in new.iter().chain([&old]) {
        assert_active(&cluster, session);
        wait_for_result(&verifier, session, &Ok(()));
    }
    facts::check_final_state(&cluster);
}

#[test]
fn leader_failover_keeps_sessions_and_revocations() {
    let cluster = TestCluster::formed("basics-failover", 3);
    let client = cluster.client("application");
    let old_leader = cluster.wait_leader();
    let [active, revoked_before, revoked_after] =
        ["ada", "bob", "eve"].map(|user| client.start_with_retry(old_leader, user));
    client.revoke_with_retry(old_leader, &revoked_before);

    cluster.kill(old_leader);
    let new_leader = cluster.all_fresh();
    assert_active(&cluster, &active);
    assert_revoked(&cluster, &revoked_before);
    client.revoke_with_retry(new_leader, &revoked_after);

    cluster.start(old_leader);
    cluster.all_fresh();
    assert_active(&cluster, &active);
    assert_revoked(&cluster, &revoked_after);
    facts::check_final_state(&cluster);
}

#[track_caller]
fn assert_active(cluster: &TestCluster, session: &StartedSession) {
    let outcomes = authenticate_everywhere(cluster, session);
    assert!(outcomes.iter().all(ReadOutcome::is_active), "{outcomes:?}");
}

#[track_caller]
fn assert_revoked(cluster: &TestCluster, session: &StartedSession) {
    let outcomes = authenticate_everywhere(cluster, session);
    let is_revoked = |outcome: &ReadOutcome| outcome.is_no("session_revoked");
    assert!(outcomes.iter().all(is_revoked), "{outcomes:?}");
}

/// Presents the session token and the JWT to every running node.
fn authenticate_everywhere(cluster: &TestCluster, session: &StartedSession) -> Vec<ReadOutcome> {
    let client = cluster.client("reader");
    let both = |node| {
        [
            client.authenticate(node, session, ReadLevel::Strict),
            client.authenticate_jwt(node, session, ReadLevel::Strict),
        ]
    };
    cluster.running().into_iter().flat_map(both).collect()
}

#[track_caller]
fn wait_for_result(
    verifier: &ProxiedVerifier<'_>,
    session: &StartedSession,
    expected: &Result<(), Refused>,
) {
    wait_until(
        &format!("the verifier returns {expected:?}"),
        || match verifier.try_it(session) {
            result if result == *expected => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
}
