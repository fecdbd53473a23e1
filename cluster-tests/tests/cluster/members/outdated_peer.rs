//! A member from before the previous release is rejected, and both sides log what to do.

use cluster_tests::cluster::{PREVIOUS_LEVEL, TestCluster};
use cluster_tests::conditions::{self, wait_until};

#[test]
fn both_sides_of_an_outdated_peer_learn_how_to_upgrade() {
    let cluster = TestCluster::launch("outdated_peer", 3);
    cluster.wait_all_fresh();
    cluster.kill(3);
    cluster.limit_protocol(3, PREVIOUS_LEVEL - 1);
    cluster.start(3);
    for (node, prefix) in [(1, ""), (3, "the peer refused this node: ")] {
        wait_until("the node logs the remedy", || {
            let log = cluster.log(node);
            let has_remedy = log.lines().any(|line| {
                line.contains(&format!("{prefix}node 3 runs a release before 0.7.0"))
                    && line.contains("0.7.0 first, or stop all nodes")
            });
            has_remedy.then_some(()).ok_or(log)
        });
    }
    cluster.kill(3);
    cluster.clear_protocol_limit(3);
    cluster.start(3);
    conditions::check_final_state(&cluster);
}
