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
use cluster_tests::facts::{self, holds_for};
use cluster_tests::proxy::LinkState;
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use serde_json::json;
use std::time::Duration;

/// Pairs of nodes and their round-trip times in milliseconds.
const ROUND_TRIPS: [(u64, u64, u64); 3] = [(1, 2, 90), (1, 3, 160), (2, 3, 240)];

#[test]
fn far_nodes_keep_their_leader() {
    let cluster = TestCluster::planned(ClusterPlan::new("far_apart", 3).production_timers());
    let move_apart = || {
        for (a, b, ms) in ROUND_TRIPS {
            cluster.set_links(a, b, LinkState::Delay(ms / 2));
        }
    };
    move_apart();
    cluster.start_all();
    cluster.all_fresh();
    let client = cluster.client("test");
    let status = || {
        let answer = client.ask_admin(3, "GET", "/admin/v1/cluster", None);
        answer.expect("an answer").body
    };

    let finding = facts::finding_begins(&cluster, 3, "leader_change_too_slow");
    assert!(
        finding.to_string().contains("max_staleness_ms="),
        "{finding}"
    );
    let members = status()["members"].clone();
    for (member, least_us) in [(0, 160_000), (1, 240_000)] {
        let measured = members[member]["round_trip_us"].as_u64();
        assert!(measured >= Some(least_us), "{members}");
    }

    let leader = cluster.all_fresh();
    let term = cluster.status(leader).expect("a status").term;
    // Append enough entries that the next leader has to probe for its follower's last log index.
    std::thread::scope(|scope| {
        for _ in 0..64 {
            scope.spawn(|| cluster.client("crowd").start_with_retry(leader, "bob"));
        }
    });
    for node in 1..=3 {
        let session = client.start(node, "ada").done("a login");
        client.revoke(node, &session).done("a logout");
        let read = client.authenticate(1 + node % 3, &session, ReadLevel::Strict);
        assert!(read.is_no("session_revoked"), "{read:?}");
    }
    holds_for("all stay fresh in one term", Duration::from_secs(3), || {
        let mut statuses = (1..=3).map(|node| cluster.status(node));
        statuses.all(|it| it.is_some_and(|it| it.term == term && it.node.fresh))
    });

    let session = client.start_with_retry(leader, "eve");
    cluster.cut_off(leader);
    let new = cluster.fresh(&[1 + leader % 3, 1 + (leader + 1) % 3]);
    client.revoke_with_retry(new, &session);
    let read = client.authenticate(leader, &session, ReadLevel::Strict);
    assert!(!read.is_active(), "{read:?}");
    move_apart();
    facts::check_final_state(&cluster);
    cluster.heal();
    facts::finding_ends(&cluster, 3, "leader_change_too_slow");
}

#[test]
fn far_learner_serves_its_region() {
    let cluster = TestCluster::formed_as(
        ClusterPlan::new("far_apart-l", 4)
            .production_timers()
            .redis(&[]),
    );
    let client = cluster.client("test");
    let demote = "/admin/v1/cluster/members/4/demote";
    client.admin(1, "POST", demote, None).done("the demotion");
    // A restarted node has no round-trip estimate, and its first connection takes longer than the
    // request timeout.
    cluster.kill(4);
    cluster.set_links_of(4, LinkState::Delay(175));
    cluster.start(4);
    cluster.all_fresh();
    let stream = cluster.follow_only(4, None);
    let session = client.start_with_retry(4, "ada");
    let read = || client.authenticate(4, &session, ReadLevel::Local);
    assert!(read().is_active());

    let confirming = cluster.client("far").everywhere();
    let revocation = confirming.revoke_with_retry(1, &session);
    assert!(read().is_no("session_revoked"));
    stream.wait_index(revocation.index);

    parallel_pages_are_answered(&cluster);

    // If node 4 were still a voter, the two remaining nodes would lack a quorum.
    let leader = cluster.wait_leader();
    cluster.cut_off(4);
    cluster.cut_off(1 + leader % 3);
    cluster.client("near").start_with_retry(leader, "eve");
    cluster.heal();
    facts::check_final_state(&cluster);
}

/// Pipelines many commands for one session to node 4, as concurrent page loads would.
fn parallel_pages_are_answered(cluster: &TestCluster) {
    const KEY: &str = "sess:0123456789abcdef0123456789abcdef";
    const SAVES: usize = 12;
    const READS: usize = 200;
    let connect =
        |id| RedisClient::connect(cluster.redis(id), cluster.root_key()).expect("it listens");
    let (mut far, mut near) = (connect(4), connect(1));
    let values: Vec<_> = (0..SAVES).map(|n| json!({"n": n}).to_string()).collect();
    for value in &values {
        far.send(&["SET", KEY, value, "EX", "600"]).expect("sent");
    }
    let mut expect_saved = |count| {
        let answers: Vec<_> = (0..count)
            .map(|_| far.answer().expect("an answer"))
            .collect();
        let saved = RedisAnswer::Word("OK".to_owned());
        assert!(answers.iter().all(|it| *it == saved), "{answers:?}");
    };
    expect_saved(2);
    let stored = near
        .get(KEY)
        .expect("an answer")
        .expect("the first save is done");
    assert_ne!(stored, values[SAVES - 1], "answers wait for the last save");
    expect_saved(SAVES - 2);
    assert_eq!(near.get(KEY).expect("an answer").as_ref(), values.last());

    // Run sequentially, the reads would take 70 s, and so would the renewals.
    let value = RedisAnswer::Value(Some(values[SAVES - 1].clone().into_bytes()));
    for (command, expected) in [
        (&["GET", KEY][..], value),
        (&["EXPIRE", KEY, "600"], RedisAnswer::Number(1)),
    ] {
        (0..READS).for_each(|_| far.send(command).expect("sent"));
        let began = now_us();
        (0..READS).for_each(|_| assert_eq!(far.answer().expect("a reply"), expected));
        let elapsed = Duration::from_micros(now_us() - began);
        assert!(
            elapsed < Duration::from_secs(30),
            "{command:?} took {elapsed:?}"
        );
    }
}
