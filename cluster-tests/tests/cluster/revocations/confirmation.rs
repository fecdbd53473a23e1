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

use cluster_tests::acking_subscriber::AckingSubscriber;
use cluster_tests::client::{AckedRevocation, ReadLevel, RecordingClient};
use cluster_tests::clock::now_us;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::proxy::LinkState;
use serde_json::json;

/// Creates and revokes a session through `node`, and asserts that the confirmation counts add up.
#[track_caller]
fn revoke_new_session(client: &RecordingClient, node: u64) -> AckedRevocation {
    let session = client.start_with_retry(node, "ada");
    let revoked = client.revoke_with_retry(node, &session);
    let sum = |group: &str, names: &[&str]| {
        names
            .iter()
            .map(|name| revoked.confirmed[group][*name].as_u64().expect("a number"))
            .sum::<u64>()
    };
    assert_eq!(
        sum("nodes", &["acked", "lease_expired"]),
        sum("nodes", &["total"]),
        "{revoked:?}"
    );
    assert_eq!(
        sum("verifiers", &["acked", "lease_expired", "unbounded"]),
        sum("verifiers", &["total"]),
        "{revoked:?}"
    );

    revoked
}

/// Waits until confirmations return early. Right after startup they cannot, because a node doesn't
/// know which leases are outstanding.
fn wait_for_early_confirmation(client: &RecordingClient, node: u64) {
    wait_until("an early confirmation", || {
        let revoked = revoke_new_session(client, node);
        if revoked.confirmed["early"] == true {
            Ok(())
        } else {
            Err(format!("{revoked:?}"))
        }
    });
}

fn awaited_nodes(revoked: &AckedRevocation, reason: &str) -> Vec<u64> {
    let entries = revoked.confirmed["waited_for"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    entries
        .iter()
        .filter(|entry| entry["why"] == reason)
        .filter_map(|entry| entry["node_id"].as_u64())
        .collect()
}

#[test]
fn confirmation_is_early_when_all_acknowledge() {
    let cluster = TestCluster::launch("confirmed_everywhere-a", 3);
    let client = cluster.client("test").confirm_everywhere();
    wait_for_early_confirmation(&client, 1);
    let verifiers: Vec<AckingSubscriber> = (1..=3)
        .map(|node| AckingSubscriber::subscribe(&cluster, node))
        .collect();
    let passive_subscriber = cluster.subscribe(2, None, "");
    verifiers.iter().for_each(|verifier| verifier.wait_hello(1));
    passive_subscriber.wait("a hello", |received| (!received.is_empty()).then_some(()));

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
            .find(|event| event.index() == Some(revoked.index))
            .expect("the verifier received the revocation");
        assert!(
            received.received_us <= revoked.t1,
            "the response arrived before a verifier was notified: {received:?}, {revoked:?}"
        );
    }
    for node in 1..=3 {
        assert!(
            client
                .authenticate(node, &session, ReadLevel::Local)
                .is_rejected_with("session_revoked"),
            "node {node}"
        );
    }
    conditions::check_final_state(&cluster);
}

#[test]
fn reconnected_verifier_is_also_counted_on_its_previous_node() {
    let cluster = TestCluster::launch("confirmed_everywhere-b", 3);
    let client = cluster.client("test").confirm_everywhere();
    wait_for_early_confirmation(&client, 3);
    let verifier = AckingSubscriber::subscribe(&cluster, 1);
    verifier.wait_hello(1);
    let mut connections = 1;
    // Retry, because on a slow machine the verifier's lease on its old node may expire before the
    // revocation.
    wait_until("the verifier is counted twice", || {
        verifier.0.disconnect();
        connections += 1;
        verifier.wait_hello(connections);
        let revoked = revoke_new_session(&client, 3);
        let verifiers = &revoked.confirmed["verifiers"];
        let is_counted_twice =
            verifiers["acked"] == 1 && verifiers["lease_expired"] == 1 && verifiers["total"] == 2;
        if is_counted_twice {
            Ok(())
        } else {
            Err(format!("{revoked:?}"))
        }
    });
    conditions::check_final_state(&cluster);
}

#[test]
fn confirmation_lists_the_paused_node() {
    let cluster = TestCluster::launch("confirmed_everywhere-c", 3);
    let client = cluster.client("test").confirm_everywhere();
    let verifier_node = cluster.wait_leader();
    let verifier = AckingSubscriber::subscribe(&cluster, verifier_node);
    verifier.wait_hello(1);
    wait_for_early_confirmation(&client, 1);
    let leader = cluster.wait_leader();
    // The leader may have changed, and the first verifier must not be on the paused node.
    let paused_node = (1..=3)
        .find(|node| ![verifier_node, leader].contains(node))
        .expect("a third node");
    let unreachable_verifier = AckingSubscriber::subscribe(&cluster, paused_node);
    unreachable_verifier.wait_registered();
    cluster.pause(paused_node);
    let session = client.start_with_retry(leader, "ada");
    let revoked = client.revoke_with_retry(leader, &session);
    assert_eq!(
        revoked.confirmed["nodes"],
        json!({"acked": 2, "lease_expired": 1, "total": 3}),
        "{revoked:?}"
    );
    assert_eq!(
        (
            awaited_nodes(&revoked, "no_answer"),
            &revoked.confirmed["early"]
        ),
        (vec![paused_node], &json!(false)),
        "{revoked:?}"
    );
    assert_eq!(
        revoked.confirmed["verifiers"],
        json!({"acked": 1, "lease_expired": 1, "unbounded": 0, "total": 2}),
        "{revoked:?}"
    );
    assert_eq!(
        revoked.confirmed["waited_for"],
        json!([{"node_id": paused_node, "why": "no_answer", "verifiers": 1}]),
        "{revoked:?}"
    );
    let elapsed_us = revoked.t1 - revoked.t0;
    assert!(
        elapsed_us >= MAX_STALENESS_MS * 1_000,
        "confirmed before the node's lease expired: {revoked:?}"
    );

    let responses = crate::common::read_across_resume(&cluster, paused_node, &session);
    assert!(
        responses
            .iter()
            .all(crate::common::is_revoked_or_unavailable),
        "{responses:?}"
    );
    conditions::check_final_state(&cluster);
}

