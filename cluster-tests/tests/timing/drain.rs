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
use cluster_tests::conditions;
use cluster_tests::history::{HistoryEntry, OperationOutcome};
use cluster_tests::load;
use cluster_tests::rng::Rng;
use std::time::Duration;

#[test]
fn sigterm_drains_node_and_exits_cleanly() {
    let rng = Rng::from_env("drain");
    let cluster =
        TestCluster::launch_with(ClusterPlan::new("drain", 3).production_timers().redis(&[]));
    let mut shutdowns = Vec::new();
    load::with_clients(&cluster, &rng, 3, &[1, 2, 3], || {
        for _ in 0..2 {
            let leader = cluster.wait_leader();
            let signaled_at = now_us();
            let status = cluster.terminate(leader);
            let elapsed = Duration::from_micros(now_us() - signaled_at);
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
            shutdowns.push((leader, signaled_at, now_us()));
            cluster.wait_all_fresh();
            cluster.start(leader);
            cluster.wait_all_fresh();
        }
    });
    let history = cluster.recorder().entries();
    let is_during_shutdown = |entry: &HistoryEntry| {
        shutdowns.iter().any(|(node, signaled_at, exited_at)| {
            entry.node == *node && (*signaled_at..=*exited_at).contains(&entry.t0)
        })
    };
    let unknown: Vec<_> = history
        .iter()
        .filter(|entry| entry.ending == OperationOutcome::Unknown && !is_during_shutdown(entry))
        .collect();
    assert!(
        unknown.is_empty(),
        "requests sent before SIGTERM got no response: {unknown:#?}"
    );
    conditions::check_final_state(&cluster);
}
