//! Leadership transfers that the leader starts only after observing a fault for several seconds.

use crate::test_store::SyncGate;
use crate::testing::{HANG_TIMEOUT, Plan, TestNode};
use curfew_platform::clock::wait::{sleep, timeout};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_hanging_disk_hands_on() {
    let disk = SyncGate::open();
    let plans = vec![
        Plan::new(1).syncer(disk.clone()).queued_rows_max(1),
        Plan::new(2),
        Plan::new(3),
    ];
    let nodes = TestNode::together(plans).await;
    nodes[0].take_leadership().await;

    disk.shut(true);
    let writes = async {
        loop {
            let _ = nodes[1].start_session().await;
        }
    };
    let hand_on = async {
        while !nodes[1..].iter().any(|node| node.cluster.is_leader()) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    let handed_on = timeout(HANG_TIMEOUT, async {
        tokio::select! {
            () = writes => {}
            () = hand_on => {}
        }
    });
    let handed_on = handed_on.await.is_ok() && nodes[1].start_session().await.is_ok();
    // Unblock the disk so that the node can shut down.
    disk.shut(false);
    assert!(handed_on);
}
