//! G2, G3: a cluster works across continents with the default settings.
//!
//! 1. Three nodes form a cluster with round-trip times of 90, 160, and 240 ms. Node 1 bootstraps
//!    the cluster and is closest to the others, so it stays the leader.
//! 2. Each node handles logins and logouts. A strict read on another node rejects the revoked
//!    session.
//! 3. Leadership stays stable, and the status shows the round-trip times. It also warns that leader
//!    failover takes longer than `max_staleness` and suggests a sufficient value.
//! 4. The leader's region is partitioned. The other nodes elect a leader and revoke a session.

use cluster_tests::client::ReadLevel;
use cluster_tests::clock::now_us;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, assert_holds_for};
use cluster_tests::proxy::LinkState;
use cluster_tests::redis_client::{RedisClient, RedisReply};
use serde_json::json;
use std::time::Duration;

/// Pairs of nodes and their round-trip times in milliseconds.
const ROUND_TRIPS: [(u64, u64, u64); 3] = [(1, 2, 90), (1, 3, 160), (2, 3, 240)];

#[test]
fn multi_region_cluster_keeps_a_stable_leader() {
    let cluster = TestCluster::prepare(ClusterPlan::new("multi_region", 3).production_timers());
    let apply_latencies = || {
        for (a, b, ms) in ROUND_TRIPS {
            cluster.set_links(a, b, LinkState::Delay(ms / 2));
        }
    };
    apply_latencies();
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let status = || {
        let response = client.admin_request(3, "GET", "/admin/v1/cluster", None);
        response.expect("a response").body
    };

    let finding = conditions::wait_for_finding(&cluster, 3, "leader_change_too_slow");
    assert!(
        finding.to_string().contains("max_staleness_ms="),
        "{finding}"
    );
    let members = status()["members"].clone();
    for (member, min_us) in [(0, 160_000), (1, 240_000)] {
        let measured = members[member]["round_trip_us"].as_u64();
        assert!(measured >= Some(min_us), "{members}");
    }

    let leader = cluster.wait_all_fresh();
    let term = cluster.status(leader).expect("a status").term;
    // Append enough entries that the next leader has to probe for its follower's last log index.
    std::thread::scope(|scope| {
        for _ in 0..64 {
            scope.spawn(|| cluster.client("crowd").start_with_retry(leader, "bob"));
        }
    });
    for node in 1..=3 {
        let session = client.start(node, "ada").expect_applied("a login");
        client.revoke(node, &session).expect_applied("a logout");
        let read = client.authenticate(1 + node % 3, &session, ReadLevel::Strict);
        assert!(read.is_rejected_with("session_revoked"), "{read:?}");
    }
    assert_holds_for(
        "all nodes stay fresh in the same term",
        Duration::from_secs(3),
        || {
            let mut statuses = (1..=3).map(|node| cluster.status(node));
            statuses
                .all(|status| status.is_some_and(|status| status.term == term && status.node.fresh))
        },
    );

    let session = client.start_with_retry(leader, "eve");
    cluster.isolate(leader);
    let new_leader = cluster.wait_fresh(&[1 + leader % 3, 1 + (leader + 1) % 3]);
    client.revoke_with_retry(new_leader, &session);
    let read = client.authenticate(leader, &session, ReadLevel::Strict);
    assert!(!read.is_active(), "{read:?}");
    apply_latencies();
    conditions::check_final_state(&cluster);
    cluster.heal();
    conditions::wait_finding_cleared(&cluster, 3, "leader_change_too_slow");
}

#[test]
fn remote_learner_serves_its_region() {
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("multi_region-learner", 4)
            .production_timers()
            .redis(&[]),
    );
    let client = cluster.client("test");
    let demote = "/admin/v1/cluster/members/4/demote";
    client
        .admin_write(1, "POST", demote, None)
        .expect_applied("the demotion");
    // A restarted node has no round-trip estimate, and its first connection takes longer than the
    // request timeout.
    cluster.kill(4);
    cluster.set_node_links(4, LinkState::Delay(175));
    cluster.start(4);
    cluster.wait_all_fresh();
    let stream = cluster.subscribe_pinned(4, None);
    let session = client.start_with_retry(4, "ada");
    let read = || client.authenticate(4, &session, ReadLevel::Local);
    assert!(read().is_active());

    let confirming_client = cluster.client("far").confirm_everywhere();
    let revocation = confirming_client.revoke_with_retry(1, &session);
    assert!(read().is_rejected_with("session_revoked"));
    stream.wait_index(revocation.index);

    check_pipelined_commands(&cluster);

    // If node 4 were still a voter, the two remaining nodes would lack a quorum.
    let leader = cluster.wait_leader();
    cluster.isolate(4);
    cluster.isolate(1 + leader % 3);
    cluster.client("near").start_with_retry(leader, "eve");
    cluster.heal();
    conditions::check_final_state(&cluster);
}

/// Pipelines many commands for one session to node 4, as concurrent page loads would.
fn check_pipelined_commands(cluster: &TestCluster) {
    const KEY: &str = "sess:0123456789abcdef0123456789abcdef";
    const SAVES: usize = 12;
    const READS: usize = 200;
    let connect =
        |id| RedisClient::connect(cluster.redis(id), cluster.root_key()).expect("a connection");
    let mut remote = connect(4);
    let mut local = connect(1);
    let values: Vec<_> = (0..SAVES).map(|n| json!({"n": n}).to_string()).collect();
    for value in &values {
        remote
            .send(&["SET", KEY, value, "EX", "600"])
            .expect("sent");
    }
    let mut expect_saved = |count| {
        let replies: Vec<_> = (0..count)
            .map(|_| remote.receive().expect("a reply"))
            .collect();
        let ok = RedisReply::Simple("OK".to_owned());
        assert!(replies.iter().all(|reply| *reply == ok), "{replies:?}");
    };
    expect_saved(2);
    let stored = local
        .get(KEY)
        .expect("a reply")
        .expect("the first save was applied");
    assert_ne!(
        stored,
        values[SAVES - 1],
        "replies were held until the last save"
    );
    expect_saved(SAVES - 2);
    assert_eq!(local.get(KEY).expect("a reply").as_ref(), values.last());

    // Run sequentially, the reads would take 70 s, and so would the renewals.
    let value = RedisReply::Bulk(Some(values[SAVES - 1].clone().into_bytes()));
    for (command, expected) in [
        (&["GET", KEY][..], value),
        (&["EXPIRE", KEY, "600"], RedisReply::Integer(1)),
    ] {
        (0..READS).for_each(|_| remote.send(command).expect("sent"));
        let start_us = now_us();
        (0..READS).for_each(|_| assert_eq!(remote.receive().expect("a reply"), expected));
        let elapsed = Duration::from_micros(now_us() - start_us);
        assert!(
            elapsed < Duration::from_secs(30),
            "{command:?} took {elapsed:?}"
        );
    }
}
