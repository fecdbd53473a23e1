//! Refreshing a JWT requires no write. Concurrent refreshes all succeed and share one new JWT per
//! node.
//!
//! 1. A session is started and its claims are changed, so that it needs a new JWT. Every node has
//!    applied the change.
//! 2. 200 clients refresh concurrently on three nodes, half by session token and half by JWT.
//! 3. Every response has a JWT with the new claims, and no node has signed more than once.

use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Barrier;

const REFRESHES: u64 = 200;

#[test]
fn parallel_refreshes() {
    let cluster = TestCluster::formed("parallel_refreshes", 3);
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "ada");
    let target = format!("/v1/sessions/{}", session.session);
    let patched = client
        .ask(
            2,
            "PATCH",
            &target,
            Some(&json!({"claims": {"role": "admin"}})),
        )
        .expect("an answer");
    let position = patched.position.expect("a write says where it stands");
    for node in 1..=3 {
        let shown = client
            .ask_with(
                node,
                "GET",
                &target,
                None,
                &[("Curfew-Position", &position)],
            )
            .expect("an answer");
        assert_eq!(shown.body["session"]["version"], 2, "{shown:?}");
    }
    let before = (1..=3)
        .map(|node| minted(&client, node))
        .collect::<Vec<_>>();

    let gate = Barrier::new(usize::try_from(REFRESHES).expect("few"));
    let jwts: BTreeSet<String> = std::thread::scope(|scope| {
        let (gate, client, session) = (&gate, &client, &session);
        let refresh = move |at: u64| {
            let body = if at.is_multiple_of(2) {
                json!({"session_token": session.token})
            } else {
                json!({"session_jwt": session.jwt})
            };
            gate.wait();
            let answer = client
                .ask(1 + at % 3, "POST", "/v1/sessions/authenticate", Some(&body))
                .expect("an answer");
            assert_eq!(answer.status, 200, "{answer:?}");
            answer.body["session_jwt"]
                .as_str()
                .expect("a JWT")
                .to_owned()
        };
        let threads: Vec<_> = (0..REFRESHES)
            .map(|at| scope.spawn(move || refresh(at)))
            .collect();
        threads
            .into_iter()
            .map(|it| it.join().expect("a refresh was answered"))
            .collect()
    });
    assert_eq!(jwts.len(), 3, "one JWT for each node");
    assert!(!jwts.contains(&session.jwt), "it says less than the record");
    for (node, before) in (1..=3).zip(before) {
        assert_eq!(minted(&client, node) - before, 1, "node {node} signed once");
    }
    facts::check_final_state(&cluster);
}

#[track_caller]
fn minted(client: &RecordingClient, node: u64) -> u64 {
    let answer = client
        .ask_admin(node, "GET", "/admin/v1/actors", None)
        .expect("an answer");
    answer.body["minted"]
        .as_u64()
        .unwrap_or_else(|| panic!("no counters: {}", Value::from(answer.text)))
}
