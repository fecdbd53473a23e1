//! Clients that keep sending requests while a test injects faults.

pub mod raw_http;
pub mod readers;
pub mod revocations;

use crate::client::{ReadLevel, ReadOutcome, RecordingClient, StartedSession};
use crate::cluster::TestCluster;
use crate::rng::Rng;
use crate::stored_sessions::{StoredSessionClient, is_stored};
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
    let work = |id, stop: &AtomicBool| run_client(cluster, id, seed.fork(id), nodes, stop);
    with_workers(clients, work, scenario)
}

/// Runs `scenario` while background threads run `work`, and returns its result. Each thread
/// receives its index and a flag that is set when `scenario` finishes.
pub fn with_workers<T>(
    threads: u64,
    work: impl Fn(u64, &AtomicBool) + Sync,
    scenario: impl FnOnce() -> T,
) -> T {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stop_guard = SetOnDrop(&stop);
        let work = &work;
        let stop = &stop;
        for id in 0..threads {
            scope.spawn(move || work(id, stop));
        }
        let result = scenario();
        drop(stop_guard);
        result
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

fn run_client(cluster: &TestCluster, id: u64, mut rng: Rng, nodes: &[u64], stop: &AtomicBool) {
    // No other client logs in as this user, so the history contains all of its logins.
    let user = format!("load-{id}");
    let client = cluster.client(&user).without_retries();
    let mut redis = StoredSessionClient::new(cluster, &user);
    let mut sessions: Vec<StartedSession> = Vec::new();
    let mut stored_logins = 0_u64;
    while !stop.load(Ordering::SeqCst) {
        let node = *rng.pick(nodes);
        if sessions.is_empty() || rng.percent(20) {
            sessions.extend(if cluster.has_redis() && rng.percent(60) {
                // A newer login of the same user would let a late save undo a logout.
                stored_logins += 1;
                redis.start(node, &format!("{user}-{stored_logins}"))
            } else {
                client.start(node, &user).ok()
            });
        } else {
            let session = rng.pick(&sessions);
            let got_response = if is_stored(session) && rng.percent(70) {
                random_storage_operation(&mut redis, &mut rng, node, session)
            } else {
                random_http_operation(&client, &mut rng, node, session)
            };
            if !got_response {
                crate::clock::sleep(std::time::Duration::from_millis(20));
            }
        }
        // An unpaced client would use all the CPU time that the nodes and other tests need.
        crate::clock::sleep(std::time::Duration::from_millis(5));
        // Keep only recent sessions, because reading long-revoked ones is unlikely to reveal bugs.
        if sessions.len() > 8 {
            sessions.remove(0);
        }
    }
}

/// Revokes or authenticates a session at random. Returns `false` if the node could not serve a
/// read.
fn random_http_operation(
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
        ReadOutcome::Active(_) | ReadOutcome::Rejected(_)
    )
}

/// Reads, writes, or deletes a stored session at random. Returns `false` if the node could not
/// serve a `GET`.
fn random_storage_operation(
    client: &mut StoredSessionClient<'_>,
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
