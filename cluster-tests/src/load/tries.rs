//! Background readers that authenticate repeatedly during a test and record each attempt in the
//! history.
//!
//! The checker validates these attempts with the rest of the history. Use [`count_responses_since`]
//! to make sure that a test does not pass vacuously.

use crate::client::{ReadLevel, RecordingClient, StartedSession};
use crate::clock::{now_us, park};
use crate::cluster::TestCluster;
use crate::facts::wait_for;
use crate::history::{HistoryLine, Operation, OperationOutcome};
use crate::load::beside;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// In a history, IDs above this value identify verifiers, and IDs below it identify nodes.
pub const NOT_A_NODE: u64 = 100;

/// Presents credentials to one node or verifier.
pub struct CredentialReader<'a> {
    name: String,
    pace: Duration,
    try_it: Box<dyn Fn(&StartedSession) + Send + Sync + 'a>,
}

impl<'a> CredentialReader<'a> {
    /// Creates a reader that pauses for `interval` between calls to `attempt`, which must record
    /// its result under `name`.
    pub fn new(
        name: &str,
        pace: Duration,
        try_it: impl Fn(&StartedSession) + Send + Sync + 'a,
    ) -> Self {
        Self {
            name: name.to_owned(),
            pace,
            try_it: Box::new(try_it),
        }
    }

    /// Creates two readers for each node: one presents session tokens, the other JWTs. Both use the
    /// read level `local`.
    #[must_use]
    pub fn of_nodes(
        cluster: &TestCluster,
        nodes: &[u64],
        pace: Duration,
    ) -> Vec<CredentialReader<'static>> {
        let both = nodes.iter().flat_map(|node| {
            let by_token = reader(cluster, *node, "token", pace, |client, node, session| {
                drop(client.authenticate(node, session, ReadLevel::Local))
            });
            let by_jwt = reader(cluster, *node, "jwt", pace, |client, node, session| {
                drop(client.authenticate_jwt(node, session, ReadLevel::Local))
            });
            [by_token, by_jwt]
        });
        both.collect()
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl std::fmt::Debug for CredentialReader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Reader").field(&self.name).finish()
    }
}

fn reader(
    cluster: &TestCluster,
    node: u64,
    by: &str,
    pace: Duration,
    ask: fn(&RecordingClient, u64, &StartedSession),
) -> CredentialReader<'static> {
    let name = format!("node {node} by {by}");
    let client = cluster.client(&name).without_retries();
    CredentialReader::new(&name, pace, move |session| ask(&client, node, session))
}

/// The sessions whose credentials the readers present. A test can add and remove sessions while the
/// readers run.
#[derive(Debug, Default)]
pub struct SharedSessions(Mutex<Vec<StartedSession>>);

impl SharedSessions {
    #[must_use]
    pub fn these(sessions: &[StartedSession]) -> Self {
        Self(Mutex::new(sessions.to_vec()))
    }

    pub fn add(&self, session: &StartedSession) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(session.clone());
    }

    pub fn take_away(&self, session: &StartedSession) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|it| it.session != session.session);
    }

    fn all(&self) -> Vec<StartedSession> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// Runs `scenario` while every reader repeatedly authenticates all `sessions`, and returns its
/// result.
pub fn with_readers<T>(
    readers: Vec<CredentialReader<'_>>,
    wanted: &SharedSessions,
    scenario: impl FnOnce() -> T,
) -> T {
    let read = |number, over: &AtomicBool| {
        let reader = usize::try_from(number).expect("few readers");
        go_on(&readers[reader], wanted, over);
    };
    beside(readers.len() as u64, read, scenario)
}

/// Waits until each reader completes an attempt that started at least `duration` from now.
#[track_caller]
pub fn wait_asked_for(cluster: &TestCluster, readers: &[impl AsRef<str>], time: Duration) {
    let until_us = now_us() + time.as_micros() as u64;
    for reader in readers.iter().map(AsRef::as_ref) {
        wait_for(&format!("{reader} asks"), || {
            cluster
                .recorder()
                .last_began_us(reader)
                .filter(|it| *it >= until_us)
        });
    }
}

fn go_on(reader: &CredentialReader<'_>, wanted: &SharedSessions, over: &AtomicBool) {
    while !over.load(Ordering::SeqCst) {
        let all = wanted.all();
        if all.is_empty() {
            park(reader.pace);
        }
        for session in &all {
            if over.load(Ordering::SeqCst) {
                return;
            }
            (reader.try_it)(session);
            park(reader.pace);
        }
    }
}

/// Counts, per client, the reads of `sessions` that started after `since_us` and received a
/// response. Clients with no such reads are omitted.
#[must_use]
pub fn answered_since(
    lines: &[HistoryLine],
    sessions: &[StartedSession],
    since: u64,
) -> BTreeMap<String, usize> {
    let mut times = BTreeMap::new();
    for line in lines
        .iter()
        .filter(|it| it.t0 > since && it.ending != OperationOutcome::Unknown)
    {
        if let Operation::Read { session, .. } = &line.operation
            && sessions.iter().any(|it| it.session == *session)
        {
            *times.entry(line.client.clone()).or_default() += 1;
        }
    }
    times
}
