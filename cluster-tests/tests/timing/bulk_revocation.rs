//! G2, G3: all sessions created before a cutoff are revoked at once without any node becoming
//! stale.
//!
//! 1. Three nodes hold 6,000 sessions for 600 users, and a dry run counts them. A cutoff in the
//!    future is rejected.
//! 2. The sessions are revoked through a follower with a single log entry, and the feed sends one
//!    revocation with scope `all`. Every node is polled until the last session is marked as ended,
//!    and none is stale.
//! 3. Every node rejects sessions created before the cutoff and accepts the one created exactly at
//!    it. `explain` returns the reason.

use cluster_tests::client::{ReadLevel, RecordingClient, StartedSession};
use cluster_tests::clock;
use cluster_tests::cluster::ClusterPlan;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::load::SetOnDrop;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// Limited to keep the test short. The state crate runs the same scenario with 200,000 sessions.
const SESSIONS: usize = 6_000;
const USERS: usize = 600;
/// More clients make larger batches, which take less CPU time per session.
const CLIENTS: usize = 96;

#[test]
fn nodes_stay_fresh_during_bulk_revocation() {
    let cluster =
        TestCluster::launch_with(ClusterPlan::new("bulk_revocation", 3).production_timers());
    let client = cluster.client("test");
    let leader = cluster.wait_leader();
    let follower = cluster.any_follower();
    let feed = cluster.subscribe(follower, None, "");
    let old_sessions = start_sessions(&cluster, &client);
    cluster.wait_all_fresh();

    let revoke_request = |cutoff: &str| json!({"issued_before": cutoff, "reason": "leak"});
    let rejection = client
        .request(
            follower,
            "POST",
            "/v1/sessions/revoke",
            Some(&revoke_request("2999-01-01T00:00:00.000Z")),
        )
        .expect("a response");
    assert_eq!(
        (rejection.status, rejection.code()),
        (400, "invalid_field".to_owned())
    );
    // The cutoff is the start of this session. All other sessions started earlier.
    let survivor = client.start_with_retry(leader, "kept");
    let cutoff = string_field(
        &client
            .request(
                leader,
                "GET",
                &format!("/v1/sessions/{}", survivor.id),
                None,
            )
            .expect("a response")
            .body,
        "/session/started_at",
    );
    let dry_run = client
        .request(
            follower,
            "POST",
            "/v1/sessions/revoke",
            Some(&json!({"issued_before": cutoff, "dry_run": true})),
        )
        .expect("a response");
    assert_eq!(dry_run.body["revoked"], SESSIONS, "{:?}", dry_run.body);

    let stop = AtomicBool::new(false);
    let revocation = thread::scope(|scope| {
        let _stop_guard = SetOnDrop(&stop);
        for node in 1..=3 {
            let cluster = &cluster;
            let survivor = &survivor;
            let stop = &stop;
            scope.spawn(move || assert_stays_fresh(&cluster.client("fresh"), node, survivor, stop));
        }
        let revocation = client
            .revoke_before(follower, &cutoff, &survivor)
            .expect_applied("a cutoff revocation");
        for node in 1..=3 {
            let outcome =
                cluster
                    .client("refused")
                    .authenticate(node, &old_sessions[0], ReadLevel::Strict);
            assert!(
                outcome.is_rejected_with("session_revoked"),
                "node {node}: {outcome:?}"
            );
        }
        // Maintenance eventually writes a tombstone for every revoked session.
        wait_until("maintenance has written every revocation", || {
            let tombstones = cluster.metric(leader, "curfew_sessions_tombstones");
            if tombstones >= SESSIONS as f64 {
                Ok(())
            } else {
                Err(format!("tombstones: {tombstones}"))
            }
        });
        revocation
    });
    assert_eq!(revocation.count, SESSIONS as u64);
    let index = revocation.index;
    feed.wait_index(index);
    let events = feed.revocations();
    let entry = events
        .iter()
        .find(|event| event.index() == Some(index))
        .expect("the feed sent the revocation")
        .json();
    assert_eq!(entry["revocations"].as_array().map(Vec::len), Some(1));
    assert_eq!(entry["revocations"][0]["scope"], "all");

    for session in old_sessions.iter().step_by(old_sessions.len() / 50) {
        for node in 1..=3 {
            assert!(
                client
                    .authenticate(node, session, ReadLevel::Strict)
                    .is_rejected_with("session_revoked"),
                "{} at node {node}",
                session.id
            );
            assert!(
                client
                    .authenticate_jwt(node, session, ReadLevel::Strict)
                    .is_rejected_with("session_revoked"),
                "{} at node {node}",
                session.id
            );
        }
    }
    for node in 1..=3 {
        assert!(
            client
                .authenticate(node, &survivor, ReadLevel::Strict)
                .is_active(),
            "the session created at the cutoff should be active on node {node}"
        );
        let explanation = client
            .request(
                node,
                "GET",
                &format!("/v1/sessions/{}/explain", old_sessions[0].id),
                None,
            )
            .expect("a response");
        assert_eq!(
            (
                string_field(&explanation.body, "/rule"),
                &explanation.body["revoked"]["index"]
            ),
            ("revoked".to_owned(), &json!(index))
        );
    }
    conditions::check_final_state(&cluster);
}

fn string_field(body: &Value, pointer: &str) -> String {
    body.pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_else(|| panic!("{pointer} in {body}"))
        .to_owned()
}

/// Starts sessions concurrently on all nodes.
fn start_sessions(cluster: &TestCluster, client: &RecordingClient) -> Vec<StartedSession> {
    let batches: Vec<Vec<StartedSession>> = thread::scope(|scope| {
        let start_batch = |worker: usize| {
            let numbers = (worker..SESSIONS).step_by(CLIENTS);
            numbers
                .map(|number| {
                    client.start_with_retry(
                        1 + number as u64 % 3,
                        &format!("user-{}", number % USERS),
                    )
                })
                .collect()
        };
        let threads: Vec<_> = (0..CLIENTS)
            .map(|worker| scope.spawn(move || start_batch(worker)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("client thread panicked"))
            .collect()
    });
    cluster.wait_all_fresh();
    batches.into_iter().flatten().collect()
}

/// Polling in a tight loop would starve the nodes of CPU and make them stale.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Authenticates `session` until `stop` is set. A stale node would fail to accept it.
fn assert_stays_fresh(
    client: &RecordingClient,
    node: u64,
    session: &StartedSession,
    stop: &AtomicBool,
) {
    while !stop.load(Ordering::Relaxed) {
        let outcome = client.authenticate(node, session, ReadLevel::Local);
        assert!(
            outcome.is_active(),
            "node {node} returned {outcome:?} during the bulk revocation"
        );
        clock::sleep(POLL_INTERVAL);
    }
}
