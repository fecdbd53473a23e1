//! G1, G5: disks are restored from copies, as when a virtual machine is restored. No node that
//! reports ready accepts a session that was revoked after the copies were taken.
//!
//! 1. One of three disks is outdated. The other nodes detect this, even after both restart, and
//!    continue without it.
//! 2. All disks are restored from copies taken at different times. Two nodes cannot know what the
//!    third contains, so they wait for it. The node with the newest disk then becomes leader, and
//!    none of its data is lost.
//! 3. Two disks are restored from simultaneous copies, and their nodes continue. The third node,
//!    whose disk is newer than both, stops serving and reports how to fix the problem.

use cluster_tests::binary;
use cluster_tests::client::{ReadLevel, RecordingClient, StartedSession};
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, assert_holds_for, wait_until};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Longer than `max_staleness`, and twice the maximum election timeout.
pub(super) const OBSERVATION_WINDOW: Duration = Duration::from_millis(MAX_STALENESS_MS + 200);

#[test]
fn disk_rollback_does_not_restore_revoked_session() {
    let cluster = TestCluster::launch("disk_copies", 3);
    let client = cluster.client("test");
    let ann = client.start_with_retry(1, "ann");

    kill_nodes(&cluster, &[1, 2, 3]);
    [1, 2, 3]
        .iter()
        .for_each(|node| copy_disk(&cluster, *node, "old"));
    cluster.start_all();
    cluster.wait_all_fresh();
    [1, 2, 3]
        .iter()
        .for_each(|node| wait_for_startup_recorded(&cluster, *node));
    let bob = client.start_with_retry(2, "bob");
    cluster.kill(1);
    copy_disk(&cluster, 1, "present");
    restore_disk(&cluster, 1, "old");
    cluster.start(1);
    wait_for_not_ready(&cluster, 1, "has an older disk");
    for node in [2, 3] {
        cluster.kill(node);
        cluster.start(node);
        cluster.wait_fresh(&[2, 3]);
    }
    wait_for_not_ready(&cluster, 1, "has an older disk");
    cluster.kill(1);
    restore_disk(&cluster, 1, "present");
    cluster.start(1);
    cluster.wait_all_fresh();

    for node in [1, 2, 3] {
        kill_nodes(&cluster, &[node]);
        copy_disk(&cluster, node, "night");
        cluster.start(node);
        cluster.wait_all_fresh();
        wait_for_startup_recorded(&cluster, node);
        client.start_with_retry(node, "cid");
    }
    let lost = client.start_with_retry(1, "dan");
    kill_nodes(&cluster, &[1, 2, 3]);
    for node in [1, 2] {
        restore_disk(&cluster, node, "night");
        cluster.start(node);
    }
    restore_disk(&cluster, 3, "night");
    wait_until("both nodes respond", || {
        cluster
            .readyz(1)
            .and(cluster.readyz(2))
            .ok_or_else(|| "not yet".to_owned())
    });
    assert_holds_for(
        "two nodes wait for the third one",
        OBSERVATION_WINDOW,
        || {
            [1, 2].iter().all(|node| {
                cluster
                    .readyz(*node)
                    .is_none_or(|response| response.status == 503)
            })
        },
    );
    cluster.start(3);
    cluster.wait_all_fresh();
    assert!(
        client.authenticate(1, &bob, ReadLevel::Strict).is_active(),
        "a session from before the copies"
    );
    assert!(
        !client.authenticate(1, &lost, ReadLevel::Strict).is_active(),
        "a session from after the copies"
    );
    conditions::assert_equal_digests(&cluster);

    kill_nodes(&cluster, &[1, 2, 3]);
    for node in [1, 2] {
        restore_disk(&cluster, node, "old");
        cluster.start(node);
    }
    cluster.wait_fresh(&[1, 2]);
    client.revoke_with_retry(1, &ann);
    cluster.start(3);
    wait_for_not_ready(&cluster, 3, "move its data directory aside");
    assert_holds_for("the newest disk serves nothing", OBSERVATION_WINDOW, || {
        is_out_of_service(&cluster, &client.clone().without_retries(), 3, &ann)
    });
    [1, 2].iter().for_each(|node| {
        assert!(
            client
                .authenticate(*node, &ann, ReadLevel::Strict)
                .is_rejected_with("session_revoked")
        )
    });
}

