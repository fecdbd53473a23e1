//! The per-user session limit is exact across the cluster, because it is enforced when the log is
//! applied.
//!
//! 1. The limit is set through a follower.
//! 2. A hundred clients concurrently log in as the same user on three nodes.
//! 3. With `evict_oldest`, every login succeeds and only the newest sessions remain. With `refuse`,
//!    logins beyond the limit fail.
//! 4. Lowering the limit evicts nothing until the user's next login.

use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts;
use cluster_tests::http::HttpAnswer;
use serde_json::{Value, json};
use std::sync::Barrier;

const STARTS: u64 = 100;
const LIMIT: usize = 7;

#[test]
fn sessions_per_user() {
    let cluster = TestCluster::formed("sessions_per_user", 3);
    let client = cluster.client("test");
    let limit = |body: Value| crate::change_policy(&cluster, cluster.a_follower(), &body);

    limit(json!({"sessions_per_user_max": LIMIT, "sessions_per_user_mode": "evict_oldest"}));
    let started = starts_at_once(&client, "ada");
    assert!(
        started.iter().all(|it| it.status == 201),
        "{:?}",
        started.iter().map(HttpAnswer::code).collect::<Vec<_>>()
    );
    let mut indexes: Vec<u64> = started
        .iter()
        .map(|it| it.index().expect("a position"))
        .collect();
    indexes.sort_unstable();
    for node in 1..=3 {
        let left = active(&client, node, "ada");
        let mut of_left: Vec<u64> = left.iter().map(|id| index_of(&started, id)).collect();
        of_left.sort_unstable();
        assert_eq!(
            of_left,
            indexes[indexes.len() - LIMIT..],
            "the newest are left"
        );
    }

    limit(json!({"sessions_per_user_mode": "refuse"}));
    let started = starts_at_once(&client, "bob");
    let (done, refused): (Vec<_>, Vec<_>) = started.iter().partition(|it| it.status == 201);
    assert_eq!(done.len(), LIMIT, "so many and no more");
    assert!(
        refused
            .iter()
            .all(|it| it.code() == "session_limit_reached"),
        "{refused:?}"
    );
    for node in 1..=3 {
        assert_eq!(active(&client, node, "bob").len(), LIMIT);
    }

    limit(json!({"sessions_per_user_max": 2, "sessions_per_user_mode": "evict_oldest"}));
    assert_eq!(
        active(&client, 1, "bob").len(),
        LIMIT,
        "a lower limit ends nothing"
    );
    start(&client, 2, "bob");
    assert_eq!(
        active(&client, 3, "bob").len(),
        2,
        "but with the next start"
    );
    cluster.all_fresh();
    facts::equal_digests(&cluster);
}

fn starts_at_once(client: &RecordingClient, user: &str) -> Vec<HttpAnswer> {
    let gate = Barrier::new(usize::try_from(STARTS).expect("few"));
    std::thread::scope(|scope| {
        let begin = |at: u64| {
            gate.wait();
            start(client, 1 + at % 3, user)
        };
        let threads: Vec<_> = (0..STARTS)
            .map(|at| scope.spawn(move || begin(at)))
            .collect();
        threads
            .into_iter()
            .map(|it| it.join().expect("a start was answered"))
            .collect()
    })
}

/// Starts a session without recording it, because the history checker doesn't model evictions.
fn start(client: &RecordingClient, node: u64, user: &str) -> HttpAnswer {
    client
        .ask(
            node,
            "POST",
            "/v1/sessions",
            Some(&json!({ "user_id": user })),
        )
        .expect("an answer")
}

#[track_caller]
fn active(client: &RecordingClient, node: u64, user: &str) -> Vec<String> {
    let answer = client
        .ask(
            node,
            "GET",
            &format!("/v1/users/{user}/sessions?limit=1000&consistency=strict"),
            None,
        )
        .expect("an answer");
    let listed = answer.body["sessions"]
        .as_array()
        .unwrap_or_else(|| panic!("no list: {answer:?}"));
    listed
        .iter()
        .map(|it| it["session_id"].as_str().expect("an id").to_owned())
        .collect()
}

#[track_caller]
fn index_of(started: &[HttpAnswer], id: &str) -> u64 {
    started
        .iter()
        .find(|it| it.body["session"]["session_id"] == id)
        .and_then(HttpAnswer::index)
        .expect("it was started here")
}
