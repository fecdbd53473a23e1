//! Every node reports the same receipts and activity to an operator.
//!
//! 1. Users log in through all three nodes, and an operator logs one out through a follower. The
//!    receipt is available on every node and includes timings from all three.
//! 2. Every node shows the same logins and logouts.
//! 3. The leader is killed. The new leader and its follower both show when it was last seen.
//! 4. Another revocation waits for the dead node's lease. Its receipt shows when the other nodes
//!    started rejecting the session.
//! 5. The dead node catches up from a snapshot, and then all nodes restart. Both receipts are
//!    available everywhere, and no old login is counted as new.

use crate::{SHORT_LOG, snapshot_and_purge};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_for, wait_until};
use serde_json::{Value, json};

/// Retries an admin request until the node returns 200.
fn admin_request(
    cluster: &TestCluster,
    node: u64,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> Value {
    let client = cluster.client("test");
    // All retries of a write share one idempotency key.
    let key = format!(
        "receipts_and_activity-{}",
        body.map_or("", |body| body["user_id"].as_str().unwrap_or(""))
    );
    let headers = [("Idempotency-Key", key.as_str())];
    let headers = if body.is_some() { &headers[..] } else { &[] };
    wait_until(&format!("node {node} serves {path}"), || {
        match client.admin_request_with(node, method, path, body, headers) {
            Ok(response) if response.status == 200 => Ok(response.body),
            other => Err(format!("{other:?}")),
        }
    })
}

fn get(cluster: &TestCluster, node: u64, path: &str) -> Value {
    admin_request(cluster, node, "GET", path, None)
}

fn revoke(cluster: &TestCluster, node: u64, user: &str) -> Value {
    let body = json!({"user_id": user, "confirm": "everywhere"});
    admin_request(cluster, node, "POST", "/v1/sessions/revoke", Some(&body))
}

/// Asserts that each node serves a receipt that matches the revocation's response.
fn assert_receipt_matches(cluster: &TestCluster, nodes: &[u64], revocation: &Value) {
    let path = format!(
        "/admin/v1/receipts/{}",
        revocation["receipt"].as_str().expect("a receipt")
    );
    for node in nodes {
        let receipt = get(cluster, *node, &path);
        for field in ["position", "revoked", "confirmed", "nodes"] {
            assert_eq!(receipt[field], revocation[field], "{field} on node {node}");
        }
    }
}

fn find_node(list: &Value, node: u64) -> Value {
    let mut entries = list.as_array().expect("a list").iter();
    entries
        .find(|entry| entry["node_id"] == node)
        .expect("the node is listed")
        .clone()
}

fn activity(cluster: &TestCluster, node: u64) -> Value {
    get(cluster, node, "/admin/v1/activity?consistency=strict")
}

fn nonzero_points(activity: &Value) -> Vec<Value> {
    let points = activity["points"].as_array().expect("a list").iter();
    let nonzero = points.filter(|point| point["logins"] != 0 || point["logouts"] != 0);
    nonzero
        .map(|point| {
            json!([
                point["at"],
                point["active"],
                point["logins"],
                point["logouts"]
            ])
        })
        .collect()
}

/// Returns the cluster time in RFC 3339 format, so the strings sort chronologically.
fn now(cluster: &TestCluster, node: u64) -> String {
    activity(cluster, node)["now"]
        .as_str()
        .expect("a timestamp")
        .to_owned()
}

#[test]
fn all_nodes_report_the_same_receipts_and_activity() {
    let cluster =
        TestCluster::launch_with(ClusterPlan::new("receipts_and_activity", 3).settings(SHORT_LOG));
    let client = cluster.client("users");
    for (node, user) in [(1, "ann"), (2, "bob"), (3, "eve")] {
        client.start_with_retry(node, user);
    }
    // A newly started node can't confirm early; it waits for leases to expire.
    let mut attempts = 0;
    wait_for("an early confirmation", || {
        attempts += 1;
        let revocation = revoke(&cluster, 1, &format!("nobody-{attempts}"));
        (revocation["confirmed"]["early"] == true).then_some(())
    });
    let first = revoke(&cluster, cluster.any_follower(), "ann");
    assert_receipt_matches(&cluster, &[1, 2, 3], &first);
    for node in 1..=3 {
        assert_rejected_before_confirmation(&first, node);
    }

    let expected = activity(&cluster, 1);
    assert_eq!(expected["logouts"], first["revoked"]);
    assert!(expected["logins"].as_u64() >= Some(3), "{expected}");
    for node in [2, 3] {
        let actual = activity(&cluster, node);
        assert_eq!(nonzero_points(&actual), nonzero_points(&expected));
        for field in ["active_sessions", "newest_logins", "newest_logouts"] {
            assert_eq!(actual[field], expected[field], "{field} on node {node}");
        }
    }

    let dead = cluster.wait_all_fresh();
    let alive: Vec<u64> = (1..=3).filter(|node| *node != dead).collect();
    let last_logout_at = expected["newest_logouts"][0]["at"]
        .as_str()
        .expect("a timestamp");
    cluster.kill(dead);
    cluster.wait_fresh(&alive);
    let second = revoke(&cluster, alive[0], "bob");
    assert_receipt_matches(&cluster, &alive, &second);
    let empty_report = json!({"node_id": dead, "applied": null, "verifiers": null,
        "applied_after_us": null, "refused_after_us": null});
    assert_eq!(find_node(&second["nodes"], dead), empty_report);
    let lease_expired_at = now(&cluster, alive[0]);
    for node in &alive {
        assert_rejected_before_confirmation(&second, *node);
        let members = wait_for("the remaining nodes are reachable", || {
            let members = get(&cluster, *node, "/admin/v1/cluster")["members"].clone();
            alive
                .iter()
                .map(|id| find_node(&members, *id))
                .all(|member| member["reachable"] == true && member["lag_ms"].is_u64())
                .then_some(members)
        });
        let since = find_node(&members, dead)["unreachable_since"].clone();
        assert!(
            Some(last_logout_at) <= since.as_str() && since.as_str() < Some(&lease_expired_at),
            "{members}"
        );
        assert!(
            alive
                .iter()
                .all(|id| find_node(&members, *id)["unreachable_since"].is_null()),
            "{members}"
        );
    }

    snapshot_and_purge(&cluster, &alive);
    cluster.start(dead);
    assert_receipt_matches(&cluster, &[dead], &second);
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    cluster.wait_all_fresh();
    for node in 1..=3 {
        assert_receipt_matches(&cluster, &[node], &first);
        assert_receipt_matches(&cluster, &[node], &second);
        assert_eq!(activity(&cluster, node)["logins"], 0);
    }
    conditions::assert_equal_digests(&cluster);
}

#[track_caller]
fn assert_rejected_before_confirmation(revocation: &Value, node: u64) {
    let report = find_node(&revocation["nodes"], node);
    let times = [
        &report["applied_after_us"],
        &report["refused_after_us"],
        &revocation["confirmed"]["elapsed_us"],
    ];
    let times = times.map(Value::as_u64);
    assert!(
        times[0] > Some(0) && times.is_sorted(),
        "node {node} in {revocation}"
    );
}
