//! G2, G10: a session started on any node authenticates on any node.
//!
//! 1. Three nodes form a cluster.
//! 2. Clients start sessions on all nodes concurrently. Every node immediately authenticates each
//!    session by token and by JWT, and returns the JWT unchanged, whichever node signed it.
//! 3. Every node publishes the same keys, and a read at the write's position sees the session.

use cluster_tests::client::{ReadLevel, ReadOutcome};
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions;

const STARTS_PER_NODE: usize = 40;

#[test]
fn new_session_authenticates_on_every_node() {
    let cluster = TestCluster::launch("start_anywhere", 3);
    let client = cluster.client("test");
    let start_and_check = |origin: u64| {
        let session = client.start_with_retry(origin, "ada");
        for node in (1..=3).map(|step| (origin + step - 1) % 3 + 1) {
            for level in [ReadLevel::Local, ReadLevel::Strict] {
                let outcome = client.authenticate(node, &session, level);
                assert!(
                    outcome.is_active(),
                    "token from {origin} at {node}, {level:?}: {outcome:?}"
                );
                let outcome = client.authenticate_jwt(node, &session, level);
                let ReadOutcome::Active(body) = outcome else {
                    panic!("JWT from {origin} at {node}, {level:?}: {outcome:?}")
                };
                assert_eq!(
                    body["session_jwt"], session.jwt,
                    "JWT from {origin} at {node}, {level:?}"
                );
            }
            let path = format!("/v1/sessions/{}", session.id);
            let response = client
                .request_with(
                    node,
                    "GET",
                    &path,
                    None,
                    &[("curfew-position", &session.position)],
                )
                .expect("a response");
            assert_eq!(response.status, 200, "{response:?}");
            assert_eq!(response.body["session"]["user_id"], "ada", "{response:?}");
        }
    };
    std::thread::scope(|scope| {
        for origin in 1..=3 {
            scope.spawn(move || (0..STARTS_PER_NODE).for_each(|_| start_and_check(origin)));
        }
    });
    let keys: Vec<String> = (1..=3)
        .map(|node| {
            client
                .request(node, "GET", "/.well-known/jwks.json", None)
                .expect("a response")
                .text
        })
        .collect();
    assert!(
        keys[0].contains("\"kty\"") && keys.iter().all(|jwks| *jwks == keys[0]),
        "{keys:?}"
    );
    conditions::check_final_state(&cluster);
}
