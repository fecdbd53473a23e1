//! The rows for session records and revocations.

use crate::table::Record;
use curfew_model::codec::Since;
use curfew_model::command::{Action, Selection};
use curfew_model::domain::{
    ApplicationScope, Blob, BrowserHash, EndCause, EndReason, ImportOrigin, LogIndex,
    RevocationDetails, RevocationEntry, SealedSecret, Session, SessionEnd, Timestamp,
};
use curfew_model::tagged;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

// Key space 5: sessions and tombstones, keyed by `rev` (the log index of their creation). Updated
// when the session changes or ends, and removed after the tombstone retention period.

impl Record for Session {
    const TAG: u8 = 5;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.rev
    }
}

// Key space 6: revocations retained for lagging feed subscribers, keyed by log index. Rows are
// immutable, and are removed in order once no node or verifier can accept an affected JWT.

impl Record for RevocationEntry {
    const TAG: u8 = 6;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 11: watermarks (a single row).

/// High-water marks that cannot be recomputed from the remaining rows.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Watermarks {
    /// The highest index of any pruned revocation.
    pub(crate) revocations: LogIndex,
    /// Deleted idempotency records may have contained the tokens of sessions with a lower `rev`.
    #[serde(with = "Since::<21>")]
    pub(crate) pruned_tokens_below: LogIndex,
    /// The index of the last entry that changed a session's user.
    #[serde(with = "Since::<21>")]
    pub(crate) last_user_change: LogIndex,
    /// The highest ID ever assigned to a non-session value.
    #[serde(with = "Since::<22>")]
    pub(crate) last_non_session_id: u64,
    /// A generation number that each non-session value copies when it is written. A value with a
    /// TTL expires once its copy is outdated, so incrementing this expires all such values at once.
    #[serde(with = "Since::<22>")]
    pub(crate) non_session_era: u64,
    /// The first session that a stricter maximum age has yet to be applied to.
    #[serde(with = "Since::<25>")]
    pub(crate) max_age_cursor: Option<LogIndex>,
    /// Before this index, all Redis databases shared their keys.
    #[serde(with = "Since::<27>")]
    pub(crate) shared_keys_below: LogIndex,
    /// Before this index, a stored session didn't record its Redis database.
    #[serde(with = "Since::<27>")]
    pub(crate) unnumbered_below: LogIndex,
}

impl Record for Watermarks {
    const TAG: u8 = 11;
    type Key = ();

    fn key(&self) {}
}

// Key space 7: cutoffs, keyed by log index. Written by a bulk revocation, and removed once every
// covered session is marked as ended.

/// A bulk revocation that has not yet been written to every affected session record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Cutoff {
    pub(crate) index: LogIndex,
    pub(crate) at: Timestamp,
    pub(crate) scope: CutoffScope,
    /// The name of the caller's API key, or `operator`.
    pub(crate) revoked_by: String,
    pub(crate) reason: Option<EndReason>,
}

tagged! {
    /// The sessions that a bulk revocation applies to.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum CutoffScope {
        /// One user's sessions that started before the cutoff.
        1 => User(UserCutoff),
        /// All sessions with a `rev` below this index.
        2 => All(LogIndex),
        /// One application's sessions that started before the cutoff.
        3 => Application(Box<ApplicationScope>) since 24,
    }
}

/// The sessions of one user, with at most one exception.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct UserCutoff {
    pub(crate) user_id: String,
    /// The `rev` of the exempt session, which was active at the time of the cutoff.
    pub(crate) except: Option<LogIndex>,
}

impl Cutoff {
    /// Whether this revocation applies to the session created at `rev`. The caller must ensure that
    /// the session belongs to the revoked user or application.
    pub(crate) fn covers_rev(&self, rev: LogIndex) -> bool {
        match &self.scope {
            CutoffScope::User(user) => rev < self.index && user.except != Some(rev),
            CutoffScope::All(rev_below) => rev < *rev_below,
            CutoffScope::Application(_) => rev < self.index,
        }
    }

