//! G6: the signing key rotates on schedule while leaders crash. No valid JWT is rejected by a node,
//! by a verifier that follows the feed, or by one that fetched the keys only before the rotation.
//!
//! 1. The next key is published one minute before it starts signing, and each key signs for one
//!    minute. These are the shortest periods that the policy allows.
//! 2. Clients create and authenticate sessions on all nodes. Every JWT is presented to every node
//!    and to two verifiers. One verifier fetches the keys once at startup, and the other after
//!    every `keys` event.
//! 3. Leaders are killed and restarted before and around the rotation. A restarted node does not
//!    yet know the cluster time. The leeway is 0 so that it cannot mask errors.
//! 4. The old key still verifies, exactly one key signs, and the keys rotated exactly once.

use cluster_tests::client::{
    ReadLevel, ReadOutcome, RecordingClient, StartedSession, WriteOutcome,
};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::feed::FeedSubscriber;
use cluster_tests::load::SetOnDrop;
use cluster_tests::verifier::{JwksVerifier, kid_of};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The test runs until the new key has signed this many JWTs.
const SEEN_AFTER: u64 = 30;

#[test]
fn rotation_refuses_nobody() {
    let cluster = TestCluster::planned(ClusterPlan::new("rotation_under_load", 3).settings(
        "[policy]\nkey_lead_seconds = 60\nkey_rotation_seconds = 60\nleeway_seconds = 0",
    ));
    cluster.start_all();
    cluster.all_fresh();
    let beginning = fetch(&cluster, 1);
    let signer = kid_of(&cluster.client("test").start_with_retry(1, "ada").jwt);
    let follower = cluster.follow(2, None, "");
    let (over, seen) = (
        AtomicBool::new(false),
        Mutex::new(BTreeMap::<String, u64>::new()),
    );
    let received = std::thread::scope(|scope| {
        let end = SetOnDrop(&over);
        let clients: Vec<_> = (0..3)
            .map(|number| {
                let (client, over, seen) = (
                    cluster
                        .client(&format!("rotation_under_load-{number}"))
                        .without_retries(),
                    &over,
                    &seen,
                );
                let witness = JwtChecks {
                    cluster: &cluster,
                    beginning: &beginning,
                    follower: &follower,
                };
                scope.spawn(move || go_on(&client, &witness, number, over, seen))
            })
            .collect();
        let count = |new: bool| -> u64 {
            lock(&seen)
                .iter()
                .filter(|(kid, _)| (**kid != signer) == new)
                .map(|(_, count)| count)
                .sum()
        };
        // Kill three leaders before the rotation and one around the time it happens.
        for round in 1..=4 {
            let leader = cluster.wait_leader();
            let before = count(false) + count(true);
            cluster.kill(leader);
            cluster.all_fresh();
            wait_until("clients go on", || {
                enough(count(false) + count(true), before + 20)
            });
            cluster.start(leader);
            cluster.all_fresh();
            println!("round {round}: node {leader} led, died and came back");
        }
        wait_until("the next key signs", || enough(count(true), SEEN_AFTER));
        drop(end);
        clients
            .into_iter()
            .for_each(|it| it.join().expect("no healthy JWT was refused"));
        follower.received()
    });
    assert!(
        received.iter().any(|it| it.event == "keys"),
        "the feed told of the change"
    );
    let keys = keys_of(&cluster, 1);
    let states: Vec<&str> = keys
        .iter()
        .filter_map(|key| key["state"].as_str())
        .collect();
    assert_eq!(
        states,
        ["verifying", "signing", "next"],
        "the keys took turns once: {keys:?}"
    );
    assert_eq!(lock(&seen).len(), 2, "JWTs of two signers were seen");
    facts::check_final_state(&cluster);
}

fn enough(count: u64, wanted: u64) -> Result<(), String> {
    if count >= wanted {
        Ok(())
    } else {
        Err(format!("{count} of {wanted}"))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

fn fetch(cluster: &TestCluster, node: u64) -> JwksVerifier {
    let jwks = wait_until("a JWKS", || {
        let answer = cluster
            .client("jwks")
            .ask(node, "GET", "/.well-known/jwks.json", None)
            .map_err(|e| e.to_string())?;
        // A node that is starting has no keys yet.
        if answer.status == 200 {
            Ok(answer)
        } else {
            Err(answer.text)
        }
    });
    JwksVerifier::from_jwks(&jwks.body)
}

fn keys_of(cluster: &TestCluster, node: u64) -> Vec<Value> {
    let answer = cluster
        .client("keys")
        .ask_admin(node, "GET", "/admin/v1/keys", None)
        .expect("the node answers");
    answer.body["keys"].as_array().expect("keys").clone()
}

/// The state that clients share to check JWTs.
struct JwtChecks<'a> {
    cluster: &'a TestCluster,
    beginning: &'a JwksVerifier,
    follower: &'a FeedSubscriber,
}

/// A verifier that refetches the JWKS after each `keys` event on the feed.
#[derive(Default)]
struct Following {
    verifier: JwksVerifier,
    tellings: Option<usize>,
}

impl Following {
    fn keep_up(&mut self, witness: &JwtChecks<'_>) {
        let tellings = witness
            .follower
            .received()
            .iter()
            .filter(|it| it.event == "keys")
            .count();
        if self.tellings != Some(tellings) {
            // Any running node will do.
            let running = witness.cluster.running();
            self.verifier = fetch(
                witness.cluster,
                *running.first().expect("two of three nodes run"),
            );
            self.tellings = Some(tellings);
        }
    }
}

/// Starts sessions in a loop, checking both the new and the previous JWT each time.
fn go_on(
    client: &RecordingClient,
    witness: &JwtChecks<'_>,
    number: u64,
    over: &AtomicBool,
    seen: &Mutex<BTreeMap<String, u64>>,
) {
    let mut following = Following::default();
    let mut last: Option<StartedSession> = None;
    for turn in 0_u64.. {
        if over.load(Ordering::SeqCst) {
            return;
        }
        let node = 1 + (turn + number) % 3;
        if let WriteOutcome::Done(session) = client.start(node, &format!("user-{number}")) {
            evaluate(client, witness, &mut following, &session);
            *lock(seen).entry(kid_of(&session.jwt)).or_default() += 1;
            // The previous JWT must still be valid.
            if let Some(before) = last.replace(session) {
                evaluate(client, witness, &mut following, &before);
            }
        }
        std::thread::park_timeout(Duration::from_millis(300));
    }
}

/// Panics if a node or verifier rejects the session's JWT. An unavailable node is tolerated.
fn evaluate(
    client: &RecordingClient,
    witness: &JwtChecks<'_>,
    following: &mut Following,
    session: &StartedSession,
) {
    witness
        .beginning
        .check(&session.jwt)
        .expect("a verifier that fetched at the beginning");
    following.keep_up(witness);
    following
        .verifier
        .check(&session.jwt)
        .expect("a verifier that follows the feed");
    for node in 1..=3 {
        match client.authenticate_jwt(node, session, ReadLevel::Local) {
            ReadOutcome::Active(_) | ReadOutcome::NotNow(_) | ReadOutcome::Silence(_) => {}
            ReadOutcome::No(code) => panic!(
                "node {node} refused a healthy JWT of {} with {code}",
                kid_of(&session.jwt)
            ),
        }
    }
}
