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
use cluster_tests::load::mill;
use cluster_tests::{check, facts};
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
    let wanted = std::env::var("CURFEW_TEST_REVOCATIONS")
        .ok()
        .and_then(|it| it.parse().ok())
        .unwrap_or(REVOCATIONS);
    let cluster = TestCluster::formed("very_many_revocations", 3);
    let began = crate::change_policy(
        &cluster,
        1,
        &json!({"sessions_per_user_max": 1, "sessions_per_user_mode": "evict_oldest"}),
    );
    let subscribers = [1, 2, 3].map(|node| cluster.follow(node, Some(&began), ""));
    let verifier = ProxiedVerifier::ready(&cluster, 1);
    let t0 = cluster_tests::clock::now_us();
    let ((), revoked) = mill::with_revocations(&cluster, WORKERS, wanted, |so_far| {
        for round in 1..=LEADER_KILLS {
            wait_for(so_far, wanted * round / (LEADER_KILLS + 1));
            let leader = cluster.wait_leader();
            cluster.kill(leader);
            cluster.wait_leader();
            subscribers
                .iter()
                .for_each(cluster_tests::feed::FeedSubscriber::break_off);
            cluster.start(leader);
            cluster.all_fresh();
            println!(
                "round {round}: node {leader} led, died and came back after {} revocations",
                so_far.load(Ordering::SeqCst)
            );
        }
    });
    println!(
        "{} revocations in {} ms",
        revoked.len(),
        (cluster_tests::clock::now_us() - t0) / 1_000
    );
    assert!(revoked.len() as u64 >= wanted);

    let last = cluster.client("test").start_with_retry(1, "last");
    let last = cluster.client("test").revoke_with_retry(2, &last);
    let received = subscribers.map(|subscriber| {
        subscriber.wait_index(last.index);
        subscriber.received()
    });
    assert!(
        received
            .iter()
            .all(|it| it.last().is_some_and(|it| it.connection > LEADER_KILLS)),
        "every subscriber has resumed after each kill"
    );
    assert!(
        received.iter().flatten().all(|it| it.event != "resync"),
        "the backlog reached back far enough"
    );
    check::none_of(&check::feeds(&received, &revoked));
    let sessions = received.each_ref().map(|it| sessions_once(it));
    assert!(sessions[0].len() as u64 > wanted);
    assert!(
        sessions.iter().all(|it| *it == sessions[0]),
        "all were told the same"
    );
    facts::wait_until("the verifier remembers as many", || {
        let status = verifier.status();
        if status.revocations == sessions[0].len() {
            Ok(())
        } else {
            Err(format!("{} were told: {status:?}", sessions[0].len()))
        }
    });
    let status = verifier.status();
    assert_eq!(
        (status.resyncs_total, status.revoked_total),
        (0, sessions[0].len() as u64),
        "each told once: {status:?}"
    );
    facts::check_final_state(&cluster);
}

fn wait_for(so_far: &AtomicU64, wanted: u64) {
    facts::wait_until_within(&format!("{wanted} revocations"), DEADLINE * 5, || {
        let now = so_far.load(Ordering::SeqCst);
        if now >= wanted {
            Ok(())
        } else {
            Err(format!("there are {now}"))
        }
    });
}

/// Returns the revoked session IDs, and panics on a duplicate.
#[track_caller]
fn sessions_once(received: &[ReceivedEvent]) -> BTreeSet<String> {
    let mut sessions = BTreeSet::new();
    for event in received.iter().filter(|it| it.event == "revocation") {
        for revocation in event.json()["revocations"]
            .as_array()
            .expect("a revocation has its list")
        {
            let session = revocation["session_id"]
                .as_str()
                .expect("a session was ended")
                .to_owned();
            assert!(sessions.insert(session), "told twice: {event:?}");
        }
    }
    sessions
}
