//! Background readers that authenticate repeatedly during a test and record each attempt in the
//! history.
//!
//! The checker validates these attempts with the rest of the history. Use [`count_responses_since`]
//! to make sure that a test does not pass vacuously.

use crate::client::{ReadLevel, RecordingClient, StartedSession};
use crate::clock::{now_us, sleep};
use crate::cluster::TestCluster;
use crate::conditions::wait_for;
use crate::history::{HistoryEntry, Operation, OperationOutcome};
use crate::load::with_workers;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// In a history, IDs above this value identify verifiers, and IDs below it identify nodes.
pub const VERIFIER_ID_BASE: u64 = 100;

/// Presents credentials to one node or verifier.
pub struct CredentialReader<'a> {
    name: String,
    interval: Duration,
    attempt: Box<dyn Fn(&StartedSession) + Send + Sync + 'a>,
}

impl<'a> CredentialReader<'a> {
    /// Creates a reader that pauses for `interval` between calls to `attempt`, which must record
    /// its result under `name`.
    pub fn new(
        name: &str,
        interval: Duration,
        attempt: impl Fn(&StartedSession) + Send + Sync + 'a,
    ) -> Self {
        Self {
            name: name.to_owned(),
            interval,
            attempt: Box::new(attempt),
        }
    }

    /// Creates two readers for each node: one presents session tokens, the other JWTs. Both use the
    /// read level `local`.
    pub fn for_nodes(
        cluster: &TestCluster,
        nodes: &[u64],
        interval: Duration,
    ) -> Vec<CredentialReader<'static>> {
        let readers = nodes.iter().flat_map(|node| {
            let token_reader = node_reader(
                cluster,
                *node,
                "token",
                interval,
                |client, node, session| drop(client.authenticate(node, session, ReadLevel::Local)),
            );
            let jwt_reader =
                node_reader(cluster, *node, "jwt", interval, |client, node, session| {
                    drop(client.authenticate_jwt(node, session, ReadLevel::Local))
                });
            [token_reader, jwt_reader]
        });
        readers.collect()
    }

    pub fn name(&self) -> &str {
        &self.name
    }
}

impl std::fmt::Debug for CredentialReader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Reader").field(&self.name).finish()
    }
}

fn node_reader(
    cluster: &TestCluster,
    node: u64,
    credential: &str,
    interval: Duration,
    authenticate: fn(&RecordingClient, u64, &StartedSession),
) -> CredentialReader<'static> {
    let name = format!("node {node} by {credential}");
    let client = cluster.client(&name).without_retries();
    CredentialReader::new(&name, interval, move |session| {
        authenticate(&client, node, session)
    })
}

/// The sessions whose credentials the readers present. A test can add and remove sessions while the
/// readers run.
#[derive(Debug, Default)]
pub struct SharedSessions(Mutex<Vec<StartedSession>>);

impl SharedSessions {
    pub fn new(sessions: &[StartedSession]) -> Self {
        Self(Mutex::new(sessions.to_vec()))
    }

    pub fn add(&self, session: &StartedSession) {
        self.0.lock().push(session.clone());
    }

    pub fn remove(&self, session: &StartedSession) {
        self.0.lock().retain(|candidate| candidate.id != session.id);
    }

    fn snapshot(&self) -> Vec<StartedSession> {
        self.0.lock().clone()
    }
}

/// Runs `scenario` while every reader repeatedly authenticates all `sessions`, and returns its
/// result.
pub fn with_readers<T>(
    readers: Vec<CredentialReader<'_>>,
    sessions: &SharedSessions,
    scenario: impl FnOnce() -> T,
) -> T {
    let read = |id, stop: &AtomicBool| {
        let index = usize::try_from(id).expect("few readers");
        run_reader(&readers[index], sessions, stop);
    };
    with_workers(readers.len() as u64, read, scenario)
}

/// Waits until each reader completes an attempt that started at least `duration` from now.
#[track_caller]
pub fn wait_for_reads_after(
    cluster: &TestCluster,
    readers: &[impl AsRef<str>],
    duration: Duration,
) {
    let until_us = now_us() + duration.as_micros() as u64;
    for reader in readers.iter().map(AsRef::as_ref) {
        wait_for(&format!("{reader} completes a read"), || {
            cluster
                .recorder()
                .last_start_us(reader)
                .filter(|start_us| *start_us >= until_us)
        });
    }
}

fn run_reader(reader: &CredentialReader<'_>, sessions: &SharedSessions, stop: &AtomicBool) {
    while !stop.load(Ordering::SeqCst) {
        let snapshot = sessions.snapshot();
        if snapshot.is_empty() {
            sleep(reader.interval);
        }
        for session in &snapshot {
            if stop.load(Ordering::SeqCst) {
                return;
            }
            (reader.attempt)(session);
            sleep(reader.interval);
        }
    }
}

/// Counts, per client, the reads of `sessions` that started after `since_us` and received a
/// response. Clients with no such reads are omitted.
pub fn count_responses_since(
    entries: &[HistoryEntry],
    sessions: &[StartedSession],
    since_us: u64,
) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for entry in entries
        .iter()
        .filter(|entry| entry.t0 > since_us && entry.ending != OperationOutcome::Unknown)
    {
        if let Operation::Read { session, .. } = &entry.operation
            && sessions.iter().any(|candidate| candidate.id == *session)
        {
            *counts.entry(entry.client.clone()).or_default() += 1;
        }
    }
    counts
}
