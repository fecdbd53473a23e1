//! G3, G4: revocations with `confirm=everywhere` hold while random faults happen.
//!
//! For some seconds the test makes and heals one fault after the other, each at a random target and
//! for a random time. It kills, pauses or cuts off a node, and holds, cuts, buffers or slows the
//! connections of a verifier. Meanwhile clients start sessions and revoke them everywhere, through
//! any node. Half of the sessions are stored through `redis`. Every node, by both protocols, and every
//! verifier is asked all the time about active and recently ended sessions.
//! At the end the whole history is checked, by the starts of the requests.
//!
//! `CURFEW_TEST_FAULT_SECONDS` sets how long the faults go on. `CURFEW_TEST_SEED` repeats the
//! schedule of the faults, but not the interleaving of the threads.

use crate::service::ProxiedVerifier;
use cluster_tests::chance::Chance;
use cluster_tests::client::StartedSession;
use cluster_tests::clock::{now_us, park};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self};
use cluster_tests::history::OperationOutcome;
use cluster_tests::load::tries::{self, CredentialReader, SharedSessions, answered_since};
use cluster_tests::proxy::LinkState;
use cluster_tests::stored::{StoredClient, is_stored};
use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SECONDS: u64 = 20;
const NODE_PACE: Duration = Duration::from_millis(40);
/// How many clients revoke at the same time. Each waits for its response before it goes on.
const REVOKERS: u64 = 3;
/// How many sessions of each client stay in `wanted` after they were ended: the newest, since older
/// ones find few faults.
const ASKED: usize = 2;
/// For every ten seconds, this many revocations must be confirmed, and each reader must get this
/// many responses.
const CONFIRMED_MIN: u64 = 4;
const TRIES_MIN: u64 = 20;

#[test]
fn confirmed_revocations_hold_under_random_faults() {
    let seconds = std::env::var("CURFEW_TEST_FAULT_SECONDS")
        .ok()
        .and_then(|it| it.parse().ok())
        .unwrap_or(SECONDS);
    let chance = Chance::of_this_run("everywhere_under_faults");
    let cluster = TestCluster::formed_as(ClusterPlan::new("everywhere_under_faults", 3).redis(&[]));
    let verifiers = [1, 2, 3].map(|number| ProxiedVerifier::ready(&cluster, number));
    let wanted = SharedSessions::default();
    let readers: Vec<_> = CredentialReader::of_nodes(&cluster, &[1, 2, 3], NODE_PACE)
        .into_iter()
        .chain([1, 2, 3].map(|node| redis_reader(&cluster, node)))
        .chain(verifiers.iter().map(ProxiedVerifier::reader))
        .collect();
    let names: Vec<String> = readers.iter().map(|it| it.name().to_owned()).collect();
    let over = AtomicBool::new(false);
    let ended = tries::with_readers(readers, &wanted, || {
        std::thread::scope(|scope| {
            let revoking: Vec<_> = (0..REVOKERS)
                .map(|number| {
                    let (cluster, wanted, over, chance) =
                        (&cluster, &wanted, &over, chance.branch(number));
                    scope.spawn(move || revoke_on(cluster, wanted, number, chance, over))
                })
                .collect();
            // Stop the other clients even when a fault cannot be made.
            let faults = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                faults(&cluster, &verifiers, chance.branch(REVOKERS), seconds)
            }));
            over.store(true, Ordering::SeqCst);
            let ended: Vec<_> = revoking
                .into_iter()
                .map(std::thread::ScopedJoinHandle::join)
                .collect();
            faults.unwrap_or_else(|why| std::panic::resume_unwind(why));
            ended
                .into_iter()
                .flat_map(|it| it.unwrap_or_else(|why| std::panic::resume_unwind(why)))
                .collect::<Vec<_>>()
        })
    });
    let lines = cluster.recorder().lines();
    let confirmed = lines
        .iter()
        .filter(|it| matches!(it.ending, OperationOutcome::Everywhere { .. }))
        .count() as u64;
    let tries = answered_since(&lines, &ended, 0);
    println!(
        "{confirmed} of {} revocations were confirmed everywhere; answered {tries:?}",
        ended.len()
    );
    let tens = seconds / 10;
    assert!(
        confirmed >= CONFIRMED_MIN * tens,
        "only {confirmed} were confirmed"
    );
    for name in &names {
        assert!(
            tries
                .get(name)
                .is_some_and(|it| *it as u64 >= TRIES_MIN * tens),
            "{name} was not asked often enough: {tries:?}"
        );
    }
    verifiers.iter().for_each(ProxiedVerifier::fresh);
    facts::happy_end(&cluster);
}