    /// Returns the affected user, or `None` for a wider cutoff.
    pub(crate) fn user(&self) -> Option<&UserCutoff> {
        match &self.scope {
            CutoffScope::User(user) => Some(user),
            CutoffScope::All(_) | CutoffScope::Application(_) => None,
        }
    }

    pub(crate) fn to_session_end(&self) -> SessionEnd {
        let cause = EndCause::Revoked(RevocationDetails {
            by: self.revoked_by.clone(),
            reason: self.reason.clone(),
        });
        SessionEnd {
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
    /// The log index at which the session was created.
    pub rev: LogIndex,
    /// Starts at 1 and is incremented on every change.
    pub version: u64,
    /// The TTL that the application last requested, if any.
    pub ttl_ms: Option<u64>,
    /// The application's key for this session, encrypted.
    pub name: Option<SealedSecret>,
    /// Whether the data was imported and has not been modified since.
    pub is_imported: bool,
    /// The IDs of recent writes, used to deduplicate retried proposals.
    pub(crate) recent_write_ids: Vec<u64>,
    pub data: Blob,
    /// For an imported session, the store that it came from and its expiry in that store.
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

// Key space 40: retired browser IDs, keyed by the index of their logout. Removed after a minute.

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RetiredBrowsers {
    pub(crate) index: LogIndex,
    pub(crate) at: Timestamp,
    #[serde(with = "Since::<26>")]
    pub(crate) browsers: Vec<BrowserHash>,
}

impl RetiredBrowsers {
    pub(crate) fn index_keys(&self) -> impl Iterator<Item = (BrowserHash, LogIndex)> {
        self.browsers.iter().map(|browser| (*browser, self.index))
    }
}

impl Record for RetiredBrowsers {
    const TAG: u8 = 40;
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
        fn sessions_sort_by_start_index(a: u64, b: u64) {
            assert_key_order::<Session>(a, b);
        }

        #[test]
        fn revocations_sort_by_log_index(a: u64, b: u64) {
            assert_key_order::<RevocationEntry>(a, b);
        }

        #[test]
        fn cutoffs_sort_by_log_index(a: u64, b: u64) {
            assert_key_order::<Cutoff>(a, b);
        }
    }
}

// Key space 44: operations, keyed by log index. Updated by each batch, and removed five minutes after
// the last one, or once late saves are no longer blocked if any login has a login field.

/// An operation and its progress. It is retained so that requests in flight can't overtake it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OperationRecord {
    pub(crate) index: LogIndex,
    pub(crate) at: Timestamp,
    pub(crate) selection: Selection,
    pub(crate) action: Action,
    pub(crate) by: String,
    /// The request that started the operation, whose other writes it doesn't supersede.
    pub(crate) request_id: Option<[u8; 16]>,
    /// The `rev` at which the next batch starts.
    pub(crate) resume_from: LogIndex,
    /// The index and time of the last batch, or `None` until then.
    #[serde(with = "Since::<27>")]
    pub finished: Option<(LogIndex, Timestamp)>,
    pub totals: OperationTotals,
    /// The login of the session that the selection leaves out, if that has a login field.
    #[serde(with = "Since::<28>")]
    pub(crate) except_login: Option<LogIndex>,
}

impl OperationRecord {
    pub(crate) fn leaves_out(&self, session: &Session) -> bool {
        self.selection.except_session_id == Some(session.id)
            || (session.login()).is_some_and(|login| self.except_login == Some(login.key))
    }
}

/// The sessions that an operation has handled.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct OperationTotals {
    pub revoked: u64,
    pub changed: u64,
    /// The revoked sessions by application.
    pub applications: BTreeMap<String, u64>,
    /// The sessions that a change skipped, because their claims grew after the proposer checked them.
    #[serde(with = "Since::<28>")]
    pub too_large: u64,
}

impl OperationTotals {
    pub fn sessions(&self) -> u64 {
        self.revoked + self.changed + self.too_large
    }

    pub fn add_revoked(&mut self, session: &Session) {
        let name = if session.is_console() {
            "console"
        } else {
            &session.client_id
        };
        *self.applications.entry(name.to_owned()).or_default() += 1;
        self.revoked += 1;
    }
}

impl Record for OperationRecord {
    const TAG: u8 = 44;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}
