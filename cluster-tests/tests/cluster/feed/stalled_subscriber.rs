//! G8: a subscriber that stops reading loses nothing, and delays no other subscriber.
//!
//! 1. Six subscribers follow the feed. A seventh shares a node with some of them and stops reading
//!    after the first event.
//! 2. Sessions are revoked until the stalled subscriber's socket is full and the node's ring buffer
//!    drops events that it still needs.
//! 3. Meanwhile, the other subscribers receive every event in order.
//! 4. The stalled subscriber resumes and receives every event exactly once, in order. A `resync` is
//!    also acceptable.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::load::revocations;
use cluster_tests::{check, conditions};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

const SMALL_RING_BUFFER: &str = "[feed]\nsubscriber_queue_max = 32\n";
/// The number of revocations between lag checks.
const BATCH_SIZE: u64 = 500;
/// The lag, in entries, at which the subscriber counts as stalled. It exceeds the ring buffer's
/// capacity, so in-flight events cannot account for it.
const STALL_LAG: f64 = 300.0;
/// Enough to fill a socket buffer of a few megabytes, at about 450 bytes per revocation.
const REVOCATIONS_MAX: usize = 30_000;
const WORKERS: u64 = 48;

#[test]
fn stalled_subscriber_misses_no_events_and_does_not_block_others() {
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("stalled_subscriber", 3).settings(SMALL_RING_BUFFER),
    );
    let start_position = crate::change_policy(
        &cluster,
        1,
        &json!({"sessions_per_user_max": 1, "sessions_per_user_mode": "evict_oldest"}),
    );
    let node = cluster.any_follower();
    let subscribers =
        [node, node, node, 1, 2, 3].map(|id| cluster.subscribe_pinned(id, Some(&start_position)));
    let dropped_before = dropped_events(&cluster, node);
    let mut stalled = cluster.subscribe_stalled(node, Some(&start_position));

    let mut revoked = BTreeSet::new();
    let last_index = loop {
        let keep_connected = |count: &AtomicU64| {
            conditions::wait_for("a batch of revocations", || {
                stalled.stay_connected();
                (count.load(Ordering::SeqCst) >= BATCH_SIZE).then_some(())
            });
        };
        revoked
            .extend(revocations::with_revocations(&cluster, WORKERS, BATCH_SIZE, keep_connected).1);
        let last_index = *revoked.last().expect("some were revoked");
        // Wait for the others too. If they fell behind, the ring buffer would drop their events as
        // well.
        subscribers
            .iter()
            .for_each(|subscriber| subscriber.wait_index(last_index));
        if cluster.metric(node, "curfew_feed_lag_entries") > STALL_LAG {
            break last_index;
        }
        stalled.stay_connected();
        assert!(
            revoked.len() < REVOCATIONS_MAX,
            "{} revocations did not fill its socket",
            revoked.len()
        );
    };
    let received: Vec<_> = subscribers
        .iter()
        .map(cluster_tests::feed::FeedSubscriber::received)
        .collect();
    check::assert_no_violations(&check::feed_violations(&received, &revoked));

    let late_events = stalled.read_until(last_index);
    println!(
        "stalled for {} revocations, then received {}",
        revoked.len(),
        late_events
            .iter()
            .filter(|event| event.event == "revocation")
            .count()
    );
    assert!(
        dropped_events(&cluster, node) > dropped_before,
        "the ring buffer never overflowed"
    );
    check::assert_no_violations(&check::feed_violations(
        std::slice::from_ref(&late_events),
        &revoked,
    ));
    if late_events.iter().all(|event| event.event != "resync") {
        let received = |events: &[cluster_tests::feed::ReceivedEvent]| -> Vec<_> {
            events
                .iter()
                .filter(|event| event.event == "revocation" && event.index() <= Some(last_index))
                .map(|event| event.data.clone())
                .collect()
        };
        assert_eq!(
            received(&late_events),
            received(&subscribers[0].received()),
            "all subscribers receive identical events"
        );
    }
    conditions::check_final_state(&cluster);
}

fn dropped_events(cluster: &TestCluster, node: u64) -> f64 {
    cluster.metric(node, "curfew_feed_dropped_total")
}
