//! The capacity limits that all applications share: who uses how much, and who may use the rest.

pub(crate) mod report;
mod reserve;
pub(crate) mod share;
mod tombstones;
pub(crate) mod usage;

use crate::State;
use crate::limits::{IDEMPOTENT_WRITES_MAX, REVOCATIONS_MAX, SESSION_BUDGET_MIN_BYTES};

/// Something that the cluster has a limited amount of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource {
    Sessions,
    SessionBytes,
    DataBytes,
    IdempotencyRecords,
    Revocations,
}

impl Resource {
    pub const ALL: [Self; 5] = [
        Self::Sessions,
        Self::SessionBytes,
        Self::DataBytes,
        Self::IdempotencyRecords,
        Self::Revocations,
    ];

    /// Returns the name of the limit in the API and in metrics.
    #[must_use]
    pub fn limit_name(self) -> &'static str {
        match self {
            Self::Sessions => "sessions_max",
            Self::SessionBytes => "session_bytes_max",
            Self::DataBytes => "data_total_max_bytes",
            Self::IdempotencyRecords => "idempotency_records_max",
            Self::Revocations => "revocations_max",
        }
    }
}

impl State {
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
        }
    }
}
