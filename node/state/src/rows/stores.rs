//! The rows for applications that use stored sessions.

use crate::table::Record;
use curfew_model::codec::Since;
use curfew_model::domain::{LogIndex, PlainKeys, SessionFields, Timestamp};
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
}

impl ApplicationStore {
    /// Whether stored keys may still have the kind that earlier patterns gave them.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.moving.is_some()
    }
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
