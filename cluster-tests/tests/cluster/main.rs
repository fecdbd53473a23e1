//! The cluster tier: tests that kill, pause, and partition real node processes. Run it with
//! `scripts/test cluster`.
//!
//! Each file begins with the steps of its test. A test starts a new cluster, waits for conditions
//! instead of sleeping, and usually ends with `facts::check_final_state`, which checks the recorded history
//! and compares the state digests. A test that asserts an upper time bound belongs in `../timing`.

#[allow(dead_code, reason = "each tier uses a different subset")]
#[path = "../common/mod.rs"]
mod common;
mod credentials;
mod disks;
mod feed;
mod guarantees;
mod members;
mod network;
mod redis;
mod revocations;
mod sessions;
mod time;
mod tools;
mod verifiers;

use cluster_tests::client::WriteOutcome;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_until;
use serde_json::{Value, json};

/// Settings under which a snapshot purges all log entries that it covers.
const SHORT_LOG: &str = "[raft]\npurge_keep_entries = 0\n";

/// Snapshots and purges the log on `nodes`, so that a new member must catch up by snapshot. Returns
/// an index that all of the snapshots cover.
#[track_caller]
#[expect(
    clippy::cast_precision_loss,
    reason = "log indexes in tests are small, and metrics are floats"
)]
fn snapshot_and_purge(cluster: &TestCluster, nodes: &[u64]) -> u64 {
    let client = cluster.client("snapshot");
    let applied = |node| {
        cluster
            .status(node)
            .and_then(|status| status.node.applied_index)
    };
    let index = nodes
        .iter()
        .filter_map(|node| applied(*node))
        .max()
        .expect("an applied index");
    for node in nodes {
        cluster.wait_applied(*node, index);
        client
            .admin_write(
                *node,
                "POST",
                "/admin/v1/cluster/snapshots",
                Some(&json!({})),
            )
            .expect_applied("a snapshot");
        wait_until(
            &format!("node {node} has purged its log up to {index}"),
            || {
                let purged = cluster.metric(*node, "curfew_raft_purged_index");
                if purged >= index as f64 {
                    Ok(())
                } else {
                    Err(format!("purged up to {purged}"))
                }
            },
        );
    }
    index
}

/// Changes the policy through a node; returns the position of the change.
#[track_caller]
fn change_policy(cluster: &TestCluster, node: u64, change: &Value) -> String {
    let client = cluster.client("policy");
    wait_until(
        &format!("the policy is changed by {change}"),
        || match client.admin_write(node, "PATCH", "/admin/v1/policy", Some(change)) {
            WriteOutcome::Applied(response) => response
                .position
                .ok_or_else(|| "a write without a position".to_owned()),
            other => Err(format!("{other:?}")),
        },
    )
}
