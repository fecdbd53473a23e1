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
use cluster_tests::conditions::{self, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

const ACTIVE_PERIOD_US: u64 = 8_000_000;

#[test]
fn session_expires_only_after_going_idle() {
    let cluster = TestCluster::launch("idle_timeout", 3);
    let client = cluster.client("test");
    let sessions = std::thread::scope(|scope| {
        let client = &client;
        let mut nodes = (1..=3).cycle();
        let threads = [1, 1, 2, 2, 3, 3].map(|idle| {
            let node = nodes.next().expect("a node");
            scope.spawn(move || {
                conditions::wait_for("the session is accepted", || {
                    keep_session_active(client, node, idle)
                })
            })
        });
        threads.map(|thread| thread.join().expect("the session stayed active"))
    });

    for (idle, session, last_view) in &sessions {
        let expires_at = last_view["idle_expires_at"]
            .as_str()
            .expect("an idle timeout")
            .to_owned();
        wait_until(&format!("an idle timeout of {idle} s"), || {
            let response = client
                .request(
                    2,
                    "GET",
                    &format!("/v1/sessions/{}?consistency=strict", session.id),
                    None,
                )
                .map_err(|e| e.to_string())?;
            match response.body["session"]["status"].as_str() {
                Some("expired") => {
                    let ended_at = response.body["session"]["ended_at"]
                        .as_str()
                        .expect("an end time")
                        .to_owned();
                    assert!(
                        ended_at >= expires_at,
                        "the session expired at {ended_at}, before its deadline of {expires_at}"
                    );
                    Ok(())
                }
                _ => Err(format!("{response:?}")),
            }
        });
        for node in 1..=3 {
            assert!(
                client
                    .authenticate(node, session, ReadLevel::Strict)
                    .is_rejected_with("session_expired")
            );
        }
    }
    conditions::check_final_state(&cluster);
}

/// Starts a session and authenticates it repeatedly, cycling through the nodes. Panics if it is
/// rejected within 90% of the idle timeout after its last use. Returns the timeout, the session,
/// and its last reported state, or `None` if it was never accepted.
#[track_caller]
fn keep_session_active(
    client: &RecordingClient,
    first_node: u64,
    idle_seconds: u64,
) -> Option<(u64, StartedSession, Value)> {
    let mut last_accepted_us = now_us();
    let mut last_view = None;
    let settings = json!({"idle_timeout_seconds": idle_seconds});
    let session = client
        .start_with(first_node, "ada", settings)
        .expect_applied("a login");
    let deadline = now_us() + ACTIVE_PERIOD_US;
    for node in (1..=3).cycle() {
        let sent_us = now_us();
        let body = json!({"session_token": session.token});
        let response = client
            .clone()
            .without_retries()
            .request(node, "POST", "/v1/sessions/authenticate", Some(&body))
            .expect("a response");
        let idle_us = now_us() - last_accepted_us;
        if response.status == 200 {
            last_view = Some(response.body["session"].clone());
        } else if response.status != 503 {
            assert!(
                idle_us >= idle_seconds * 900_000,
                "{response:?} only {idle_us} us after it was last accepted"
            );
            break;
        }
        if response.status == 200 {
            last_accepted_us = sent_us;
        }
        if now_us() >= deadline {
            break;
        }
        cluster_tests::clock::sleep(Duration::from_millis(10));
    }
    Some((idle_seconds, session, last_view?))
}
