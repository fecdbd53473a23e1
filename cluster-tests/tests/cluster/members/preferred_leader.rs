//! Leadership moves to the node with the highest `raft.leader_priority`.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_for};
use serde_json::json;

#[test]
fn leader_moves_to_the_preferred_node() {
    let cluster = TestCluster::planned(ClusterPlan::new("preferred_leader", 3));
    cluster.sets(3, "CURFEW__RAFT__LEADER_PRIORITY", "1");
    cluster.start_all();
    cluster.all_fresh();
    let client = cluster.client("test");
    wait_for("node 1 leads", || {
        let to = json!({"node_id": 1});
        client
            .admin(1, "POST", "/admin/v1/cluster/leader/transfer", Some(&to))
            .ok()
    });
    wait_for("node 3 leads", || cluster.leader().filter(|id| *id == 3));
    assert!(cluster.log(1).contains("to a better-placed node"));
    facts::check_final_state(&cluster);
}
