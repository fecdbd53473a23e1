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
use cluster_tests::facts::{self, wait_until};
use cluster_tests::feed::FeedSubscriber;
use serde_json::{Value, json};

#[track_caller]
fn revoke(client: &RecordingClient, node: u64) -> AckedRevocation {
    let session = client.start_with_retry(node, "ada");
    client.revoke_with_retry(node, &session)
}

/// Waits until `node` reports to the subscriber that it is fresh.
#[track_caller]
fn hears_fresh(follower: &FeedSubscriber, node: u64) {
    follower.wait("a fresh node", |received| {
        received
            .iter()
            .any(|it| it.node == node && it.json()["fresh"] == true)
            .then_some(())
    });
}

/// Returns the `unbounded` entries for `node` that include an API key.
fn unbounded(revoked: &AckedRevocation, node: u64) -> Vec<Value> {
    let all = revoked.confirmed["unbounded"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    all.into_iter()
        .filter(|one| one["node_id"] == node && one["api_key"].is_string())
        .collect()
}

#[test]
fn stale_accepting_verifier_is_always_named() {
    let cluster = TestCluster::formed("accepting_while_stale", 3);
    let client = cluster.client("test").everywhere();
    let node = cluster.a_follower();
    let asked = (1..=3).find(|it| *it != node).expect("another");
    cluster.kill(node);
    let revoked = revoke(&client, asked);
    assert_eq!(
        revoked.confirmed["waited_for"]
            .as_array()
            .map(|all| all.iter().any(|it| it["why"] == "no_answer")),
        Some(true),
        "{revoked:?}"
    );
    assert_eq!(revoked.confirmed["unbounded"], json!([]), "{revoked:?}");
    cluster.start(node);
    cluster.all_fresh();

    let follower = cluster.follow(node, None, "ack=1&stale=accept&accept_seconds=60");
    hears_fresh(&follower, node);
    cluster.kill(node);
    let named = |why: &str, seconds: u64| {
        vec![json!({"node_id": node, "why": why, "api_key": "root", "accept_seconds": seconds})]
    };
    let revoked = revoke(&client, asked);
    assert_eq!(
        unbounded(&revoked, node),
        named("no_answer", 60),
        "{revoked:?}"
    );

    // The verifier disconnects permanently.
    drop(follower);
    cluster.start(node);
    cluster.all_fresh();
    let early = wait_until("an early confirmation", || {
        let revoked = revoke(&client, asked);
        if revoked.confirmed["early"] == true {
            Ok(revoked)
        } else {
            Err(format!("{revoked:?}"))
        }
    });
    assert_eq!(unbounded(&early, node), named("restarted", 60), "{early:?}");

    let others: Vec<u64> = (1..=3).filter(|it| *it != node).collect();
    others.iter().for_each(|it| cluster.kill(*it));
    let longer = cluster.follow(node, None, "ack=1&stale=accept&accept_seconds=61");
    longer.wait("a heartbeat", |received| {
        received
            .iter()
            .any(|it| it.event == "heartbeat" && it.node == node)
            .then_some(())
    });
    others.iter().for_each(|it| cluster.start(*it));
    hears_fresh(&longer, node);
    cluster.kill(node);
    let revoked = revoke(&client, asked);
    assert_eq!(
        unbounded(&revoked, node),
        named("no_answer", 61),
        "{revoked:?}"
    );
    cluster.start(node);
    cluster.all_fresh();
    facts::check_final_state(&cluster);
}
