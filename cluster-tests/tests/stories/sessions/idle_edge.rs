//! G5: a session that is in use does not reach its idle timeout, on any node. A node records a use
//! only when a tenth of the idle timeout has passed since the last recorded one. So an accepted
//! session has its whole idle timeout left, less a tenth at most. An expired session stays expired.
//!
//! 1. Sessions have idle timeouts of one to three seconds. Each is used for several timeouts by one
//!    client that goes from node to node.
//! 2. No session ends while it is used. A node reports the uses of many sessions in one log entry.
//! 3. Each session is left alone. It does not end before the `idle_expires_at` of its last
//!    response, and then no node accepts it any more.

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
    let client = cluster.client("story");
    let sessions: Vec<(u64, StartedSession)> = [1, 1, 2, 2, 3, 3]
        .into_iter()
        .zip(1u64..)
        .map(|(idle, at)| {
            (
                idle,
                client
                    .start_with(1 + at % 3, "ada", json!({"idle_timeout_seconds": idle}))
                    .done("a start"),
            )
        })
        .collect();

    let last: Vec<Value> = std::thread::scope(|scope| {
        let uses: Vec<_> = sessions
            .iter()
            .map(|(idle, session)| scope.spawn(|| used(&client, *idle, session)))
            .collect();
        uses.into_iter()
            .map(|it| it.join().expect("it was active all the while"))
            .collect()
    });

    for ((idle, session), last) in sessions.iter().zip(last) {
        let due = last["idle_expires_at"]
            .as_str()
            .expect("an idle time-out")
            .to_owned();
        wait_until(
            &format!("an idle time-out of {idle} s"),
            Duration::from_secs(20),
            || {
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
            },
        );
        for node in 1..=3 {
            assert!(
                client
                    .authenticate(node, session, ReadLevel::Strict)
                    .is_no("session_expired")
            );
        }
    }
    facts::happy_end(&cluster);
}

/// Uses a session at one node after the other, without a pause. A refusal is allowed only when a
/// whole idle timeout has passed since the last accepted use, because a node was slow. Returns the
/// session as the last successful response showed it.
#[track_caller]
fn used(client: &RecordingClient, idle_seconds: u64, session: &StartedSession) -> Value {
    let until = now_us() + USED_FOR_US;
    let (mut asked, mut last) = (now_us(), Value::Null);
    for node in (1..=3).cycle() {
        let began = now_us();
        let body = json!({"session_token": session.token});
        let answer = client
            .ask(node, "POST", "/v1/sessions/authenticate", Some(&body))
            .expect("an answer");
        let waited_us = now_us() - asked;
        if answer.status == 200 {
            last = answer.body["session"].clone();
        } else if answer.status != 503 {
            assert!(
                waited_us >= idle_seconds * 1_000_000,
                "{answer:?} only {waited_us} us after it was last accepted"
            );
            return last;
        }
        if answer.status == 200 {
            asked = began;
        }
        if now_us() >= until {
            return last;
        }
    }
    unreachable!("the nodes go round for ever")
}
