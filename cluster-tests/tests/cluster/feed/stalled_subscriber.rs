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
use cluster_tests::load::mill;
use cluster_tests::{check, facts};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

const SHORT_RING: &str = "[feed]\nsubscriber_queue_max = 32\n";
/// The number of revocations between lag checks.
const AT_A_TIME: u64 = 500;
/// The lag, in entries, at which the subscriber counts as stalled. It exceeds the ring buffer's
/// capacity, so in-flight events cannot account for it.
const LAG: f64 = 300.0;
/// Enough to fill a socket buffer of a few megabytes, at about 450 bytes per revocation.
const MOST: usize = 30_000;
const WORKERS: u64 = 48;

#[test]
fn a_stalled_subscriber_loses_nothing_and_delays_nobody() {
    let cluster =
        TestCluster::formed_as(ClusterPlan::new("stalled_subscriber", 3).settings(SHORT_RING));
    let began = crate::change_policy(
        &cluster,
        1,
        &json!({"sessions_per_user_max": 1, "sessions_per_user_mode": "evict_oldest"}),
    );
    let node = cluster.a_follower();
    let others = [node, node, node, 1, 2, 3].map(|on| cluster.follow_only(on, Some(&began)));
    let dropped_before = dropped(&cluster, node);
    let mut stalled = cluster.stall(node, Some(&began));

    let mut revoked = BTreeSet::new();
    let last = loop {
        let keep_connected = |so_far: &AtomicU64| {
            facts::wait_for("a batch of revocations", || {
                stalled.stay_connected();
                (so_far.load(Ordering::SeqCst) >= AT_A_TIME).then_some(())
            });
        };
        revoked.extend(mill::with_revocations(&cluster, WORKERS, AT_A_TIME, keep_connected).1);
        let last = *revoked.last().expect("some were revoked");
        // Wait for the others too. If they fell behind, the ring buffer would drop their events as
        // well.
        others.iter().for_each(|it| it.wait_index(last));
        if cluster.metric(node, "curfew_feed_lag_entries") > LAG {
            break last;
        }
        stalled.stay_connected();
        assert!(
            revoked.len() < MOST,
            "{} revocations did not fill its socket",
            revoked.len()
        );
    };
    let received: Vec<_> = others
        .iter()
        .map(cluster_tests::feed::FeedSubscriber::received)
        .collect();
    check::none_of(&check::feeds(&received, &revoked));

    let late = stalled.read_on(last);
    println!(
        "it stalled over {} revocations, and was told {}",
        revoked.len(),
        late.iter().filter(|it| it.event == "revocation").count()
    );
    assert!(
        dropped(&cluster, node) > dropped_before,
        "the ring went over it, and it read on from the state"
    );
    check::none_of(&check::feeds(std::slice::from_ref(&late), &revoked));
    if late.iter().all(|it| it.event != "resync") {
        let received = |events: &[cluster_tests::feed::ReceivedEvent]| -> Vec<_> {
            events
                .iter()
                .filter(|it| it.event == "revocation" && it.index() <= Some(last))
                .map(|it| it.data.clone())
                .collect()
        };
        assert_eq!(
            received(&late),
            received(&others[0].received()),
            "what the others were told, byte for byte"
        );
    }
    facts::check_final_state(&cluster);
}

fn dropped(cluster: &TestCluster, node: u64) -> f64 {
    cluster.metric(node, "curfew_feed_dropped_total")
}
