//! G7: a session request with an `Idempotency-Key` is applied exactly once, regardless of which
//! nodes receive it or which leaders crash.
//!
//! 1. Clients create sessions on all three nodes, each with a distinct user and key. An
//!    unacknowledged request is retried on the next node with the same key.
//! 2. Meanwhile, the leader is killed and restarted twice.
//! 3. Although snapshots are not replicated state, retrying a snapshot request does not take a
//!    second snapshot, even on another node.
//! 4. Every user has one session. Each request is resent to all nodes concurrently, and every
//!    response contains the same session and token.

use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_for, wait_until};
use cluster_tests::http::HttpResponse;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

const CLIENTS: u64 = 6;
const LOGINS_PER_CLIENT: u64 = 40;
const LOGINS_BETWEEN_KILLS: usize = 40;

#[test]
fn idempotent_logins_apply_once_across_leader_crashes() {
    let cluster = TestCluster::launch("idempotency", 3);
    let completed = AtomicUsize::new(0);
    let retries = AtomicUsize::new(0);
    let responses = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for client_id in 0..CLIENTS {
            let client = cluster
                .client(&format!("starter-{client_id}"))
                .without_retries();
            let completed = &completed;
            let retries = &retries;
            let responses = &responses;
            scope.spawn(move || {
                for i in 0..LOGINS_PER_CLIENT {
                    let user = format!("user-{client_id}-{i}");
                    let (original, attempts) = start_with_failover(&client, client_id + i, &user);
                    responses.lock().insert(user, original);
                    completed.fetch_add(1, Ordering::SeqCst);
                    retries.fetch_add(attempts - 1, Ordering::SeqCst);
                }
            });
        }
        for round in 1..=2 {
            let has_progressed =
                || (completed.load(Ordering::SeqCst) >= LOGINS_BETWEEN_KILLS * round).then_some(());
            wait_for("enough acknowledged logins", has_progressed);
            let leader = cluster.wait_leader();
            cluster.kill(leader);
            cluster.wait_fresh(&(1..=3).filter(|node| *node != leader).collect::<Vec<_>>());
            cluster.start(leader);
            cluster.wait_all_fresh();
        }
    });
    assert_snapshots_are_idempotent(&cluster);
    assert!(
        retries.load(Ordering::SeqCst) > 0,
        "the leader crashes did not cause any retries"
    );
    let responses = responses.into_inner();
    assert_eq!(responses.len() as u64, CLIENTS * LOGINS_PER_CLIENT);
    for (user, original) in &responses {
        assert_replayed_on_all_nodes(&cluster, user, original);
    }
    conditions::check_final_state(&cluster);
}

fn assert_snapshots_are_idempotent(cluster: &TestCluster) {
    let client = cluster.client("operator");
    for i in 0..20 {
        let snapshot = |node: u64| {
            client
                .idempotent_admin_write(
                    &format!("snapshot-{i}"),
                    node,
                    "POST",
                    "/admin/v1/cluster/snapshots",
                    Some(&json!({})),
                )
                .expect_applied("a snapshot")
        };
        // Pause the follower so that it hasn't seen the original request when the retry arrives.
        let leader = cluster.wait_leader();
        let follower = 1 + leader % 3;
        cluster.pause(follower);
        let original = snapshot(leader);
        cluster.resume(follower);
        let retry = snapshot(follower);
        assert_eq!(
            (
                original.header("idempotency-replayed"),
                retry.header("idempotency-replayed")
            ),
            (None, Some("true")),
            "{retry:?}"
        );
        assert_eq!(
            (&retry.body, &retry.position),
            (&original.body, &original.position)
        );
    }
}

fn start_session(client: &RecordingClient, node: u64, user: &str) -> Result<HttpResponse, String> {
    let key = format!("start of {user}").replace(' ', "-");
    let response = client.request_with(
        node,
        "POST",
        "/v1/sessions",
        Some(&json!({"user_id": user})),
        &[("Idempotency-Key", &key)],
    );
    let response = response.map_err(|error| error.to_string())?;
    if response.status == 201 {
        Ok(response)
    } else {
        Err(format!("{response:?}"))
    }
}

/// Retries a login on successive nodes until one acknowledges it. Returns the response and the
/// number of attempts.
fn start_with_failover(
    client: &RecordingClient,
    first_node: u64,
    user: &str,
) -> (HttpResponse, usize) {
    let mut attempts = 0;
    let response = wait_until("an acknowledged login", || {
        attempts += 1;
        start_session(client, 1 + (first_node + attempts as u64) % 3, user)
    });
    (response, attempts)
}

#[track_caller]
fn assert_replayed_on_all_nodes(cluster: &TestCluster, user: &str, original: &HttpResponse) {
    let retries = std::thread::scope(|scope| {
        // A busy machine can trigger an election and a 503, which is safe to retry.
        let resend = move |node| {
            wait_until("the response is replayed", || {
                start_session(&cluster.client("again"), node, user)
            })
        };
        let spawn_retry = |node| scope.spawn(move || resend(node));
        (1..=3)
            .map(spawn_retry)
            .collect::<Vec<_>>()
            .into_iter()
            .map(|thread| thread.join().expect("a response"))
            .collect::<Vec<_>>()
    });
    for retry in retries {
        for pointer in [
            "/session/session_id",
            "/session_token",
            "/session/started_at",
        ] {
            assert_eq!(
                retry.body.pointer(pointer),
                original.body.pointer(pointer),
                "{user}: {pointer}"
            );
        }
        assert_eq!(retry.position, original.position, "{user}");
        assert!(
            retry.body["session_jwt"].is_string(),
            "an active session should get a JWT: {retry:?}"
        );
    }
    let listing = cluster.client("again").request(
        1,
        "GET",
        &format!("/v1/users/{user}/sessions?status=all&consistency=strict"),
        None,
    );
    let listing = listing.expect("a healthy cluster responds");
    assert_eq!(
        listing.body["sessions"].as_array().map(Vec::len),
        Some(1),
        "{user} has {}",
        listing.text
    );
}
