//! Stored sessions, which an application keeps under its own keys as web frameworks do in Redis.
//! These types determine who may write to a key after its session has ended.

use super::{LogIndex, Timestamp};
use crate::codec::Since;
use crate::tagged;
use serde::{Deserialize, Serialize};

pub const SESSION_KEY_MAX_BYTES: usize = 1_024;
/// How long the key of a revoked login stays closed by default. It outlasts a typical in-flight
/// request, but ends before a person can log in again.
pub const DEFAULT_QUARANTINE_MS: u64 = 2_000;

/// The state used to detect late saves. A save is late if its request read the session before the
/// session ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredSessionKey {
    pub writer: SessionWriter,
    /// Whether a request has read the key since the session ended.
    pub was_read: bool,
    /// When a late save was last rejected, accurate to ten minutes.
    pub rejected_at: Option<Timestamp>,
    #[serde(with = "Since::<21>")]
    pub metadata: KeyMetadata,
}

/// Information about a stored session, gathered from the writes to its key.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct KeyMetadata {
    /// The Redis database that the key belongs to.
    pub database: u16,
    /// Whether the user could not be determined from the value.
    pub is_unreadable: bool,
    /// Whether the application requested a longer lifetime than the policy allows.
    pub is_capped: bool,
    pub was_imported: bool,
    /// Whether the application deleted the session while it was anonymous.
    pub was_deleted: bool,
    /// The number of late saves dropped since the session ended.
    pub dropped_writes: u32,
    /// Whether the application specified no lifetime, so that the policy's default applies.
    #[serde(with = "Since::<22>")]
    pub has_no_lifetime: bool,
    /// Whether the session reuses the key of a revoked session of the same user.
    #[serde(with = "Since::<22>")]
    pub reuses_revoked_key: bool,
    /// Whether the application was observed to switch to a new session key at login.
    #[serde(with = "Since::<22>")]
    pub has_new_key: bool,
    /// Whether a renewal shortened the session's lifetime. If so, the expiry must be recorded so
    /// that restoring a backup doesn't bring the session back.
    #[serde(with = "Since::<22>")]
    pub is_shortened: bool,
    /// Whether the key was read after its quarantine period ended, which allows new logins under
    /// it.
    #[serde(with = "Since::<23>")]
    pub was_reopened: bool,
    /// Why the most recent late save was dropped.
    #[serde(with = "Since::<23>")]
    pub drop_reason: Option<DropReason>,
    /// A keyed hash of the last saved value, used to recognize a stale copy. Set only for anonymous
    /// sessions in applications whose users are unknown.
    #[serde(with = "Since::<23>")]
    pub value_digest: Option<u64>,
    /// Whether the application restored this login from a remember-me cookie.
    #[serde(with = "Since::<23>")]
    pub is_remembered: bool,
    /// Whether the key locks a login. A logout needs that lock, so it is never evicted.
    #[serde(with = "Since::<25>")]
    pub is_login_lock: bool,
    /// The start index of the login's first session, if the application has copied the login from
    /// key to key.
    #[serde(with = "Since::<27>")]
    pub first_rev: Option<LogIndex>,
    /// The index of the last revocation that covered the login after it had already ended, or 0.
    /// The application may have deleted the key only to move the login to a new one.
    #[serde(with = "Since::<27>")]
    pub revoked_again_at: LogIndex,
    #[serde(with = "Since::<27>")]
    pub copy: Option<DatabaseCopy>,
    /// Set if the framework follows each read with one save. Counts the reads since the logout that
    /// no save has followed yet.
    #[serde(with = "Since::<28>")]
    pub unsaved_reads: Option<u16>,
    #[serde(with = "Since::<28>")]
    pub class: ValueClass,
    #[serde(with = "Since::<28>")]
    pub login: Option<KeyLogin>,
    /// Whether a login with a database copy was the first value of its key. Django first saves an empty
    /// session when it logs a visitor in, but not when it copies a login to a new key.
    #[serde(with = "Since::<28>")]
    pub may_be_copied: bool,
}

