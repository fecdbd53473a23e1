//! The commands for stored sessions.

use super::lifetime::RequestedLifetime;
use super::login_field::{LoginDetails, LoginField};
use super::non_session::NonSessionWrite;
use crate::codec::Since;
use crate::domain::{
    Actor, Blob, DatabaseCopy, ImportOrigin, LogIndex, NonSessionPatterns, ProviderLink,
    SealedSecret, Session, SessionId, SessionWriter, Timestamp, TokenHash, ValueClass,
};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// The result of a [`StoreSession`] that was not rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SaveOutcome {
    /// The value was stored, and has this version. A new session starts at version 1.
    Saved(u64),
    /// The condition was not met, or the save was late.
    NotSaved,
    /// The save was dropped as late, but it may have been a real login.
    Refused,
    /// The key's login has ended, but the new value did not fit.
    EndedWithoutSaving,
}

/// The log and the peer protocol represent the outcome as one number.
impl SaveOutcome {
    const NOT_SAVED: u64 = 0;
    const REFUSED: u64 = u64::MAX - 1;
    const ENDED_WITHOUT_SAVING: u64 = u64::MAX;

    pub fn encode(self) -> u64 {
        match self {
            Self::Saved(version) => version,
            Self::NotSaved => Self::NOT_SAVED,
            Self::Refused => Self::REFUSED,
            Self::EndedWithoutSaving => Self::ENDED_WITHOUT_SAVING,
        }
    }

    pub fn decode(number: u64) -> Self {
        match number {
            Self::NOT_SAVED => Self::NotSaved,
            Self::REFUSED => Self::Refused,
            Self::ENDED_WITHOUT_SAVING => Self::EndedWithoutSaving,
            version => Self::Saved(version),
        }
    }
}

/// Writes a stored session's data, starting a session if the key has none. If the data belongs to a
/// different user, the existing session ends and a new one starts.
///
/// The outcome is a [`SaveOutcome`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoreSession {
    /// The ID to use if this write starts a session. It also identifies the write.
    pub session_id: SessionId,
    /// The hash of the key.
    pub token: TokenHash,
    /// The user ID extracted from the data.
    pub user_id: Option<String>,
    /// The application that the caller's API key belongs to.
    pub client_id: String,
    pub lifetime: RequestedLifetime,
    pub data: Blob,
    /// The encrypted session key. May be `None` when updating a session whose encrypted key is
    /// already stored.
    pub encrypted_key: Option<SealedSecret>,
    pub condition: PutCondition,
    pub writer: SessionWriter,
    /// Identifies the session that the connection last read under this key, by its start index. If
    /// the read found no session, this is the next log index at that time. If there was no read,
    /// this is 0.
    pub last_read: LogIndex,
    #[serde(with = "Since::<21>")]
    pub metadata: WriteMetadata,
}

impl StoreSession {
    pub fn login_field(&self) -> Option<&LoginField> {
        self.metadata.details.as_ref()?.field.as_ref()
    }

    pub fn actor(&self) -> Option<&Actor> {
        self.metadata.details.as_ref()?.actor.as_ref()
    }
}

