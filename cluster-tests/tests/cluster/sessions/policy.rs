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
use cluster_tests::facts::{self, wait_until};
use serde_json::{Value, json};

const DAY_SECONDS: u64 = 86_400;

#[test]
fn policy_is_state() {
    let cluster = TestCluster::planned(
        ClusterPlan::new("policy", 3)
            .spares(1)
            .settings(crate::SHORT_LOG)
            .settings("[policy]\nmax_staleness_ms = 8000"),
    );
    cluster.start_all();
    cluster.all_fresh();
    let client = cluster.client("test");
    let feeds: Vec<_> = (1..=3)
        .map(|node| cluster.follow_only(node, None))
        .collect();

    let position = crate::change_policy(
        &cluster,
        cluster.a_follower(),
        &json!({"max_staleness_ms": 6000, "jwt_ttl_seconds": 3600}),
    );
    for node in 1..=3 {
        let answer = client
            .ask_admin_with(
                node,
                "GET",
                "/admin/v1/policy",
                None,
                &[("Curfew-Position", &position)],
            )
            .expect("an answer");
        let shown = answer.body;
        assert_eq!(
            (&shown["version"], &shown["policy"]["max_staleness_ms"]),
            (&json!(2), &json!(6000)),
            "node {node}: {shown}"
        );
    }
    for feed in &feeds {
        feed.wait("a heartbeat with the new bound", |received| {
            received
                .iter()
                .any(|it| it.event == "heartbeat" && it.json()["max_staleness_ms"] == 6000)
                .then_some(())
        });
    }

    changes_race(&client);

    let long = client.start_with_retry(1, "ada");
    let position = crate::change_policy(&cluster, 2, &json!({"jwt_ttl_seconds": 60}));
    let revoked = client.revoke_with_retry(3, &long);
    for node in 1..=3 {
        // The request below waits only for the policy change, which precedes the revocation.
        cluster.applied(node, revoked.index);
        let after = format!("/v1/revocations?after={}", long.position);
        let listed = client
            .ask_with(node, "GET", &after, None, &[("Curfew-Position", &position)])
            .expect("a list");
        let entry = listed.body["revocations"]
            .as_array()
            .and_then(|all| all.iter().find(|it| it["index"] == revoked.index))
            .cloned();
        let entry =
            entry.unwrap_or_else(|| panic!("node {node} has not the revocation: {listed:?}"));
        let kept = (seconds_of_the_day(&entry["until"]) + DAY_SECONDS
            - seconds_of_the_day(&entry["at"]))
            % DAY_SECONDS;
        assert!(kept >= 3_600, "{entry}");
    }

    a_lower_bound_binds(&cluster);
    survives(&cluster, &client);
}

fn a_lower_bound_binds(cluster: &TestCluster) {
    let client = cluster.client("lower bound");
    crate::change_policy(cluster, 1, &json!({"max_staleness_ms": 4000}));
    let leader = cluster.all_fresh();
    let follower = cluster.a_follower();
    let session = client.start_with_retry(leader, "bob");
    cluster.applied(follower, session.index);
    cluster.cut_off(follower);
    client.revoke_with_retry(leader, &session);
    wait_until(
        "the follower that is cut off stops answering",
        || match client
            .clone()
            .without_retries()
            .authenticate(follower, &session, ReadLevel::Local)
        {
            seen if seen.is_active() => Err(format!("{seen:?}")),
            _ => Ok(()),
        },
    );
    // Check that the follower stopped within the new bound.
    facts::none_later_than(cluster, 4_000);
    cluster.heal();
    crate::change_policy(cluster, leader, &json!({"max_staleness_ms": 8000}));
    cluster.all_fresh();
}

/// Concurrent unconditional changes must all apply. A conditional change must specify the current
/// version.
fn changes_race(client: &RecordingClient) {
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
                        match client.ask_admin(node, "PUT", "/admin/v1/policy", Some(&body)) {
                            Ok(answer) if answer.status == 200 => Ok(()),
                            other => Err(format!("{other:?}")),
                        }
                    });
                }
            });
        }
    });
    let shown = client
        .ask_admin(1, "GET", "/admin/v1/policy?consistency=strict", None)
        .expect("an answer")
        .body;
    let got: Vec<&Value> = settings
        .iter()
        .map(|name| &shown["policy"][*name])
        .collect();
    assert_eq!(
        got,
        [&json!(9), &json!(9), &json!(900)],
        "no change was lost: {shown}"
    );
    assert_eq!(shown["version"], 11, "each counts once");
    for (version, status) in [("\"10\"", 412), ("\"11\"", 200)] {
        let answer = client.ask_admin_with(
            2,
            "PUT",
            "/admin/v1/policy",
            Some(&json!({"leeway_seconds": 5})),
            &[("If-Match", version)],
        );
        assert_eq!(answer.expect("an answer").status, status, "{version}");
    }
}

fn survives(cluster: &TestCluster, client: &RecordingClient) {
    let shown = |node: u64| {
        let mut shown = client
            .ask_admin(node, "GET", "/admin/v1/policy?consistency=strict", None)
            .expect("an answer")
            .body;
        shown.as_object_mut().expect("an object").remove("position");
        shown
    };
    let before = shown(1);
    assert!(
        before["lingering"]
            .as_array()
            .is_some_and(|it| !it.is_empty()),
        "{before}"
    );
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    let leader = cluster.all_fresh();
    for node in 1..=3 {
        assert_eq!(shown(node), before);
    }
    let snapshot = crate::snapshot_and_purge(cluster, &[1, 2, 3]);
    cluster.start(4);
    cluster_tests::facts::add_member(cluster, leader, 4);
    cluster.applied(4, snapshot);
    cluster.fresh(&[1, 2, 3, 4]);
    assert_eq!(shown(4), before);
    facts::check_final_state(cluster);
}

#[track_caller]
fn seconds_of_the_day(moment: &Value) -> u64 {
    let text = moment
        .as_str()
        .unwrap_or_else(|| panic!("no moment: {moment}"));
    let time = text.split(['T', '.']).nth(1).expect("a time of the day");
    time.split(':').fold(0, |seconds, part| {
        seconds * 60 + part.parse::<u64>().expect("digits")
    })
}
