//! Leadership moves to the node with the highest `raft.leader_priority`, or else to a node that
//! is closer to the others.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_for};
use cluster_tests::proxy::LinkState;
use serde_json::json;

#[test]
fn leader_moves_to_the_preferred_node() {
    let cluster = TestCluster::prepare(ClusterPlan::new("preferred_leader", 3));
    cluster.set_env(3, "CURFEW__RAFT__LEADER_PRIORITY", "1");
    assert_leadership_leaves_node_1(&cluster, &[3]);
}

#[test]
fn leader_moves_away_from_a_distant_node() {
    let cluster = TestCluster::prepare(ClusterPlan::new("distant_leader", 3));
    for (a, b, round_trip_ms) in [(1, 2, 240), (1, 3, 160), (2, 3, 90)] {
        cluster.set_links(a, b, LinkState::Delay(round_trip_ms / 2));
    }
    assert_leadership_leaves_node_1(&cluster, &[2, 3]);
}

fn assert_leadership_leaves_node_1(cluster: &TestCluster, better_nodes: &[u64]) {
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    wait_for("node 1 leads", || {
        let body = json!({"node_id": 1});
        client
            .admin_write(1, "POST", "/admin/v1/cluster/leader/transfer", Some(&body))
            .ok()
    });
    wait_for("a better node leads", || {
        cluster.leader().filter(|id| better_nodes.contains(id))
    });
    assert!(cluster.log(1).contains("to a better-placed node"));
    conditions::check_final_state(cluster);
}
