//! The policy is replicated state. A change made through one node applies to all nodes, survives
//! restarts, and reaches nodes that join from a snapshot.
//!
//! 1. The policy is changed through a follower. Every node returns the same version, and its feed
//!    heartbeats carry the new `max_staleness`.
//! 2. Concurrent changes on three nodes are applied on top of each other. A change that specifies
//!    an outdated version is rejected.
//! 3. The JWT lifetime is lowered. A revocation made right afterward stays listed until the older
//!    JWTs expire.
//! 4. A lower `max_staleness` takes effect: a partitioned follower stops accepting sessions within
//!    it.
//! 5. All nodes are killed and restarted, and a fourth joins from a snapshot. All have the policy
//!    and the bounds from earlier policies that still apply (`lingering`).

use cluster_tests::client::{ReadLevel, RecordingClient};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use serde_json::{Value, json};

const DAY_SECONDS: u64 = 86_400;

#[test]
fn policy_changes_are_replicated_and_durable() {
    let cluster = TestCluster::prepare(
        ClusterPlan::new("policy", 3)
            .spares(1)
            .settings(crate::SHORT_LOG)
            .settings("[policy]\nmax_staleness_ms = 8000"),
    );
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let feeds: Vec<_> = (1..=3)
        .map(|node| cluster.subscribe_pinned(node, None))
        .collect();

    let position = crate::change_policy(
        &cluster,
        cluster.any_follower(),
        &json!({"max_staleness_ms": 6000, "jwt_ttl_seconds": 3600}),
    );
    for node in 1..=3 {
        let response = client
            .admin_request_with(
                node,
                "GET",
                "/admin/v1/policy",
                None,
                &[("Curfew-Position", &position)],
            )
            .expect("a response");
        let policy = response.body;
        assert_eq!(
            (&policy["version"], &policy["policy"]["max_staleness_ms"]),
            (&json!(2), &json!(6000)),
            "node {node}: {policy}"
        );
    }
    for feed in &feeds {
        feed.wait("a heartbeat with the new bound", |events| {
            events
                .iter()
                .any(|event| event.event == "heartbeat" && event.json()["max_staleness_ms"] == 6000)
                .then_some(())
        });
    }

    check_concurrent_changes(&client);

    let session = client.start_with_retry(1, "ada");
    let position = crate::change_policy(&cluster, 2, &json!({"jwt_ttl_seconds": 60}));
    let revocation = client.revoke_with_retry(3, &session);
    for node in 1..=3 {
        // The request below waits only for the policy change, which precedes the revocation.
        cluster.wait_applied(node, revocation.index);
        let path = format!("/v1/revocations?after={}", session.position);
        let response = client
            .request_with(node, "GET", &path, None, &[("Curfew-Position", &position)])
            .expect("a list");
        let entry = response.body["revocations"]
            .as_array()
            .and_then(|entries| {
                entries
                    .iter()
                    .find(|entry| entry["index"] == revocation.index)
            })
            .cloned();
        let entry =
            entry.unwrap_or_else(|| panic!("node {node} is missing the revocation: {response:?}"));
        let retention_seconds = (seconds_since_midnight(&entry["until"]) + DAY_SECONDS
            - seconds_since_midnight(&entry["at"]))
            % DAY_SECONDS;
        assert!(retention_seconds >= 3_600, "{entry}");
    }

    check_lower_staleness_takes_effect(&cluster);
    check_policy_survives_restart_and_join(&cluster, &client);
}

fn check_lower_staleness_takes_effect(cluster: &TestCluster) {
    let client = cluster.client("lower bound");
    crate::change_policy(cluster, 1, &json!({"max_staleness_ms": 4000}));
    let leader = cluster.wait_all_fresh();
    let follower = cluster.any_follower();
    let session = client.start_with_retry(leader, "bob");
    cluster.wait_applied(follower, session.index);
    cluster.isolate(follower);
    client.revoke_with_retry(leader, &session);
    wait_until(
        "the partitioned follower stops accepting the session",
        || match client
            .clone()
            .without_retries()
            .authenticate(follower, &session, ReadLevel::Local)
        {
            outcome if outcome.is_active() => Err(format!("{outcome:?}")),
            _ => Ok(()),
        },
    );
    // Check that the follower stopped within the new bound.
    conditions::assert_valid_history(cluster, 4_000);
    cluster.heal();
    crate::change_policy(cluster, leader, &json!({"max_staleness_ms": 8000}));
    cluster.wait_all_fresh();
}

/// Concurrent unconditional changes must all apply. A conditional change must specify the current
/// version.
fn check_concurrent_changes(client: &RecordingClient) {
    let settings = [
        "leeway_seconds",
        "sessions_per_user_max",
        "tombstone_retention_seconds",
    ];
    std::thread::scope(|scope| {
        for (node, name) in (1..=3).zip(settings) {
            scope.spawn(move || {
                for value in [7, 8, 9] {
                    let value = if name == "tombstone_retention_seconds" {
                        value * 100
                    } else {
                        value
                    };
                    let body = json!({ name: value });
                    wait_until(&format!("{name} is {value}"), || {
                        match client.admin_request(node, "PATCH", "/admin/v1/policy", Some(&body)) {
                            Ok(response) if response.status == 200 => Ok(()),
                            other => Err(format!("{other:?}")),
                        }
                    });
                }
            });
        }
    });
    let policy = client
        .admin_request(1, "GET", "/admin/v1/policy?consistency=strict", None)
        .expect("a response")
        .body;
    let actual: Vec<&Value> = settings
        .iter()
        .map(|name| &policy["policy"][*name])
        .collect();
    assert_eq!(
        actual,
        [&json!(9), &json!(9), &json!(900)],
        "no change was lost: {policy}"
    );
    assert_eq!(
        policy["version"], 11,
        "each change increments the version once"
    );
    for (version, status) in [("\"10\"", 412), ("\"11\"", 200)] {
        let response = client.admin_request_with(
            2,
            "PATCH",
            "/admin/v1/policy",
            Some(&json!({"leeway_seconds": 5})),
            &[("If-Match", version)],
        );
        assert_eq!(response.expect("a response").status, status, "{version}");
    }
}

fn check_policy_survives_restart_and_join(cluster: &TestCluster, client: &RecordingClient) {
    let get_policy = |node: u64| {
        let mut policy = client
            .admin_request(node, "GET", "/admin/v1/policy?consistency=strict", None)
            .expect("a response")
            .body;
        policy
            .as_object_mut()
            .expect("an object")
            .remove("position");
        policy
    };
    let expected = get_policy(1);
    assert!(
        expected["lingering"]
            .as_array()
            .is_some_and(|bounds| !bounds.is_empty()),
        "{expected}"
    );
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    let leader = cluster.wait_all_fresh();
    for node in 1..=3 {
        assert_eq!(get_policy(node), expected);
    }
    let snapshot = crate::snapshot_and_purge(cluster, &[1, 2, 3]);
    cluster.start(4);
    cluster_tests::conditions::add_member(cluster, leader, 4);
    cluster.wait_applied(4, snapshot);
    cluster.wait_fresh(&[1, 2, 3, 4]);
    assert_eq!(get_policy(4), expected);
    conditions::check_final_state(cluster);
}

#[track_caller]
fn seconds_since_midnight(timestamp: &Value) -> u64 {
    let text = timestamp
        .as_str()
        .unwrap_or_else(|| panic!("not a timestamp: {timestamp}"));
    let time = text.split(['T', '.']).nth(1).expect("a time of day");
    time.split(':').fold(0, |seconds, part| {
        seconds * 60 + part.parse::<u64>().expect("digits")
    })
}
