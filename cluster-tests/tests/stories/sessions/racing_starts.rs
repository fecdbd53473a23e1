//! G10: a session that one node has acknowledged is never `session_not_found` on another.
//!
//! 1. On each of three nodes a client starts sessions as fast as it can.
//! 2. As soon as a start is acknowledged, a client at each other node authenticates the session
//!    with `local`, by token and by JWT.
//! 3. No response is `session_not_found` or `token_invalid`. None is `node_stale` either, since the
//!    cluster is healthy.

use cluster_tests::client::{ReadLevel, ReadOutcome, StartedSession};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts;
use std::sync::mpsc;

const STARTS_PER_NODE: usize = 40;

#[test]
fn racing_starts_are_found_everywhere() {
    let cluster = TestCluster::formed("racing_starts", 3);
    let (mut doors, mut halls) = (Vec::new(), Vec::new());
    for node in 1..=3 {
        let (door, hall) = mpsc::channel::<StartedSession>();
        doors.push((node, door));
        halls.push((node, hall));
    }
    std::thread::scope(|scope| {
        for from in 1..=3 {
            let others: Vec<_> = doors
                .iter()
                .filter(|it| it.0 != from)
                .map(|it| it.1.clone())
                .collect();
            let client = cluster.client(&format!("starter-{from}"));
            scope.spawn(move || {
                for _ in 0..STARTS_PER_NODE {
                    let session = client.start_surely(from, "ada");
                    others
                        .iter()
                        .for_each(|it| it.send(session.clone()).expect("the reader listens"));
                }
            });
        }
        drop(doors);
        for (node, hall) in halls {
            let client = cluster.client(&format!("reader-{node}"));
            scope.spawn(move || {
                for session in hall {
                    found(&client.authenticate(node, &session, ReadLevel::Local), node);
                    found(
                        &client.authenticate_jwt(node, &session, ReadLevel::Local),
                        node,
                    );
                }
            });
        }
    });
    facts::happy_end(&cluster);
}

#[track_caller]
fn found(seen: &ReadOutcome, node: u64) {
    assert!(seen.is_active(), "node {node}: {seen:?}");
}
