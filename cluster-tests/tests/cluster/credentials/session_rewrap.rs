//! A rewrap reports completion only when no node needs the old secret.
//!
//! 1. Three nodes hold more stored sessions than one log entry can rewrap.
//! 2. All nodes get a new secret, but node 3 lists the old one first, which a rewrap reports.
//! 3. Node 3 lists the new secret first. A single rewrap migrates all keys while users log in
//!    through another node; each login moves its key to a new location.
//! 4. With only the new secret, every node can decrypt every key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::cluster::{ClusterPlan, INITIAL_SECRET, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::load;
use cluster_tests::redis_client::RedisClient;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const OLD_SECRET: &str = INITIAL_SECRET;
const NEW_SECRET: &str = "another-cluster-secret-0123456789abcdef0123456789abcdef";
const SESSIONS: u64 = 2_200;

#[test]
fn rewrap_completes_or_reports_what_blocks_it() {
    // Use long timeouts because the imports saturate the CPUs.
    let plan = ClusterPlan::new("rewrap_of_stored_sessions", 3)
        .settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS);
    let cluster = TestCluster::prepare(plan.redis(&["user_id"]));
    cluster.start_all();
    cluster.wait_all_fresh();
    let api_key = import_sessions(&cluster);

    (1..=2).for_each(|node| restart_with_secrets(&cluster, node, &[NEW_SECRET, OLD_SECRET]));
    restart_with_secrets(&cluster, 3, &[OLD_SECRET, NEW_SECRET]);
    assert_obstacle(&rewrap(&cluster, 1), "is not the first secret on node 3");

    restart_with_secrets(&cluster, 3, &[NEW_SECRET, OLD_SECRET]);
    let logins = AtomicU64::new(0);
    let log_in = |_, stop: &AtomicBool| {
        while !stop.load(Ordering::SeqCst) {
            let login = logins.fetch_add(1, Ordering::SeqCst);
            let key = session_key(login * 7 % SESSIONS);
            let value = session_value(&format!("new-{login}"));
            wait_until("a login", || {
                let redis = RedisClient::connect(cluster.redis(2), &api_key);
                match redis.and_then(|mut redis| redis.request(&["SET", &key, &value])) {
                    Ok(reply) if reply.text() == "OK" => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    };
    let report = load::with_workers(4, log_in, || {
        wait_until("users log in", || {
            let logins = logins.load(Ordering::SeqCst);
            if logins < 20 {
                return Err(format!("{logins} logins"));
            }
            Ok(rewrap(&cluster, 1))
        })
    });
    assert_eq!(report["complete"], true, "{report}");

    (1..=3).for_each(|node| restart_with_secrets(&cluster, node, &[NEW_SECRET]));
    for node in 1..=3 {
        let report = rewrap(&cluster, node);
        assert!(
            report["complete"] == true && session_key_counts(&report)["current"] == SESSIONS,
            "{report}"
        );
    }
    conditions::assert_equal_digests(&cluster);
}

fn session_key(number: u64) -> String {
    format!("sess:GzQoI0jwT5yQ2bLkXv7nPd{number:010}")
}

fn session_value(user: &str) -> String {
    json!({"cookie": {"path": "/"}, "passport": {"user": user}}).to_string()
}

/// Stores the sessions, and returns the API key of their application.
fn import_sessions(cluster: &TestCluster) -> String {
    let client = cluster.client("import");
    let request = json!({"name": "shop", "scopes": ["sessions:read", "sessions:write"]});
    let key_response = wait_until("the API key is created", || {
        match client.admin_request(1, "POST", "/admin/v1/api-keys", Some(&request)) {
            Ok(response) if response.status == 201 => Ok(response),
            other => Err(format!("{other:?}")),
        }
    });
    let session = |number: &u64| {
        let value = session_value(&format!("user-{number}"));
        json!({"key": STANDARD.encode(session_key(*number)), "value": STANDARD.encode(value)})
    };
    for numbers in (0..SESSIONS).collect::<Vec<_>>().chunks(200) {
        let sessions: Vec<_> = numbers.iter().map(session).collect();
        let body = json!({"application": "shop", "sessions": sessions});
        wait_until("the sessions are stored", || {
            let response =
                client.admin_request(1, "POST", "/admin/v1/sessions/import", Some(&body));
            match response {
                Ok(response) if response.status == 200 && response.body["error"].is_null() => {
                    Ok(())
                }
                other => Err(format!("{other:?}")),
            }
        });
    }
    key_response.body["key"].as_str().expect("a key").to_owned()
}

fn restart_with_secrets(cluster: &TestCluster, node: u64, secrets: &[&str]) {
    cluster.terminate(node);
    cluster.set_secrets(node, secrets);
    cluster.start(node);
    cluster.wait_all_fresh();
}

/// Requests a rewrap, retrying while the cluster has no leader.
fn rewrap(cluster: &TestCluster, node: u64) -> Value {
    let client = cluster.client("rewrap");
    wait_until("a rewrap", || {
        match client.admin_request(node, "POST", "/admin/v1/secrets/rewrap", Some(&json!({}))) {
            Ok(response) if response.status == 200 => Ok(response.body),
            other => Err(format!("{other:?}")),
        }
    })
}

fn session_key_counts(report: &Value) -> &Value {
    let mut kinds = report["encrypted"].as_array().expect("the kinds").iter();
    kinds
        .find(|entry| entry["kind"] == "session_keys")
        .expect("the kind")
}

#[track_caller]
fn assert_obstacle(report: &Value, obstacle: &str) {
    assert!(
        report["complete"] == false
            && session_key_counts(report)["left"] == SESSIONS
            && report["obstacles"].to_string().contains(obstacle),
        "{report}"
    );
}
