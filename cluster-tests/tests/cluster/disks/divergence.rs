//! G9: if one node's state is wrong, the majority decides, whichever node is the leader.

use super::disk_rollback::{
    OBSERVATION_WINDOW, copy_dir, copy_disk, disk_copy_path, is_out_of_service, wait_for_not_ready,
};
use cluster_tests::client::{ReadLevel, StartedSession};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, assert_holds_for, wait_for, wait_for_finding};
use serde_json::json;
use std::fs;

const USER: &str = "user-with-a-corrupted-token";
const OUTVOTED_MESSAGE: &str = "differs from that of a majority of the voters (node 2 and node 3)";

#[test]
fn follower_with_a_corrupted_row_stops_serving() {
    let (cluster, session) = cluster_with_session("corrupted_follower");
    corrupt_node_1(&cluster);
    // This entry keeps the corrupted node from winning an election before it has caught up.
    cluster.client("test").start_with_retry(2, "ann");
    cluster.start(1);
    assert_majority_wins(&cluster, &session);
}

#[test]
fn corrupted_leader_is_disputed_until_a_majority_outvotes_it() {
    let (cluster, session) = cluster_with_session("corrupted_leader");
    let client = cluster.client("test");
    // Node 2 misses an entry, so only node 1 can win an election between the two.
    cluster.kill(2);
    client.start_with_retry(1, "ann");
    cluster.kill(3);
    corrupt_node_1(&cluster);
    cluster.start(1);
    cluster.start(2);

    let client = client.without_retries();
    for (node, peer) in [(1, 2), (2, 1)] {
        let reason = format!("differs from that of node {peer}");
        wait_for_not_ready(&cluster, node, &reason);
        let backup = client.admin_request(node, "POST", "/admin/v1/backup", Some(&json!({})));
        let backup = backup.expect("a response");
        assert!(
            backup.status >= 500 && backup.text.contains(&reason),
            "{}",
            backup.text
        );
    }
    let finding = wait_for_finding(&cluster, 2, "node_not_ready").to_string();
    assert!(finding.contains("differs from that of node"), "{finding}");
    assert_holds_for(
        "both nodes are stale but not disabled",
        OBSERVATION_WINDOW,
        || {
            (1..=2).all(|node| {
                is_out_of_service(&cluster, &client, node, &session) && !is_disabled(&cluster, node)
            })
        },
    );

    cluster.start(3);
    assert_majority_wins(&cluster, &session);
}

#[test]
fn disputed_leader_sends_no_snapshot() {
    let (cluster, session) = cluster_with_session("disputed_snapshot");
    cluster.kill(3);
    let client = cluster.client("test");
    for user in 0..100 {
        client.start_with_retry(1, &format!("user-{user}"));
    }
    let index = crate::snapshot_and_purge(&cluster, &[2]);
    cluster.wait_applied(1, index);
    corrupt_node_1(&cluster);
    cluster.kill(2);
    // Either node may win the election, so both must have purged the entries that node 3 lacks.
    cluster.set_env(1, "CURFEW__RAFT__SNAPSHOT_MIN_ENTRIES", "100");
    cluster.start(1);
    wait_for("node 1 has started", || cluster.status(1));
    wait_for("node 1 has purged its log", || {
        (cluster.metric(1, "curfew_raft_purged_index") >= index as f64).then_some(())
    });
    cluster.start(2);
    for node in [1, 2] {
        wait_for_not_ready(&cluster, node, "differs from that of node");
    }

    cluster.start(3);
    let has_logged = |text| (1..=2).any(|node| cluster.log(node).contains(text));
    wait_for("the leader withholds its snapshot", || {
        has_logged("node 3 is waiting for a snapshot: the state of the leader").then_some(())
    });
    assert!(!has_logged("sending a snapshot"));

    // Restarting without the disputing node must not let the corrupt state spread.
    wait_for("the dispute is durable", || {
        read_history(&cluster, 1)
            .contains("disputed_by")
            .then_some(())
    });
    cluster.kill(1);
    cluster.kill(2);
    let withheld_count = || cluster.log(1).matches("node 1, is disputed").count();
    let before = withheld_count();
    cluster.start(1);
    wait_for_not_ready(&cluster, 1, "differs from that of node 2");
    wait_for("node 1 leads and withholds its snapshot", || {
        (withheld_count() > before).then_some(())
    });
    assert!(!has_logged("sending a snapshot"));

    // The operator decides that node 2 is right.
    cluster.kill(1);
    cluster.kill(3);
    let config = cluster.config_file(2).to_string_lossy();
    let data = cluster.data_dir(2).to_string_lossy();
    let recover = ["recover", "quorum", "--yes", "--accept-resurrection"];
    cluster.run_command(&[recover, ["--config", &config, "--data-dir", &data]].concat());
    cluster.start(2);
    cluster.wait_fresh(&[2]);
    assert!(
        client
            .authenticate(2, &session, ReadLevel::Strict)
            .is_active()
    );
}

