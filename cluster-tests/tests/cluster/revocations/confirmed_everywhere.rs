//! G4: a revocation that is confirmed everywhere is enforced everywhere. The response lists the
//! nodes whose leases had to expire first.
//!
//! 1. Verifiers on three nodes acknowledge. The response returns early, counts them all, and
//!    arrives after each has received the revocation. No node accepts the session afterward.
//! 2. A verifier loses its stream and resumes on another node from its last position. The old node
//!    also counts it until its lease there expires.
//! 3. A node is paused. The response arrives when that node's lease expires, lists the node, and
//!    counts the verifiers that followed it.
//! 4. The node handling the request lags because it receives nothing from the leader, although it
//!    still receives from the other nodes. The response lists it.
//! 5. A node has just restarted or been removed. The response waits until every lease that the node
//!    may have granted has expired.

use cluster_tests::acking::AckingSubscriber;
use cluster_tests::client::{AckedRevocation, ReadLevel, RecordingClient};
use cluster_tests::clock::now_us;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_until};
use cluster_tests::proxy::LinkState;
use serde_json::json;

/// Creates and revokes a session through `node`, and asserts that the confirmation counts add up.
#[track_caller]
fn revoke(client: &RecordingClient, node: u64) -> AckedRevocation {
    let session = client.start_with_retry(node, "ada");
    let revoked = client.revoke_with_retry(node, &session);
    let parts = |what: &str, names: &[&str]| {
        names
            .iter()
            .map(|name| revoked.confirmed[what][*name].as_u64().expect("a number"))
            .sum::<u64>()
    };
    assert_eq!(
        parts("nodes", &["acked", "lease_expired"]),
        parts("nodes", &["total"]),
        "{revoked:?}"
    );
    assert_eq!(
        parts("verifiers", &["acked", "lease_expired", "unbounded"]),
        parts("verifiers", &["total"]),
        "{revoked:?}"
    );

    revoked
}

/// Waits until confirmations return early. Right after startup they cannot, because a node doesn't
/// know which leases are outstanding.
fn settled(client: &RecordingClient, node: u64) {
    wait_until("an early confirmation", || {
        let revoked = revoke(client, node);
        if revoked.confirmed["early"] == true {
            Ok(())
        } else {
            Err(format!("{revoked:?}"))
        }
    });
}

