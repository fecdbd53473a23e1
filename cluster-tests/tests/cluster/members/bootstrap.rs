//! G1: nodes discover each other on first start, regardless of order or delay. Mismatched peer
//! lists prevent a cluster from forming, and the nodes report why.
//!
//! 1. Node 3 starts with a list that omits node 2, followed by nodes 2 and 1. No cluster forms, and
//!    the nodes identify the peer whose list differs.
//! 2. Node 3 restarts with the correct list, and all three form a cluster.
//! 3. In another cluster, the nodes start in the order 2, 3, 1, each once the previous node is
//!    waiting. The cluster forms only after the last node starts.

use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, assert_holds_for, wait_until};
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn mismatched_peer_lists_prevent_cluster_formation() {
    let cluster =
        TestCluster::prepare(ClusterPlan::new("first_start-a", 3).override_peers(3, &[1, 3]));
    for node in [3, 2, 1] {
        cluster.start(node);
        assert_waiting_for_peers(&cluster, node);
    }
    assert_holds_for(
        "no cluster forms while the peer lists differ",
        Duration::from_secs(2),
        || (1..=3).all(|node| is_uninitialized(&cluster, node)),
    );
    wait_until("node 1 reports that node 3's list differs", || {
        let reason = cluster
            .status(1)
            .and_then(|status| status.waiting_for)
            .unwrap_or_default();
        if reason.contains("node 3") && reason.contains("list") {
            Ok(())
        } else {
            Err(reason)
        }
    });
    assert!(
        cluster.log(1).contains("a different list"),
        "the mismatch was not logged: {}",
        cluster.log(1)
    );

    cluster.kill(3);
    cluster.reset_peers(3);
    cluster.start(3);
    assert_cluster_formed(&cluster);
}

#[test]
fn cluster_forms_when_the_last_node_starts() {
    let cluster = TestCluster::prepare(ClusterPlan::new("first_start-b", 3));
    for node in [2, 3] {
        cluster.start(node);
        assert_waiting_for_peers(&cluster, node);
    }
    assert_holds_for(
        "two of three do not form a cluster",
        Duration::from_secs(1),
        || [2, 3].iter().all(|node| is_uninitialized(&cluster, *node)),
    );
    cluster.start(1);
    assert_cluster_formed(&cluster);
}

/// Waits until the node responds, and asserts that it has not formed a cluster.
#[track_caller]
fn assert_waiting_for_peers(cluster: &TestCluster, node: u64) {
    wait_until(&format!("node {node} responds"), || {
        cluster.readyz(node).ok_or_else(|| cluster.log(node))
    });
    assert!(is_uninitialized(cluster, node));
}

fn is_uninitialized(cluster: &TestCluster, node: u64) -> bool {
    cluster
        .readyz(node)
        .is_some_and(|response| response.status == 503)
        && cluster
            .status(node)
            .is_none_or(|status| status.cluster_id.is_none())
}

#[track_caller]
fn assert_cluster_formed(cluster: &TestCluster) {
    cluster.wait_all_fresh();
    let statuses = [1, 2, 3].map(|node| cluster.status(node).expect("a status"));
    let ids: BTreeSet<_> = statuses
        .iter()
        .map(|status| status.cluster_id.clone())
        .collect();
    assert_eq!(ids.len(), 1, "{ids:?}");
    assert!(
        statuses
            .iter()
            .all(|status| status.members.iter().filter(|member| member.voter).count() == 3),
        "{statuses:?}"
    );
    let client = cluster.client("test");
    let session = client.start_with_retry(3, "ada");
    assert!((1..=3).all(|node| {
        client
            .authenticate(node, &session, ReadLevel::Strict)
            .is_active()
    }));
    conditions::check_final_state(cluster);
}
