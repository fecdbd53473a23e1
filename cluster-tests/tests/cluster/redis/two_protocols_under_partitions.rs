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

use cluster_tests::clock::{now_us, park};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_for};
use cluster_tests::history::{HistoryLine, Operation};
use cluster_tests::load;
use cluster_tests::proxy::LinkState;
use cluster_tests::rng::Rng;
use std::time::Duration;

const SECONDS: u64 = 12;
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
fn both_protocols_hold_under_random_partitions() {
    let seconds = std::env::var("CURFEW_TEST_FAULT_SECONDS").ok();
    let seconds = seconds.and_then(|it| it.parse().ok()).unwrap_or(SECONDS);
    let rng = Rng::of_this_run("two_protocols_under_partitions");
    let cluster = TestCluster::formed_as(
        ClusterPlan::new("two_protocols_under_partitions", 3)
            .production_timers()
            .redis(&[]),
    );
    load::with_clients(&cluster, &rng, CLIENTS, &NODES, || {
        let (mut rng, until) = (rng.branch(CLIENTS), now_us() + seconds * 1_000_000);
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
        for fault in faults.into_iter().cycle().take_while(|_| now_us() < until) {
            inject(&cluster, fault, &mut rng);
            clients_go_on(&cluster);
        }
    });
    facts::check_final_state(&cluster);
}

fn inject(cluster: &TestCluster, fault: Fault, rng: &mut Rng) {
    let leader = cluster.all_fresh();
    let node = 1 + (leader - 1 + rng.pick(&[0, 0, 1, 2])) % 3;
    let time = Duration::from_millis(300 + rng.below(2_700));
    println!("{fault:?} at node {node} for {time:?}; node {leader} leads");
    match fault {
        Fault::Links(state) => cluster.set_links_of(node, state),
        Fault::OneLink => cluster.set_links(node, 1 + node % 3, LinkState::Cut),
        Fault::NoMajority => NODES.into_iter().for_each(|node| cluster.cut_off(node)),
        Fault::Pause => cluster.pause(node),
        Fault::Kill => cluster.kill(node),
    }
    park(time);
    match fault {
        Fault::Links(_) | Fault::OneLink | Fault::NoMajority => cluster.heal(),
        Fault::Pause => cluster.resume(node),
        Fault::Kill => cluster.start(node),
    }
}

/// Waits for new saves, reads, and revocations so that the history has something to check.
fn clients_go_on(cluster: &TestCluster) {
    let since = now_us();
    let wanted: [fn(&HistoryLine) -> bool; 3] = [
        |it| matches!(it.operation, Operation::Save { .. }) && it.is_acknowledged(),
        |it| matches!(it.operation, Operation::RevokeSession { .. }) && it.is_acknowledged(),
        |it| matches!(it.operation, Operation::Load { .. }),
    ];
    wait_for("the clients go on", || {
        let mut lines = cluster.recorder().lines();
        lines.retain(|it| it.t0 > since);
        let has_enough =
            |wanted: fn(&HistoryLine) -> bool| lines.iter().filter(|it| wanted(it)).count() >= 5;
        wanted.into_iter().all(has_enough).then_some(())
    });
}