fn waited_for(revoked: &AckedRevocation, why: &str) -> Vec<u64> {
    let all = revoked.confirmed["waited_for"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    all.iter()
        .filter(|one| one["why"] == why)
        .filter_map(|one| one["node_id"].as_u64())
        .collect()
}

#[test]
fn confirmation_is_early_when_all_acknowledge() {
    let cluster = TestCluster::formed("confirmed_everywhere-a", 3);
    let client = cluster.client("test").everywhere();
    settled(&client, 1);
    let verifiers: Vec<AckingSubscriber> = (1..=3)
        .map(|node| AckingSubscriber::on(&cluster, node))
        .collect();
    let plain = cluster.follow(2, None, "");
    verifiers.iter().for_each(|verifier| verifier.wait_hello(1));
    plain.wait("a hello", |received| (!received.is_empty()).then_some(()));

    let session = client.start_with_retry(2, "ada");
    let revoked = client.revoke_with_retry(3, &session);
    assert_eq!(
        revoked.confirmed["nodes"],
        json!({"acked": 3, "lease_expired": 0, "total": 3}),
        "{revoked:?}"
    );
    assert_eq!(
        revoked.confirmed["verifiers"],
        json!({"acked": 3, "lease_expired": 0, "unbounded": 0, "total": 3}),
        "{revoked:?}"
    );
    assert_eq!(
        (
            &revoked.confirmed["early"],
            &revoked.confirmed["waited_for"]
        ),
        (&json!(true), &json!([]))
    );
    for verifier in &verifiers {
        let received = verifier
            .0
            .revocations()
            .into_iter()
            .find(|it| it.index() == Some(revoked.index))
            .expect("it was told");
        assert!(
            received.at <= revoked.t1,
            "the answer was there before a verifier was told: {received:?}, {revoked:?}"
        );
    }
    for node in 1..=3 {
        assert!(
            client
                .authenticate(node, &session, ReadLevel::Local)
                .is_no("session_revoked"),
            "node {node}"
        );
    }
    facts::check_final_state(&cluster);
}

#[test]
fn moved_verifier_also_counts_at_its_old_node() {
    let cluster = TestCluster::formed("confirmed_everywhere-b", 3);
    let client = cluster.client("test").everywhere();
    settled(&client, 3);
    let verifier = AckingSubscriber::on(&cluster, 1);
    verifier.wait_hello(1);
    let mut connections = 1;
    // Retry, because on a slow machine the verifier's lease on its old node may expire before the
    // revocation.
    wait_until("it is counted twice", || {
        verifier.0.break_off();
        connections += 1;
        verifier.wait_hello(connections);
        let revoked = revoke(&client, 3);
        let verifiers = &revoked.confirmed["verifiers"];
        let twice =
            verifiers["acked"] == 1 && verifiers["lease_expired"] == 1 && verifiers["total"] == 2;
        if twice {
            Ok(())
        } else {
            Err(format!("{revoked:?}"))
        }
    });
    facts::check_final_state(&cluster);
}

#[test]
fn confirmation_names_the_paused_node() {
    let cluster = TestCluster::formed("confirmed_everywhere-c", 3);
    let client = cluster.client("test").everywhere();
    let home = cluster.wait_leader();
    let verifier = AckingSubscriber::on(&cluster, home);
    verifier.wait_hello(1);
    settled(&client, 1);
    let awake = cluster.wait_leader();
    // The leader may have changed, and the first verifier must not be on the paused node.
    let sleeper = (1..=3)
        .find(|node| ![home, awake].contains(node))
        .expect("a third node");
    let lost = AckingSubscriber::on(&cluster, sleeper);
    lost.wait_counted();
    cluster.pause(sleeper);
    let session = client.start_with_retry(awake, "ada");
    let revoked = client.revoke_with_retry(awake, &session);
    assert_eq!(
        revoked.confirmed["nodes"],
        json!({"acked": 2, "lease_expired": 1, "total": 3}),
        "{revoked:?}"
    );
    assert_eq!(
        (
            waited_for(&revoked, "no_answer"),
            &revoked.confirmed["early"]
        ),
        (vec![sleeper], &json!(false)),
        "{revoked:?}"
    );
    assert_eq!(
        revoked.confirmed["verifiers"],
        json!({"acked": 1, "lease_expired": 1, "unbounded": 0, "total": 2}),
        "{revoked:?}"
    );
    assert_eq!(
        revoked.confirmed["waited_for"],
        json!([{"node_id": sleeper, "why": "no_answer", "verifiers": 1}]),
        "{revoked:?}"
    );
    let took_us = revoked.t1 - revoked.t0;
    assert!(
        took_us >= MAX_STALENESS_MS * 1_000,
        "before its last lease was over: {revoked:?}"
    );

    let answers = crate::common::ask_a_sleeper(&cluster, sleeper, &session);
    assert!(
        answers.iter().all(crate::common::is_revoked_or_unavailable),
        "{answers:?}"
    );
    facts::check_final_state(&cluster);
}

#[test]
fn lagging_node_still_hears_the_others() {
    let cluster = TestCluster::formed("confirmed_everywhere-f", 3);
    let client = cluster.client("test").everywhere();
    settled(&client, 1);
    let other = cluster.a_follower();
    let verifier = AckingSubscriber::on(&cluster, other);
    verifier.wait_hello(1);
    // The coordinator forwards the revocation but never receives the log entry. Retry if it times
    // out on the leader before forwarding, or if leadership changes, since a new leader would send
    // the entry.
    let (leader, asked, revoked) = wait_until("it is asked while it knows the leader", || {
        cluster.heal();
        let leader = cluster.all_fresh();
        let asked = (1..=3)
            .find(|node| *node != leader && *node != other)
            .expect("another");
        let session = client.start_with_retry(leader, "ada");
        cluster.set_link(leader, asked, LinkState::Cut);
        let revoked = client
            .clone()
            .without_retries()
            .revoke(asked, &session)
            .ok()
            .ok_or("refused, or unknown")?;
        cluster.heal();
        if cluster.wait_leader() == leader {
            Ok((leader, asked, revoked))
        } else {
            Err("another leader".to_owned())
        }
    });
    let heard = |node: u64| {
        !waited_for(&revoked, "no_answer").contains(&node)
            && !waited_for(&revoked, "behind").contains(&node)
    };
    assert!(heard(leader) && heard(other), "{revoked:?}");
    assert_eq!(
        (
            &revoked.confirmed["early"],
            &revoked.confirmed["verifiers"]["acked"]
        ),
        (&json!(false), &json!(1)),
        "{revoked:?}"
    );
    assert_eq!(waited_for(&revoked, "behind"), [asked], "{revoked:?}");
    facts::check_final_state(&cluster);
}

#[test]
fn confirmation_waits_for_a_restarted_node() {
    let cluster = TestCluster::formed("confirmed_everywhere-d", 3);
    let client = cluster.client("test").everywhere();
    settled(&client, 1);
    let victim = cluster.a_follower();
    cluster.kill(victim);
    let before_us = now_us();
    cluster.start(victim);
    cluster.all_fresh();
    let asked = (1..=3).find(|node| *node != victim).expect("another");
    let revoked = revoke(&client, asked);
    assert_eq!(revoked.confirmed["nodes"]["acked"], 3, "{revoked:?}");
    assert!(
        revoked.t1 - before_us >= MAX_STALENESS_MS * 1_000,
        "who followed the killed process may be fresh yet: {revoked:?}"
    );
    // The restarted node also does not know which nodes have left the cluster.
    let revoked = revoke(&client, victim);
    assert!(revoked.t1 - before_us >= MAX_STALENESS_MS * 1_000);
    facts::check_final_state(&cluster);
}

#[test]
fn removed_node_counts_until_its_lease_expires() {
    let cluster = TestCluster::formed("confirmed_everywhere-e", 3);
    let client = cluster.client("test").everywhere();
    settled(&client, 1);
    let leaver = cluster.a_follower();
    let leader = cluster.wait_leader();
    let before_us = now_us();
    facts::remove_member(&client, leader, leaver);
    let revoked = revoke(&client, leader);
    assert!(
        revoked.t1 - before_us >= MAX_STALENESS_MS * 1_000,
        "it may be fresh yet: {revoked:?}"
    );
    if revoked.t0 - before_us < (MAX_STALENESS_MS - 500) * 1_000 {
        assert_eq!(
            revoked.confirmed["nodes"],
            json!({"acked": 2, "lease_expired": 1, "total": 3}),
            "{revoked:?}"
        );
        assert_eq!(waited_for(&revoked, "removed"), [leaver], "{revoked:?}");
    }
    let later = revoke(&client, leader);
    assert_eq!(
        later.confirmed["nodes"],
        json!({"acked": 2, "lease_expired": 0, "total": 2}),
        "{later:?}"
    );
    cluster.kill(leaver);
    facts::check_final_state(&cluster);
}
