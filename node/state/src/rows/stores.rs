//! The rows for applications that use stored sessions.

use crate::table::Record;
use curfew_model::codec::Since;
use curfew_model::domain::{DropReason, LogIndex, PlainKeys, SessionFields, Timestamp};
use serde::{Deserialize, Serialize};

// Key space 26: the stores of applications. Key: the index of the entry that first wrote the row.
// Rewritten by each change, removed with an added application.

/// How the cluster treats the stored sessions of an application.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ApplicationStore {
    pub(crate) index: LogIndex,
    /// The `client_id` of its sessions.
    pub application: String,
    /// Where its values have the user and the device.
    pub fields: SessionFields,
    /// The index of the entry that set the fields; 0 if none has.
    pub fields_version: LogIndex,
    pub(crate) import: Option<Import>,
    /// The application's non-session keys.
    #[serde(with = "Since::<22>")]
    pub plain: PlainKeys,
    #[serde(with = "Since::<22>")]
    pub(crate) plain_quota_bytes: Option<u64>,
    #[serde(with = "Since::<22>")]
    pub(crate) moving: Option<KeyMove>,
    /// Whether each login gets a new key. `None`: the API key says that.
    #[serde(with = "Since::<22>")]
    pub new_key_at_login: Option<bool>,
    /// How long reads don't reopen the key of an ended session. 0 means no quarantine.
    #[serde(with = "Since::<23>")]
    pub quarantine_ms: u64,
    /// What the cluster has observed about the application.
    #[serde(with = "Since::<23>")]
    pub behavior: Behavior,
}

impl ApplicationStore {
    /// Whether stored keys may still have the kind that earlier patterns gave them.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.moving.is_some()
    }
}

/// How an application has treated its stored sessions since its user fields last changed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Behavior {
    /// Whether it has ever stored a session.
    pub has_stored: bool,
    /// When a session with a user last ended, rounded down to the hour.
    pub login_ended_at: Option<Timestamp>,
    /// Whether an ended login came from a framework that may reuse its key.
    pub may_reuse_keys: bool,
    /// Whether a login has taken over the key of an earlier session. `None` if that is unknown.
    pub login_keeps_key: Option<bool>,
    /// Whether a logout has left its key available to a new login. `None` until the first logout.
    pub logout_keeps_key: Option<bool>,
    /// The saves that were dropped under the current late-save settings.
    pub dropped: Option<DroppedSaves>,
    /// How long after its revocation a login last returned, under the current late-save settings.
    pub returned_after_ms: Option<u64>,
}

/// A count of dropped saves, with details about the most recent one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DroppedSaves {
    /// How many saves were dropped.
    pub count: u64,
    /// When the save arrived.
    pub last_at: Timestamp,
    /// How long before that its session had ended.
    pub delay_ms: u64,
    /// Why it was dropped.
    pub reason: DropReason,
}

/// How the stored keys follow a change of the patterns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KeyMove {
    /// Whether the sessions with a user end, and leave no plain value.
    pub(crate) ends_logins: bool,
}

/// The import of an application's sessions, over all its runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Import {
    /// The index of the entry that opened it. Later exclusions count for it.
    pub(crate) opened: LogIndex,
    /// When it last ran, accurate to an hour.
    pub(crate) ran_at: Timestamp,
    /// Whether the cluster still records exclusions for it.
    pub(crate) is_open: bool,
}

impl Record for ApplicationStore {
    const TAG: u8 = 26;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 27: exclusions. Key: the hash of what was logged out. Written while an import is open or
// the leader reads the sessions again, removed afterwards.

/// A logout that also counts for sessions that the cluster finds later.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Exclusion {
    /// Two equal hashes would only leave out a session too many.
    pub(crate) hash: u64,
    /// The index of the last entry with this logout.
    pub(crate) index: LogIndex,
    /// It covers the sessions with a lower start index.
    pub(crate) rev_below: LogIndex,
}

impl Record for Exclusion {
    const TAG: u8 = 27;
    type Key = u64;

    fn key(&self) -> u64 {
        self.hash
    }
}

// Key space 28: reindex progress. It has one row, with no key, while the leader is reindexing the
// stored sessions.

/// Which stored sessions the leader has yet to read again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reindex {
    /// The index of the entry that began it. Later sessions need no second reading.
    pub index: LogIndex,
    /// The start index at which the reindex resumes.
    pub next: LogIndex,
}

impl Record for Reindex {
    const TAG: u8 = 28;
    type Key = ();

    fn key(&self) {}
}
