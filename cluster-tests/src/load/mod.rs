//! Clients that keep sending requests while a test injects faults.

pub mod mill;
pub mod tries;
pub mod wire;

use crate::client::{ReadLevel, ReadOutcome, RecordingClient, StartedSession};
use crate::cluster::TestCluster;
use crate::rng::Rng;
use crate::stored::{StoredClient, is_stored};
use std::sync::atomic::{AtomicBool, Ordering};

/// Runs `scenario` under background load and returns its result. Each client starts, authenticates,
/// and revokes its own sessions on random `nodes`, and a third of its reads are strict. If the
/// `redis` listener is enabled, clients also use stored sessions over both protocols. All
/// operations are recorded in the history.
pub fn with_clients<T>(
    cluster: &TestCluster,
    seed: &Rng,
    clients: u64,
    nodes: &[u64],
    scenario: impl FnOnce() -> T,
) -> T {
    let work = |number, over: &AtomicBool| go_on(cluster, number, seed.branch(number), nodes, over);
    beside(clients, work, scenario)
}

/// Runs `scenario` while background threads run `work`, and returns its result. Each thread
/// receives its index and a flag that is set when `scenario` finishes.
pub fn beside<T>(
    threads: u64,
    work: impl Fn(u64, &AtomicBool) + Sync,
    scenario: impl FnOnce() -> T,
) -> T {
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let end = SetOnDrop(&over);
        let (work, over) = (&work, &over);
        for number in 0..threads {
            scope.spawn(move || work(number, over));
        }
        let received = scenario();
        drop(end);
        received
    })
}

/// Sets a stop flag on drop, including during a panic. A thread scope joins its threads before
/// propagating a panic, so it would otherwise hang.
pub struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

fn go_on(cluster: &TestCluster, number: u64, mut rng: Rng, nodes: &[u64], over: &AtomicBool) {
    // No other client logs in as this user, so the history contains all of its logins.
    let user = format!("load-{number}");
    let (client, mut redis) = (
        cluster.client(&user).without_retries(),
        StoredClient::new(cluster, &user),
    );
    let mut mine: Vec<StartedSession> = Vec::new();
    while !over.load(Ordering::SeqCst) {
        let node = *rng.pick(nodes);
        if mine.is_empty() || rng.percent(20) {
            mine.extend(if cluster.has_redis() && rng.percent(60) {
                redis.start(node, &user)
            } else {
                client.start(node, &user).ok()
            });
        } else {
            let session = rng.pick(&mine);
            let is_answered = if is_stored(session) && rng.percent(70) {
                use_stored(&mut redis, &mut rng, node, session)
            } else {
                use_by_http(&client, &mut rng, node, session)
            };
            if !is_answered {
                crate::clock::park(std::time::Duration::from_millis(20));
            }
        }
        // An unpaced client would use all the CPU time that the nodes and other tests need.
        crate::clock::park(std::time::Duration::from_millis(5));
        // Keep only recent sessions, because reading long-revoked ones is unlikely to reveal bugs.
        if mine.len() > 8 {
            mine.remove(0);
        }
    }
}

/// Revokes or authenticates a session at random. Returns `false` if the node could not serve a
/// read.
fn use_by_http(
    client: &RecordingClient,
    rng: &mut Rng,
    node: u64,
    session: &StartedSession,
) -> bool {
    if rng.percent(20) {
        drop(client.revoke(node, session));
        return true;
    }
    let level = if rng.percent(33) {
        ReadLevel::Strict
    } else {
        ReadLevel::Local
    };
    matches!(
        client.authenticate(node, session, level),
        ReadOutcome::Active(_) | ReadOutcome::No(_)
    )
}

/// Reads, writes, or deletes a stored session at random. Returns `false` if the node could not
/// serve a `GET`.
fn use_stored(
    client: &mut StoredClient<'_>,
    rng: &mut Rng,
    node: u64,
    session: &StartedSession,
) -> bool {
    match rng.below(10) {
        0 => client.del(node, session),
        1..=3 => client.set(node, session),
        4 => client.put_data(node, session),
        5 => client.get_data(node, session),
        _ => return client.get(node, session),
    }
    true
}