fn cluster_with_session(scenario: &str) -> (TestCluster, StartedSession) {
    let cluster =
        TestCluster::launch_with(ClusterPlan::new(scenario, 3).settings(crate::SHORT_LOG));
    cluster.kill(1);
    copy_disk(&cluster, 1, "old");
    cluster.start(1);
    let session = cluster.client("test").start_with_retry(2, USER);
    conditions::assert_equal_digests(&cluster);
    (cluster, session)
}

/// Stops node 1 and changes its session in a way that only the state digest can detect.
fn corrupt_node_1(cluster: &TestCluster) {
    /// Adding the CRC-32C polynomial to a record doesn't change the record's checksum.
    const POLYNOMIAL: [u8; 5] = [0xf1, 0x76, 0xec, 0x05, 0x01];
    cluster.terminate(1);
    // With its earlier tables, the node has to rebuild the session from its log.
    let tables = cluster.data_dir(1).join("tables");
    fs::remove_dir_all(&tables).expect("the tables exist");
    copy_dir(&disk_copy_path(cluster, 1, "old").join("tables"), &tables);
    let mut corrupted = 0;
    for segment in fs::read_dir(cluster.data_dir(1).join("log/segments")).expect("a directory") {
        let path = segment.expect("a segment").path();
        let mut bytes = fs::read(&path).expect("a readable segment");
        for offset in 0..bytes.len() {
            if bytes[offset..].starts_with(USER.as_bytes()) {
                // The token's hash precedes the user ID.
                (bytes[offset - 16..].iter_mut().zip(POLYNOMIAL))
                    .for_each(|(byte, mask)| *byte ^= mask);
                corrupted += 1;
            }
        }
        fs::write(&path, bytes).expect("a writable segment");
    }
    assert!(corrupted > 0, "the log doesn't contain the login");
}

fn assert_majority_wins(cluster: &TestCluster, session: &StartedSession) {
    wait_for_not_ready(cluster, 1, OUTVOTED_MESSAGE);
    cluster.wait_fresh(&[2, 3]);
    let client = cluster.client("test");
    for node in [2, 3] {
        assert!(
            client
                .authenticate(node, session, ReadLevel::Strict)
                .is_active()
        );
        client.start_with_retry(node, "bob");
    }
    wait_for("the verdict is durable", || {
        is_disabled(cluster, 1).then_some(())
    });
    cluster.kill(1);
    cluster.start(1);
    wait_for_not_ready(cluster, 1, OUTVOTED_MESSAGE);
}

fn is_disabled(cluster: &TestCluster, node: u64) -> bool {
    read_history(cluster, node).contains("contradiction")
}

fn read_history(cluster: &TestCluster, node: u64) -> String {
    fs::read_to_string(cluster.data_dir(node).join("history")).expect("a history")
}