/// Reads the stored sessions with `GET`.
fn redis_reader(cluster: &TestCluster, node: u64) -> CredentialReader<'_> {
    let name = format!("node {node} by redis");
    let client = Mutex::new(StoredClient::new(cluster, &name));
    CredentialReader::new(&name, NODE_PACE, move |session| {
        if is_stored(session) {
            client.lock().expect("one thread reads").get(node, session);
        }
    })
}

/// Starts a session, lets the readers use it for a moment, and ends it everywhere; again and again.
/// Returns all sessions that were ended, also those whose outcome is unknown.
fn revoke_on(
    cluster: &TestCluster,
    wanted: &SharedSessions,
    number: u64,
    mut chance: Chance,
    over: &AtomicBool,
) -> Vec<StartedSession> {
    let client = cluster.client(&format!("revoker-{number}")).everywhere();
    let mut redis = StoredClient::new(cluster, &format!("revoker-{number}"));
    let (mut ended, mut asked) = (Vec::new(), VecDeque::new());
    while !over.load(Ordering::SeqCst) {
        let (node, user) = (
            1 + chance.below(3),
            format!("user-{number}-{}", ended.len()),
        );
        let started = if ended.len() % 2 == 0 {
            redis.start(node, &user)
        } else {
            client.start(node, &user).ok()
        };
        let Some(session) = started else {
            park(Duration::from_millis(20));
            continue;
        };
        wanted.add(&session);
        // The lifetime of a session is drawn, like the length of a fault.
        park(Duration::from_millis(chance.below(400)));
        if chance.percent(50) {
            drop(client.revoke(1 + chance.below(3), &session));
        } else {
            drop(client.revoke_user(1 + chance.below(3), &session.user, None));
        }
        asked.push_back(session.clone());
        ended.push(session);
        if asked.len() > ASKED
            && let Some(old) = asked.pop_front()
        {
            wanted.take_away(&old);
        }
    }
    ended
}

/// Breaks one node and one verifier at a time, so that there always is a majority.
fn faults(
    cluster: &TestCluster,
    verifiers: &[ProxiedVerifier<'_>; 3],
    mut chance: Chance,
    seconds: u64,
) {
    let until = now_us() + seconds * 1_000_000;
    while now_us() < until {
        let verifier = chance.pick(verifiers);
        match chance.below(4) {
            0 => verifier.set(LinkState::Hold),
            1 => verifier.set(LinkState::Cut),
            2 => verifier.set(LinkState::Delay(50 + chance.below(400))),
            _ => verifier.set_streams(LinkState::BufferDown(200 + chance.below(3_000))),
        }
        let node = 1 + chance.below(3);
        let time = Duration::from_millis(200 + chance.below(3_000));
        match chance.below(4) {
            0 => {
                cluster.kill(node);
                park(time / 2);
                cluster.start(node);
            }
            1 => {
                cluster.pause(node);
                park(time);
                cluster.resume(node);
            }
            2 => {
                cluster.cut_off(node);
                park(time);
                cluster.heal();
            }
            _ => park(time),
        }
        verifier.set(LinkState::Pass);
        cluster.all_fresh();
    }
}
