//! Tests with log entries of up to a megabyte.

use crate::testing::{Plan, TestNode, wait_for};
use curfew_model::codec;
use curfew_model::command::Outcome;
use curfew_model::domain::{Blob, LogIndex};
use std::sync::Arc;
use tokio::runtime::{Builder, Runtime};

/// The number of concurrent writers.
const WRITERS: usize = 16;

fn own_runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime")
}

/// Starts `count` sessions with `bytes` of data each, round-robin across the nodes.
async fn write(nodes: &Arc<Vec<TestNode>>, count: usize, bytes: usize) {
    let data = Some(Blob(vec![7; bytes].into()));
    let writers = (0..WRITERS).map(|writer| {
        let (nodes, data) = (nodes.clone(), data.clone());
        tokio::spawn(async move {
            for number in (writer..count).step_by(WRITERS) {
                let node = &nodes[number % nodes.len()];
                let started = node.start_session_with(data.clone()).await;
                assert!(matches!(started, Ok(Outcome::Session(_))), "{started:?}");
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("all sessions start");
    }
}

fn state_of(node: &TestNode) -> (LogIndex, [u8; 32]) {
    let state = node.cluster.view().read();
    (state.last_applied(), state.digest())
}

async fn same_state(nodes: &[TestNode], returned: &TestNode) {
    wait_for("the node that was away has the same state", || {
        nodes
            .iter()
            .all(|node| state_of(node) == state_of(returned))
    })
    .await;
}

/// 1. Node 3 stops, and the others write entries of 60 KiB and 1 MiB.
/// 2. Node 3 restarts and catches up from the log.
/// 3. Node 3 stops again. The others write more, build snapshots, and purge their logs.
/// 4. Node 3 restarts and catches up from a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_node_gets_large_entries() {
    let runtime = own_runtime();
    let plans = vec![Plan::new(1), Plan::new(2), Plan::new(3).on(&runtime)];
    let mut nodes = TestNode::together(plans).await;
    wait_for("entries may have data", || {
        nodes.iter().all(|node| {
            let state = node.cluster.view().read();
            state.has_level(codec::NEWEST_LEVEL)
        })
    })
    .await;
    let away = nodes.pop().expect("three nodes").stop(runtime).await;
    let nodes = Arc::new(nodes);
    write(&nodes, 400, 60 << 10).await;
    write(&nodes, 8, 1 << 20).await;

    let runtime = own_runtime();
    let returned = away.start(Plan::new(3).on(&runtime)).await;
    same_state(&nodes, &returned).await;
    assert_eq!(returned.snapshots_installed(), 0);

    let away = returned.stop(runtime).await;
    // The stopped node may have received entries that it has not applied, but none beyond this one.
    let last = (nodes
        .iter()
        .map(|node| node.cluster.node_status().last_log_index))
    .max()
    .flatten();
    write(&nodes, 50, 60 << 10).await;
    write(&nodes, 2, 1 << 20).await;
    for node in nodes.iter() {
        node.cluster.snapshot().await.expect("a snapshot");
    }
    wait_for("the entries are purged", || {
        nodes
            .iter()
            .all(|node| node.cluster.node_status().purged_index > last)
    })
    .await;

    let runtime = own_runtime();
    let returned = away.start(Plan::new(3).on(&runtime)).await;
    same_state(&nodes, &returned).await;
    // The new state is visible before the listener is notified.
    wait_for("the snapshot is reported", || {
        returned.snapshots_installed() > 0
    })
    .await;
    assert_eq!(returned.snapshots_installed(), 1);
    returned.stop(runtime).await;
}