/// Additional information that the proposer gathered about a write.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct WriteMetadata {
    pub database: u16,
    /// Whether the value could not be parsed for a user ID. An unreadable value is attributed to
    /// the user who last logged in under the key.
    pub is_unreadable: bool,
    /// The version of the application's field settings that was used to parse the value. `apply`
    /// returns `VersionConflict` if it is outdated.
    pub fields_version: LogIndex,
    /// The start index of the session being overwritten, if a reindex is running and the proposer
    /// has checked that the session's record matches its data. Otherwise 0.
    pub reindexed_rev: LogIndex,
    /// Whether the application uses a new key for every login. This overrides
    /// [`StoreSession::writer`].
    pub has_new_key_at_login: bool,
    /// The browser and IP address extracted from the value. They become the session's attributes if
    /// it has none.
    pub device: Option<String>,
    pub origin: Option<ImportOrigin>,
    /// The log index after which an imported value was read from its source. Only later revocations
    /// can block the import.
    pub read_after: LogIndex,
    /// The identity provider login, if the value contains an ID token.
    pub link: Option<Box<ProviderLink>>,
    /// A keyed hash of the value, used to recognize a stale copy of an anonymous session. Set only
    /// if the application's users are unknown.
    #[serde(with = "Since::<23>")]
    pub value_digest: Option<u64>,
    /// Whether the application restored the login from a remember-me cookie.
    #[serde(with = "Since::<23>")]
    pub is_remembered: bool,
    /// Whether the key locks a login. A logout needs that lock, so no capacity limit applies.
    #[serde(with = "Since::<25>")]
    pub is_login_lock: bool,
    /// The start index of the login that this value continues under a new key, if any.
    #[serde(with = "Since::<25>")]
    pub continues: Option<LogIndex>,
    /// Whether the proposer could not be sure that `continues` is right.
    #[serde(with = "Since::<26>")]
    pub is_age_uncertain: bool,
    /// Whether the user ID is a guess.
    #[serde(with = "Since::<27>")]
    pub is_provisional: bool,
    /// Whether the user counts only together with a field such as `loggedIn`.
    #[serde(with = "Since::<27>")]
    pub has_login_flag: bool,
    #[serde(with = "Since::<27>")]
    pub moved_from: Option<MovedLogin>,
    #[serde(with = "Since::<27>")]
    pub copy: Option<DatabaseCopy>,
    /// The tags extracted from the value. `None` leaves the session's tags unchanged.
    #[serde(with = "Since::<27>")]
    pub tags: Option<Vec<String>>,
    /// Whether the framework follows each read with at most one save.
    #[serde(with = "Since::<28>")]
    pub saves_once_per_read: bool,
    #[serde(with = "Since::<28>")]
    pub class: ValueClass,
    #[serde(with = "Since::<28>")]
    pub details: Option<Box<LoginDetails>>,
}

impl WriteMetadata {
    /// Returns [`Self::moved_from`] unless it is only a guess.
    pub fn likely_move(&self) -> Option<MovedLogin> {
        self.moved_from.filter(|moved| !moved.is_guess)
    }
}

/// What a request had read before it saved a login under a new key.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct MovedLogin {
    /// The start index of the login that it read, or 0 if it only found the new key empty.
    pub rev: LogIndex,
    /// The save is late if the login was revoked at this index or later.
    pub since: LogIndex,
    /// Only entries of level 27 set this and the remaining fields.
    pub is_same_login: bool,
    pub is_guess: bool,
    pub closed_at: LogIndex,
}

/// A key that a PHP request has saved or deleted, which may be the first step of regenerating its
/// session ID.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClosedKey {
    pub application: String,
    pub user_id: Option<String>,
    /// The session's start index. If the request found no session, this is the next log index at
    /// that time.
    pub rev: LogIndex,
    pub is_deleted: bool,
    #[serde(with = "Since::<27>")]
    pub kind: CloseKind,
}

tagged! {
    /// What is known about the request that closed a key. Only entries of level 27 have a kind other
    /// than `Ordinary` and `Late`.
    #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
    pub enum CloseKind {
        #[default]
        1 => Ordinary,
        /// It brought the login from another key.
        2 => Moved,
        /// The login had ended since the request read it. Without a user, a revocation had begun since
        /// the request found the key empty.
        3 => Late,
        /// It removed the user, or it found the login ended and deleted its session, as a login page does.
        4 => Ended,
        /// It found the key empty this many microseconds earlier, and never saved it.
        5 => Unused(u64),
    }
}

impl ClosedKey {
    pub fn new(session: &Session, is_deleted: bool) -> Self {
        Self {
            application: session.client_id.clone(),
            user_id: session.user_id.clone(),
            rev: session.rev,
            is_deleted,
            kind: CloseKind::Ordinary,
        }
    }

    /// Returns `None` unless PHP may have stored the session. An empty value has no format, so it
    /// could be PHP's.
    pub fn for_session(session: &Session, value: &[u8], is_deleted: bool) -> Option<Self> {
        let is_php = session.stored_key?.writer == SessionWriter::ReadsBeforeWrite;
        (is_php || value.is_empty()).then(|| Self::new(session, is_deleted))
    }
}

