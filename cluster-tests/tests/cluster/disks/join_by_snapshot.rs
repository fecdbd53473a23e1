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
use cluster_tests::facts::{self, wait_until};
use cluster_tests::proxy::LinkState;
use serde_json::json;
use test_support::DEADLINE;

#[test]
fn join_from_nothing_by_snapshot() {
    let cluster = TestCluster::planned(
        ClusterPlan::new("join_by_snapshot", 3)
            .spares(1)
            .settings(crate::SHORT_LOG),
    );
    cluster.start_all();
    let leader = cluster.all_fresh();
    let client = cluster.client("test");
    let sessions: Vec<StartedSession> = (0..30)
        .map(|at| client.start_with_retry(1 + at % 3, "ada"))
        .collect();
    for session in sessions.iter().step_by(2) {
        client.revoke_with_retry(leader, session);
    }
    let snapshot = crate::snapshot_and_purge(&cluster, &[1, 2, 3]);

    cluster.start(4);
    cluster_tests::facts::add_member(&cluster, leader, 4);
    cluster.applied(4, snapshot);
    let status = cluster.status(4).expect("a status");
    assert!(
        status.node.snapshot_index >= Some(snapshot),
        "it came by snapshot: {status:?}"
    );
    cluster.fresh(&[1, 2, 3, 4]);
    facts::equal_digests(&cluster);

    wait_until("node 4 is promoted", || {
        client
            .admin(
                leader,
                "POST",
                "/admin/v1/cluster/members/4/promote",
                Some(&json!({})),
            )
            .ok()
            .ok_or_else(|| "not yet".to_owned())
    });
    let victim = (1..=3).find(|it| *it != leader).expect("a follower");
    cluster.kill(victim);
    cluster.all_fresh();
    for (at, session) in sessions.iter().enumerate() {
        let seen = client.authenticate(4, session, ReadLevel::Strict);
        assert!(
            if at % 2 == 0 {
                seen.is_no("session_revoked")
            } else {
                seen.is_active()
            },
            "session {at}: {seen:?}"
        );
    }
    let late = client.start_with_retry(4, "ada");
    client.revoke_with_retry(4, &late);
    facts::check_final_state(&cluster);
}

#[test]
fn snapshot_is_sent_again_after_a_silent_loss() {
    let plan = ClusterPlan::new("join_by_snapshot-lost", 1).spares(1);
    let cluster = TestCluster::planned(plan.settings(crate::SHORT_LOG));
    cluster.start_all();
    cluster.all_fresh();
    let client = cluster.client("test");
    for user in 0..50 {
        let body = json!({"claims": {"note": format!("{user:2000}")}});
        client.start_with(1, "ada", body).done("a start");
    }
    let snapshot = crate::snapshot_and_purge(&cluster, &[1]);

    cluster.set_link(1, 2, LinkState::CutFirstAbove(50_000));
    cluster.start(2);
    cluster_tests::facts::add_member(&cluster, 1, 2);
    // A small snapshot must be retried well before the full deadline.
    cluster_tests::facts::wait_until_within("the second try", DEADLINE / 2, || {
        let log = cluster.log(1);
        (log.matches("sending a snapshot").count() > 1)
            .then_some(())
            .ok_or(log)
    });
    cluster.applied(2, snapshot);
    cluster.fresh(&[1, 2]);
    facts::equal_digests(&cluster);
}
