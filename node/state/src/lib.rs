//! The replicated state, which every node builds in memory by applying the log.
//!
//! [`State::apply`] applies one entry and returns the changed rows and events for the caller to act
//! on. This crate does not use clocks, disks, the network, randomness, or logging. Two nodes that
//! have applied the same index therefore hold the same rows and have equal digests (G9).

#![forbid(unsafe_code)]

mod accepting;
mod activity;
mod apply;
mod bounds;
mod changes;
mod chunks;
mod early_ends;
mod index;
mod invariants;
mod ledger;
mod lineage;
mod load;
mod outbox;
mod parallel;
mod plain;
mod proposers;
mod providers;
mod queries;
mod receipts;
mod rows;
mod table;

#[cfg(test)]
mod tests;

pub use accepting::Accepting;
pub use activity::{ACTIVITY_STEP_MS, ACTIVITY_STEPS, ActivityPoint, Logout, LogoutScope};
pub use apply::{INDEX_GAP, IdempotentEnding, NewCluster, OldSessions};
pub use bounds::{
    ACCEPT_SECONDS_MAX, ACCEPTING_KEYS_MAX, API_KEY_NOTE_INTERVAL_MS, API_KEY_OVERLAP_MAX_MS,
    API_KEYS_NOTED_MAX, AUDIT_BATCH_MAX, AUDIT_ENTRIES_MAX, EVICTIONS_MAX, EXPIRED_API_KEY_LIFE_MS,
    EXPIRED_INVITATION_LIFE_MS, FACTORS_MAX, IMPORT_OPEN_MS, INVITATION_LIFE_MAX_MS,
    INVITATION_USES_MAX, KEYED_LIFE_MIN_MS, KEYS_ENDED_MAX, PUT_AGE_MAX_MS, RECEIPT_MAX_BYTES,
    STAMP_AGE_MAX_MS, TOMBSTONE_LIFE_MIN_MS,
};
pub(crate) use bounds::{
    API_KEYS_MAX, AUDIT_ENTRIES_DEFAULT, COUNTED_EXACTLY_MAX, EARLIER_ISSUERS_MAX, INVITATIONS_MAX,
    KEYS_IN_USE_MAX, RETIRED_NODES_MAX, REVOCATIONS_MAX, TOUCHES_MAX, USER_COUNTED_EXACTLY_MAX,
};
pub use changes::{ChangeSet, ChangeTracker};
pub use index::census::Census;
pub use ledger::Row;
pub use lineage::Lineage;
pub use load::{LoadError, Loader};
pub use outbox::Backlog;
pub use parallel::Join;
pub use plain::{PlainCounts, PlainValue};
pub use providers::AddedProvider;
pub use queries::encrypted::{Encrypted, EncryptedSlice};
pub use queries::growth::DiskUse;
pub use queries::search::{SessionCounts, StoredSession};
pub use queries::stores::StoredCounts;
pub use rows::{
    ApplicationStore, AuditChain, Behavior, ClusterFacts, DroppedSaves, Reindex, SessionData,
    Stolen, StolenEnded,
};
pub use table::SessionRow;

use activity::Activity;
use apply::Replaced;
use apply::sessions::ending::GatheredRevocations;
use curfew_model::command::{Event, Outcome};
use curfew_model::digest::DigestAlgorithm;
use curfew_model::domain::{Keyring, LogIndex, PolicyInForce, Stamp, Timestamp};
use index::Indexes;
use ledger::Ledger;
use rows::StateTables;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// All replicated data, with the indexes that make lookups fast.
#[derive(Clone, Default)]
pub struct State {
    tables: StateTables,
    indexes: Indexes,
    ledger: Ledger,
    last_applied: LogIndex,
    unformed: Unformed,
    replaced: Replaced,
    activity: Activity,
    /// `Some` only while [`State::batch_revocations`] is running.
    gathered: Option<GatheredRevocations>,
}

