//! G1, G5: all nodes are killed at once and restarted, and no acknowledged write is lost.
//!
//! 1. Clients create, authenticate, and revoke sessions until all three nodes are killed. The nodes
//!    restart, and this happens a second time.
//! 2. Every session is read with `strict`, and the history must contain every acknowledged write in
//!    order.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_for};
use cluster_tests::history::{HistoryEntry, OperationOutcome};
use cluster_tests::load;
use cluster_tests::rng::Rng;

const WRITES: usize = 60;

#[test]
fn acknowledged_writes_survive_killing_all_nodes() {
    let rng = Rng::from_env("all_killed");
    let cluster = TestCluster::launch_with(ClusterPlan::new("all_killed", 3).redis(&[]));
    for round in 1..=2 {
        load::with_clients(&cluster, &rng.fork(round as u64), 4, &[1, 2, 3], || {
            wait_for("enough acknowledged writes", || {
                (count_acknowledged(&cluster.recorder().entries()) >= WRITES * round).then_some(())
            });
            (1..=3).for_each(|node| cluster.kill(node));
        });
        cluster.start_all();
        cluster.wait_all_fresh();
    }
    conditions::check_final_state(&cluster);
}

fn count_acknowledged(entries: &[HistoryEntry]) -> usize {
    entries
        .iter()
        .filter(|entry| matches!(entry.ending, OperationOutcome::Done { .. }))
        .count()
}
