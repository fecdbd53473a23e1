//! New session field settings apply to existing sessions, even if the leader crashes while
//! reindexing.
//!
//! 1. An application has sessions in which Curfew cannot find a user.
//! 2. The operator configures the field. While the leader reindexes the sessions, the last
//!    session's user is revoked and the leader is killed.
//! 3. That user is logged out on the next page load. The new leader finds all the other users.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::redis_client::RedisClient;
use serde_json::{Value, json};

const SESSIONS: u64 = 4_000;

/// Sends an admin `POST`, retrying while the cluster has no leader.
fn post(cluster: &TestCluster, node: u64, path: &str, body: &Value) -> Value {
    let client = cluster.client("test");
    wait_until(path, || {
        match client.admin_request(node, "POST", path, Some(body)) {
            Ok(response) if response.status < 300 && !response.text.contains("\"retry\"") => {
                Ok(serde_json::from_str(&response.text).expect("JSON"))
            }
            other => Err(format!("{other:?}")),
        }
    })
}

fn stored_session_stats(cluster: &TestCluster, node: u64) -> Value {
    let status = cluster
        .client("test")
        .admin_request(node, "GET", "/admin/v1/cluster", None);
    let mut status: Value = serde_json::from_str(&status.expect("the status").text).expect("JSON");
    status["stored_sessions"][0].take()
}

#[test]
fn new_leader_resumes_reindexing() {
    let cluster =
        TestCluster::launch_with(ClusterPlan::new("fields_under_a_new_leader", 3).redis(&[]));
    let shop = post(
        &cluster,
        1,
        "/admin/v1/applications",
        &json!({"name": "shop"}),
    );
    for first in (0..SESSIONS).step_by(500) {
        let sessions = (first..first + 500).map(|n| {
            let value = json!({"account": {"number": format!("u{n}")}}).to_string();
            json!({"key": STANDARD.encode(format!("sess:{n}")), "value": STANDARD.encode(value), "ttl_ms": 3_600_000})
        });
        let body = json!({"application": "shop", "sessions": sessions.collect::<Vec<_>>()});
        post(&cluster, 1, "/admin/v1/sessions/import", &body);
    }
    let leader = cluster.wait_leader();
    let last = SESSIONS - 1;
    let node = leader % 3 + 1;
    assert_eq!(stored_session_stats(&cluster, leader)["with_user"], 0);

    std::thread::scope(|scope| {
        let fields = json!({"user": ["account.number"]});
        let cluster = &cluster;
        scope.spawn(move || post(cluster, node, "/admin/v1/applications/shop/fields", &fields));
        wait_until("reindexing has started", || {
            match stored_session_stats(cluster, node) {
                stats if stats["reading_again"] == true || stats["with_user"] != 0 => Ok(()),
                stats => Err(stats.to_string()),
            }
        });
        post(
            cluster,
            node,
            "/v1/sessions/revoke",
            &json!({"user_id": format!("u{last}")}),
        );
        cluster.kill(leader);
    });

    let key = shop["key"].as_str().expect("a key");
    let value = wait_until("a read", || {
        let value = RedisClient::connect(cluster.redis(node), key)
            .and_then(|mut client| client.get(&format!("sess:{last}")));
        value.map_err(|error| error.to_string())
    });
    assert_eq!(value, None);
    wait_until("all users are found", || {
        match stored_session_stats(&cluster, node) {
            stats
                if stats["reading_again"] == false
                    && stats["with_user"] == last
                    && stats["sessions"] == last =>
            {
                Ok(())
            }
            stats => Err(stats.to_string()),
        }
    });
    cluster.start(leader);
    conditions::check_final_state(&cluster);
}
