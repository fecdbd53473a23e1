//! G1, G7, G9: a cluster keeps serving requests during a rolling upgrade.
//!
//! 1. Three nodes run the earlier release.
//! 2. Node 3 stops, and the other two restart on the current release without knowing its version.
//!    They keep the format level, so node 3 can return and they can be rolled back.
//! 3. The nodes are upgraded one at a time under load. A client that fails over between nodes sees
//!    no failed logins.
//! 4. Once all nodes are upgraded, the level rises. Node 4 joins manually and replaces node 3
//!    while the clients keep running.
//! 5. Node 4 restarts on the earlier release. The others reject it because it can no longer read
//!    the log. It works again on the current release, and no acknowledged write is lost.
//!
//! The earlier release is either the current binary with an older peer protocol, or the binary in
//! `CURFEW_EARLIER_BIN`, which `scripts/interop upgrade` builds from the previous release.

use cluster_tests::client::WriteOutcome;
use cluster_tests::clock;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::load;
use cluster_tests::rng::Rng;
use serde_json::json;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Keeps the load light, because this test doesn't measure throughput.
const LOGIN_INTERVAL: Duration = Duration::from_millis(20);

#[test]
fn cluster_keeps_serving_during_rolling_upgrade() {
    let rng = Rng::from_env("rolling_upgrade");
    let cluster = TestCluster::prepare(
        ClusterPlan::new("rolling_upgrade", 3)
            .production_timers()
            .spares(1),
    );
    let old_binary = std::env::var_os("CURFEW_EARLIER_BIN").map(PathBuf::from);
    let use_old_release = |node| match &old_binary {
        Some(binary) => cluster.set_binary(node, binary),
        None => cluster.use_previous_protocol(node),
    };
    let use_current_release = |node| {
        cluster.set_binary(node, cluster_tests::binary::with_faults());
        cluster.clear_protocol_limit(node);
    };
    (1..=3).for_each(use_old_release);
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    (1..=3).for_each(|node| cluster.kill(node));
    for node in [1, 2] {
        // Without this file, the nodes do not know which protocol node 3 speaks.
        let _ = std::fs::remove_file(cluster.data_dir(node).join("formed.json"));
        use_current_release(node);
        cluster.start(node);
    }
    cluster.wait_fresh(&[1, 2]);
    client.start_with_retry(1, "ada");
    cluster.start(3);
    cluster.wait_all_fresh();
    assert!(!cluster.has_raised_level());
    for node in [1, 2] {
        use_old_release(node);
        cluster.kill(node);
        cluster.start(node);
    }
    cluster.wait_all_fresh();
    let logins = AtomicU64::new(0);
    let login_worker = |_, stop: &AtomicBool| run_failover_client(&cluster, &logins, stop);
    let upgrade = || {
        for node in 1..=3 {
            use_current_release(node);
            let status = cluster.terminate(node);
            assert_eq!(status.code(), Some(0), "node {node}: {status}");
            cluster.start(node);
            cluster.wait_all_fresh();
        }
        cluster.wait_for_raised_level();
        let leader = cluster.wait_leader();
        use_current_release(4);
        cluster.start(4);
        conditions::add_member(&cluster, leader, 4);
        wait_until("node 4 replaces node 3", || {
            match client.admin_write(
                1,
                "POST",
                "/admin/v1/cluster/members/3/replace",
                Some(&json!({"by": 4})),
            ) {
                WriteOutcome::Applied(_) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    };
    load::with_clients(&cluster, &rng, 3, &[1, 2, 3], || {
        load::with_workers(1, login_worker, upgrade)
    });
    println!(
        "{} logins, none of which failed",
        logins.load(Ordering::SeqCst)
    );
    cluster.kill(3);
    cluster.kill(4);
    use_old_release(4);
    cluster.start(4);
    // The earlier release's binary exits instead if it finds a row of the new level.
    wait_until("node 4 is rejected", || {
        let log = cluster.log(4);
        let is_rejected = cluster.log(1).contains("node 4 speaks peer protocols")
            || old_binary.is_some() && log.contains("has format level");
        is_rejected.then_some(()).ok_or(log)
    });
    cluster.kill(4);
    use_current_release(4);
    cluster.start(4);
    conditions::check_final_state(&cluster);
}

/// Starts sessions until `stop` is set, trying each node in turn until one succeeds.
fn run_failover_client(cluster: &TestCluster, logins: &AtomicU64, stop: &AtomicBool) {
    let client = cluster
        .client("failover")
        .with_timeout(Duration::from_secs(4));
    while !stop.load(Ordering::SeqCst) {
        let number = logins.fetch_add(1, Ordering::SeqCst);
        let key = format!("start-{number}");
        let mut responses = Vec::new();
        let is_started = (0..3)
            .map(|attempt| 1 + (number + attempt) % 3)
            .any(|node| {
                let body = json!({"user_id": format!("user-{number}")});
                let response = client.request_with(
                    node,
                    "POST",
                    "/v1/sessions",
                    Some(&body),
                    &[("Idempotency-Key", &key)],
                );
                let is_created = response
                    .as_ref()
                    .is_ok_and(|response| response.status == 201);
                responses.push(format!("node {node}: {response:?}"));
                is_created
            });
        assert!(
            is_started,
            "login {number} failed on all nodes: {responses:#?}"
        );
        clock::sleep(LOGIN_INTERVAL);
    }
}
