//! The rows that remember the results of writes, so that a retried write is applied only once.

use crate::table::Record;
use curfew_model::domain::{CommandId, LogIndex, SealedSecret, Timestamp};
use curfew_model::tagged;
use serde::{Deserialize, Serialize};

// Key space 8: remembered outcomes, so that a repeated command is done only once. Key: the index of
// the first entry. Written together with the changes of the command, removed when its id is too old
// for a repetition.

/// The result of a command when it was first done.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Remembered {
    /// The index of the first entry.
    pub(crate) index: LogIndex,
    /// The command's id.
    pub(crate) id: CommandId,
    /// The last moment at which the command may be repeated.
    pub(crate) until: Timestamp,
    /// The result to return to a repetition.
    pub(crate) answer: StoredOutcome,
}

tagged! {
    /// An outcome in few bytes. For a session it holds only the start index, because the record is
    /// in another table.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum StoredOutcome {
        /// Done.
        1 => Done(()),
        /// The session with this start index. A repetition gets its current record.
        2 => Session(LogIndex),
        /// A number, as in [`curfew_model::command::Outcome::Count`].
        3 => Count(u64),
    }
}

impl Record for Remembered {
    const TAG: u8 = 8;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 13: writes with an `Idempotency-Key`, so that a repeated write gets the response of the
// first. Key: the index of the first entry. Written together with the changes of the write, removed
// after its retention.

/// The result of an idempotent write when it was first applied.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct IdempotentWrite {
    /// The index of the first entry.
    pub(crate) index: LogIndex,
    /// When the write was done.
    pub(crate) at: Timestamp,
    /// The id of the command that did the write. It distinguishes a node that repeats its proposal
    /// from a caller that repeats its request.
    pub(crate) command: CommandId,
    /// Identifies the write; see [`curfew_model::domain::Idempotency`].
    pub(crate) scope: [u8; 32],
    /// The hash of the request body.
    pub(crate) body: [u8; 32],
    /// The result to return to a repetition.
    pub(crate) answer: StoredOutcome,
    /// The secret that the first response showed.
    pub(crate) sealed: Option<SealedSecret>,
}

impl IdempotentWrite {
    /// Whether the write was done more than `ms` before `now`. A write with a time in the future
    /// counts as old too: cluster time was set back since then (`recover clock`), and the row would
    /// otherwise stay for years.
    pub(crate) fn is_older_than(&self, ms: u64, now: Timestamp) -> bool {
        self.at > now || now.ms_since(self.at) > ms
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
    use crate::table::assert_order;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn outcomes_sort_by_their_entry(one: u64, other: u64) {
            assert_order::<Remembered>(one, other);
        }

        #[test]
        fn keyed_writes_sort_by_their_entry(one: u64, other: u64) {
            assert_order::<IdempotentWrite>(one, other);
        }
    }
}
