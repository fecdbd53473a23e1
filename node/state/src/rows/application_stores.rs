//! The rows for applications that use stored sessions.

use crate::table::Record;
use curfew_model::codec::Since;
use curfew_model::domain::{
    DEFAULT_QUARANTINE_MS, DropReason, LogIndex, NonSessionPatterns, SessionFields, Timestamp,
};
use serde::{Deserialize, Serialize};

// Key space 26: application stores, keyed by the log index of their creation. Updated on every
// change, and removed when a registered application is removed.

/// An application's settings and status for stored sessions.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ApplicationStore {
    pub(crate) index: LogIndex,
    /// The `client_id` of the application's sessions.
    pub application: String,
    /// The paths of the user and device within a session value.
    pub fields: SessionFields,
    /// The log index at which `fields` was last set, or 0.
    pub fields_version: LogIndex,
    pub(crate) import: Option<Import>,
    #[serde(with = "Since::<22>")]
    pub non_session_patterns: NonSessionPatterns,
    #[serde(with = "Since::<22>")]
    pub(crate) non_session_quota_bytes: Option<u64>,
    #[serde(with = "Since::<22>")]
    pub(crate) migration: Option<KeyMigration>,
    /// Whether each login gets a new key. If `None`, the API key's setting applies.
    #[serde(with = "Since::<22>")]
    pub new_key_at_login: Option<bool>,
    /// How long a key is blocked from reuse after its session ends, or 0 if that isn't configured.
    #[serde(with = "Since::<23>")]
    pub(crate) quarantine_ms: u64,
    #[serde(with = "Since::<23>")]
    pub behavior: ObservedBehavior,
    /// Whether the operator has set the quarantine to 0.
    #[serde(with = "Since::<27>")]
    pub(crate) has_no_quarantine: bool,
    /// Whether the operator has declared that the stored sessions contain no logins.
    #[serde(with = "Since::<27>")]
    pub has_no_logins: bool,
    #[serde(with = "Since::<27>")]
    pub(crate) last_revocation: BulkRevocation,
}

/// A revocation of all of an application's sessions that started before `rev_below`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct BulkRevocation {
    pub(crate) index: LogIndex,
    pub(crate) rev_below: LogIndex,
}

impl ApplicationStore {
    /// How long the key of an ended login stays closed.
    pub fn quarantine_ms(&self) -> u64 {
        match self.quarantine_ms {
            0 if !self.has_no_quarantine => DEFAULT_QUARANTINE_MS,
            configured => configured,
        }
    }

    /// Whether keys are still being reclassified after a change to `non_session_patterns`.
    pub fn is_migrating(&self) -> bool {
        self.migration.is_some()
    }
}

/// How an application has been seen to use its session keys. Reset when its user ID paths change.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ObservedBehavior {
    pub has_stored_session: bool,
    /// When a session with a user last ended, rounded down to the hour.
    pub login_ended_at: Option<Timestamp>,
    /// Whether an ended login came from a framework that may reuse its key.
    pub may_reuse_keys: bool,
    /// Whether a login has taken over the key of an earlier session. `None` if that is unknown.
    pub login_keeps_key: Option<bool>,
    /// Whether a logout has left its key available to a new login. `None` until the first logout.
    pub logout_keeps_key: Option<bool>,
    /// The saves dropped because they could undo a logout, since the settings for that last
    /// changed.
    pub dropped: Option<DroppedSaves>,
    /// The last observed time between a revocation and the same user's next login under the same
    /// key. Reset when the settings for dropping saves change.
    pub relogin_delay_ms: Option<u64>,
    /// When that login happened. Reset together with `relogin_delay_ms`.
    #[serde(with = "Since::<24>")]
    pub relogin_at: Option<Timestamp>,
    /// When a remember-me cookie last restored a login.
    #[serde(with = "Since::<24>")]
    pub remembered_at: Option<Timestamp>,
    /// When a new key could last have been either a regenerated session ID or a new login.
    #[serde(with = "Since::<26>")]
    pub age_uncertain_at: Option<Timestamp>,
    /// The log index at which user paths were last replaced or removed, or the guesses narrowed.
    #[serde(with = "Since::<26>")]
    pub paths_replaced_at: Option<LogIndex>,
}

/// A count of dropped saves, with details about the most recent one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DroppedSaves {
    pub count: u64,
    pub last_at: Timestamp,
    /// The time between the end of the session and the most recent dropped save.
    pub delay_ms: u64,
    pub reason: DropReason,
}

/// An in-progress reclassification of keys after the non-session patterns changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KeyMigration {
    /// Whether to revoke logins instead of converting them to non-session values.
    pub(crate) revokes_logins: bool,
}

/// The state of a session import, which may span several runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Import {
    /// The log index at which the import was opened. The import ignores logouts recorded earlier.
    pub(crate) opened_index: LogIndex,
    /// Updated at most once per hour.
    pub(crate) last_run_at: Timestamp,
    /// Whether logouts are still being recorded, so that the import can skip logged-out sessions.
    pub(crate) is_open: bool,
}

impl Record for ApplicationStore {
    const TAG: u8 = 26;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 27: exclusions, keyed by the hash of their target. Written during an import or a
// reindex, and removed afterward.

/// A record of a logout, kept to apply it to sessions that an import or reindex discovers later.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Exclusion {
    /// The hash of the logout's target. At worst, a collision excludes an extra session.
    pub(crate) hash: u64,
    /// The log index of the target's most recent logout.
    pub(crate) index: LogIndex,
    /// The logout applies to sessions created before this log index.
    pub(crate) rev_below: LogIndex,
}

impl Record for Exclusion {
    const TAG: u8 = 27;
    type Key = u64;

    fn key(&self) -> u64 {
        self.hash
    }
}

// Key space 28: reindex progress (a single row). Present only during a reindex.

/// The range of stored sessions that the leader has yet to read again to identify their users.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reindex {
    /// The log index at which the reindex started. Newer sessions don't need reindexing.
    pub index: LogIndex,
    /// The session `rev` at which the reindex resumes.
    pub next: LogIndex,
}

impl Record for Reindex {
    const TAG: u8 = 28;
    type Key = ();

    fn key(&self) {}
}