/// The values used until the cluster is initialized.
#[derive(Clone, Default)]
struct Unformed {
    policy: Arc<PolicyInForce>,
    keyring: Arc<Keyring>,
}

/// The result of applying one entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    /// The index of the entry that produced the outcome. For a retry, this is the original entry.
    pub index: LogIndex,
    /// The outcome, for the proposer only.
    pub outcome: Outcome,
    /// The changed rows in order. A later row replaces an earlier one with the same key.
    pub rows: Vec<Row>,
    /// The events for the feed and this node's actors, in order.
    pub events: Vec<Event>,
}

impl State {
    /// Returns the index of the last applied or skipped entry, or 0 if there is none.
    #[must_use]
    pub fn last_applied(&self) -> LogIndex {
        self.last_applied
    }

    /// Returns the cluster time of the last applied entry. Only a clock recovery can decrease it.
    #[must_use]
    pub fn last_at(&self) -> Timestamp {
        self.tables
            .time
            .only()
            .map_or(Timestamp(0), |time| time.last_at)
    }

    /// Returns the number of times that cluster time has been reset.
    #[must_use]
    pub fn recoveries(&self) -> u16 {
        self.tables.time.only().map_or(0, |time| time.recoveries)
    }

    /// Converts a leader's stamp into the timestamp to pass to [`State::apply`]. A stamp that
    /// predates the latest clock recovery is wrong, so it maps to 0, which makes `apply` reuse the
    /// previous entry's time.
    #[must_use]
    pub fn believed(&self, stamp: Stamp) -> Timestamp {
        if stamp.recoveries < self.recoveries() {
            Timestamp(0)
        } else {
            stamp.at
        }
    }

    /// Returns the digest of all rows, which is equal on all nodes at the same index. It is
    /// maintained incrementally, so this is cheap.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        self.ledger.digest.to_bytes()
    }

    /// Returns the digest algorithm, which depends on the format level.
    #[must_use]
    pub fn digest_algorithm(&self) -> DigestAlgorithm {
        self.ledger.digest.algorithm()
    }

    /// Returns all encoded rows in key order.
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.tables.rows()
    }

    /// Returns a copy-on-write copy of the rows, so that a snapshot can be written while more
    /// entries are applied.
    #[must_use]
    pub fn frozen(&self) -> Frozen {
        Frozen {
            tables: self.tables.clone(),
        }
    }
}

/// A point-in-time copy of the rows, without the indexes.
#[derive(Clone)]
pub struct Frozen {
    tables: StateTables,
}

impl Frozen {
    /// Returns all encoded rows in key order.
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.tables.rows()
    }
}

/// A read handle to the shared state. Hold its guard only briefly, and never across an `await`.
#[derive(Clone)]
pub struct View(Arc<RwLock<State>>);

impl View {
    /// Locks the state for reading.
    ///
    /// # Panics
    /// If a thread panicked while applying an entry, leaving the state inconsistent.
    pub fn read(&self) -> RwLockReadGuard<'_, State> {
        self.0
            .read()
            .expect("no thread panicked while it applied an entry")
    }

    /// Lets the simulator corrupt the state of a running node.
    #[cfg(curfew_simulation)]
    pub fn replace(&self, state: State) {
        *StateWriter(self.clone()).write() = state;
    }
}

/// The only write handle to a shared state, owned by the Raft state machine.
pub struct StateWriter(View);

impl StateWriter {
    #[must_use]
    pub fn new(state: State) -> Self {
        Self(View(Arc::new(RwLock::new(state))))
    }

    #[must_use]
    pub fn view(&self) -> &View {
        &self.0
    }

    /// Locks the state for writing. The state machine does this once per batch of entries.
    ///
    /// # Panics
    /// If a thread panicked while applying an entry.
    pub fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.0
            .0
            .write()
            .expect("no thread panicked while it applied an entry")
    }
}