/// The old disk lists the node as the only voter, so it elects itself before the others can reject
/// it.
#[test]
fn node_rolled_back_to_single_voter_disk_stops_serving() {
    let cluster = TestCluster::launch_with(ClusterPlan::new("disk_of_sole_voter", 1).spares(2));
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "ann");
    cluster.kill(1);
    copy_disk(&cluster, 1, "alone");
    cluster.start(1);
    cluster.wait_fresh(&[1]);
    for node in [2, 3] {
        cluster.start(node);
        conditions::add_member(&cluster, 1, node);
        let path = format!("/admin/v1/cluster/members/{node}/promote");
        conditions::wait_for("the node is promoted", || {
            client.admin_write(1, "POST", &path, Some(&json!({}))).ok()
        });
    }
    wait_for_startup_recorded(&cluster, 1);
    client.revoke_with_retry(2, &session);

    kill_nodes(&cluster, &[1, 2, 3]);
    restore_disk(&cluster, 1, "alone");
    cluster.start(1);
    cluster.wait_fresh(&[1]);
    cluster.start(2);
    cluster.start(3);
    wait_for_not_ready(&cluster, 1, "has an older disk");
    assert!(is_out_of_service(
        &cluster,
        &client.clone().without_retries(),
        1,
        &session
    ));
    cluster.wait_fresh(&[2, 3]);
    assert!(
        client
            .authenticate(2, &session, ReadLevel::Strict)
            .is_rejected_with("session_revoked")
    );

    conditions::wait_for("the node has recorded the rollback", || {
        let history = std::fs::read_to_string(cluster.data_dir(1).join("history")).ok()?;
        history.contains("has an older disk").then_some(())
    });
    kill_nodes(&cluster, &[1, 2, 3]);
    cluster.start(1);
    wait_for_not_ready(&cluster, 1, "has an older disk");

    cluster.kill(1);
    let mut recover = Command::new(binary::with_faults());
    recover
        .args(["recover", "quorum", "--yes", "--config"])
        .arg(cluster.config_file(1))
        .arg("--data-dir")
        .arg(cluster.data_dir(1));
    assert!(
        binary::spawn(&mut recover)
            .unwrap()
            .wait()
            .unwrap()
            .success()
    );
    cluster.start(1);
    conditions::wait_for("the recovered node is ready", || {
        cluster.readyz(1).filter(|response| response.status == 200)
    });
}

pub(super) fn is_out_of_service(
    cluster: &TestCluster,
    client: &RecordingClient,
    node: u64,
    session: &StartedSession,
) -> bool {
    cluster
        .readyz(node)
        .is_none_or(|response| response.status == 503)
        && !client
            .authenticate(node, session, ReadLevel::Local)
            .is_active()
}

/// Waits until `/readyz` fails with `reason`.
#[track_caller]
pub(super) fn wait_for_not_ready(cluster: &TestCluster, node: u64, reason: &str) {
    wait_until(&format!("node {node} reports: {reason}"), || {
        let ready = cluster.readyz(node).ok_or("no response")?;
        if ready.status == 503 && ready.text.contains(reason) {
            Ok(())
        } else {
            Err(ready.text)
        }
    });
}

/// Waits until the other nodes have persisted the latest startup of `node`.
#[track_caller]
fn wait_for_startup_recorded(cluster: &TestCluster, node: u64) {
    let history = |id: u64| -> Option<Value> {
        serde_json::from_slice(&std::fs::read(cluster.data_dir(id).join("history")).ok()?).ok()
    };
    wait_until(
        &format!("the others have recorded the latest startup of node {node}"),
        || {
            let recent_starts =
                history(node).ok_or("no history")?["history"]["starts"]["recent"].clone();
            let has_recorded = |peer: &u64| {
                history(*peer).is_some_and(|peer_history| {
                    peer_history["history"]["members"][node.to_string()]["starts"]["recent"]
                        == recent_starts
                })
            };
            if [1, 2, 3]
                .iter()
                .filter(|peer| **peer != node)
                .all(has_recorded)
            {
                Ok(())
            } else {
                Err(recent_starts.to_string())
            }
        },
    );
}

pub(super) fn kill_nodes(cluster: &TestCluster, nodes: &[u64]) {
    nodes.iter().for_each(|node| cluster.kill(*node));
}

pub(super) fn disk_copy_path(cluster: &TestCluster, node: u64, name: &str) -> PathBuf {
    cluster.data_dir(node).with_extension(name)
}

pub(super) fn copy_disk(cluster: &TestCluster, node: u64, name: &str) {
    copy_dir(cluster.data_dir(node), &disk_copy_path(cluster, node, name));
}

pub(super) fn restore_disk(cluster: &TestCluster, node: u64, name: &str) {
    cluster.wipe(node);
    copy_dir(&disk_copy_path(cluster, node, name), cluster.data_dir(node));
}

pub(super) fn copy_dir(from: &Path, to: &Path) {
    let copied = Command::new("cp")
        .arg("-a")
        .arg(from)
        .arg(to)
        .status()
        .expect("cp runs");
    assert!(copied.success(), "{} was not copied", from.display());
}
