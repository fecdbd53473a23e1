//! Refreshing a JWT requires no write. Concurrent refreshes all succeed and share one new JWT per
//! node.
//!
//! 1. A session is started and its claims are changed, so that it needs a new JWT. Every node has
//!    applied the change.
//! 2. 200 clients refresh concurrently on three nodes, half by session token and half by JWT.
//! 3. Every response has a JWT with the new claims, and no node has signed more than once.

use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Barrier;

const REFRESHES: u64 = 200;

#[test]
fn concurrent_refreshes_sign_one_jwt_per_node() {
    let cluster = TestCluster::launch("parallel_refreshes", 3);
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "ada");
    let path = format!("/v1/sessions/{}", session.id);
    let patched = client
        .request(
            2,
            "PATCH",
            &path,
            Some(&json!({"claims": {"role": "admin"}})),
        )
        .expect("a response");
    let position = patched.position.expect("a write has a position");
    for node in 1..=3 {
        let response = client
            .request_with(node, "GET", &path, None, &[("Curfew-Position", &position)])
            .expect("a response");
        assert_eq!(response.body["session"]["version"], 2, "{response:?}");
    }
    let initial_counts = (1..=3)
        .map(|node| signed_jwt_count(&client, node))
        .collect::<Vec<_>>();

    let barrier = Barrier::new(usize::try_from(REFRESHES).expect("fits in usize"));
    let jwts: BTreeSet<String> = std::thread::scope(|scope| {
        let barrier = &barrier;
        let client = &client;
        let session = &session;
        let refresh = move |i: u64| {
            let body = if i.is_multiple_of(2) {
                json!({"session_token": session.token})
            } else {
                json!({"session_jwt": session.jwt})
            };
            barrier.wait();
            let response = client
                .request(1 + i % 3, "POST", "/v1/sessions/authenticate", Some(&body))
                .expect("a response");
            assert_eq!(response.status, 200, "{response:?}");
            response.body["session_jwt"]
                .as_str()
                .expect("a JWT")
                .to_owned()
        };
        let threads: Vec<_> = (0..REFRESHES)
            .map(|i| scope.spawn(move || refresh(i)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("the refresh succeeded"))
            .collect()
    });
    assert_eq!(jwts.len(), 3, "one JWT for each node");
    assert!(!jwts.contains(&session.jwt), "the outdated JWT was reused");
    for (node, initial_count) in (1..=3).zip(initial_counts) {
        assert_eq!(
            signed_jwt_count(&client, node) - initial_count,
            1,
            "node {node} signed once"
        );
    }
    conditions::check_final_state(&cluster);
}

#[track_caller]
fn signed_jwt_count(client: &RecordingClient, node: u64) -> u64 {
    let response = client
        .admin_request(node, "GET", "/admin/v1/actors", None)
        .expect("a response");
    response.body["minted"]
        .as_u64()
        .unwrap_or_else(|| panic!("no counters: {}", Value::from(response.text)))
}
