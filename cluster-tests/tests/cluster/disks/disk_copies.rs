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
use cluster_tests::facts::{self, holds_for, wait_until};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Longer than `max_staleness`, and twice the maximum election timeout.
pub(super) const LONG_ENOUGH: Duration = Duration::from_millis(MAX_STALENESS_MS + 200);

#[test]
fn no_copied_disk_revives_a_session() {
    let cluster = TestCluster::formed("disk_copies", 3);
    let client = cluster.client("test");
    let ann = client.start_with_retry(1, "ann");

    stop(&cluster, &[1, 2, 3]);
    [1, 2, 3]
        .iter()
        .for_each(|node| copy(&cluster, *node, "old"));
    cluster.start_all();
    cluster.all_fresh();
    [1, 2, 3].iter().for_each(|node| is_known(&cluster, *node));
    let bob = client.start_with_retry(2, "bob");
    cluster.kill(1);
    copy(&cluster, 1, "present");
    put_back(&cluster, 1, "old");
    cluster.start(1);
    is_refused(&cluster, 1, "has an older disk");
    for node in [2, 3] {
        cluster.kill(node);
        cluster.start(node);
        cluster.fresh(&[2, 3]);
    }
    is_refused(&cluster, 1, "has an older disk");
    cluster.kill(1);
    put_back(&cluster, 1, "present");
    cluster.start(1);
    cluster.all_fresh();

    for node in [1, 2, 3] {
        stop(&cluster, &[node]);
        copy(&cluster, node, "night");
        cluster.start(node);
        cluster.all_fresh();
        is_known(&cluster, node);
        client.start_with_retry(node, "cid");
    }
    let lost = client.start_with_retry(1, "dan");
    stop(&cluster, &[1, 2, 3]);
    for node in [1, 2] {
        put_back(&cluster, node, "night");
        cluster.start(node);
    }
    put_back(&cluster, 3, "night");
    wait_until("both nodes answer", || {
        cluster
            .readyz(1)
            .and(cluster.readyz(2))
            .ok_or_else(|| "not yet".to_owned())
    });
    holds_for("two nodes wait for the third one", LONG_ENOUGH, || {
        [1, 2]
            .iter()
            .all(|node| cluster.readyz(*node).is_none_or(|it| it.status == 503))
    });
    cluster.start(3);
    cluster.all_fresh();
    assert!(
        client.authenticate(1, &bob, ReadLevel::Strict).is_active(),
        "a session from before the copies"
    );
    assert!(
        !client.authenticate(1, &lost, ReadLevel::Strict).is_active(),
        "a session from after the copies"
    );
    facts::equal_digests(&cluster);

    stop(&cluster, &[1, 2, 3]);
    for node in [1, 2] {
        put_back(&cluster, node, "old");
        cluster.start(node);
    }
    cluster.fresh(&[1, 2]);
    client.revoke_with_retry(1, &ann);
    cluster.start(3);
    is_refused(&cluster, 3, "move its data directory aside");
    holds_for("the newest disk serves nothing", LONG_ENOUGH, || {
        serves_not(&cluster, &client.clone().without_retries(), 3, &ann)
    });
    [1, 2].iter().for_each(|node| {
        assert!(
            client
                .authenticate(*node, &ann, ReadLevel::Strict)
                .is_no("session_revoked")
        )
    });
}