/// A hash of a login field's `login_id`, its application, and the person who has logged in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct LoginId(pub [u8; 16]);

/// Connects a key that has a login field to the other keys of its login.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyLogin {
    /// The key of the login's own record.
    pub key: LogIndex,
    /// When the login's first session started.
    pub started_at: Timestamp,
    /// A hash of the field that this key holds.
    pub digest: u64,
    /// When the login first carried that field's user, tags, and claims.
    pub field_since: LogIndex,
}

/// What parsing revealed about a value, apart from its user.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ValueClass {
    pub kind: ValueKind,
    /// Whether a tag field has content that did not become a tag.
    pub has_missing_tags: bool,
    /// Whether the framework moves a login with `RENAME`, so that a deletion is never part of a move.
    pub renames_keys: bool,
}

tagged! {
    #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
    pub enum ValueKind {
        /// It has a user, or is in a session format. Below level 28, every value has this kind.
        #[default]
        1 => Session,
        /// A session whose user is guessed from a username.
        2 => GuessedName,
        /// Its format is not a session's, but it could be a login.
        3 => Unrecognized,
        /// It can't be a login.
        4 => Data,
    }
}

impl ValueKind {
    /// Whether the policy limits the lifetime of such a value.
    pub fn is_session(self) -> bool {
        matches!(self, Self::Session | Self::GuessedName)
    }
}

/// A copy of a login in the application's own database, which it reads if the key is missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DatabaseCopy {
    pub expires_at: Timestamp,
    /// An empty session in the application's format. Once the login has ended, reads return this.
    pub empty_value: [u8; 3],
}

/// The paths to the user and device fields in an application's session data. In each list, the
/// first path that has a value is used.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct SessionFields {
    /// The user ID. If the list is empty, the node's setting applies.
    pub user: Vec<String>,
    /// The `User-Agent` of the browser.
    pub browser: Vec<String>,
    pub address: Vec<String>,
    /// Entries of the form `NAME=PATH`, each of which gives a login the tag `NAME:VALUE`.
    #[serde(with = "Since::<27>")]
    pub tag: Vec<String>,
}

/// Returns whether any of the paths has a condition, as in `currentUser if loginOk`.
pub fn has_condition(paths: &[String]) -> bool {
    paths.iter().any(|path| path.contains(" if "))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ImportOrigin {
    /// A hash of the source store's name.
    pub source: u64,
    /// When the value expires in the source store, if ever.
    pub expires_at: Option<Timestamp>,
}

tagged! {
    /// Describes how an application's framework uses session keys.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum SessionWriter {
        /// A connection serves one request at a time, and reads the key before it writes.
        1 => ReadsBeforeWrite,
        /// The framework generates a new key at login unless the current key has a session.
        2 => NewKeyIfEmpty,
        3 => Unknown,
        4 => NewKeyAtLogin,
    }
}

impl SessionWriter {
    /// Returns whether the framework may save a new login to the key of an ended session.
    pub fn may_reuse_keys(self) -> bool {
        matches!(self, Self::ReadsBeforeWrite | Self::Unknown)
    }
}

tagged! {
    /// Why a save was classified as late.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum DropReason {
        /// The connection last read the session before it ended.
        1 => StaleRead,
        /// The save used an ended session's key, but the framework would have generated a new key
        /// for a new login.
        2 => OldKey,
        /// No read of the key was recorded for this writer after the session ended.
        3 => NotRead,
        /// The key's quarantine period is still running, or the key has not been read since the
        /// period ended.
        4 => Quarantine,
        /// The request saved the ended login under a new key.
        5 => NewKey since 27,
    }
}

impl DropReason {
    /// Whether a real login could have looked the same.
    pub fn is_uncertain(self) -> bool {
        !matches!(self, Self::StaleRead | Self::OldKey)
    }

    /// Returns the reason's name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::StaleRead => "stale_read",
            Self::OldKey => "old_key",
            Self::NotRead => "not_read",
            Self::Quarantine => "quarantine",
            Self::NewKey => "new_key",
        }
    }
}
