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
use cluster_tests::facts::{self, holds_for, wait_until};
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn wrong_list_of_peers_prevents_a_cluster() {
    let cluster =
        TestCluster::planned(ClusterPlan::new("first_start-a", 3).peers_seen_by(3, &[1, 3]));
    for node in [3, 2, 1] {
        cluster.start(node);
        waits(&cluster, node);
    }
    holds_for(
        "no cluster forms on lists that differ",
        Duration::from_secs(2),
        || (1..=3).all(|node| unformed(&cluster, node)),
    );
    wait_until("node 1 says that node 3's list differs", || {
        let received = cluster
            .status(1)
            .and_then(|it| it.waiting_for)
            .unwrap_or_default();
        if received.contains("node 3") && received.contains("list") {
            Ok(())
        } else {
            Err(received)
        }
    });
    assert!(
        cluster.log(1).contains("a different list"),
        "the log says it too: {}",
        cluster.log(1)
    );

    cluster.kill(3);
    cluster.correct_peers(3);
    cluster.start(3);
    one_cluster(&cluster);
}

#[test]
fn cluster_forms_when_the_last_node_starts() {
    let cluster = TestCluster::planned(ClusterPlan::new("first_start-b", 3));
    for node in [2, 3] {
        cluster.start(node);
        waits(&cluster, node);
    }
    holds_for(
        "two of three do not form a cluster",
        Duration::from_secs(1),
        || [2, 3].iter().all(|node| unformed(&cluster, *node)),
    );
    cluster.start(1);
    one_cluster(&cluster);
}

/// Waits until the node responds, and asserts that it has not formed a cluster.
#[track_caller]
fn waits(cluster: &TestCluster, node: u64) {
    wait_until(&format!("node {node} answers"), || {
        cluster.readyz(node).ok_or_else(|| cluster.log(node))
    });
    assert!(unformed(cluster, node));
}

fn unformed(cluster: &TestCluster, node: u64) -> bool {
    cluster.readyz(node).is_some_and(|it| it.status == 503)
        && cluster
            .status(node)
            .is_none_or(|it| it.cluster_id.is_none())
}

#[track_caller]
fn one_cluster(cluster: &TestCluster) {
    cluster.all_fresh();
    let statuses = [1, 2, 3].map(|node| cluster.status(node).expect("a status"));
    let ids: BTreeSet<_> = statuses.iter().map(|it| it.cluster_id.clone()).collect();
    assert_eq!(ids.len(), 1, "{ids:?}");
    assert!(
        statuses
            .iter()
            .all(|it| it.members.iter().filter(|it| it.voter).count() == 3),
        "{statuses:?}"
    );
    let client = cluster.client("test");
    let session = client.start_with_retry(3, "ada");
    assert!((1..=3).all(|node| {
        client
            .authenticate(node, &session, ReadLevel::Strict)
            .is_active()
    }));
    facts::check_final_state(cluster);
}