/// The old disk lists the node as the only voter, so it elects itself before the others can reject
/// it.
#[test]
fn node_with_a_disk_from_before_the_cluster_grew_stops_serving() {
    let cluster = TestCluster::formed_as(ClusterPlan::new("disk_of_sole_voter", 1).spares(2));
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "ann");
    cluster.kill(1);
    copy(&cluster, 1, "alone");
    cluster.start(1);
    cluster.fresh(&[1]);
    for node in [2, 3] {
        cluster.start(node);
        facts::add_member(&cluster, 1, node);
        let path = format!("/admin/v1/cluster/members/{node}/promote");
        facts::wait_for("the node is promoted", || {
            client.admin(1, "POST", &path, Some(&json!({}))).ok()
        });
    }
    is_known(&cluster, 1);
    client.revoke_with_retry(2, &session);

    stop(&cluster, &[1, 2, 3]);
    put_back(&cluster, 1, "alone");
    cluster.start(1);
    cluster.fresh(&[1]);
    cluster.start(2);
    cluster.start(3);
    is_refused(&cluster, 1, "has an older disk");
    assert!(serves_not(
        &cluster,
        &client.clone().without_retries(),
        1,
        &session
    ));
    cluster.fresh(&[2, 3]);
    assert!(
        client
            .authenticate(2, &session, ReadLevel::Strict)
            .is_no("session_revoked")
    );

    facts::wait_for("the node has recorded the rollback", || {
        let history = std::fs::read_to_string(cluster.data_dir(1).join("history")).ok()?;
        history.contains("has an older disk").then_some(())
    });
    stop(&cluster, &[1, 2, 3]);
    cluster.start(1);
    is_refused(&cluster, 1, "has an older disk");

    cluster.kill(1);
    let mut recover = Command::new(binary::with_faults());
    recover
        .args(["recover", "quorum", "--yes", "--config"])
        .arg(cluster.config_file(1))
        .arg("--data-dir")
        .arg(cluster.data_dir(1));
    assert!(
        binary::start(&mut recover)
            .unwrap()
            .wait()
            .unwrap()
            .success()
    );
    cluster.start(1);
    facts::wait_for("the recovered node is ready", || {
        cluster.readyz(1).filter(|it| it.status == 200)
    });
}

pub(super) fn serves_not(
    cluster: &TestCluster,
    client: &RecordingClient,
    node: u64,
    session: &StartedSession,
) -> bool {
    cluster.readyz(node).is_none_or(|it| it.status == 503)
        && !client
            .authenticate(node, session, ReadLevel::Local)
            .is_active()
}

/// Waits until `/readyz` fails with `reason`.
#[track_caller]
pub(super) fn is_refused(cluster: &TestCluster, node: u64, why: &str) {
    wait_until(&format!("node {node} says: {why}"), || {
        let ready = cluster.readyz(node).ok_or("no answer")?;
        if ready.status == 503 && ready.text.contains(why) {
            Ok(())
        } else {
            Err(ready.text)
        }
    });
}

/// Waits until the other nodes have persisted the latest startup of `node`.
#[track_caller]
fn is_known(cluster: &TestCluster, node: u64) {
    let history = |of: u64| -> Option<Value> {
        serde_json::from_slice(&std::fs::read(cluster.data_dir(of).join("history")).ok()?).ok()
    };
    wait_until(
        &format!("the others know the last start of node {node}"),
        || {
            let last = history(node).ok_or("no history")?["history"]["starts"]["recent"].clone();
            let know = |of: &u64| {
                history(*of).is_some_and(|it| {
                    it["history"]["members"][node.to_string()]["starts"]["recent"] == last
                })
            };
            if [1, 2, 3].iter().filter(|of| **of != node).all(know) {
                Ok(())
            } else {
                Err(last.to_string())
            }
        },
    );
}

fn stop(cluster: &TestCluster, nodes: &[u64]) {
    nodes.iter().for_each(|node| cluster.kill(*node));
}

pub(super) fn place(cluster: &TestCluster, node: u64, name: &str) -> PathBuf {
    cluster.data_dir(node).with_extension(name)
}

pub(super) fn copy(cluster: &TestCluster, node: u64, name: &str) {
    copy_dir(cluster.data_dir(node), &place(cluster, node, name));
}

fn put_back(cluster: &TestCluster, node: u64, name: &str) {
    cluster.wipe(node);
    copy_dir(&place(cluster, node, name), cluster.data_dir(node));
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