tagged! {
    /// The precondition for writing a stored session.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum PutCondition {
        /// Write unless the request read the session before it ended, which would undo a logout.
        1 => Always,
        /// Only if the key has no session.
        2 => IfAbsent,
        /// Only if the key has a session.
        3 => IfPresent,
        /// Write imported data, unless a session under this key has ended or an application has
        /// written to the key.
        4 => Import,
        /// Write unconditionally. Used when a session moves here from another key, which cannot
        /// undo a logout.
        5 => Moved since 21,
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EndStoredSession {
    /// The hash of the key.
    pub token: TokenHash,
    pub condition: RemoveCondition,
    /// The application that the caller's API key belongs to.
    pub client_id: String,
    /// The name of the caller's API key.
    pub revoked_by: String,
}

tagged! {
    /// The precondition for ending a stored session.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum RemoveCondition {
        1 => Always,
        /// Only if the data has this version.
        2 => Version(u64),
        /// Only if the data was imported and has not been modified since.
        3 => Imported,
    }
}

/// Resets a stored session's TTL, measured from the entry's timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RenewStoredSession {
    /// The start index of the session.
    pub rev: LogIndex,
    /// `None` selects the policy's default lifetime.
    pub ttl_ms: Option<u64>,
}

/// Records that an application read a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApplicationRead {
    /// The hash of the key.
    pub token: TokenHash,
    /// The application that the caller's API key belongs to.
    pub client_id: String,
}

/// An optimistic transaction. If any key in the read set has changed, `apply` rejects all of the
/// writes with `VersionConflict`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Transaction {
    /// The hash and version of each key that was read. The version is `None` if the key was empty.
    pub read_set: Vec<(TokenHash, Option<StoredVersion>)>,
    /// The writes, in order. Only the last one can start a session.
    pub writes: Vec<StoredWrite>,
    /// The keys in the read set whose value may have changed, because only the replies depend on it.
    /// If this is set, a save that hits a limit doesn't stop the writes to other keys, and the
    /// outcome can be `Rebased`.
    #[serde(with = "Since::<28>")]
    pub rebasable: Option<Vec<TokenHash>>,
}

/// A key's content just before a transaction that read an older version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangedValue {
    /// The key's hash in the read set.
    pub token: TokenHash,
    pub value: Blob,
    pub expires_at: Option<Timestamp>,
    /// The TTL that the application requested for a session.
    pub ttl_ms: Option<u64>,
}

/// The version of a stored session, which changes on every write to its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredVersion {
    /// The start index of the session.
    pub rev: LogIndex,
    /// 0 if the session has no data.
    pub data_version: u64,
    pub expires_at: Timestamp,
}

impl StoredVersion {
    pub fn new(session: &Session, data_version: u64) -> Self {
        Self {
            rev: session.rev,
            data_version,
            expires_at: session.expires_at,
        }
    }
}

tagged! {
    #[derive(Clone, PartialEq, Eq, Debug)]
    #[expect(clippy::large_enum_variant, reason = "most of a transaction's writes are saves")]
    pub enum StoredWrite {
        1 => Store(StoreSession),
        2 => End(EndStoredSession),
        3 => Renew(RenewStoredSession),
        4 => NonSession(NonSessionWrite) since 22,
    }
}

impl StoredWrite {
    /// Returns the hash of the key, if the write saves a session or changes a non-session key.
    pub fn saved_key(&self) -> Option<TokenHash> {
        match self {
            Self::Store(put) => Some(put.token),
            Self::NonSession(write) => Some(write.token),
            Self::End(_) | Self::Renew(_) => None,
        }
    }
}

/// Updates the paths used to extract fields from an application's session data. `None` leaves a
/// list unchanged. The leader then reindexes the stored sessions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetFields {
    pub application: String,
    /// The paths to the user ID.
    pub user: Option<Vec<String>>,
    /// The paths to the `User-Agent`.
    pub browser: Option<Vec<String>>,
    /// The paths to the IP address.
    pub address: Option<Vec<String>>,
    #[serde(with = "Since::<22>")]
    pub keys: SetKeyRules,
}

