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
use cluster_tests::facts::{self, wait_for, wait_until};
use serde_json::{Value, json};

/// Retries an admin request until the node returns 200.
fn ask(cluster: &TestCluster, node: u64, method: &str, path: &str, body: Option<&Value>) -> Value {
    let client = cluster.client("test");
    // All retries of a write share one idempotency key.
    let key = format!(
        "receipts_and_activity-{}",
        body.map_or("", |body| body["user_id"].as_str().unwrap_or(""))
    );
    let headers = [("Idempotency-Key", key.as_str())];
    let headers = if body.is_some() { &headers[..] } else { &[] };
    wait_until(&format!("node {node} answers {path}"), || {
        match client.ask_admin_with(node, method, path, body, headers) {
            Ok(answer) if answer.status == 200 => Ok(answer.body),
            other => Err(format!("{other:?}")),
        }
    })
}

fn get(cluster: &TestCluster, node: u64, path: &str) -> Value {
    ask(cluster, node, "GET", path, None)
}

fn revoke(cluster: &TestCluster, node: u64, user: &str) -> Value {
    let body = json!({"user_id": user, "confirm": "everywhere"});
    ask(cluster, node, "POST", "/v1/sessions/revoke", Some(&body))
}

/// Asserts that each node serves a receipt that matches the revocation's response.
fn assert_opens(cluster: &TestCluster, nodes: &[u64], revoked: &Value) {
    let path = format!(
        "/admin/v1/receipts/{}",
        revoked["receipt"].as_str().expect("a receipt")
    );
    for node in nodes {
        let receipt = get(cluster, *node, &path);
        for name in ["position", "revoked", "confirmed", "nodes"] {
            assert_eq!(receipt[name], revoked[name], "{name} on node {node}");
        }
    }
}

fn of_node(list: &Value, node: u64) -> Value {
    let mut entries = list.as_array().expect("a list").iter();
    entries
        .find(|it| it["node_id"] == node)
        .expect("the node is listed")
        .clone()
}

fn activity(cluster: &TestCluster, node: u64) -> Value {
    get(cluster, node, "/admin/v1/activity?consistency=strict")
}

fn busy_points(activity: &Value) -> Vec<Value> {
    let points = activity["points"].as_array().expect("a list").iter();
    let busy = points.filter(|it| it["logins"] != 0 || it["logouts"] != 0);
    busy.map(|it| json!([it["at"], it["active"], it["logins"], it["logouts"]]))
        .collect()
}

/// Returns the cluster time in RFC 3339 format, so the strings sort chronologically.
fn now(cluster: &TestCluster, node: u64) -> String {
    activity(cluster, node)["now"]
        .as_str()
        .expect("a moment")
        .to_owned()
}

#[test]
fn every_node_tells_the_same() {
    let cluster =
        TestCluster::formed_as(ClusterPlan::new("receipts_and_activity", 3).settings(SHORT_LOG));
    let client = cluster.client("users");
    for (node, user) in [(1, "ann"), (2, "bob"), (3, "eve")] {
        client.start_with_retry(node, user);
    }
    // A newly started node can't confirm early; it waits for leases to expire.
    let mut tries = 0;
    wait_for("an early confirmation", || {
        tries += 1;
        let revoked = revoke(&cluster, 1, &format!("nobody-{tries}"));
        (revoked["confirmed"]["early"] == true).then_some(())
    });
    let first = revoke(&cluster, cluster.a_follower(), "ann");
    assert_opens(&cluster, &[1, 2, 3], &first);
    for node in 1..=3 {
        assert_refused_in_time(&first, node);
    }

    let before = activity(&cluster, 1);
    assert_eq!(before["logouts"], first["revoked"]);
    assert!(before["logins"].as_u64() >= Some(3), "{before}");
    for node in [2, 3] {
        let other = activity(&cluster, node);
        assert_eq!(busy_points(&other), busy_points(&before));
        for name in ["active_sessions", "newest_logins", "newest_logouts"] {
            assert_eq!(other[name], before[name], "{name} on node {node}");
        }
    }

    let dead = cluster.all_fresh();
    let alive: Vec<u64> = (1..=3).filter(|node| *node != dead).collect();
    let heard_after = before["newest_logouts"][0]["at"]
        .as_str()
        .expect("a moment");
    cluster.kill(dead);
    cluster.fresh(&alive);
    let second = revoke(&cluster, alive[0], "bob");
    assert_opens(&cluster, &alive, &second);
    let silent = json!({"node_id": dead, "applied": null, "verifiers": null,
        "applied_after_us": null, "refused_after_us": null});
    assert_eq!(of_node(&second["nodes"], dead), silent);
    let lease_over = now(&cluster, alive[0]);
    for node in &alive {
        assert_refused_in_time(&second, *node);
        let members = wait_for("the leader hears the other node", || {
            let members = get(&cluster, *node, "/admin/v1/cluster")["members"].clone();
            alive
                .iter()
                .map(|id| of_node(&members, *id))
                .all(|it| it["reachable"] == true && it["lag_ms"].is_u64())
                .then_some(members)
        });
        let since = of_node(&members, dead)["unreachable_since"].clone();
        assert!(
            Some(heard_after) <= since.as_str() && since.as_str() < Some(&lease_over),
            "{members}"
        );
        assert!(
            alive
                .iter()
                .all(|id| of_node(&members, *id)["unreachable_since"].is_null()),
            "{members}"
        );
    }

    snapshot_and_purge(&cluster, &alive);
    cluster.start(dead);
    assert_opens(&cluster, &[dead], &second);
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    cluster.all_fresh();
    for node in 1..=3 {
        assert_opens(&cluster, &[node], &first);
        assert_opens(&cluster, &[node], &second);
        assert_eq!(activity(&cluster, node)["logins"], 0);
    }
    facts::equal_digests(&cluster);
}

#[track_caller]
fn assert_refused_in_time(revoked: &Value, node: u64) {
    let report = of_node(&revoked["nodes"], node);
    let times = [
        &report["applied_after_us"],
        &report["refused_after_us"],
        &revoked["confirmed"]["elapsed_us"],
    ];
    let times = times.map(Value::as_u64);
    assert!(
        times[0] > Some(0) && times.is_sorted(),
        "node {node} in {revoked}"
    );
}

#[test]
fn earlier_release_means_no_receipt() {
    let cluster = TestCluster::planned(ClusterPlan::new("receipts_and_activity-earlier", 3));
    cluster.speaks(3, 19);
    cluster.start_all();
    cluster.all_fresh();
    cluster.client("users").start_with_retry(1, "ann");
    let revoked = revoke(&cluster, 1, "ann");
    assert!(
        revoked["revoked"] != 0 && revoked.get("receipt").is_none(),
        "{revoked}"
    );
    facts::equal_digests(&cluster);
}
