//! The replicated state, which every node builds in memory by applying the log.
//!
//! [`State::apply`] applies one entry and returns the changed rows and events for the caller to act
//! on. This crate does not use clocks, disks, the network, randomness, or logging. Two nodes that
//! have applied the same index therefore hold the same rows and have equal digests (G9).

#![forbid(unsafe_code)]

mod activity;
mod apply;
mod capacity;
mod changes;
mod collections;
mod early_expiry;
mod index;
mod invariants;
mod ledger;
mod limits;
mod lineage;
mod load;
mod non_session;
mod old_rules;
mod outbox;
mod parallel;
mod proposers;
mod providers;
mod queries;
mod receipts;
mod rows;
mod stale_acceptance;
mod table;
mod timeline;

#[cfg(test)]
mod tests;

pub use activity::{ACTIVITY_INTERVAL_MS, ACTIVITY_INTERVALS, ActivityPoint, Logout, LogoutScope};
pub use apply::stored::transaction::is_unsuitable_value;
pub use apply::{INDEX_GAP, IdempotencyMatch, NewCluster, SessionRestoreMode};
pub use capacity::Resource;
pub use capacity::memory::{SESSION_MIN_BYTES, required_node_memory, state_memory_max};
pub use capacity::report::{CAPACITY_WARNING_PERCENT, Capacity, Consumer};
pub use changes::{ChangeSet, ChangeTracker};
pub use curfew_model::command_rules::DiskUse;
pub use index::session_totals::SessionTotals;
pub use ledger::Row;
pub use limits::{
    API_KEY_OVERLAP_MAX_MS, API_KEY_USAGE_BATCH_MAX, API_KEY_USAGE_INTERVAL_MS, AUDIT_BATCH_MAX,
    AUDIT_ENTRIES_MAX, EVICTIONS_MAX, EXPIRED_API_KEY_RETENTION_MS,
    EXPIRED_INVITATION_RETENTION_MS, FACTORS_MAX, IDEMPOTENCY_RETENTION_MIN_MS,
    IMPORT_IDLE_TIMEOUT_MS, INACTIVE_KEYS_MAX, INVITATION_TTL_MAX_MS, INVITATION_USES_MAX,
    PUT_AGE_MAX_MS, RECEIPT_MAX_BYTES, REQUEST_DURATION_MAX_MS, STALE_ACCEPTANCE_KEYS_MAX,
    STALE_ACCEPTANCE_MAX_SECONDS, STAMP_AGE_MAX_MS, TOMBSTONE_RETENTION_MIN_MS,
};
pub(crate) use limits::{
    API_KEYS_MAX, AUDIT_ENTRIES_DEFAULT, EXACT_COUNT_MAX, INVITATIONS_MAX, KEYS_IN_USE_MAX,
    PREVIOUS_ISSUERS_MAX, RETIRED_NODES_MAX, REVOCATIONS_MAX, TOUCHES_MAX, USER_EXACT_COUNT_MAX,
};
pub use lineage::Lineage;
pub use load::{LoadError, Loader};
pub use non_session::{NonSessionCounts, NonSessionValue};
pub use outbox::Backlog;
pub use parallel::Join;
pub use proposers::coalesce_proposer_rows;
pub use providers::ProviderRecord;
pub use queries::application_stores::StoredCounts;
pub use queries::databases::database_variant;
pub use queries::encrypted_values::{EncryptedPage, EncryptedValue};
pub use queries::search::{EncodedSession, SessionCounts};
pub use rows::{
    ApplicationStore, AuditChain, ClusterMetadata, CompromiseRecovery, DroppedSaves,
    ExposedCredentials, ObservedBehavior, OperationRecord, OperationTotals, Reindex, SessionData,
};
pub use stale_acceptance::StaleAcceptance;
pub use table::SessionRow;

use activity::Activity;
use apply::PolicyHistory;
use apply::sessions::termination::RevocationBatch;
use curfew_model::command::{Event, Outcome};
use curfew_model::digest::DigestAlgorithm;
use curfew_model::domain::{ActivePolicy, Keyring, LogIndex, Stamp, Timestamp};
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
    defaults: Defaults,
    policy_history: PolicyHistory,
    activity: Activity,
    recent_times: timeline::RecentTimes,
    /// `Some` only while [`State::batch_revocations`] is running.
    revocation_batch: Option<RevocationBatch>,
}

/// The values used until the cluster is initialized.
#[derive(Clone, Default)]
struct Defaults {
    policy: Arc<ActivePolicy>,
    keyring: Arc<Keyring>,
}

/// The result of applying one entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApplyResult {
    /// The index of the entry that produced the outcome. For a retry, this is the original entry.
    pub index: LogIndex,
    /// The command's result, which only the node that proposed the command uses.
    pub outcome: Outcome,
    /// The changed rows in order. A later row replaces an earlier one with the same key.
    pub rows: Vec<Row>,
    /// The events for the feed and this node's actors, in order.
    pub events: Vec<Event>,
}

impl State {
    /// Returns the index of the last applied or skipped entry, or 0 if there is none.
    pub fn last_applied(&self) -> LogIndex {
        self.last_applied
    }

    /// Returns the cluster time of the last applied entry. Only a clock recovery can decrease it.
    pub fn last_applied_at(&self) -> Timestamp {
        self.tables
            .time
            .singleton()
            .map_or(Timestamp(0), |time| time.last_at)
    }

    /// Returns the number of times that cluster time has been reset.
    pub fn clock_recoveries(&self) -> u16 {
        self.tables
            .time
            .singleton()
            .map_or(0, |time| time.recoveries)
    }

    /// Returns the timestamp to pass to [`State::apply`] for an entry that the leader stamped.
    /// Returns 0 if cluster time has been reset since, because the stamp came from the wrong clock.
    /// Given 0, `apply` reuses the previous entry's time.
    pub fn resolve_stamp(&self, stamp: Stamp) -> Timestamp {
        if stamp.recoveries < self.clock_recoveries() {
            Timestamp(0)
        } else {
            stamp.at
        }
    }

    /// Returns the digest of all rows, which is equal on all nodes at the same index. It is
    /// maintained incrementally, so this is cheap.
    pub fn digest(&self) -> [u8; 32] {
        self.ledger.digest.to_bytes()
    }

    /// Returns the digest algorithm, which depends on the format level.
    pub fn digest_algorithm(&self) -> DigestAlgorithm {
        self.ledger.digest.algorithm()
    }

    /// Returns all encoded rows in key order.
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.tables.rows()
    }

    /// Returns a copy-on-write copy of the rows, so that a snapshot can be written while more
    /// entries are applied.
    pub fn freeze(&self) -> FrozenState {
        FrozenState {
            tables: self.tables.clone(),
        }
    }
}

/// A point-in-time copy of the rows, without the indexes.
#[derive(Clone)]
pub struct FrozenState {
    tables: StateTables,
}

impl FrozenState {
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
            .expect("no thread panicked while applying an entry")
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
    pub fn new(state: State) -> Self {
        Self(View(Arc::new(RwLock::new(state))))
    }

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
            .expect("no thread panicked while applying an entry")
    }
}
