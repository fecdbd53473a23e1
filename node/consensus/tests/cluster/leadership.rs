//! Leadership transfers that the leader starts only after observing a fault for several seconds.

use crate::test_store::SyncGate;
use crate::testing::{HANG_TIMEOUT, NodeOptions, TestNode};
use curfew_platform::clock::wait::{sleep, timeout};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_stalled_disk_transfers_leadership() {
    let disk = SyncGate::open();
    let plans = vec![
        NodeOptions::new(1).syncer(disk.clone()).queued_rows_max(1),
        NodeOptions::new(2),
        NodeOptions::new(3),
    ];
    let nodes = TestNode::start_cluster(plans).await;
    nodes[0].take_leadership().await;

    disk.set_closed(true);
    let writes = async {
        loop {
            let _ = nodes[1].start_session().await;
        }
    };
    let leader_change = async {
        while !nodes[1..].iter().any(|node| node.cluster.is_leader()) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    let transfer = timeout(HANG_TIMEOUT, async {
        tokio::select! {
            () = writes => {}
            () = leader_change => {}
        }
    });
    let has_transferred = transfer.await.is_ok() && nodes[1].start_session().await.is_ok();
    // Unblock the disk so that the node can shut down.
    disk.set_closed(false);
    assert!(has_transferred);
}
