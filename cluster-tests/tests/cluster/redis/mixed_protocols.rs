//! G1, G2, G3, G5, G7, G10: `redis` and HTTP clients share sessions during random network faults.
//!
//! 1. Clients create, save, read, and revoke sessions on all nodes, choosing a protocol per
//!    request.
//! 2. Faults are injected one at a time: a node is partitioned, paused, or killed; its traffic is
//!    held or dropped in one direction; or two or all nodes are disconnected from each other. Every
//!    second fault targets the leader.
//! 3. The full history is checked, including the values that the clients read.
//!
//! `CURFEW_TEST_FAULT_SECONDS` sets the minimum duration of the faults. `CURFEW_TEST_SEED`
//! reproduces the fault schedule, but not the thread interleaving.

use cluster_tests::clock::{now_us, sleep};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_for};
use cluster_tests::history::{HistoryEntry, Operation};
use cluster_tests::load;
use cluster_tests::proxy::LinkState;
use cluster_tests::rng::Rng;
use std::time::Duration;

const DEFAULT_FAULT_SECONDS: u64 = 12;
const CLIENTS: u64 = 5;
const NODES: [u64; 3] = [1, 2, 3];

#[derive(Debug, Clone, Copy)]
enum Fault {
    Links(LinkState),
    OneLink,
    NoMajority,
    Pause,
    Kill,
}

#[test]
fn redis_and_http_stay_consistent_under_random_faults() {
    let seconds = std::env::var("CURFEW_TEST_FAULT_SECONDS").ok();
    let seconds = seconds
        .and_then(|value| value.parse().ok())
        .unwrap_or(DEFAULT_FAULT_SECONDS);
    let rng = Rng::from_env("two_protocols_under_partitions");
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("two_protocols_under_partitions", 3)
            .production_timers()
            .redis(&[]),
    );
    load::with_clients(&cluster, &rng, CLIENTS, &NODES, || {
        let mut rng = rng.fork(CLIENTS);
        let deadline_us = now_us() + seconds * 1_000_000;
        let mut faults = [
            Fault::Links(LinkState::Cut),
            Fault::Links(LinkState::Hold),
            Fault::Links(LinkState::DropDown),
            Fault::OneLink,
            Fault::NoMajority,
            Fault::Pause,
            Fault::Kill,
        ];
        rng.shuffle(&mut faults);
        for fault in faults
            .into_iter()
            .cycle()
            .take_while(|_| now_us() < deadline_us)
        {
            inject_fault(&cluster, fault, &mut rng);
            wait_for_client_progress(&cluster);
        }
    });
    conditions::check_final_state(&cluster);
}

fn inject_fault(cluster: &TestCluster, fault: Fault, rng: &mut Rng) {
    let leader = cluster.wait_all_fresh();
    let node = 1 + (leader - 1 + rng.pick(&[0, 0, 1, 2])) % 3;
    let duration = Duration::from_millis(300 + rng.below(2_700));
    println!("{fault:?} at node {node} for {duration:?}; node {leader} leads");
    match fault {
        Fault::Links(state) => cluster.set_node_links(node, state),
        Fault::OneLink => cluster.set_links(node, 1 + node % 3, LinkState::Cut),
        Fault::NoMajority => NODES.into_iter().for_each(|node| cluster.isolate(node)),
        Fault::Pause => cluster.pause(node),
        Fault::Kill => cluster.kill(node),
    }
    sleep(duration);
    match fault {
        Fault::Links(_) | Fault::OneLink | Fault::NoMajority => cluster.heal(),
        Fault::Pause => cluster.resume(node),
        Fault::Kill => cluster.start(node),
    }
}

/// Waits for new saves, reads, and revocations so that the history has something to check.
fn wait_for_client_progress(cluster: &TestCluster) {
    let since = now_us();
    let predicates: [fn(&HistoryEntry) -> bool; 3] = [
        |entry| matches!(entry.operation, Operation::Save { .. }) && entry.is_acknowledged(),
        |entry| {
            matches!(entry.operation, Operation::RevokeSession { .. }) && entry.is_acknowledged()
        },
        |entry| matches!(entry.operation, Operation::Load { .. }),
    ];
    wait_for("the clients make progress", || {
        let mut entries = cluster.recorder().entries();
        entries.retain(|entry| entry.t0 > since);
        let has_enough = |predicate: fn(&HistoryEntry) -> bool| {
            entries.iter().filter(|entry| predicate(entry)).count() >= 5
        };
        predicates.into_iter().all(has_enough).then_some(())
    });
}
