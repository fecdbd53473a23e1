//! The rows for session records and revocations.

use crate::table::Record;
use curfew_model::codec::Since;
use curfew_model::domain::{
    Blob, Cause, Ending, ImportOrigin, LogIndex, RevocationEntry, Revoked, SealedSecret, Session,
    Timestamp,
};
use curfew_model::tagged;
use serde::{Deserialize, Serialize};

// Key space 5: sessions, both active ones and tombstones. Key: the index of the start entry.
// Written by a start, rewritten by every change and by the end of the session, removed when the
// tombstone has been kept long enough.

impl Record for Session {
    const TAG: u8 = 5;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.rev
    }
}

// Key space 6: retained revocations, from which the feed serves late subscribers. Key: the index of
// the entry. Written once. Removed in order, each one when no node or verifier can accept a JWT
// that it concerns.

impl Record for RevocationEntry {
    const TAG: u8 = 6;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 11: up to which index rows were deleted. It has one row, without a key. The numbers
// cannot be computed from the remaining rows.

/// What the state still knows of deleted rows.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Floor {
    /// The highest index of a revocation that was deleted.
    pub(crate) revocations: LogIndex,
    /// Above the start index of every session whose token was in a remembered write that was deleted.
    #[serde(with = "Since::<21>")]
    pub(crate) shown_tokens_below: LogIndex,
    /// The index of the last entry that gave a session another user.
    #[serde(with = "Since::<21>")]
    pub(crate) other_user_at: LogIndex,
    /// The highest id that a plain value has had.
    #[serde(with = "Since::<22>")]
    pub(crate) last_plain_id: u64,
    /// How often all plain values with a lifetime were ended.
    #[serde(with = "Since::<22>")]
    pub(crate) plain_era: u64,
}

impl Record for Floor {
    const TAG: u8 = 11;
    type Key = ();

    fn key(&self) {}
}

// Key space 7: cutoffs. A cutoff holds the ending of a wide revocation until it is written into the
// records of the sessions. Key: the index of the entry. Written by a wide revocation, removed when
// every covered session has its ending in its record.

/// The ending of a wide revocation, for all sessions that it covers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Cutoff {
    /// The index of the entry.
    pub(crate) index: LogIndex,
    /// The cluster time of the entry.
    pub(crate) at: Timestamp,
    /// Which sessions it covers.
    pub(crate) reach: Reach,
    /// The name of the API key that revoked, or `operator`.
    pub(crate) by: String,
    /// The reason that the caller gave.
    pub(crate) reason: Option<String>,
}

tagged! {
    /// Which sessions a cutoff covers.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum Reach {
        /// The sessions of one user that started before the entry of the cutoff.
        1 => User(UserReach),
        /// The sessions of all users with a lower `rev` than this.
        2 => All(LogIndex),
    }
}

/// The sessions of one user, with at most one exception.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct UserReach {
    /// The id of the user.
    pub(crate) user_id: String,
    /// The `rev` of the excepted session, which was active at that time.
    pub(crate) except: Option<LogIndex>,
}

impl Cutoff {
    /// Whether the cutoff covers the session with this start index. For a cutoff of one user, the
    /// caller must know that the session is that user's.
    pub(crate) fn covers_rev(&self, rev: LogIndex) -> bool {
        match &self.reach {
            Reach::User(user) => rev < self.index && user.except != Some(rev),
            Reach::All(rev_below) => rev < *rev_below,
        }
    }

    /// The user whose sessions the cutoff covers; `None` if it covers those of all users.
    pub(crate) fn user(&self) -> Option<&UserReach> {
        match &self.reach {
            Reach::User(user) => Some(user),
            Reach::All(_) => None,
        }
    }

    /// The ending of the covered sessions.
    pub(crate) fn ending(&self) -> Ending {
        let cause = Cause::Revoked(Revoked {
            by: self.by.clone(),
            reason: self.reason.clone(),
        });
        Ending {
            at: self.at,
            index: self.index,
            cause,
        }
    }
}

impl Record for Cutoff {
    const TAG: u8 = 7;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 23: session data, keyed by the session's start index. A row is written when the session
// starts or later, rewritten on every change, and removed when the session ends. The data is in a
// separate row so that the session record stays small.

/// The data that an application attaches to a session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionData {
    /// The start index of the session.
    pub rev: LogIndex,
    /// Counts the changes, starting at 1.
    pub version: u64,
    /// The lifetime that the application last asked for, milliseconds. `None`: it named none.
    pub ttl_ms: Option<u64>,
    /// The key under which the application keeps the session, encrypted.
    pub name: Option<SealedSecret>,
    /// Whether the data comes from an import, and no application has changed it.
    pub is_imported: bool,
    /// The last writes, so that a write that is proposed twice is done once.
    pub(crate) writes: Vec<u64>,
    /// The data.
    pub data: Blob,
    /// Where the data comes from, while it is imported.
    #[serde(with = "Since::<21>")]
    pub origin: Option<ImportOrigin>,
}

impl Record for SessionData {
    const TAG: u8 = 23;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.rev
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::assert_order;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn sessions_sort_by_their_start(one: u64, other: u64) {
            assert_order::<Session>(one, other);
        }

        #[test]
        fn revocations_sort_by_their_entry(one: u64, other: u64) {
            assert_order::<RevocationEntry>(one, other);
        }

        #[test]
        fn cutoffs_sort_by_their_entry(one: u64, other: u64) {
            assert_order::<Cutoff>(one, other);
        }
    }
}
