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
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::feed::FeedSubscriber;
use cluster_tests::load::SetOnDrop;
use cluster_tests::verifier::{JwksVerifier, jwt_key_id};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The test runs until the new key has signed this many JWTs.
const NEW_KEY_JWTS_MIN: u64 = 30;

#[test]
fn key_rotation_rejects_no_valid_jwt() {
    let cluster = TestCluster::prepare(ClusterPlan::new("rotation_under_load", 3).settings(
        "[policy]\nkey_lead_seconds = 60\nkey_rotation_seconds = 60\nleeway_seconds = 0",
    ));
    cluster.start_all();
    cluster.wait_all_fresh();
    let initial_verifier = fetch_jwks(&cluster, 1);
    let old_key_id = jwt_key_id(&cluster.client("test").start_with_retry(1, "ada").jwt);
    let subscriber = cluster.subscribe(2, None, "");
    let stop = AtomicBool::new(false);
    let jwts_per_key = Mutex::new(BTreeMap::<String, u64>::new());
    let received = std::thread::scope(|scope| {
        let stop_guard = SetOnDrop(&stop);
        let clients: Vec<_> = (0..3)
            .map(|number| {
                let client = cluster
                    .client(&format!("rotation_under_load-{number}"))
                    .without_retries();
                let stop = &stop;
                let jwts_per_key = &jwts_per_key;
                let checks = JwtChecks {
                    cluster: &cluster,
                    initial_verifier: &initial_verifier,
                    subscriber: &subscriber,
                };
                scope.spawn(move || run_client(&client, &checks, number, stop, jwts_per_key))
            })
            .collect();
        let count = |new: bool| -> u64 {
            jwts_per_key
                .lock()
                .iter()
                .filter(|(kid, _)| (**kid != old_key_id) == new)
                .map(|(_, count)| count)
                .sum()
        };
        // Kill three leaders before the rotation and one around the time it happens.
        for round in 1..=4 {
            let leader = cluster.wait_leader();
            let before = count(false) + count(true);
            cluster.kill(leader);
            cluster.wait_all_fresh();
            wait_until("clients make progress", || {
                check_at_least(count(false) + count(true), before + 20)
            });
            cluster.start(leader);
            cluster.wait_all_fresh();
            println!("round {round}: node {leader} was killed as leader and restarted");
        }
        wait_until("the next key signs", || {
            check_at_least(count(true), NEW_KEY_JWTS_MIN)
        });
        drop(stop_guard);
        clients
            .into_iter()
            .for_each(|thread| thread.join().expect("no valid JWT was rejected"));
        subscriber.received()
    });
    assert!(
        received.iter().any(|event| event.event == "keys"),
        "the feed reported the rotation"
    );
    let keys = list_signing_keys(&cluster, 1);
    let states: Vec<&str> = keys
        .iter()
        .filter_map(|key| key["state"].as_str())
        .collect();
    assert_eq!(
        states,
        ["verifying", "signing", "next"],
        "the keys rotated once: {keys:?}"
    );
    assert_eq!(
        jwts_per_key.lock().len(),
        2,
        "JWTs of two signers were seen"
    );
    conditions::check_final_state(&cluster);
}

fn check_at_least(count: u64, min: u64) -> Result<(), String> {
    if count >= min {
        Ok(())
    } else {
        Err(format!("{count} of {min}"))
    }
}

fn fetch_jwks(cluster: &TestCluster, node: u64) -> JwksVerifier {
    let jwks = wait_until("a JWKS", || {
        let response = cluster
            .client("jwks")
            .request(node, "GET", "/.well-known/jwks.json", None)
            .map_err(|e| e.to_string())?;
        // A node that is starting has no keys yet.
        if response.status == 200 {
            Ok(response)
        } else {
            Err(response.text)
        }
    });
    JwksVerifier::from_jwks(&jwks.body)
}

fn list_signing_keys(cluster: &TestCluster, node: u64) -> Vec<Value> {
    let response = cluster
        .client("keys")
        .admin_request(node, "GET", "/admin/v1/keys", None)
        .expect("a response");
    response.body["keys"].as_array().expect("keys").clone()
}

/// The state that clients share to check JWTs.
struct JwtChecks<'a> {
    cluster: &'a TestCluster,
    initial_verifier: &'a JwksVerifier,
    subscriber: &'a FeedSubscriber,
}

/// A verifier that refetches the JWKS after each `keys` event on the feed.
#[derive(Default)]
struct FeedVerifier {
    verifier: JwksVerifier,
    key_events: Option<usize>,
}

impl FeedVerifier {
    fn refresh_keys(&mut self, checks: &JwtChecks<'_>) {
        let key_events = checks
            .subscriber
            .received()
            .iter()
            .filter(|event| event.event == "keys")
            .count();
        if self.key_events != Some(key_events) {
            // Any running node will do.
            let running = checks.cluster.running();
            self.verifier = fetch_jwks(
                checks.cluster,
                *running.first().expect("two of three nodes run"),
            );
            self.key_events = Some(key_events);
        }
    }
}

/// Starts sessions in a loop, checking both the new and the previous JWT each time.
fn run_client(
    client: &RecordingClient,
    checks: &JwtChecks<'_>,
    number: u64,
    stop: &AtomicBool,
    jwts_per_key: &Mutex<BTreeMap<String, u64>>,
) {
    let mut feed_verifier = FeedVerifier::default();
    let mut last: Option<StartedSession> = None;
    for iteration in 0_u64.. {
        if stop.load(Ordering::SeqCst) {
            return;
        }
        let node = 1 + (iteration + number) % 3;
        if let WriteOutcome::Applied(session) = client.start(node, &format!("user-{number}")) {
            assert_jwt_not_rejected(client, checks, &mut feed_verifier, &session);
            *jwts_per_key
                .lock()
                .entry(jwt_key_id(&session.jwt))
                .or_default() += 1;
            // The previous JWT must still be valid.
            if let Some(previous) = last.replace(session) {
                assert_jwt_not_rejected(client, checks, &mut feed_verifier, &previous);
            }
        }
        std::thread::park_timeout(Duration::from_millis(300));
    }
}

/// Panics if a node or verifier rejects the session's JWT. An unavailable node is tolerated.
fn assert_jwt_not_rejected(
    client: &RecordingClient,
    checks: &JwtChecks<'_>,
    feed_verifier: &mut FeedVerifier,
    session: &StartedSession,
) {
    checks
        .initial_verifier
        .verify_signature(&session.jwt)
        .expect("a verifier that fetched the keys at startup");
    feed_verifier.refresh_keys(checks);
    feed_verifier
        .verifier
        .verify_signature(&session.jwt)
        .expect("a verifier that follows the feed");
    for node in 1..=3 {
        match client.authenticate_jwt(node, session, ReadLevel::Local) {
            ReadOutcome::Active(_) | ReadOutcome::Unavailable(_) | ReadOutcome::NoResponse(_) => {}
            ReadOutcome::Rejected(code) => panic!(
                "node {node} rejected a valid JWT signed by {} with {code}",
                jwt_key_id(&session.jwt)
            ),
        }
    }
}
