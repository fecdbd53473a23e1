//! Tests with log entries of up to a megabyte.

use crate::testing::{NodeOptions, TestNode, wait_for};
use curfew_model::codec;
use curfew_model::command::Outcome;
use curfew_model::domain::{Blob, LogIndex};
use std::sync::Arc;
use tokio::runtime::{Builder, Runtime};

/// The number of concurrent writers.
const WRITERS: usize = 16;

fn new_runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime")
}

/// Starts `count` sessions with `bytes` of data each, round-robin across the nodes.
async fn start_sessions(nodes: &Arc<Vec<TestNode>>, count: usize, bytes: usize) {
    let data = Some(Blob(vec![7; bytes].into()));
    let writers = (0..WRITERS).map(|writer| {
        let nodes = nodes.clone();
        let data = data.clone();
        tokio::spawn(async move {
            for number in (writer..count).step_by(WRITERS) {
                let node = &nodes[number % nodes.len()];
                let result = node.start_session_with_data(data.clone()).await;
                assert!(matches!(result, Ok(Outcome::Session(_))), "{result:?}");
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("all sessions start");
    }
}

fn index_and_digest(node: &TestNode) -> (LogIndex, [u8; 32]) {
    let state = node.cluster.view().read();
    (state.last_applied(), state.digest())
}

async fn wait_for_convergence(nodes: &[TestNode], restarted: &TestNode) {
    wait_for("the restarted node has the same state", || {
        nodes
            .iter()
            .all(|node| index_and_digest(node) == index_and_digest(restarted))
    })
    .await;
}

/// 1. Node 3 stops, and the others write entries of 60 KiB and 1 MiB.
/// 2. Node 3 restarts and catches up from the log.
/// 3. Node 3 stops again. The others write more, build snapshots, and purge their logs.
/// 4. Node 3 restarts and catches up from a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_catches_up_on_large_entries() {
    let runtime = new_runtime();
    let plans = vec![
        NodeOptions::new(1),
        NodeOptions::new(2),
        NodeOptions::new(3).with_runtime(&runtime),
    ];
    let mut nodes = TestNode::start_cluster(plans).await;
    wait_for("all nodes use the newest format", || {
        nodes.iter().all(|node| {
            let state = node.cluster.view().read();
            state.has_level(codec::NEWEST_LEVEL)
        })
    })
    .await;
    let stopped = nodes.pop().expect("three nodes").stop(runtime).await;
    let nodes = Arc::new(nodes);
    start_sessions(&nodes, 400, 60 << 10).await;
    start_sessions(&nodes, 8, 1 << 20).await;

    let runtime = new_runtime();
    let restarted = stopped
        .start(NodeOptions::new(3).with_runtime(&runtime))
        .await;
    wait_for_convergence(&nodes, &restarted).await;
    assert_eq!(restarted.snapshots_installed(), 0);

    let stopped = restarted.stop(runtime).await;
    // The stopped node may have received entries that it has not applied, but none beyond this one.
    let last = (nodes
        .iter()
        .map(|node| node.cluster.node_status().last_log_index))
    .max()
    .flatten();
    start_sessions(&nodes, 50, 60 << 10).await;
    start_sessions(&nodes, 2, 1 << 20).await;
    for node in nodes.iter() {
        node.cluster.snapshot().await.expect("a snapshot");
    }
    wait_for("the entries are purged", || {
        nodes
            .iter()
            .all(|node| node.cluster.node_status().purged_index > last)
    })
    .await;

    let runtime = new_runtime();
    let restarted = stopped
        .start(NodeOptions::new(3).with_runtime(&runtime))
        .await;
    wait_for_convergence(&nodes, &restarted).await;
    // The new state is visible before the listener is notified.
    wait_for("the snapshot is reported", || {
        restarted.snapshots_installed() > 0
    })
    .await;
    assert_eq!(restarted.snapshots_installed(), 1);
    restarted.stop(runtime).await;
}
