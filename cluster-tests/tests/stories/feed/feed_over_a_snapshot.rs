//! G8: a node that catches up by snapshot still sends every revocation to its subscribers.
//!
//! 1. Two subscribers follow the feed of one follower: one from now on, one from a position before
//!    some revocations.
//! 2. That node is cut off. The others revoke sessions, one by one and all of a user, and purge the
//!    log that contains these revocations.
//! 3. The links heal, and the node catches up by snapshot. Each subscriber gets every revocation,
//!    or `resync` and then the rest from the list.

use cluster_tests::check;
use cluster_tests::client::StartedSession;
use cluster_tests::cluster::{ClusterPlan, PATIENCE, TestCluster};
use cluster_tests::facts;
use std::collections::BTreeSet;

#[test]
fn feed_tells_all_over_a_snapshot_install() {
    let cluster = TestCluster::planned(
        ClusterPlan::new("feed_over_a_snapshot", 3).settings(crate::SHORT_LOG),
    );
    cluster.start_all();
    cluster.all_fresh();
    let client = cluster.client("story");
    let lonely = cluster.a_follower();
    let sessions: Vec<StartedSession> = (0..40)
        .map(|at| client.start_surely(1 + at % 3, if at < 30 { "ada" } else { "eve" }))
        .collect();
    let mut acknowledged: BTreeSet<u64> = sessions[..5]
        .iter()
        .map(|it| client.revoke_surely(lonely, it).index)
        .collect();
    let from_before = cluster.follow_only(lonely, Some(&sessions[39].position));
    let from_now = cluster.follow_only(lonely, None);
    from_before.wait_index(*acknowledged.last().expect("five"));
    from_now.wait("a first heartbeat", PATIENCE, |told| {
        told.iter().any(|it| it.event == "heartbeat").then_some(())
    });

    cluster.cut_off(lonely);
    let others: Vec<u64> = (1..=3).filter(|it| *it != lonely).collect();
    let leader = cluster.fresh(&others);
    acknowledged.extend(
        sessions[5..30]
            .iter()
            .map(|it| client.revoke_surely(leader, it).index),
    );
    let wide = client
        .revoke_user(leader, "eve", None)
        .done("a wide revocation");
    acknowledged.insert(wide.index);
    let snapshot = crate::snapshot_and_purge(&cluster, &others);
    assert!(snapshot >= wide.index);

    cluster.heal();
    cluster.all_fresh();
    let status = cluster.status(lonely).expect("a status");
    assert!(
        status.node.snapshot_index >= Some(snapshot),
        "it caught up by snapshot: {status:?}"
    );
    let told = [from_before, from_now].map(|subscriber| {
        subscriber.wait_index(wide.index);
        subscriber.told()
    });
    check::none_of(&check::feeds(&told, &acknowledged));
    let list = client
        .ask(
            lonely,
            "GET",
            &format!("/v1/revocations?after={}&limit=1000", sessions[39].position),
            None,
        )
        .expect("an answer");
    let listed: BTreeSet<u64> = list.body["revocations"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(|it| it["index"].as_u64())
        .collect();
    assert_eq!(listed, acknowledged, "the list has every revocation");
    facts::happy_end(&cluster);
}
