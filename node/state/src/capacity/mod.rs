//! The capacity limits that all applications share: who uses how much, and who may use the rest.
//!
//! `findings/src/capacity.rs` reports on these limits.

pub(crate) mod memory;
pub(crate) mod report;
mod reserve;
pub(crate) mod share;
mod tombstones;
pub(crate) mod usage;

use crate::State;
use crate::limits::{IDEMPOTENT_WRITES_MAX, REVOCATIONS_MAX, SESSION_BUDGET_MIN_BYTES};
use curfew_model::domain::StateLimit;

/// Something that the cluster has a limited amount of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource {
    Sessions,
    SessionBytes,
    DataBytes,
    IdempotencyRecords,
    Revocations,
    Memory,
}

impl Resource {
    pub const ALL: [Self; 6] = [
        Self::Sessions,
        Self::SessionBytes,
        Self::DataBytes,
        Self::IdempotencyRecords,
        Self::Revocations,
        Self::Memory,
    ];

    /// Returns the name of the limit in the API and in metrics.
    pub fn limit_name(self) -> &'static str {
        match self {
            Self::Sessions => "sessions_max",
            Self::SessionBytes => "session_bytes_max",
            Self::DataBytes => "data_total_max_bytes",
            Self::IdempotencyRecords => "idempotency_records_max",
            Self::Revocations => "revocations_max",
            Self::Memory => "memory_max_bytes",
        }
    }
}

impl From<Resource> for StateLimit {
    fn from(resource: Resource) -> Self {
        resource.limit_name().to_owned().into()
    }
}

impl State {
    /// Whether the cluster enforces this limit yet.
    fn is_limited(&self, resource: Resource) -> bool {
        match resource {
            Resource::SessionBytes => self.session_byte_limit().is_some(),
            Resource::Memory => self.voter_memory().is_some(),
            _ => true,
        }
    }

    pub(crate) fn limit(&self, resource: Resource) -> u64 {
        let policy = self.policy();
        match resource {
            Resource::Sessions => policy.sessions_max,
            Resource::SessionBytes => self
                .session_byte_limit()
                .unwrap_or_else(|| self.session_bytes_max(SESSION_BUDGET_MIN_BYTES)),
            Resource::DataBytes => policy.data_total_max_bytes,
            // A login needs one record, so logins never reach this limit before `sessions_max`.
            Resource::IdempotencyRecords => policy.sessions_max.max(IDEMPOTENT_WRITES_MAX as u64),
            Resource::Revocations => REVOCATIONS_MAX as u64,
            Resource::Memory => self
                .voter_memory()
                .map_or(u64::MAX, memory::state_memory_max),
        }
    }
}
