//! G8: subscribers receive a large number of revocations without gaps or duplicates while leaders
//! crash and subscribers fail over.
//!
//! 1. Each node has a subscriber, and one verifier is running. Users are limited to one session and
//!    log in repeatedly, so every login revokes a session.
//! 2. Several times during this load, the leader is killed, every subscriber is disconnected and
//!    resumes on another node, and the killed node restarts.
//! 3. Each subscriber received exactly the committed revocations, in order, with identical bytes
//!    and no session twice. The verifier holds the same number and never had to refetch the list.
//!
//! `CURFEW_TEST_REVOCATIONS` sets the number of revocations. The default is small enough for
//! routine test runs.

use crate::common::proxied_verifier::ProxiedVerifier;
use cluster_tests::cluster::TestCluster;
use cluster_tests::feed::ReceivedEvent;
use cluster_tests::load::revocations;
use cluster_tests::{check, conditions};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use test_support::DEADLINE;

/// Takes about 30 seconds in a debug build on two cores.
const REVOCATIONS: u64 = 12_000;
const LEADER_KILLS: u64 = 3;
const WORKERS: u64 = 96;

#[test]
fn many_revocations_arrive_exactly_once() {
    let target = std::env::var("CURFEW_TEST_REVOCATIONS")
        .ok()
        .and_then(|value| value.parse().ok())
        .unwrap_or(REVOCATIONS);
    let cluster = TestCluster::launch("very_many_revocations", 3);
    // The verifier forgets a revocation once its JWTs expire, so they must outlive the test.
    let start_position = crate::change_policy(
        &cluster,
        1,
        &json!({"sessions_per_user_max": 1, "sessions_per_user_mode": "evict_oldest", "jwt_ttl_seconds": 3600}),
    );
    let subscribers = [1, 2, 3].map(|node| cluster.subscribe(node, Some(&start_position), ""));
    let verifier = ProxiedVerifier::start(&cluster, 1);
    let start_us = cluster_tests::clock::now_us();
    let ((), revoked) = revocations::with_revocations(&cluster, WORKERS, target, |count| {
        for round in 1..=LEADER_KILLS {
            wait_for_revocations(count, target * round / (LEADER_KILLS + 1));
            let leader = cluster.wait_leader();
            cluster.kill(leader);
            cluster.wait_leader();
            subscribers
                .iter()
                .for_each(cluster_tests::feed::FeedSubscriber::disconnect);
            cluster.start(leader);
            cluster.wait_all_fresh();
            println!(
                "round {round}: node {leader} was killed as leader and restarted after {} revocations",
                count.load(Ordering::SeqCst)
            );
        }
    });
    println!(
        "{} revocations in {} ms",
        revoked.len(),
        (cluster_tests::clock::now_us() - start_us) / 1_000
    );
    assert!(revoked.len() as u64 >= target);

    let last = cluster.client("test").start_with_retry(1, "last");
    let last = cluster.client("test").revoke_with_retry(2, &last);
    let received = subscribers.map(|subscriber| {
        subscriber.wait_index(last.index);
        subscriber.received()
    });
    assert!(
        received.iter().all(|events| events
            .last()
            .is_some_and(|event| event.connection > LEADER_KILLS)),
        "every subscriber has resumed after each kill"
    );
    assert!(
        received
            .iter()
            .flatten()
            .all(|event| event.event != "resync"),
        "the backlog reached back far enough"
    );
    check::assert_no_violations(&check::feed_violations(&received, &revoked));
    let sessions = received.each_ref().map(|events| unique_session_ids(events));
    assert!(sessions[0].len() as u64 > target);
    assert!(
        sessions.iter().all(|ids| *ids == sessions[0]),
        "all subscribers received the same sessions"
    );
    conditions::wait_until("the verifier has every revocation", || {
        let status = verifier.status();
        if status.revocations == sessions[0].len() {
            Ok(())
        } else {
            Err(format!("expected {}: {status:?}", sessions[0].len()))
        }
    });
    let status = verifier.status();
    assert_eq!(
        (status.resyncs_total, status.revoked_total),
        (0, sessions[0].len() as u64),
        "each revocation arrives once: {status:?}"
    );
    conditions::check_final_state(&cluster);
}

fn wait_for_revocations(count: &AtomicU64, target: u64) {
    conditions::wait_with_timeout(&format!("{target} revocations"), DEADLINE * 5, || {
        let current = count.load(Ordering::SeqCst);
        if current >= target {
            Ok(())
        } else {
            Err(format!("there are {current}"))
        }
    });
}

/// Returns the revoked session IDs, and panics on a duplicate.
#[track_caller]
fn unique_session_ids(received: &[ReceivedEvent]) -> BTreeSet<String> {
    let mut sessions = BTreeSet::new();
    for event in received.iter().filter(|event| event.event == "revocation") {
        for revocation in event.json()["revocations"]
            .as_array()
            .expect("a revocation has its list")
        {
            let session = revocation["session_id"]
                .as_str()
                .expect("a session ID")
                .to_owned();
            assert!(sessions.insert(session), "duplicate revocation: {event:?}");
        }
    }
    sessions
}
