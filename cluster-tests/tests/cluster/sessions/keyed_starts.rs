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
use cluster_tests::facts::{self, wait_for, wait_until};
use cluster_tests::http::HttpAnswer;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

const CLIENTS: u64 = 6;
const STARTS_PER_CLIENT: u64 = 40;
const BETWEEN_KILLS: usize = 40;

#[test]
fn keyed_starts_are_done_once_while_leaders_die() {
    let cluster = TestCluster::formed("keyed_starts", 3);
    let (done, retried) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let started = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for number in 0..CLIENTS {
            let client = cluster
                .client(&format!("starter-{number}"))
                .without_retries();
            let (done, retried, started) = (&done, &retried, &started);
            scope.spawn(move || {
                for at in 0..STARTS_PER_CLIENT {
                    let user = format!("user-{number}-{at}");
                    let (first, tries) = start_until_done(&client, number + at, &user);
                    started
                        .lock()
                        .expect("nobody fails with this lock")
                        .insert(user, first);
                    done.fetch_add(1, Ordering::SeqCst);
                    retried.fetch_add(tries - 1, Ordering::SeqCst);
                }
            });
        }
        for round in 1..=2 {
            let enough = || (done.load(Ordering::SeqCst) >= BETWEEN_KILLS * round).then_some(());
            wait_for("enough acknowledged starts", enough);
            let leader = cluster.wait_leader();
            cluster.kill(leader);
            cluster.fresh(&(1..=3).filter(|it| *it != leader).collect::<Vec<_>>());
            cluster.start(leader);
            cluster.all_fresh();
        }
    });
    snapshots_are_built_once(&cluster);
    assert!(
        retried.load(Ordering::SeqCst) > 0,
        "no start had to be sent again: the kills came at no time that matters"
    );
    let started = started.into_inner().expect("nobody failed");
    assert_eq!(started.len() as u64, CLIENTS * STARTS_PER_CLIENT);
    for (user, first) in &started {
        same_everywhere(&cluster, user, first);
    }
    facts::check_final_state(&cluster);
}

fn snapshots_are_built_once(cluster: &TestCluster) {
    let client = cluster.client("operator");
    for at in 0..20 {
        let snapshot = |node: u64| {
            client
                .admin_under(
                    &format!("snapshot-{at}"),
                    node,
                    "POST",
                    "/admin/v1/cluster/snapshots",
                    Some(&json!({})),
                )
                .done("a snapshot")
        };
        // Pause the follower so that it hasn't seen the original request when the retry arrives.
        let leader = cluster.wait_leader();
        let follower = 1 + leader % 3;
        cluster.pause(follower);
        let first = snapshot(leader);
        cluster.resume(follower);
        let again = snapshot(follower);
        assert_eq!(
            (
                first.header("idempotency-replayed"),
                again.header("idempotency-replayed")
            ),
            (None, Some("true")),
            "{again:?}"
        );
        assert_eq!(
            (&again.body, &again.position),
            (&first.body, &first.position)
        );
    }
}

fn start(client: &RecordingClient, node: u64, user: &str) -> Result<HttpAnswer, String> {
    let key = format!("start of {user}").replace(' ', "-");
    let answer = client.ask_with(
        node,
        "POST",
        "/v1/sessions",
        Some(&json!({"user_id": user})),
        &[("Idempotency-Key", &key)],
    );
    let answer = answer.map_err(|why| why.to_string())?;
    if answer.status == 201 {
        Ok(answer)
    } else {
        Err(format!("{answer:?}"))
    }
}

/// Retries a login on successive nodes until one acknowledges it. Returns the response and the
/// number of attempts.
fn start_until_done(client: &RecordingClient, first_node: u64, user: &str) -> (HttpAnswer, usize) {
    let mut tries = 0;
    let answer = wait_until("an acknowledged start", || {
        tries += 1;
        start(client, 1 + (first_node + tries as u64) % 3, user)
    });
    (answer, tries)
}

#[track_caller]
fn same_everywhere(cluster: &TestCluster, user: &str, first: &HttpAnswer) {
    let again = std::thread::scope(|scope| {
        // A busy machine can trigger an election and a 503, which is safe to retry.
        let again = move |node| {
            wait_until("the first answer again", || {
                start(&cluster.client("again"), node, user)
            })
        };
        let ask = |node| scope.spawn(move || again(node));
        (1..=3)
            .map(ask)
            .collect::<Vec<_>>()
            .into_iter()
            .map(|it| it.join().expect("an answer"))
            .collect::<Vec<_>>()
    });
    for again in again {
        for pointer in [
            "/session/session_id",
            "/session_token",
            "/session/started_at",
        ] {
            assert_eq!(
                again.body.pointer(pointer),
                first.body.pointer(pointer),
                "{user}: {pointer}"
            );
        }
        assert_eq!(again.position, first.position, "{user}");
        assert!(
            again.body["session_jwt"].is_string(),
            "it is active: {again:?}"
        );
    }
    let listed = cluster.client("again").ask(
        1,
        "GET",
        &format!("/v1/users/{user}/sessions?status=all&consistency=strict"),
        None,
    );
    let listed = listed.expect("a healthy cluster answers");
    assert_eq!(
        listed.body["sessions"].as_array().map(Vec::len),
        Some(1),
        "{user} has {}",
        listed.text
    );
}
