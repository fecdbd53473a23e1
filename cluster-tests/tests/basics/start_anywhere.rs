//! G2, G10: a session started on any node authenticates on any node.
//!
//! 1. Three nodes form a cluster.
//! 2. Clients start sessions on all nodes concurrently. Every node immediately authenticates each
//!    session by token and by JWT, and returns the JWT unchanged, whichever node signed it.
//! 3. Every node publishes the same keys, and a read at the write's position sees the session.

use cluster_tests::client::{ReadLevel, ReadOutcome};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts;

const STARTS_PER_NODE: usize = 40;

#[test]
fn start_anywhere_authenticate_anywhere() {
    let cluster = TestCluster::formed("start_anywhere", 3);
    let client = cluster.client("test");
    let start_and_check = |from: u64| {
        let session = client.start_with_retry(from, "ada");
        for node in (1..=3).map(|step| (from + step - 1) % 3 + 1) {
            for level in [ReadLevel::Local, ReadLevel::Strict] {
                let seen = client.authenticate(node, &session, level);
                assert!(
                    seen.is_active(),
                    "token from {from} at {node}, {level:?}: {seen:?}"
                );
                let seen = client.authenticate_jwt(node, &session, level);
                let ReadOutcome::Active(answer) = seen else {
                    panic!("JWT from {from} at {node}, {level:?}: {seen:?}")
                };
                assert_eq!(
                    answer["session_jwt"], session.jwt,
                    "JWT from {from} at {node}, {level:?}"
                );
            }
            let path = format!("/v1/sessions/{}", session.session);
            let answer = client
                .ask_with(
                    node,
                    "GET",
                    &path,
                    None,
                    &[("curfew-position", &session.position)],
                )
                .expect("an answer");
            assert_eq!(answer.status, 200, "{answer:?}");
            assert_eq!(answer.body["session"]["user_id"], "ada", "{answer:?}");
        }
    };
    std::thread::scope(|scope| {
        for from in 1..=3 {
            scope.spawn(move || (0..STARTS_PER_NODE).for_each(|_| start_and_check(from)));
        }
    });
    let keys: Vec<String> = (1..=3)
        .map(|node| {
            client
                .ask(node, "GET", "/.well-known/jwks.json", None)
                .expect("an answer")
                .text
        })
        .collect();
    assert!(
        keys[0].contains("\"kty\"") && keys.iter().all(|it| *it == keys[0]),
        "{keys:?}"
    );
    facts::check_final_state(&cluster);
}
