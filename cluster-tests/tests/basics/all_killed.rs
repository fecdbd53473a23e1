//! G1, G5: all nodes are killed at once and restarted, and no acknowledged write is lost.
//!
//! 1. Clients create, authenticate, and revoke sessions until all three nodes are killed. The nodes
//!    restart, and this happens a second time.
//! 2. Every session is read with `strict`, and the history must contain every acknowledged write in
//!    order.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_for};
use cluster_tests::history::{HistoryLine, OperationOutcome};
use cluster_tests::load;
use cluster_tests::rng::Rng;

const WRITES: usize = 60;

#[test]
fn all_killed_and_restarted() {
    let rng = Rng::of_this_run("all_killed");
    let cluster = TestCluster::formed_as(ClusterPlan::new("all_killed", 3).redis(&[]));
    for round in 1..=2 {
        load::with_clients(&cluster, &rng.branch(round as u64), 4, &[1, 2, 3], || {
            wait_for("enough acknowledged writes", || {
                (done(&cluster.recorder().lines()) >= WRITES * round).then_some(())
            });
            (1..=3).for_each(|node| cluster.kill(node));
        });
        cluster.start_all();
        cluster.all_fresh();
    }
    facts::check_final_state(&cluster);
}

fn done(lines: &[HistoryLine]) -> usize {
    lines
        .iter()
        .filter(|it| matches!(it.ending, OperationOutcome::Done { .. }))
        .count()
}
