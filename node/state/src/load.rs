//! Builds a state from its rows, when the store is opened and when a snapshot is installed. This
//! rebuilds the indexes and checks the rows.

use super::activity::Activity;
use super::apply::Replaced;
use super::index::{FoundSessions, Indexes};
use super::ledger::Ledger;
use super::parallel::{Join, Workers};
use super::rows::{AuditChain, ClusterFacts, StateTables};
use super::table::Record as _;
use super::{Frozen, State, Unformed};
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
    Unreadable { tag: u8, source: DecodeError },
    /// The value decodes, but re-encoding it produces different bytes.
    #[error("a row of kind {0} is not in canonical form")]
    NotCanonical(u8),
    /// The key of the row does not match its value.
    #[error("a row of kind {0} has the wrong key")]
    WrongKey(u8),
    #[error("a row of kind {0} occurs twice")]
    Twice(u8),
    #[error("the rows contradict each other: {0}")]
    Contradiction(&'static str),
}

/// Builds a state from rows, which may come in any order.
#[derive(Default)]
pub struct Loader {
    tables: StateTables,
    digest: Digest,
    earlier: StateTables,
    workers: Workers,
}

impl Loader {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a loader that uses `join` to decode and index a large state on several threads.
    #[must_use]
    pub fn parallel(join: Join) -> Self {
        Self {
            workers: Workers(Some(join)),
            ..Self::default()
        }
    }

    /// Creates a loader that shares unchanged rows with a previous state, so that installing a
    /// snapshot does not double memory usage.
    #[must_use]
    pub fn sharing(earlier: Frozen) -> Self {
        Self {
            earlier: earlier.tables,
            ..Self::default()
        }
    }

    /// Adds one row.
    ///
    /// # Errors
    /// See [`LoadError`].
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        self.tables.load(key, value)?;
        if key == [ClusterFacts::TAG] {
            // This row determines how rows are hashed. In key order, it is the first one.
            self.digest = self.tables.compute_digest();
        } else {
            self.digest.add(key, value);
        }
        self.tables.share(key, &self.earlier);
        Ok(())
    }

    /// Builds the state from the added rows. `last_applied` is the index of its last entry.
    ///
    /// # Errors
    /// If the rows contradict each other, or if a row is invalid or newer than `last_applied`.
    pub fn finish(self, last_applied: LogIndex) -> Result<State, LoadError> {
        let Self {
            tables,
            digest,
            earlier: _,
            workers,
        } = self;
        let workers = workers.for_rows(tables.sessions.len());
        let sessions = FoundSessions::collect(&tables.sessions, workers)?;
        tables.data.validate(workers, |_| {})?;
        tables.links.validate(workers, |_| {})?;
        let newest = [
            tables.sessions.last_key(),
            tables.revocations.values().next_back().map(|it| it.index),
            tables.cutoffs.values().next_back().map(|it| it.index),
            tables.outcomes.values().next_back().map(|it| it.index),
            tables.keyed.values().next_back().map(|it| it.index),
            tables.api_keys.values().next_back().map(|it| it.index),
            tables.accepting.values().next_back().map(|it| it.index),
            tables.invitations.values().next_back().map(|it| it.index),
            tables.receipts.values().next_back().map(|it| it.index),
            tables
                .stolen_ended
                .only()
                .map(|it| it.clean_from.unwrap_or(it.index)),
        ];
        if newest
            .into_iter()
            .flatten()
            .any(|index| index > last_applied)
        {
            return Err(LoadError::Contradiction(
                "a row is newer than the last applied entry",
            ));
        }
        if !has_whole_audit_log(&tables) {
            return Err(LoadError::Contradiction("the audit log lacks an entry"));
        }
        let indexes = Indexes::rebuilt(&tables, sessions, workers)?;
        if indexes.plain.len() != tables.plain.len() {
            return Err(LoadError::Contradiction(
                "two non-session values have the same key",
            ));
        }
        Ok(State {
            activity: Activity::since(tables.time.only().map(|time| time.last_at)),
            tables,
            indexes,
            ledger: Ledger::starting_with(digest),
            last_applied,
            unformed: Unformed::default(),
            replaced: Replaced::after(last_applied),
            gathered: None,
        })
    }
}

/// Whether the audit table contains every entry that the hash chain accounts for.
fn has_whole_audit_log(tables: &StateTables) -> bool {
    let AuditChain {
        last,
        last_hash,
        deleted,
        ..
    } = tables
        .audit_chain
        .only()
        .map_or_else(AuditChain::default, |chain| **chain);
    let ends = (tables.audit.first(), tables.audit.values().next_back());
    let (Some(first), Some(newest)) = ends else {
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