/// Updates an application's key settings. `None` leaves a setting unchanged.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct SetKeyRules {
    /// The non-session key patterns. When they change, the leader converts the existing keys.
    pub non_session: Option<NonSessionPatterns>,
    /// Whether to revoke authenticated sessions that match the new patterns instead of converting
    /// them.
    pub revoke_logins: bool,
    /// The maximum total size of the application's non-session values.
    pub plain_quota_bytes: Option<u64>,
    pub new_key_at_login: Option<bool>,
    /// How long the key of an ended session is quarantined. 0 turns the quarantine off.
    #[serde(with = "Since::<23>")]
    pub quarantine_ms: Option<u64>,
    /// Whether to remove `new_key_at_login`, so that the option of the API key applies again.
    #[serde(with = "Since::<26>")]
    pub resets_new_key_at_login: bool,
    /// Whether the application's stored sessions contain no logins.
    #[serde(with = "Since::<27>")]
    pub has_no_logins: Option<bool>,
    /// See [`crate::domain::SessionFields::tag`].
    #[serde(with = "Since::<27>")]
    pub tag_fields: Option<Vec<String>>,
    /// Whether to remove `quarantine_ms`, so that only revoked keys are quarantined.
    #[serde(with = "Since::<28>")]
    pub resets_quarantine: bool,
}

/// A command that updates a batch of stored sessions after the leader has reread their data to
/// extract users and devices again (a reindex).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reread {
    /// The index of the entry that started the reindex. `apply` ignores results from an earlier
    /// reindex.
    pub reindex: LogIndex,
    /// The sessions whose records no longer match their data, oldest first.
    pub sessions: Vec<ReindexedSession>,
    /// The session start index at which the reindex resumes. `None` leaves its progress unchanged.
    pub next: Option<LogIndex>,
}

/// The reindex result for one session. `apply` skips it if the session has changed since it was
/// read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReindexedSession {
    /// The session's start index.
    pub rev: LogIndex,
    /// The record version and the data version.
    pub versions: (u64, u64),
    pub user_id: Option<String>,
    /// Whether the user could not be determined from the data.
    pub is_unreadable: bool,
    /// The attributes, as canonical JSON.
    pub attributes: String,
    /// The identity provider login, if the session is not linked to it yet.
    pub link: Option<ProviderLink>,
    /// Whether the user ID is a guess.
    #[serde(with = "Since::<27>")]
    pub is_provisional: bool,
    /// Whether the value is a permanent record, which becomes a non-session key.
    #[serde(with = "Since::<27>")]
    pub is_record: bool,
    #[serde(with = "Since::<27>")]
    pub copy: Option<DatabaseCopy>,
    /// The tags extracted from the value. `None` leaves the session's tags unchanged.
    #[serde(with = "Since::<27>")]
    pub tags: Option<Vec<String>>,
    #[serde(with = "Since::<28>")]
    pub class: ValueClass,
    #[serde(with = "Since::<28>")]
    pub details: Option<Box<LoginDetails>>,
}

/// Starts recording an application's logouts, so that an import cannot restore a revoked session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OpenImport {
    pub application: String,
    /// Whether to ignore the logouts recorded for an earlier import.
    pub restart: bool,
}

/// Records logouts so that they also apply to an ongoing import, and to sessions whose user is not
/// known yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Exclude {
    /// The applications that the logouts apply to.
    pub applications: Vec<String>,
    pub subjects: Vec<ExclusionTarget>,
    /// Limits the logouts to sessions that started before this time. Imported sessions always match
    /// because their start time is unknown.
    pub before: Option<Timestamp>,
}

tagged! {
    /// The sessions that a logout covers.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum ExclusionTarget {
        1 => User(String),
        /// The stored session whose key has this hash.
        2 => Key(TokenHash),
        3 => All,
    }
}