#[test]
fn lagging_node_still_collects_acknowledgments() {
    let cluster = TestCluster::launch("confirmed_everywhere-f", 3);
    let client = cluster.client("test").confirm_everywhere();
    wait_for_early_confirmation(&client, 1);
    let follower = cluster.any_follower();
    let verifier = AckingSubscriber::subscribe(&cluster, follower);
    verifier.wait_hello(1);
    // The coordinator forwards the revocation but never receives the log entry. Retry if it times
    // out on the leader before forwarding, or if leadership changes, since a new leader would send
    // the entry.
    let (leader, coordinator, revoked) =
        wait_until("the lagging node forwards a revocation", || {
            cluster.heal();
            let leader = cluster.wait_all_fresh();
            let coordinator = (1..=3)
                .find(|node| *node != leader && *node != follower)
                .expect("another node");
            let session = client.start_with_retry(leader, "ada");
            cluster.set_link(leader, coordinator, LinkState::Cut);
            let revoked = client
                .clone()
                .without_retries()
                .revoke(coordinator, &session)
                .ok()
                .ok_or("rejected, or unknown")?;
            cluster.heal();
            if cluster.wait_leader() == leader {
                Ok((leader, coordinator, revoked))
            } else {
                Err("another leader".to_owned())
            }
        });
    let has_acked = |node: u64| {
        !awaited_nodes(&revoked, "no_answer").contains(&node)
            && !awaited_nodes(&revoked, "behind").contains(&node)
    };
    assert!(has_acked(leader) && has_acked(follower), "{revoked:?}");
    assert_eq!(
        (
            &revoked.confirmed["early"],
            &revoked.confirmed["verifiers"]["acked"]
        ),
        (&json!(false), &json!(1)),
        "{revoked:?}"
    );
    assert_eq!(
        awaited_nodes(&revoked, "behind"),
        [coordinator],
        "{revoked:?}"
    );
    conditions::check_final_state(&cluster);
}

#[test]
fn confirmation_waits_for_a_restarted_node() {
    let cluster = TestCluster::launch("confirmed_everywhere-d", 3);
    let client = cluster.client("test").confirm_everywhere();
    wait_for_early_confirmation(&client, 1);
    let victim = cluster.any_follower();
    cluster.kill(victim);
    let before_us = now_us();
    cluster.start(victim);
    cluster.wait_all_fresh();
    let coordinator = (1..=3).find(|node| *node != victim).expect("another node");
    let revoked = revoke_new_session(&client, coordinator);
    assert_eq!(revoked.confirmed["nodes"]["acked"], 3, "{revoked:?}");
    assert!(
        revoked.t1 - before_us >= MAX_STALENESS_MS * 1_000,
        "the killed node's verifiers may still be fresh: {revoked:?}"
    );
    // The restarted node also does not know which nodes have left the cluster.
    let revoked = revoke_new_session(&client, victim);
    assert!(revoked.t1 - before_us >= MAX_STALENESS_MS * 1_000);
    conditions::check_final_state(&cluster);
}

#[test]
fn removed_node_counts_until_its_lease_expires() {
    let cluster = TestCluster::launch("confirmed_everywhere-e", 3);
    let client = cluster.client("test").confirm_everywhere();
    wait_for_early_confirmation(&client, 1);
    let removed_node = cluster.any_follower();
    let leader = cluster.wait_leader();
    let before_us = now_us();
    conditions::remove_member(&client, leader, removed_node);
    let revoked = revoke_new_session(&client, leader);
    assert!(
        revoked.t1 - before_us >= MAX_STALENESS_MS * 1_000,
        "the removed node may still be fresh: {revoked:?}"
    );
    if revoked.t0 - before_us < (MAX_STALENESS_MS - 500) * 1_000 {
        assert_eq!(
            revoked.confirmed["nodes"],
            json!({"acked": 2, "lease_expired": 1, "total": 3}),
            "{revoked:?}"
        );
        assert_eq!(
            awaited_nodes(&revoked, "removed"),
            [removed_node],
            "{revoked:?}"
        );
    }
    let later = revoke_new_session(&client, leader);
    assert_eq!(
        later.confirmed["nodes"],
        json!({"acked": 2, "lease_expired": 0, "total": 2}),
        "{later:?}"
    );
    cluster.kill(removed_node);
    conditions::check_final_state(&cluster);
}
