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
use cluster_tests::conditions;
use cluster_tests::http::HttpResponse;
use serde_json::{Value, json};
use std::sync::Barrier;

const LOGINS: u64 = 100;
const LIMIT: usize = 7;

#[test]
fn per_user_limit_holds_under_concurrent_logins() {
    let cluster = TestCluster::launch("sessions_per_user", 3);
    let client = cluster.client("test");
    let set_policy = |body: Value| crate::change_policy(&cluster, cluster.any_follower(), &body);

    set_policy(json!({"sessions_per_user_max": LIMIT, "sessions_per_user_mode": "evict_oldest"}));
    let responses = start_concurrently(&client, "ada");
    assert!(
        responses.iter().all(|response| response.status == 201),
        "{:?}",
        responses.iter().map(HttpResponse::code).collect::<Vec<_>>()
    );
    let mut indexes: Vec<u64> = responses
        .iter()
        .map(|response| response.index().expect("a position"))
        .collect();
    indexes.sort_unstable();
    for node in 1..=3 {
        let remaining = active_session_ids(&client, node, "ada");
        let mut remaining_indexes: Vec<u64> = remaining
            .iter()
            .map(|id| creation_index(&responses, id))
            .collect();
        remaining_indexes.sort_unstable();
        assert_eq!(
            remaining_indexes,
            indexes[indexes.len() - LIMIT..],
            "the newest sessions should remain"
        );
    }

    set_policy(json!({"sessions_per_user_mode": "refuse"}));
    let responses = start_concurrently(&client, "bob");
    let (accepted, rejected): (Vec<_>, Vec<_>) = responses
        .iter()
        .partition(|response| response.status == 201);
    assert_eq!(
        accepted.len(),
        LIMIT,
        "logins should succeed up to the limit"
    );
    assert!(
        rejected
            .iter()
            .all(|response| response.code() == "session_limit_reached"),
        "{rejected:?}"
    );
    for node in 1..=3 {
        assert_eq!(active_session_ids(&client, node, "bob").len(), LIMIT);
    }

    set_policy(json!({"sessions_per_user_max": 2, "sessions_per_user_mode": "evict_oldest"}));
    assert_eq!(
        active_session_ids(&client, 1, "bob").len(),
        LIMIT,
        "lowering the limit should not evict sessions"
    );
    start_session(&client, 2, "bob");
    assert_eq!(
        active_session_ids(&client, 3, "bob").len(),
        2,
        "the next login should enforce the limit"
    );
    cluster.wait_all_fresh();
    conditions::assert_equal_digests(&cluster);
}

fn start_concurrently(client: &RecordingClient, user: &str) -> Vec<HttpResponse> {
    let barrier = Barrier::new(usize::try_from(LOGINS).expect("fits in usize"));
    std::thread::scope(|scope| {
        let log_in = |i: u64| {
            barrier.wait();
            start_session(client, 1 + i % 3, user)
        };
        let threads: Vec<_> = (0..LOGINS)
            .map(|i| scope.spawn(move || log_in(i)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("the login completed"))
            .collect()
    })
}

/// Starts a session without recording it, because the history checker doesn't model evictions.
fn start_session(client: &RecordingClient, node: u64, user: &str) -> HttpResponse {
    client
        .request(
            node,
            "POST",
            "/v1/sessions",
            Some(&json!({ "user_id": user })),
        )
        .expect("a response")
}

#[track_caller]
fn active_session_ids(client: &RecordingClient, node: u64, user: &str) -> Vec<String> {
    let response = client
        .request(
            node,
            "GET",
            &format!("/v1/users/{user}/sessions?limit=1000&consistency=strict"),
            None,
        )
        .expect("a response");
    let sessions = response.body["sessions"]
        .as_array()
        .unwrap_or_else(|| panic!("no list: {response:?}"));
    sessions
        .iter()
        .map(|session| session["session_id"].as_str().expect("an id").to_owned())
        .collect()
}

#[track_caller]
fn creation_index(responses: &[HttpResponse], id: &str) -> u64 {
    responses
        .iter()
        .find(|response| response.body["session"]["session_id"] == id)
        .and_then(HttpResponse::index)
        .expect("this test created the session")
}
