//! A starting node waits for the members that are reading their backup destination.

use crate::raft::testing::{NodeOptions, TestNode, wait_for};
use curfew_model::domain::HistoryPoint;

/// Starts three nodes. Only the first has a destination, and it is still reading it.
async fn start_with_pending_check() -> Vec<TestNode> {
    let first = NodeOptions::new(1).with_backup_destination();
    let nodes =
        TestNode::start_cluster(vec![first, NodeOptions::new(2), NodeOptions::new(3)]).await;
    wait_for("the cluster has a quorum", || {
        nodes[0].cluster.freshness().fresh
    })
    .await;
    assert!(nodes[1].cluster.barrier().await.is_err());
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_serves_once_a_peer_has_checked_its_archive() {
    let nodes = start_with_pending_check().await;
    nodes[0].cluster.finish_archive_check();
    wait_for("all nodes are fresh", || {
        nodes.iter().all(|node| node.cluster.freshness().fresh)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_never_serves_if_a_peer_finds_a_rollback() {
    let nodes = start_with_pending_check().await;
    nodes[0].cluster.require_history(HistoryPoint {
        index: 1_000_000,
        ..HistoryPoint::default()
    });
    nodes[0].cluster.finish_archive_check();
    wait_for("all nodes have stopped", || {
        assert!(
            nodes[1..]
                .iter()
                .all(|node| !node.cluster.freshness().fresh)
        );
        nodes
            .iter()
            .all(|node| node.cluster.contradiction().is_some())
    })
    .await;
}
