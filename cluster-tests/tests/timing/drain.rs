//! SIGTERM drains a node: it finishes in-flight requests, transfers leadership, and exits with
//! status 0 within ten seconds.
//!
//! 1. Clients create, authenticate, and revoke sessions on all nodes.
//! 2. The leader receives SIGTERM, exits in time with status 0, and logs no errors. The other nodes
//!    keep serving, and it is restarted. This happens twice.
//! 3. Every request sent before the signal gets a response. (A connection opened while the listener
//!    is closing may be dropped.)

use cluster_tests::clock::now_us;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts;
use cluster_tests::history::{HistoryLine, OperationOutcome};
use cluster_tests::load;
use cluster_tests::rng::Rng;
use std::time::Duration;

#[test]
fn drain_ends_with_zero_in_time() {
    let rng = Rng::of_this_run("drain");
    let cluster =
        TestCluster::formed_as(ClusterPlan::new("drain", 3).production_timers().redis(&[]));
    let mut ends = Vec::new();
    load::with_clients(&cluster, &rng, 3, &[1, 2, 3], || {
        for _ in 0..2 {
            let leader = cluster.wait_leader();
            let asked = now_us();
            let status = cluster.terminate(leader);
            let elapsed = Duration::from_micros(now_us() - asked);
            assert!(
                elapsed <= Duration::from_secs(10),
                "node {leader} took {elapsed:?}"
            );
            assert_eq!(
                status.code(),
                Some(0),
                "node {leader}: {status}: {}",
                cluster.log(leader)
            );
            assert!(
                !cluster.log(leader).contains(" ERROR "),
                "{}",
                cluster.log(leader)
            );
            ends.push((leader, asked, now_us()));
            cluster.all_fresh();
            cluster.start(leader);
            cluster.all_fresh();
        }
    });
    let lines = cluster.recorder().lines();
    let while_it_ended = |it: &HistoryLine| {
        ends.iter()
            .any(|(node, asked, ended)| it.node == *node && (*asked..=*ended).contains(&it.t0))
    };
    let unknown: Vec<_> = lines
        .iter()
        .filter(|it| it.ending == OperationOutcome::Unknown && !while_it_ended(it))
        .collect();
    assert!(
        unknown.is_empty(),
        "what was asked before a node was told to end gets its answer: {unknown:#?}"
    );
    facts::check_final_state(&cluster);
}
