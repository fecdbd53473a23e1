//! G3, G4: revocations with `confirm=everywhere` are enforced during random faults.
//!
//! For several seconds, the test injects and heals faults one at a time, each with a random target
//! and duration. It kills, pauses, or partitions a node, or it holds, drops, buffers, or slows a
//! verifier's connections. Meanwhile, clients create sessions and revoke them everywhere through
//! any node. Half of the sessions are stored through `redis`. Every node (over both protocols) and
//! every verifier is queried continuously about active and recently ended sessions. Finally, the
//! full history is checked using request start times.
//!
//! `CURFEW_TEST_FAULT_SECONDS` sets the minimum duration. `CURFEW_TEST_SEED` reproduces the fault
//! schedule, but not the thread interleaving.

use crate::common::proxied_verifier::ProxiedVerifier;
use cluster_tests::client::StartedSession;
use cluster_tests::clock::{now_us, sleep};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::wait_until;
use cluster_tests::conditions::{self};
use cluster_tests::history::OperationOutcome;
use cluster_tests::load;
use cluster_tests::load::readers::{self, CredentialReader, SharedSessions, count_responses_since};
use cluster_tests::proxy::LinkState;
use cluster_tests::rng::Rng;
use cluster_tests::stored_sessions::{StoredSessionClient, is_stored};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const DEFAULT_FAULT_SECONDS: u64 = 20;
const NODE_POLL_INTERVAL: Duration = Duration::from_millis(40);
/// The number of concurrent revoking clients. Each waits for a response before continuing.
const REVOKERS: u64 = 3;
/// How many of each client's most recently revoked sessions the readers keep checking. Older
/// sessions rarely reveal bugs.
const RECENT_SESSIONS_MAX: usize = 2;
/// The faults continue until this many revocations are confirmed, and each reader has this many
/// responses. A slow machine therefore runs longer instead of checking less.
const CONFIRMED_MIN: usize = 8;
const RESPONSES_MIN: usize = 40;

#[test]
fn confirmed_revocations_hold_under_random_faults() {
    let seconds = std::env::var("CURFEW_TEST_FAULT_SECONDS")
        .ok()
        .and_then(|value| value.parse().ok())
        .unwrap_or(DEFAULT_FAULT_SECONDS);
    let rng = Rng::from_env("everywhere_under_faults");
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("everywhere_under_faults", 3)
            .production_timers()
            .redis(&[]),
    );
    let verifiers = [1, 2, 3].map(|number| ProxiedVerifier::start(&cluster, number));
    let watched = SharedSessions::default();
    let readers: Vec<_> = CredentialReader::for_nodes(&cluster, &[1, 2, 3], NODE_POLL_INTERVAL)
        .into_iter()
        .chain([1, 2, 3].map(|node| redis_reader(&cluster, node)))
        .chain(verifiers.iter().map(ProxiedVerifier::reader))
        .collect();
    let names: Vec<String> = readers
        .iter()
        .map(|reader| reader.name().to_owned())
        .collect();
    let revoked = Mutex::new(Vec::new());
    let revoke = |number, stop: &AtomicBool| {
        run_revoker(&cluster, &watched, &revoked, number, rng.fork(number), stop);
    };
    readers::with_readers(readers, &watched, || {
        load::with_workers(REVOKERS, revoke, || {
            let mut rng = rng.fork(REVOKERS);
            let deadline_us = now_us() + seconds * 1_000_000;
            while now_us() < deadline_us {
                inject_fault(&cluster, &verifiers, &mut rng);
            }
            wait_until("the history has enough operations", || {
                let revoked = revoked.lock().clone();
                has_enough_operations(&cluster, &names, &revoked)
                    .inspect_err(|_| inject_fault(&cluster, &verifiers, &mut rng))
            });
        });
    });
    verifiers.iter().for_each(ProxiedVerifier::wait_until_fresh);
    conditions::check_final_state(&cluster);
}

