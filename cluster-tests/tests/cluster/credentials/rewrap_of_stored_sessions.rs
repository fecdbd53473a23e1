//! A rewrap reports completion only when no node needs the old secret.
//!
//! 1. Three nodes hold more stored sessions than one log entry can rewrap. Node 3 runs the previous
//!    release.
//! 2. All nodes get a new secret. A rewrap reports what remains and why. Replacing a compromised
//!    secret refuses to keep the sessions.
//! 3. Node 3 is upgraded but lists the old secret first, which a rewrap reports.
//! 4. Node 3 lists the new secret first. A single rewrap migrates all keys while users log in
//!    through another node; each login moves its key to a new location.
//! 5. With only the new secret, every node can decrypt every key.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use cluster_tests::cluster::{ClusterPlan, FIRST_SECRET, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::load;
use cluster_tests::redis_client::RedisClient;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const OLD: &str = FIRST_SECRET;
const NEW: &str = "another-cluster-secret-0123456789abcdef0123456789abcdef";
const SESSIONS: u64 = 2_200;
/// The peer protocol of the last release that rewraps only signing keys.
const EARLIER: u64 = 20;

#[test]
fn rewrap_is_complete_or_says_why_not() {
    // Use long timeouts because the imports saturate the CPUs.
    let plan = ClusterPlan::new("rewrap_of_stored_sessions", 3)
        .settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS);
    let cluster = TestCluster::planned(plan.redis(&["user_id"]));
    cluster.speaks(3, EARLIER);
    cluster.start_all();
    cluster.all_fresh();
    let shop = import(&cluster);

    (1..=3).for_each(|node| restart(&cluster, node, &[NEW, OLD]));
    let theft = json!({"keep_sessions": true, "root_key_hash": URL_SAFE_NO_PAD.encode([1; 32])});
    let client = cluster.client("test");
    let refused = wait_until("the cluster has a leader", || {
        match client.ask_admin(1, "POST", "/admin/v1/secrets/replace", Some(&theft)) {
            Ok(answer) if answer.status != 503 => Ok(answer),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(
        refused.status == 409 && refused.text.contains("do not keep the sessions"),
        "{refused:?}"
    );
    assert_obstacle(&rewrap(&cluster, 1), "a member runs an earlier release");

    cluster.speaks_newest(3);
    restart(&cluster, 3, &[OLD, NEW]);
    assert_obstacle(&rewrap(&cluster, 1), "is not the first secret on node 3");

    restart(&cluster, 3, &[NEW, OLD]);
    let logins = AtomicU64::new(0);
    let log_in = |_, over: &AtomicBool| {
        while !over.load(Ordering::SeqCst) {
            let login = logins.fetch_add(1, Ordering::SeqCst);
            let (key, value) = (key(login * 7 % SESSIONS), value(&format!("new-{login}")));
            wait_until("a login", || {
                let redis = RedisClient::connect(cluster.redis(2), &shop);
                match redis.and_then(|mut redis| redis.ask(&["SET", &key, &value])) {
                    Ok(reply) if reply.text() == "OK" => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    };
    let done = load::beside(4, log_in, || {
        wait_until("users log in, and the cluster has the new level", || {
            let logins = logins.load(Ordering::SeqCst);
            if logins < 20 {
                return Err(format!("{logins} logins"));
            }
            let done = rewrap(&cluster, 1);
            match done["obstacles"].to_string() {
                obstacles if obstacles.contains("earlier release") => Err(obstacles),
                _ => Ok(done),
            }
        })
    });
    assert_eq!(done["complete"], true, "{done}");

    (1..=3).for_each(|node| restart(&cluster, node, &[NEW]));
    for node in 1..=3 {
        let done = rewrap(&cluster, node);
        assert!(
            done["complete"] == true && session_keys(&done)["current"] == SESSIONS,
            "{done}"
        );
    }
    facts::equal_digests(&cluster);
}

fn key(number: u64) -> String {
    format!("sess:GzQoI0jwT5yQ2bLkXv7nPd{number:010}")
}

fn value(user: &str) -> String {
    json!({"cookie": {"path": "/"}, "passport": {"user": user}}).to_string()
}

/// Stores the sessions, and returns the API key of their application.
fn import(cluster: &TestCluster) -> String {
    let client = cluster.client("import");
    let shop = json!({"name": "shop", "scopes": ["sessions:read", "sessions:write"]});
    let shop = wait_until("the API key is made", || {
        match client.ask_admin(1, "POST", "/admin/v1/api-keys", Some(&shop)) {
            Ok(answer) if answer.status == 201 => Ok(answer),
            other => Err(format!("{other:?}")),
        }
    });
    let session = |number: &u64| {
        let value = value(&format!("user-{number}"));
        json!({"key": STANDARD.encode(key(*number)), "value": STANDARD.encode(value)})
    };
    for numbers in (0..SESSIONS).collect::<Vec<_>>().chunks(200) {
        let sessions: Vec<_> = numbers.iter().map(session).collect();
        let body = json!({"application": "shop", "sessions": sessions});
        wait_until("the sessions are stored", || {
            let answer = client.ask_admin(1, "POST", "/admin/v1/sessions/import", Some(&body));
            match answer {
                Ok(answer) if answer.status == 200 && answer.body["error"].is_null() => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
    shop.body["key"].as_str().expect("a key").to_owned()
}

fn restart(cluster: &TestCluster, node: u64, secrets: &[&str]) {
    cluster.terminate(node);
    cluster.give_secrets(node, secrets);
    cluster.start(node);
    cluster.all_fresh();
}

/// Requests a rewrap, retrying while the cluster has no leader.
fn rewrap(cluster: &TestCluster, node: u64) -> Value {
    let client = cluster.client("rewrap");
    wait_until("a rewrap", || {
        match client.ask_admin(node, "POST", "/admin/v1/secrets/rewrap", Some(&json!({}))) {
            Ok(answer) if answer.status == 200 => Ok(answer.body),
            other => Err(format!("{other:?}")),
        }
    })
}

fn session_keys(answer: &Value) -> &Value {
    let mut kinds = answer["encrypted"].as_array().expect("the kinds").iter();
    kinds
        .find(|it| it["kind"] == "session_keys")
        .expect("the kind")
}

#[track_caller]
fn assert_obstacle(answer: &Value, obstacle: &str) {
    assert!(
        answer["complete"] == false
            && session_keys(answer)["left"] == SESSIONS
            && answer["obstacles"].to_string().contains(obstacle),
        "{answer}"
    );
}
