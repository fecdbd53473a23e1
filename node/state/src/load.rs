//! Builds a state from its rows, when the store is opened and when a snapshot is installed. This
//! rebuilds the indexes and checks the rows.

use super::activity::Activity;
use super::apply::PolicyHistory;
use super::index::{Indexes, SessionIndexEntries};
use super::ledger::Ledger;
use super::rows::{AuditChain, ClusterMetadata, StateTables};
use super::table::Record as _;
use super::{Defaults, FrozenState, State};
use crate::capacity::memory::row_memory;
use crate::parallel::{Join, Workers};
use curfew_model::codec::DecodeError;
use curfew_model::digest::Digest;
use curfew_model::domain::LogIndex;

/// An error loading the state. The rows are either corrupt or from a newer release.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("a row has an empty key")]
    EmptyKey,
    #[error("a row has the unknown tag {0}; a newer release may have written it")]
    UnknownTag(u8),
    #[error("a row of kind {tag} cannot be read: {source}")]
    Decode { tag: u8, source: DecodeError },
    /// The value decodes, but re-encoding it produces different bytes.
    #[error("a row of kind {0} is not in canonical form")]
    NotCanonical(u8),
    /// The key of the row does not match its value.
    #[error("a row of kind {0} has the wrong key")]
    WrongKey(u8),
    #[error("a row of kind {0} occurs twice")]
    DuplicateKey(u8),
    #[error("the rows contradict each other: {0}")]
    Inconsistent(&'static str),
}

/// Builds a state from rows, which may come in any order.
#[derive(Default)]
pub struct Loader {
    tables: StateTables,
    digest: Digest,
    memory_bytes: u64,
    previous: StateTables,
    workers: Workers,
}

impl Loader {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a loader that uses `join` to decode and index a large state on several threads.
    pub fn parallel(join: Join) -> Self {
        Self {
            workers: Workers(Some(join)),
            ..Self::default()
        }
    }

    /// Shares unchanged rows with a previous state, so that installing a snapshot does not double
    /// memory usage.
    #[must_use]
    pub fn with_previous(mut self, previous: FrozenState) -> Self {
        self.previous = previous.tables;
        self
    }

    /// Adds one row.
    pub fn add_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        self.tables.load(key, value)?;
        if key == [ClusterMetadata::TAG] {
            // The cluster metadata determines how rows are hashed, so rehash the rows added so far.
            // If rows arrive in key order, this row is the only one.
            self.digest = self.tables.compute_digest();
        } else {
            self.digest.add(key, value);
        }
        self.tables.share_row(key, &self.previous);
        self.memory_bytes += row_memory(key, value);
        Ok(())
    }

    /// Estimates the memory that a state with the rows added so far needs.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Builds the state from the added rows. `last_applied` is the index of its last entry.
    pub fn finish(self, last_applied: LogIndex) -> Result<State, LoadError> {
        let Self {
            tables,
            digest,
            memory_bytes,
            previous: _,
            workers,
        } = self;
        let workers = workers.for_rows(tables.sessions.len());
        let sessions = SessionIndexEntries::collect(&tables, workers)?;
        tables.data.validate(workers, |_| {})?;
        tables.links.validate(workers, |_| {})?;
        tables.idempotent_writes.validate(workers, |_| {})?;
        let newest = [
            tables.sessions.last_key(),
            tables.revocations.values().next_back().map(|row| row.index),
            tables.cutoffs.values().next_back().map(|row| row.index),
            tables.outcomes.values().next_back().map(|row| row.index),
            tables.idempotent_writes.last_key(),
            tables
                .stale_acceptances
                .values()
                .next_back()
                .map(|row| row.index),
            tables.invitations.values().next_back().map(|row| row.index),
            tables.receipts.values().next_back().map(|row| row.index),
            tables
                .compromise_recovery
                .singleton()
                .map(|row| row.clean_from.unwrap_or(row.index)),
        ];
        if newest
            .into_iter()
            .flatten()
            .any(|index| index > last_applied)
        {
            return Err(LoadError::Inconsistent(
                "a row is newer than the last applied entry",
            ));
        }
        if !is_audit_log_complete(&tables) {
            return Err(LoadError::Inconsistent("the audit log lacks an entry"));
        }
        let indexes = Indexes::build(&tables, sessions, workers)?;
        if indexes.non_session.len() != tables.non_session.len() {
            return Err(LoadError::Inconsistent(
                "two non-session values have the same key",
            ));
        }
        Ok(State {
            activity: Activity::new(tables.time.singleton().map(|time| time.last_at)),
            tables,
            indexes,
            ledger: Ledger::new(digest, memory_bytes),
            last_applied,
            defaults: Defaults::default(),
            policy_history: PolicyHistory::new(last_applied),
            recent_times: Default::default(),
            revocation_batch: None,
        })
    }
}

/// Whether the audit table contains every entry that the hash chain accounts for.
fn is_audit_log_complete(tables: &StateTables) -> bool {
    let AuditChain {
        last,
        last_hash,
        deleted,
        ..
    } = tables
        .audit_chain
        .singleton()
        .map_or_else(AuditChain::default, |chain| **chain);
    let bounds = (tables.audit.first(), tables.audit.values().next_back());
    let (Some(first), Some(newest)) = bounds else {
        return last == deleted;
    };
    let count = tables.audit.len() as u64;
    (first.index, newest.index, newest.hash, count)
        == (
            deleted.saturating_add(1),
            last,
            last_hash,
            last.saturating_sub(deleted),
        )
}