fn has_enough_operations(
    cluster: &TestCluster,
    readers: &[String],
    revoked: &[StartedSession],
) -> Result<(), String> {
    let entries = cluster.recorder().entries();
    let confirmed = entries
        .iter()
        .filter(|entry| matches!(entry.ending, OperationOutcome::Everywhere { .. }))
        .count();
    let responses = count_responses_since(&entries, revoked, 0);
    let has_responses = |reader| responses.get(reader) >= Some(&RESPONSES_MIN);
    if confirmed >= CONFIRMED_MIN && readers.iter().all(has_responses) {
        Ok(())
    } else {
        Err(format!(
            "{confirmed} confirmed revocations; responses: {responses:?}"
        ))
    }
}

/// Reads the stored sessions with `GET`.
fn redis_reader(cluster: &TestCluster, node: u64) -> CredentialReader<'_> {
    let name = format!("node {node} by redis");
    let client = Mutex::new(StoredSessionClient::new(cluster, &name));
    CredentialReader::new(&name, NODE_POLL_INTERVAL, move |session| {
        if is_stored(session) {
            client.lock().get(node, session);
        }
    })
}

/// Repeatedly starts a session, lets the readers use it briefly, and revokes it everywhere. Each
/// session is added to `revoked`, even if the outcome is unknown.
fn run_revoker(
    cluster: &TestCluster,
    watched: &SharedSessions,
    revoked: &Mutex<Vec<StartedSession>>,
    number: u64,
    mut rng: Rng,
    stop: &AtomicBool,
) {
    let client = cluster
        .client(&format!("revoker-{number}"))
        .confirm_everywhere();
    let mut redis = StoredSessionClient::new(cluster, &format!("revoker-{number}"));
    let mut count = 0;
    let mut recent = VecDeque::new();
    while !stop.load(Ordering::SeqCst) {
        let node = 1 + rng.below(3);
        let user = format!("user-{number}-{count}");
        let started = if count % 2 == 0 {
            redis.start(node, &user)
        } else {
            client.start(node, &user).ok()
        };
        let Some(session) = started else {
            sleep(Duration::from_millis(20));
            continue;
        };
        watched.add(&session);
        sleep(Duration::from_millis(rng.below(400)));
        if rng.percent(50) {
            drop(client.revoke(1 + rng.below(3), &session));
        } else {
            drop(client.revoke_user(1 + rng.below(3), &session.user, None));
        }
        recent.push_back(session.clone());
        revoked.lock().push(session);
        count += 1;
        if recent.len() > RECENT_SESSIONS_MAX
            && let Some(old) = recent.pop_front()
        {
            watched.remove(&old);
        }
    }
}

/// Disrupts one node and one verifier, and then repairs both. A majority stays healthy.
fn inject_fault(cluster: &TestCluster, verifiers: &[ProxiedVerifier<'_>; 3], rng: &mut Rng) {
    let verifier = rng.pick(verifiers);
    let link = match rng.below(4) {
        0 => LinkState::Hold,
        1 => LinkState::Cut,
        2 => LinkState::Delay(50 + rng.below(400)),
        _ => LinkState::BufferDown(200 + rng.below(3_000)),
    };
    match link {
        LinkState::BufferDown(_) => verifier.set_feed_state(link),
        _ => verifier.set_link_state(link),
    }
    let node = 1 + rng.below(3);
    let duration = Duration::from_millis(200 + rng.below(3_000));
    let fault = *rng.pick(&[Fault::Kill, Fault::Pause, Fault::Partition, Fault::None]);
    // The timestamp uses the same clock as the history.
    println!(
        "{}: {fault:?} on node {node} for {duration:?}; {link:?} on {}",
        now_us(),
        verifier.name()
    );
    match fault {
        Fault::Kill => {
            cluster.kill(node);
            sleep(duration / 2);
            cluster.start(node);
        }
        Fault::Pause => {
            cluster.pause(node);
            sleep(duration);
            cluster.resume(node);
        }
        Fault::Partition => {
            cluster.isolate(node);
            sleep(duration);
            cluster.heal();
        }
        Fault::None => sleep(duration),
    }
    verifier.set_link_state(LinkState::Pass);
    cluster.wait_all_fresh();
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Pause,
    Partition,
    None,
}
