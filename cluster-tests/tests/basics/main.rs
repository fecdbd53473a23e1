//! Three-node tests of the core design, which `cargo test` runs: any node issues and verifies
//! sessions, revocations reach every node, signing keys rotate, and the cluster survives the loss
//! of its leader and a restart of all nodes.

#[allow(dead_code, reason = "each tier uses a different subset")]
#[path = "../common/mod.rs"]
mod common;
mod cross_node_sessions;
mod full_restart;

use cluster_tests::client::{ReadLevel, ReadOutcome, StartedSession};
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::verifier::jwt_key_id;
use common::proxied_verifier::ProxiedVerifier;
use curfew_verifier::Refused;
use serde_json::json;

const NODES: [u64; 3] = [1, 2, 3];

#[test]
fn revocation_reaches_every_node_and_verifier() {
    let cluster = TestCluster::launch("basics-revocation", 3);
    let client = cluster.client("application");
    let verifier = ProxiedVerifier::start(&cluster, 1);
    let [revoked, active] = ["ada", "bob"].map(|user| client.start_with_retry(1, user));
    assert_active(&cluster, &revoked);
    wait_for_result(&verifier, &revoked, &Ok(()));

    client.revoke_with_retry(2, &revoked);

    assert_revoked(&cluster, &revoked);
    wait_for_result(&verifier, &revoked, &Err(Refused::Revoked));
    assert_active(&cluster, &active);
    wait_for_result(&verifier, &active, &Ok(()));
    conditions::check_final_state(&cluster);
}

#[test]
fn key_rotation_keeps_old_jwts_valid_on_every_node() {
    let cluster = TestCluster::launch("basics-rotation", 3);
    let client = cluster.client("application");
    let verifier = ProxiedVerifier::start(&cluster, 1);
    let old = client.start_with_retry(1, "ada");

    let force = json!({"force": true});
    let rotation = client.admin_write(2, "POST", "/admin/v1/keys/rotate", Some(&force));
    rotation.expect_applied("a key rotation");

    let new = NODES.map(|node| client.start_with_retry(node, "bob"));
    let new_key = jwt_key_id(&new[0].jwt);
    assert_ne!(new_key, jwt_key_id(&old.jwt));
    assert!(
        new.iter()
            .all(|session| jwt_key_id(&session.jwt) == new_key)
    );
    for session in new.iter().chain([&old]) {
        assert_active(&cluster, session);
        wait_for_result(&verifier, session, &Ok(()));
    }
    conditions::check_final_state(&cluster);
}

#[test]
fn leader_failover_keeps_sessions_and_revocations() {
    let cluster = TestCluster::launch("basics-failover", 3);
    let client = cluster.client("application");
    let old_leader = cluster.wait_leader();
    let [active, revoked_before, revoked_after] =
        ["ada", "bob", "eve"].map(|user| client.start_with_retry(old_leader, user));
    client.revoke_with_retry(old_leader, &revoked_before);

    cluster.kill(old_leader);
    let new_leader = cluster.wait_all_fresh();
    assert_active(&cluster, &active);
    assert_revoked(&cluster, &revoked_before);
    client.revoke_with_retry(new_leader, &revoked_after);

    cluster.start(old_leader);
    cluster.wait_all_fresh();
    assert_active(&cluster, &active);
    assert_revoked(&cluster, &revoked_after);
    conditions::check_final_state(&cluster);
}

#[track_caller]
fn assert_active(cluster: &TestCluster, session: &StartedSession) {
    let outcomes = authenticate_everywhere(cluster, session);
    assert!(outcomes.iter().all(ReadOutcome::is_active), "{outcomes:?}");
}

#[track_caller]
fn assert_revoked(cluster: &TestCluster, session: &StartedSession) {
    let outcomes = authenticate_everywhere(cluster, session);
    let is_revoked = |outcome: &ReadOutcome| outcome.is_rejected_with("session_revoked");
    assert!(outcomes.iter().all(is_revoked), "{outcomes:?}");
}

/// Presents the session token and the JWT to every running node.
fn authenticate_everywhere(cluster: &TestCluster, session: &StartedSession) -> Vec<ReadOutcome> {
    let client = cluster.client("reader");
    let authenticate_on = |node| {
        [
            client.authenticate(node, session, ReadLevel::Strict),
            client.authenticate_jwt(node, session, ReadLevel::Strict),
        ]
    };
    cluster
        .running()
        .into_iter()
        .flat_map(authenticate_on)
        .collect()
}

#[track_caller]
fn wait_for_result(
    verifier: &ProxiedVerifier<'_>,
    session: &StartedSession,
    expected: &Result<(), Refused>,
) {
    wait_until(
        &format!("the verifier returns {expected:?}"),
        || match verifier.verify(session) {
            result if result == *expected => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
}
