//! Tests which node generates the root API key when a cluster forms.

use crate::testing::{NodeOptions, TestNode, root_key_hash, wait_for};
use curfew_model::domain::{NodeId, SecretHash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Forms a three-node cluster led by node 2. A node can generate the root key only once its flag is
/// set.
async fn start_cluster_led_by_node_2() -> (Vec<TestNode>, [Arc<AtomicBool>; 3]) {
    let can_init = [(); 3].map(|()| Arc::new(AtomicBool::new(false)));
    let plans = (1..).zip(&can_init);
    let plans = plans.map(|(id, flag)| NodeOptions::new(id).can_init(flag.clone()));
    let nodes = TestNode::start_nodes(plans.collect()).await;
    nodes[1].take_leadership().await;
    (nodes, can_init)
}

/// Sets the flags, waits for initialization, and returns the root key's hash as seen by `node`.
async fn initialize_root_key(node: &TestNode, can_init: &[Arc<AtomicBool>]) -> Option<SecretHash> {
    for flag in can_init {
        flag.store(true, Ordering::Relaxed);
    }
    let is_ready = || node.cluster.view().read().cluster().is_some();
    wait_for("the cluster is ready", is_ready).await;
    node.cluster.view().read().root_key().copied()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_node_generates_root_key_even_as_follower() {
    let (nodes, can_init) = start_cluster_led_by_node_2().await;
    assert_eq!(
        initialize_root_key(&nodes[1], &can_init).await,
        Some(root_key_hash(1))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_generates_root_key_if_first_node_stops() {
    let (nodes, can_init) = start_cluster_led_by_node_2().await;
    let term = nodes[1].cluster.status().await.term;
    nodes[0].cluster.drain().await;
    nodes[0].cluster.shutdown().await.expect("stopped");
    let key = initialize_root_key(&nodes[1], &can_init[1..]).await;
    // The leader waits several seconds, during which node 3 may win an election on a busy machine.
    let status = nodes[1].cluster.status().await;
    let leaders = status
        .recent_leaders
        .iter()
        .filter(|leader| leader.term >= term);
    let leaders: Vec<NodeId> = leaders.map(|leader| leader.node_id).collect();
    assert!(
        leaders.iter().any(|id| key == Some(root_key_hash(*id))),
        "none of the leaders {leaders:?} generated the root key"
    );
}
