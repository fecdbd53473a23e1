//! Estimates the memory that the state needs, and limits it to what the smallest voter can hold.
//!
//! The estimate depends only on the rows, so every node rejects the same writes. For the same reason,
//! the constants in this file can change only with a new format level (G9).
//!
//! `platform/src/memory.rs` reads each node's memory, and
//! `consensus/src/raft/cluster/maintenance/memory.rs` sets the limit from it.

use super::Resource;
use super::usage::Amount;
use crate::State;
use crate::rows::{IdempotentWrite, SessionData, VoterMemory};
use crate::table::Record;
use curfew_model::command::Outcome;
use curfew_model::domain::Session;

/// The memory that a node needs regardless of its state.
const BASE_BYTES: u64 = 96 << 20;
/// The memory that a session needs in addition to its row: 288 bytes for its index entries, and a
/// reserve without which small sessions couldn't all log out at once.
pub(crate) const SESSION_OVERHEAD_BYTES: u64 = 416;
/// The memory of the smallest session.
pub const SESSION_MIN_BYTES: u64 = SESSION_OVERHEAD_BYTES + 100;
/// The overhead of other rows that stay encoded in memory.
pub(crate) const PACKED_ROW_OVERHEAD_BYTES: u64 = 80;
/// The overhead of rows that are kept decoded.
const DECODED_ROW_OVERHEAD_BYTES: u64 = 320;
/// The typical memory of an idempotency record, which is charged to its application.
pub(crate) const IDEMPOTENCY_RECORD_BYTES: u64 = 240;
/// Idempotency records may exceed the limit by this much, so that the sessions of a full cluster can
/// still be updated.
const RESERVE_PERCENT: u64 = 5;
/// Beyond the limit, the audit log keeps one entry per this much memory, which is about an eighth.
const BYTES_PER_AUDIT_ENTRY: u64 = 4_096;

/// Returns how much memory the state may use on a node that has `node_bytes` in total.
///
/// This is half of what the node has available, because it holds a second copy of the rows that
/// change during a snapshot or a backup. That half also has room for caches and for the records of
/// logouts, which are accepted beyond the limit.
pub fn state_memory_max(node_bytes: u64) -> u64 {
    (node_bytes.saturating_sub(BASE_BYTES) / 2).max(node_bytes / 16)
}

/// Returns how much memory a node needs if its state uses `state_bytes`, or `None` if `node_bytes`
/// is enough. A full cluster is slightly over its limit, so that is enough too.
pub fn required_node_memory(state_bytes: u64, node_bytes: u64) -> Option<u64> {
    let max = state_memory_max(node_bytes);
    (state_bytes > max + max / 100 * 2 * RESERVE_PERCENT).then(|| 2 * state_bytes + BASE_BYTES)
}

/// Estimates the memory of one row, including its index entries.
pub(crate) fn row_memory(key: &[u8], value: &[u8]) -> u64 {
    let overhead = match key.first() {
        Some(&Session::TAG) => SESSION_OVERHEAD_BYTES,
        Some(&(SessionData::TAG | IdempotentWrite::TAG)) => PACKED_ROW_OVERHEAD_BYTES,
        _ => DECODED_ROW_OVERHEAD_BYTES,
    };
    overhead + value.len() as u64
}

impl State {
    /// Estimates the memory of all rows and indexes.
    pub fn memory_bytes(&self) -> u64 {
        self.ledger.memory_bytes
    }

    /// Returns the memory of the smallest voter, if the leader has recorded it.
    pub fn voter_memory(&self) -> Option<u64> {
        self.tables.voter_memory.singleton().map(|row| row.bytes)
    }

    /// Returns the memory below which a new voter would stop logins. A node that is about as large
    /// as the voters always qualifies, even if the cluster is full.
    pub fn memory_to_vote(&self) -> u64 {
        let used = self.memory_bytes();
        let needed = (2 * used + BASE_BYTES).min(16 * used);
        needed.min(self.voter_memory().unwrap_or(0) / 100 * (100 - RESERVE_PERCENT))
    }

    pub(crate) fn set_voter_memory(&mut self, bytes: u64) -> Outcome {
        self.tables
            .voter_memory
            .put(VoterMemory { bytes }, &mut self.ledger);
        Outcome::Done
    }

    /// Returns the total use of a resource. Memory includes the rows that belong to no application.
    pub(crate) fn total_use(&self, resource: Resource) -> Amount {
        let mut total = self.indexes.usage.total(resource);
        if resource == Resource::Memory {
            total.live = self.memory_bytes() - total.evictable() - total.ended;
        }
        total
    }

    /// Whether the state uses more than this percentage of its memory limit.
    pub(crate) fn is_memory_above(&self, percent: u64) -> bool {
        self.memory_bytes() > (self.limit(Resource::Memory) / 100).saturating_mul(percent)
    }

    /// Whether the audit log has to shrink, because logouts have filled the memory beyond its limit.
    pub(crate) fn is_audit_log_too_large_for_memory(&self) -> bool {
        self.tables.audit.len() as u64 > self.limit(Resource::Memory) / BYTES_PER_AUDIT_ENTRY
            && self.is_memory_above(100 + RESERVE_PERCENT)
    }

    /// Whether there is room for a revocation that isn't a logout. These records get a reserve of
    /// their own, so that idempotency records can't keep a role from being taken away.
    pub(crate) fn has_memory_for_update_record(&self) -> bool {
        !(self.limits_memory_of_updates() && self.is_memory_above(100 + 2 * RESERVE_PERCENT))
    }

    pub(crate) fn has_memory_for_idempotency_record(&self) -> bool {
        !self.is_memory_above(100 + RESERVE_PERCENT)
    }
}
