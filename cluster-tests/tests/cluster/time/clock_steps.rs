//! G5: a wall clock step never revives a session or expires one early.
//!
//! 1. One session is revoked, one has expired after a short lifetime, and one is valid for weeks.
//! 2. The leader's wall clock jumps back an hour and then ahead ten years. Then every clock jumps
//!    back an hour. The first two sessions stay ended, and the third stays active.
//! 3. The node with the incorrect clock restarts, and leadership moves. The sessions are
//!    unaffected, and writes continue throughout.

use cluster_tests::client::{ReadLevel, StartedSession};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, holds_for, wait_for, wait_until};
use serde_json::json;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;
const DECADE_MS: i64 = 10 * 365 * 24 * HOUR_MS;

#[test]
fn clock_steps_never_resurrect() {
    let cluster = TestCluster::formed("clock_steps", 3);
    let client = cluster.client("test");
    let (revoked, active) = (
        client.start_with_retry(1, "ada"),
        client.start_with_retry(2, "ada"),
    );
    let expired = client
        .start_with(3, "ada", json!({"ttl_seconds": 2}))
        .done("a start with a short life");
    client.revoke_with_retry(1, &revoked);
    wait_until("the short life is over", || {
        let seen = client.authenticate(1, &expired, ReadLevel::Strict);
        if seen.is_no("session_expired") {
            Ok(())
        } else {
            Err(format!("{seen:?}"))
        }
    });

    let leader = cluster.wait_leader();
    for offset in [-HOUR_MS, DECADE_MS] {
        cluster.step_wall_clock(leader, offset);
        still_so(&cluster, &revoked, &expired, &active);
    }
    (1..=3).for_each(|node| cluster.step_wall_clock(node, -HOUR_MS));
    still_so(&cluster, &revoked, &expired, &active);

    cluster.kill(leader);
    cluster.all_fresh();
    still_so(&cluster, &revoked, &expired, &active);
    cluster.start(leader);
    cluster.all_fresh();
    still_so(&cluster, &revoked, &expired, &active);
    facts::check_final_state(&cluster);
}

#[test]
fn leader_with_a_creeping_clock_hands_over() {
    let cluster = TestCluster::formed("clock_creeps", 3);
    let client = cluster.client("test");
    let leader = cluster.wait_leader();
    let session = client.start_with(leader, "ada", json!({"ttl_seconds": 120}));
    let session = session.done("a login");
    for offset_ms in (4_000..=160_000).step_by(4_000) {
        cluster.step_wall_clock(leader, offset_ms);
        let seen = || client.authenticate(leader, &session, ReadLevel::Strict);
        holds_for("the session lives", Duration::from_millis(100), || {
            !seen().is_no("session_expired")
        });
    }
    wait_for("another node leads", || {
        cluster.leader().filter(|now| *now != leader)
    });
    let is_stepped = |node| cluster.metric(node, "curfew_raft_clock_stepped") > 0.0;
    assert!((1..=3).all(|node| is_stepped(node) == (node == leader)));
}

#[test]
fn wrong_clock_does_not_date_a_certificate() {
    let cluster = TestCluster::planned(ClusterPlan::new("clock_certificate", 3));
    cluster.sets(2, "CURFEW__NODE__TLS", "true");
    (1..=3).for_each(|node| cluster.start(node));
    let count = |text: &str| cluster.log(2).matches(text).count();
    let issued = || count("the node has issued its certificate");
    wait_for("node 2 has a certificate", || (issued() == 1).then_some(()));
    cluster.step_wall_clock(2, DECADE_MS);
    wait_for("node 2 has seen the step", || {
        (count("the wall clock jumped") > 0).then_some(())
    });
    holds_for("the certificate stays", Duration::from_secs(1), || {
        issued() == 1
    });
}

/// Asserts that the sessions keep their status while the leader timestamps new log entries.
#[track_caller]
fn still_so(
    cluster: &TestCluster,
    revoked: &StartedSession,
    expired: &StartedSession,
    active: &StartedSession,
) {
    let client = cluster.client("still");
    holds_for(
        "what ended is ended, what lives, lives",
        Duration::from_millis(800),
        || {
            let nodes = cluster.running();
            let passing = client.start_with_retry(nodes[0], "eve");
            client.revoke_with_retry(nodes[0], &passing);
            nodes.iter().all(|node| {
                let seen = [revoked, expired, active]
                    .map(|it| client.authenticate(*node, it, ReadLevel::Strict));
                let good = seen[0].is_no("session_revoked")
                    && seen[1].is_no("session_expired")
                    && seen[2].is_active();
                if !good {
                    println!("node {node}: {seen:?}");
                }
                good
            })
        },
    );
}
