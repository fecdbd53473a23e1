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
use cluster_tests::facts::{self, wait_until};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// Limited to keep the test short. The state crate runs the same scenario with 200,000 sessions.
const SESSIONS: usize = 6_000;
const USERS: usize = 600;
/// More clients make larger batches, which take less CPU time per session.
const STARTERS: usize = 96;

#[test]
fn wide_revocation_makes_no_node_stale() {
    let cluster = TestCluster::formed_as(ClusterPlan::new("issued_before", 3).production_timers());
    let client = cluster.client("test");
    let leader = cluster.wait_leader();
    let follower = cluster.a_follower();
    let feed = cluster.follow(follower, None, "");
    let old = start_many(&cluster, &client);
    cluster.all_fresh();

    let before = |moment: &str| json!({"issued_before": moment, "reason": "leak"});
    let future = client
        .ask(
            follower,
            "POST",
            "/v1/sessions/revoke",
            Some(&before("2999-01-01T00:00:00.000Z")),
        )
        .expect("an answer");
    assert_eq!(
        (future.status, future.code()),
        (400, "invalid_field".to_owned())
    );
    // The cutoff is the start of this session. All other sessions started earlier.
    let kept = client.start_with_retry(leader, "kept");
    let moment = text(
        &client
            .ask(
                leader,
                "GET",
                &format!("/v1/sessions/{}", kept.session),
                None,
            )
            .expect("an answer")
            .body,
        "/session/started_at",
    );
    let dry = client
        .ask(
            follower,
            "POST",
            "/v1/sessions/revoke",
            Some(&json!({"issued_before": moment, "dry_run": true})),
        )
        .expect("an answer");
    assert_eq!(dry.body["revoked"], SESSIONS, "{:?}", dry.body);

    let stop = AtomicBool::new(false);
    let revoked = thread::scope(|scope| {
        for node in 1..=3 {
            let (cluster, kept, stop) = (&cluster, &kept, &stop);
            scope.spawn(move || stays_fresh(&cluster.client("fresh"), node, kept, stop));
        }
        let revoked = client
            .revoke_before(follower, &moment, &kept)
            .done("a revocation of all before");
        for node in 1..=3 {
            let seen = cluster
                .client("refused")
                .authenticate(node, &old[0], ReadLevel::Strict);
            assert!(seen.is_no("session_revoked"), "node {node}: {seen:?}");
        }
        // Maintenance eventually writes a tombstone for every revoked session.
        wait_until("maintenance has written every revocation", || {
            let tombstones = cluster.metric(leader, "curfew_sessions_tombstones");
            if tombstones >= SESSIONS as f64 {
                Ok(())
            } else {
                Err(format!("there are {tombstones}"))
            }
        });
        stop.store(true, Ordering::Relaxed);
        revoked
    });
    assert_eq!(revoked.count, SESSIONS as u64);
    let index = revoked.index;
    feed.wait_index(index);
    let received = feed.revocations();
    let entry = received
        .iter()
        .find(|it| it.index() == Some(index))
        .expect("the feed told it")
        .json();
    assert_eq!(entry["revocations"].as_array().map(Vec::len), Some(1));
    assert_eq!(entry["revocations"][0]["scope"], "all");

    for session in old.iter().step_by(old.len() / 50) {
        for node in 1..=3 {
            assert!(
                client
                    .authenticate(node, session, ReadLevel::Strict)
                    .is_no("session_revoked"),
                "{} at node {node}",
                session.session
            );
            assert!(
                client
                    .authenticate_jwt(node, session, ReadLevel::Strict)
                    .is_no("session_revoked"),
                "{} at node {node}",
                session.session
            );
        }
    }
    for node in 1..=3 {
        assert!(
            client
                .authenticate(node, &kept, ReadLevel::Strict)
                .is_active(),
            "what started at the moment lives at node {node}"
        );
        let why = client
            .ask(
                node,
                "GET",
                &format!("/v1/sessions/{}/explain", old[0].session),
                None,
            )
            .expect("an answer");
        assert_eq!(
            (text(&why.body, "/rule"), &why.body["revoked"]["index"]),
            ("revoked".to_owned(), &json!(index))
        );
    }
    facts::check_final_state(&cluster);
}

fn text(body: &Value, pointer: &str) -> String {
    body.pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_else(|| panic!("{pointer} in {body}"))
        .to_owned()
}

/// Starts sessions concurrently on all nodes.
fn start_many(cluster: &TestCluster, client: &RecordingClient) -> Vec<StartedSession> {
    let starters: Vec<Vec<StartedSession>> = thread::scope(|scope| {
        let starter = |at: usize| {
            let numbers = (at..SESSIONS).step_by(STARTERS);
            numbers
                .map(|number| {
                    client.start_with_retry(
                        1 + number as u64 % 3,
                        &format!("user-{}", number % USERS),
                    )
                })
                .collect()
        };
        let running: Vec<_> = (0..STARTERS)
            .map(|at| scope.spawn(move || starter(at)))
            .collect();
        running
            .into_iter()
            .map(|it| it.join().expect("a starter ended well"))
            .collect()
    });
    cluster.all_fresh();
    starters.into_iter().flatten().collect()
}

/// Polling in a tight loop would starve the nodes of CPU and make them stale.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// Authenticates `session` until `stop` is set. A stale node would fail to accept it.
fn stays_fresh(client: &RecordingClient, node: u64, kept: &StartedSession, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        let seen = client.authenticate(node, kept, ReadLevel::Local);
        assert!(
            seen.is_active(),
            "node {node} answered {seen:?} while the sessions of others ended"
        );
        clock::park(ASK_EVERY);
    }
}
