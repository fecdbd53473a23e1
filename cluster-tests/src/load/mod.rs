//! Clients that keep sending requests while a test injects faults.

pub mod mill;
pub mod tries;
pub mod wire;

use crate::client::{ReadLevel, ReadOutcome, RecordingClient, StartedSession};
use crate::cluster::TestCluster;
use crate::rng::Rng;
use crate::stored::{StoredClient, is_stored};
use std::sync::atomic::{AtomicBool, Ordering};

/// Runs `scenario` while `clients` clients use all `nodes`. Returns the result of `scenario`. Each client
/// starts, authenticates and revokes its own sessions, and a third of its reads are strict. If the
/// cluster has the `redis` listener, the client also stores sessions there, and uses them through both
/// protocols. The cluster's history has the results.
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

/// Runs `scenario` while `threads` threads run `work`. Returns the result of `scenario`. Each thread gets
/// its number, and a flag that is set when `scenario` is over.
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

/// Sets a flag when it is dropped, also by a panic. A scope passes a panic on only after all its
/// threads have ended, so they must learn that their work is over.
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
        // Keep only the newest sessions: reads of long-ended ones show little.
        if mine.len() > 8 {
            mine.remove(0);
        }
    }
}

/// Returns `false` after a read that the node could not answer.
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

/// The same for the value of a stored session.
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
