//! G5: a session in use never reaches its idle timeout on any node, and an expired session stays
//! expired. Activity is recorded at most once per tenth of the timeout, so an accepted session has
//! at least 90% of its idle timeout remaining.
//!
//! 1. Sessions have idle timeouts of one to three seconds. A client uses each for several times
//!    that long, cycling through the nodes.
//! 2. No session expires while in use. Nodes batch many sessions' activity into one log entry.
//! 3. The clients stop. Each session expires no earlier than its last reported `idle_expires_at`,
//!    and every node then rejects it.

use cluster_tests::client::{ReadLevel, RecordingClient, StartedSession};
use cluster_tests::clock::now_us;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

const USED_FOR_US: u64 = 8_000_000;

#[test]
fn idle_edge() {
    let cluster = TestCluster::formed("idle_edge", 3);
    let client = cluster.client("test");
    let sessions = std::thread::scope(|scope| {
        let (client, mut nodes) = (&client, (1..=3).cycle());
        let uses = [1, 1, 2, 2, 3, 3].map(|idle| {
            let node = nodes.next().expect("a node");
            scope.spawn(move || facts::wait_for("a use is accepted", || used(client, node, idle)))
        });
        uses.map(|it| it.join().expect("it was active all the while"))
    });

    for (idle, session, last) in &sessions {
        let due = last["idle_expires_at"]
            .as_str()
            .expect("an idle time-out")
            .to_owned();
        wait_until(&format!("an idle time-out of {idle} s"), || {
            let shown = client
                .ask(
                    2,
                    "GET",
                    &format!("/v1/sessions/{}?consistency=strict", session.session),
                    None,
                )
                .map_err(|e| e.to_string())?;
            match shown.body["session"]["status"].as_str() {
                Some("expired") => {
                    let ended = shown.body["session"]["ended_at"]
                        .as_str()
                        .expect("when it ended")
                        .to_owned();
                    assert!(
                        ended >= due,
                        "it ended at {ended}, and was promised until {due}"
                    );
                    Ok(())
                }
                _ => Err(format!("{shown:?}")),
            }
        });
        for node in 1..=3 {
            assert!(
                client
                    .authenticate(node, session, ReadLevel::Strict)
                    .is_no("session_expired")
            );
        }
    }
    facts::check_final_state(&cluster);
}

/// Starts a session and authenticates it repeatedly, cycling through the nodes. Panics if it is
/// rejected within 90% of the idle timeout after its last use. Returns the timeout, the session,
/// and its last reported state, or `None` if it was never accepted.
#[track_caller]
fn used(
    client: &RecordingClient,
    first: u64,
    idle_seconds: u64,
) -> Option<(u64, StartedSession, Value)> {
    let (mut asked, mut last) = (now_us(), None);
    let settings = json!({"idle_timeout_seconds": idle_seconds});
    let session = client.start_with(first, "ada", settings).done("a start");
    let until = now_us() + USED_FOR_US;
    for node in (1..=3).cycle() {
        let began = now_us();
        let body = json!({"session_token": session.token});
        let answer = client
            .clone()
            .without_retries()
            .ask(node, "POST", "/v1/sessions/authenticate", Some(&body))
            .expect("an answer");
        let waited_us = now_us() - asked;
        if answer.status == 200 {
            last = Some(answer.body["session"].clone());
        } else if answer.status != 503 {
            assert!(
                waited_us >= idle_seconds * 900_000,
                "{answer:?} only {waited_us} us after it was last accepted"
            );
            break;
        }
        if answer.status == 200 {
            asked = began;
        }
        if now_us() >= until {
            break;
        }
        cluster_tests::clock::park(Duration::from_millis(10));
    }
    Some((idle_seconds, session, last?))
}
