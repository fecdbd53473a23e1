//! G5: a wall clock step never revives a session or expires one early.
//!
//! 1. One session is revoked, one has expired after a short lifetime, and one is valid for weeks.
//! 2. The leader's wall clock jumps back an hour and then ahead ten years. Then every clock jumps
//!    back an hour. The first two sessions stay ended, and the third stays active.
//! 3. The node with the incorrect clock restarts, and leadership moves. The sessions are
//!    unaffected, and writes continue throughout.

use cluster_tests::client::{ReadLevel, StartedSession};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, assert_holds_for, wait_for, wait_until};
use serde_json::json;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;
const DECADE_MS: i64 = 10 * 365 * 24 * HOUR_MS;

#[test]
fn clock_steps_do_not_change_session_status() {
    let cluster = TestCluster::launch("clock_steps", 3);
    let client = cluster.client("test");
    let revoked = client.start_with_retry(1, "ada");
    let active = client.start_with_retry(2, "ada");
    let expired = client
        .start_with(3, "ada", json!({"ttl_seconds": 2}))
        .expect_applied("a login with a short TTL");
    client.revoke_with_retry(1, &revoked);
    wait_until("the session expires", || {
        let outcome = client.authenticate(1, &expired, ReadLevel::Strict);
        if outcome.is_rejected_with("session_expired") {
            Ok(())
        } else {
            Err(format!("{outcome:?}"))
        }
    });

    let leader = cluster.wait_leader();
    for offset in [-HOUR_MS, DECADE_MS] {
        cluster.step_wall_clock(leader, offset);
        assert_statuses_unchanged(&cluster, &revoked, &expired, &active);
    }
    (1..=3).for_each(|node| cluster.step_wall_clock(node, -HOUR_MS));
    assert_statuses_unchanged(&cluster, &revoked, &expired, &active);

    cluster.kill(leader);
    cluster.wait_all_fresh();
    assert_statuses_unchanged(&cluster, &revoked, &expired, &active);
    cluster.start(leader);
    cluster.wait_all_fresh();
    assert_statuses_unchanged(&cluster, &revoked, &expired, &active);
    conditions::check_final_state(&cluster);
}

#[test]
fn leader_with_drifting_clock_transfers_leadership() {
    let cluster = TestCluster::launch("clock_creeps", 3);
    let client = cluster.client("test");
    let leader = cluster.wait_leader();
    let session = client.start_with(leader, "ada", json!({"ttl_seconds": 120}));
    let session = session.expect_applied("a login");
    for offset_ms in (4_000..=160_000).step_by(4_000) {
        cluster.step_wall_clock(leader, offset_ms);
        let authenticate = || client.authenticate(leader, &session, ReadLevel::Strict);
        assert_holds_for(
            "the session does not expire",
            Duration::from_millis(100),
            || !authenticate().is_rejected_with("session_expired"),
        );
    }
    wait_for("the leader changes", || {
        cluster.leader().filter(|current| *current != leader)
    });
    let is_stepped = |node| cluster.metric(node, "curfew_raft_clock_stepped") > 0.0;
    assert!((1..=3).all(|node| is_stepped(node) == (node == leader)));
}

#[test]
fn clock_step_does_not_reissue_certificate() {
    let cluster = TestCluster::prepare(ClusterPlan::new("clock_certificate", 3));
    cluster.set_env(2, "CURFEW__NODE__TLS", "true");
    (1..=3).for_each(|node| cluster.start(node));
    let count = |text: &str| cluster.log(2).matches(text).count();
    let issued_count = || count("the node has issued its certificate");
    wait_for("node 2 has a certificate", || {
        (issued_count() == 1).then_some(())
    });
    cluster.step_wall_clock(2, DECADE_MS);
    wait_for("node 2 has seen the step", || {
        (count("the wall clock jumped") > 0).then_some(())
    });
    assert_holds_for(
        "the certificate is unchanged",
        Duration::from_secs(1),
        || issued_count() == 1,
    );
}

/// Asserts that the sessions keep their status while the leader timestamps new log entries.
#[track_caller]
fn assert_statuses_unchanged(
    cluster: &TestCluster,
    revoked: &StartedSession,
    expired: &StartedSession,
    active: &StartedSession,
) {
    let client = cluster.client("still");
    assert_holds_for(
        "each session keeps its status",
        Duration::from_millis(800),
        || {
            let nodes = cluster.running();
            let temporary = client.start_with_retry(nodes[0], "eve");
            client.revoke_with_retry(nodes[0], &temporary);
            nodes.iter().all(|node| {
                let outcomes = [revoked, expired, active]
                    .map(|session| client.authenticate(*node, session, ReadLevel::Strict));
                let is_unchanged = outcomes[0].is_rejected_with("session_revoked")
                    && outcomes[1].is_rejected_with("session_expired")
                    && outcomes[2].is_active();
                if !is_unchanged {
                    println!("node {node}: {outcomes:?}");
                }
                is_unchanged
            })
        },
    );
}
