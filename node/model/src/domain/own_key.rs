//! Stored sessions, which an application keeps under its own keys as web frameworks do in Redis.
//! These types determine who may write to a key after its session has ended.

use super::Timestamp;
use crate::codec::Since;
use crate::tagged;
use serde::{Deserialize, Serialize};

/// The longest key of an application, bytes.
pub const SESSION_KEY_MAX_BYTES: usize = 1_024;
/// The quarantine that Curfew suggests. It is longer than an ordinary request, and shorter than the
/// time that a person needs to log in again.
pub const SUGGESTED_QUARANTINE_MS: u64 = 2_000;

/// What decides about late writes under the key of a session that has ended. A write is late if its
/// request read the session before the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredSessionKey {
    /// How the application treats its keys.
    pub writer: SessionWriter,
    /// Whether a request has read the key since the session ended.
    pub was_read: bool,
    /// When a late write under the key was last refused, accurate to ten minutes.
    pub refused_at: Option<Timestamp>,
    /// What else is known of the session.
    #[serde(with = "Since::<21>")]
    pub notes: KeyNotes,
}

/// What the writes under a key have shown about its session.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct KeyNotes {
    /// The number of the Redis database in which the value was last written. It is only a label.
    pub database: u16,
    /// Whether the node could not tell the user of the value.
    pub is_unreadable: bool,
    /// Whether the application has asked for a longer lifetime than the policy allows.
    pub is_cut: bool,
    /// Whether an import has started it.
    pub was_imported: bool,
    /// Whether the application has deleted the session while it had no user.
    pub was_deleted: bool,
    /// How many late writes were dropped after the session had ended.
    pub dropped_writes: u32,
    /// Whether the application has named no lifetime, so that the policy ends the session.
    #[serde(with = "Since::<22>")]
    pub has_no_lifetime: bool,
    /// Whether it started under the key of a revoked login of its user.
    #[serde(with = "Since::<22>")]
    pub has_returned: bool,
    /// Whether Curfew observed the login, and the login used a different key from the browser's
    /// previous one.
    #[serde(with = "Since::<22>")]
    pub has_new_key: bool,
    /// Whether a renewal has made it expire earlier, and the cluster has not noted that for a restore.
    #[serde(with = "Since::<22>")]
    pub is_shortened: bool,
    /// Whether the key has been read since this ended session's quarantine passed.
    #[serde(with = "Since::<23>")]
    pub was_reopened: bool,
    /// Why the most recent late save was dropped.
    #[serde(with = "Since::<23>")]
    pub drop_reason: Option<DropReason>,
    /// A keyed digest of the last value, if the session is anonymous and has a quarantine.
    #[serde(with = "Since::<23>")]
    pub value_digest: Option<u64>,
    /// Whether the application restored this login from a remember-me cookie.
    #[serde(with = "Since::<23>")]
    pub is_remembered: bool,
}

/// Where the values of an application have the user and the device. Each is a list of paths, of which
/// the first with a value counts.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct SessionFields {
    /// The id of the user. If empty, the setting of the node counts.
    pub user: Vec<String>,
    /// The `User-Agent` of the browser.
    pub browser: Vec<String>,
    /// The IP address.
    pub address: Vec<String>,
}

/// Whether any of these paths has a condition, as in `currentUser if loginOk`.
#[must_use]
pub fn has_condition(paths: &[String]) -> bool {
    paths.iter().any(|path| path.contains(" if "))
}

/// Where an imported value comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ImportOrigin {
    /// A hash of the name of the old store.
    pub source: u64,
    /// When the value expires there; `None`: never.
    pub expires_at: Option<Timestamp>,
}

tagged! {
    /// How an application treats its keys.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum SessionWriter {
        /// A connection serves one request at a time, and reads the key before it writes.
        1 => ReadsOnItsConnection(()),
        /// If the key has no session, a login gets a new key.
        2 => NewKeyIfEmpty(()),
        /// Nothing is known.
        3 => Unknown(()),
        /// Every login gets a new key.
        4 => NewKeyAtLogin(()),
    }
}

impl SessionWriter {
    /// Whether the framework may save a login under the key of an ended session.
    #[must_use]
    pub fn may_reuse_keys(self) -> bool {
        matches!(self, Self::ReadsOnItsConnection(()) | Self::Unknown(()))
    }
}

tagged! {
    /// Why a save was classified as late.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum DropReason {
        /// The connection last read the session before it ended.
        1 => StaleRead(()),
        /// A real login would have used a new key.
        2 => OldKey(()),
        /// The writer was not seen to read the key after the session ended.
        3 => NotRead(()),
        /// The key has not been read since its quarantine passed.
        4 => Quarantine(()),
    }
}

impl DropReason {
    /// The reason's name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::StaleRead(()) => "stale_read",
            Self::OldKey(()) => "old_key",
            Self::NotRead(()) => "not_read",
            Self::Quarantine(()) => "quarantine",
        }
    }
}
