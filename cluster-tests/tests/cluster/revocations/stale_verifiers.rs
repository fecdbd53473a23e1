//! G4: a confirmation lists every verifier that may accept sessions while stale, even if the node
//! it followed is unreachable or has restarted.
//!
//! 1. No verifier has declared that it accepts while stale. With a node down, a confirmation lists
//!    no verifier as unbounded.
//! 2. A verifier makes that declaration to a follower, which forwards it to the leader. The
//!    verifier learns that its node is fresh, and the node is killed. A confirmation through
//!    another node lists the verifier's API key and the killed node.
//! 3. The node restarts and soon knows its leases again, so confirmations return early. The
//!    verifier is still listed because it may still accept sessions.
//! 4. The node runs alone without a leader. It also serves a verifier that accepts for longer than
//!    the cluster has recorded. The longer duration is recorded before that verifier learns that
//!    the node is fresh. The node is killed, and a confirmation reports the longer duration.

use cluster_tests::client::{AckedRevocation, RecordingClient};
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::feed::FeedSubscriber;
use serde_json::{Value, json};

#[track_caller]
fn revoke_new_session(client: &RecordingClient, node: u64) -> AckedRevocation {
    let session = client.start_with_retry(node, "ada");
    client.revoke_with_retry(node, &session)
}

/// Waits until `node` reports to the subscriber that it is fresh.
#[track_caller]
fn wait_for_fresh_event(subscriber: &FeedSubscriber, node: u64) {
    subscriber.wait("a fresh node", |received| {
        received
            .iter()
            .any(|event| event.node == node && event.json()["fresh"] == true)
            .then_some(())
    });
}

/// Returns the `unbounded` entries for `node` that include an API key.
fn unbounded_verifiers(revoked: &AckedRevocation, node: u64) -> Vec<Value> {
    let entries = revoked.confirmed["unbounded"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    entries
        .into_iter()
        .filter(|entry| entry["node_id"] == node && entry["api_key"].is_string())
        .collect()
}

#[test]
fn confirmation_lists_verifiers_that_accept_while_stale() {
    let cluster = TestCluster::launch("accepting_while_stale", 3);
    let client = cluster.client("test").confirm_everywhere();
    let node = cluster.any_follower();
    let coordinator = (1..=3).find(|id| *id != node).expect("another node");
    cluster.kill(node);
    let revoked = revoke_new_session(&client, coordinator);
    assert_eq!(
        revoked.confirmed["waited_for"]
            .as_array()
            .map(|entries| entries.iter().any(|entry| entry["why"] == "no_answer")),
        Some(true),
        "{revoked:?}"
    );
    assert_eq!(revoked.confirmed["unbounded"], json!([]), "{revoked:?}");
    cluster.start(node);
    cluster.wait_all_fresh();

    let subscriber = cluster.subscribe(node, None, "ack=1&stale=accept&accept_seconds=60");
    wait_for_fresh_event(&subscriber, node);
    cluster.kill(node);
    let expected_entries = |reason: &str, seconds: u64| {
        vec![json!({"node_id": node, "why": reason, "api_key": "root", "accept_seconds": seconds})]
    };
    let revoked = revoke_new_session(&client, coordinator);
    assert_eq!(
        unbounded_verifiers(&revoked, node),
        expected_entries("no_answer", 60),
        "{revoked:?}"
    );

    // The verifier disconnects permanently.
    drop(subscriber);
    cluster.start(node);
    cluster.wait_all_fresh();
    let early = wait_until("an early confirmation", || {
        let revoked = revoke_new_session(&client, coordinator);
        if revoked.confirmed["early"] == true {
            Ok(revoked)
        } else {
            Err(format!("{revoked:?}"))
        }
    });
    assert_eq!(
        unbounded_verifiers(&early, node),
        expected_entries("restarted", 60),
        "{early:?}"
    );

    let others: Vec<u64> = (1..=3).filter(|id| *id != node).collect();
    others.iter().for_each(|id| cluster.kill(*id));
    let second_subscriber = cluster.subscribe(node, None, "ack=1&stale=accept&accept_seconds=61");
    second_subscriber.wait("a heartbeat", |received| {
        received
            .iter()
            .any(|event| event.event == "heartbeat" && event.node == node)
            .then_some(())
    });
    others.iter().for_each(|id| cluster.start(*id));
    wait_for_fresh_event(&second_subscriber, node);
    cluster.kill(node);
    let revoked = revoke_new_session(&client, coordinator);
    assert_eq!(
        unbounded_verifiers(&revoked, node),
        expected_entries("no_answer", 61),
        "{revoked:?}"
    );
    cluster.start(node);
    cluster.wait_all_fresh();
    conditions::check_final_state(&cluster);
}
