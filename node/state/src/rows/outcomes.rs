//! The rows that store the results of writes, so that a retried write is applied only once.

use crate::table::Record;
use curfew_model::codec::{ByteArray, Since};
use curfew_model::domain::{CommandId, LogIndex, SealedSecret, Timestamp};
use curfew_model::tagged;
use serde::{Deserialize, Serialize};

// Key space 8: command outcomes, keyed by log index. Written atomically with the command's changes,
// and removed once the command is too old to be retried.

/// The outcome of a command's first application, which is returned to retries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct OutcomeRecord {
    /// The log index at which the command was first applied.
    pub(crate) index: LogIndex,
    pub(crate) id: CommandId,
    /// The deadline for retries (inclusive).
    pub(crate) until: Timestamp,
    pub(crate) outcome: StoredOutcome,
}

tagged! {
    /// A compact form of a command's outcome, which stores a session's `rev` instead of its record.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum StoredOutcome {
        1 => Done,
        /// A retry returns the session's current record.
        2 => Session(LogIndex),
        3 => Count(u64),
    }
}

impl Record for OutcomeRecord {
    const TAG: u8 = 8;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 13: writes with an `Idempotency-Key`, keyed by log index. Written atomically with the
// write's changes, and removed after the retention period.

/// The original result of an idempotent write, which is returned to retries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct IdempotentWrite {
    /// The log index at which the write was first applied.
    pub(crate) index: LogIndex,
    pub(crate) applied_at: Timestamp,
    /// Distinguishes a node retrying its proposal (same ID) from a client retrying its request.
    pub(crate) command_id: CommandId,
    /// Identifies the write; see [`curfew_model::domain::Idempotency`].
    #[serde(with = "ByteArray")]
    pub(crate) scope: [u8; 32],
    #[serde(with = "ByteArray")]
    pub(crate) body_hash: [u8; 32],
    pub(crate) outcome: StoredOutcome,
    /// The secret returned in the original response.
    pub(crate) sealed: Option<SealedSecret>,
    #[serde(with = "Since::<25>")]
    pub(crate) application: Box<str>,
}

impl IdempotentWrite {
    /// Whether the write is more than `ms` old. A future-dated write also counts as old, because it
    /// predates a clock recovery and would otherwise be retained for years.
    pub(crate) fn is_older_than(&self, ms: u64, now: Timestamp) -> bool {
        self.applied_at > now || now.ms_since(self.applied_at) > ms
    }
}

impl Record for IdempotentWrite {
    const TAG: u8 = 13;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::assert_key_order;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn outcomes_sort_by_log_index(a: u64, b: u64) {
            assert_key_order::<OutcomeRecord>(a, b);
        }

        #[test]
        fn idempotent_writes_sort_by_log_index(a: u64, b: u64) {
            assert_key_order::<IdempotentWrite>(a, b);
        }
    }
}
