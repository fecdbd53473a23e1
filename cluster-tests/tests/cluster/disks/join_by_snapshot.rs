//! G1, G9: an empty node joins from a snapshot and can then replace another node.
//!
//! 1. Three nodes with sessions and revocations take snapshots and purge the log entries they
//!    cover.
//! 2. A fourth, empty node is added as a learner. It installs the snapshot and reaches the same
//!    state.
//! 3. It is promoted, and one of the original nodes is killed permanently. The others keep serving,
//!    and the fourth returns correct results.
//!
//! If the connection for a small snapshot is lost without a reset, the leader resends it promptly.

use cluster_tests::client::{ReadLevel, StartedSession};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::proxy::LinkState;
use serde_json::json;
use test_support::DEADLINE;

#[test]
fn empty_node_joins_from_snapshot() {
    let cluster = TestCluster::prepare(
        ClusterPlan::new("join_by_snapshot", 3)
            .spares(1)
            .settings(crate::SHORT_LOG),
    );
    cluster.start_all();
    let leader = cluster.wait_all_fresh();
    let client = cluster.client("test");
    let sessions: Vec<StartedSession> = (0..30)
        .map(|i| client.start_with_retry(1 + i % 3, "ada"))
        .collect();
    for session in sessions.iter().step_by(2) {
        client.revoke_with_retry(leader, session);
    }
    let snapshot_index = crate::snapshot_and_purge(&cluster, &[1, 2, 3]);

    cluster.start(4);
    cluster_tests::conditions::add_member(&cluster, leader, 4);
    cluster.wait_applied(4, snapshot_index);
    let status = cluster.status(4).expect("a status");
    assert!(
        status.node.snapshot_index >= Some(snapshot_index),
        "no snapshot was installed: {status:?}"
    );
    cluster.wait_fresh(&[1, 2, 3, 4]);
    conditions::assert_equal_digests(&cluster);

    wait_until("node 4 is promoted", || {
        client
            .admin_write(
                leader,
                "POST",
                "/admin/v1/cluster/members/4/promote",
                Some(&json!({})),
            )
            .ok()
            .ok_or_else(|| "not yet".to_owned())
    });
    let victim = (1..=3).find(|node| *node != leader).expect("a follower");
    cluster.kill(victim);
    cluster.wait_all_fresh();
    for (i, session) in sessions.iter().enumerate() {
        let outcome = client.authenticate(4, session, ReadLevel::Strict);
        assert!(
            if i % 2 == 0 {
                outcome.is_rejected_with("session_revoked")
            } else {
                outcome.is_active()
            },
            "session {i}: {outcome:?}"
        );
    }
    let new_session = client.start_with_retry(4, "ada");
    client.revoke_with_retry(4, &new_session);
    conditions::check_final_state(&cluster);
}

#[test]
fn snapshot_is_resent_after_silent_connection_loss() {
    let plan = ClusterPlan::new("join_by_snapshot-lost", 1).spares(1);
    let cluster = TestCluster::prepare(plan.settings(crate::SHORT_LOG));
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    for user in 0..50 {
        let body = json!({"claims": {"note": format!("{user:2000}")}});
        client.start_with(1, "ada", body).expect_applied("a start");
    }
    let snapshot_index = crate::snapshot_and_purge(&cluster, &[1]);

    cluster.set_link(1, 2, LinkState::CutFirstAbove(50_000));
    cluster.start(2);
    cluster_tests::conditions::add_member(&cluster, 1, 2);
    // A small snapshot must be retried well before the full deadline.
    cluster_tests::conditions::wait_with_timeout("the second attempt", DEADLINE / 2, || {
        let log = cluster.log(1);
        (log.matches("sending a snapshot").count() > 1)
            .then_some(())
            .ok_or(log)
    });
    cluster.wait_applied(2, snapshot_index);
    cluster.wait_fresh(&[1, 2]);
    conditions::assert_equal_digests(&cluster);
}
