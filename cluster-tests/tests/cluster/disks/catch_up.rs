//! A member catches up whenever its link and disk allow it, and a stall is reported with its cause.

use super::full_disk::{resize_disk, try_mount_small_disk};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_finding_cleared, wait_for, wait_until};
use cluster_tests::proxy::LinkState;
use serde_json::json;
use std::fs;

/// At 160 kbit/s, sending the test data outlasts the append and snapshot timeouts.
const SLOW_LINK: LinkState = LinkState::ThrottleUp(20);

#[test]
fn log_replicates_over_slow_link() {
    let cluster = leader_with_data("slow_link_log");
    cluster.set_link(1, 2, SLOW_LINK);
    add_node_2(&cluster);
    assert_caught_up(&cluster);
    let log = cluster.log(1);
    assert!(!log.contains("replication is stalled"), "{log}");
    assert_eq!(snapshots_sent(&cluster), 0);
}

#[test]
fn snapshot_transfers_over_slow_link_without_retry() {
    let cluster = leader_with_data("slow_link_snapshot");
    crate::snapshot_and_purge(&cluster, &[1]);
    cluster.set_link(1, 2, SLOW_LINK);
    add_node_2(&cluster);
    assert_caught_up(&cluster);
    assert_eq!(snapshots_sent(&cluster), 1);
}

#[test]
fn leader_rebuilds_its_damaged_snapshot() {
    let cluster = leader_with_data("damaged_snapshot");
    crate::snapshot_and_purge(&cluster, &[1]);
    for file in fs::read_dir(cluster.data_dir(1).join("snapshots")).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        bytes[100_000] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    add_node_2(&cluster);
    assert_caught_up(&cluster);
    assert!(
        cluster
            .log(1)
            .contains("the snapshot on the leader, node 1, is damaged")
    );
    assert!(!cluster.log(2).contains("is damaged"));
    assert_eq!(snapshots_sent(&cluster), 1);
}

#[test]
fn member_waits_for_space_before_it_accepts_a_snapshot() {
    let cluster = leader_with_data("snapshot_without_space");
    if !try_mount_small_disk(&cluster, 2) {
        return;
    }
    crate::snapshot_and_purge(&cluster, &[1]);
    cluster.start(2);
    wait_for("node 2 has started", || cluster.readyz(2));
    resize_disk(&cluster, 2, 10);
    conditions::add_member(&cluster, 1, 2);
    for node in [1, 2] {
        wait_until("the stall is reported", || {
            let text = cluster.readyz(node).ok_or("no response")?.text;
            let cause = "node 2 cannot store the leader's snapshot: it needs";
            text.contains(cause).then_some(()).ok_or(text)
        });
    }
    conditions::wait_for_finding(&cluster, 1, "node_behind");
    assert_eq!(snapshots_sent(&cluster), 0);
    resize_disk(&cluster, 2, 1_000);
    assert_caught_up(&cluster);
}

/// Starts node 1 with about 300 kB of sessions.
fn leader_with_data(scenario: &str) -> TestCluster {
    let plan = ClusterPlan::new(scenario, 1).spares(1);
    let cluster = TestCluster::launch_with(plan.settings(crate::SHORT_LOG));
    let client = cluster.client("test");
    for number in 0..130 {
        let body = json!({"claims": {"note": format!("{number:2000}")}});
        client
            .start_with(1, &format!("user-{number}"), body)
            .expect_applied("a login");
    }
    cluster
}

fn add_node_2(cluster: &TestCluster) {
    cluster.start(2);
    conditions::add_member(cluster, 1, 2);
}

fn assert_caught_up(cluster: &TestCluster) {
    cluster.wait_fresh(&[1, 2]);
    conditions::assert_equal_digests(cluster);
    wait_finding_cleared(cluster, 1, "node_behind");
}

fn snapshots_sent(cluster: &TestCluster) -> usize {
    cluster.log(1).matches("sending a snapshot").count()
}
