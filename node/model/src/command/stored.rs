//! The commands for stored sessions.

use super::lifetime::AskedLifetime;
use super::plain::PlainWrite;
use crate::codec::Since;
use crate::domain::{
    Blob, ImportOrigin, Link, LogIndex, PlainKeys, SealedSecret, Session, SessionId, SessionWriter,
    Timestamp, TokenHash,
};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// Stores the data of a session under a key of the application, and starts the session if the key
/// has none. If the user in the data has changed, one session ends and another starts.
///
/// The outcome is the version of the data; 0 if nothing was stored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoreSession {
    /// The id of the session that this write may start. It also identifies the write.
    pub session_id: SessionId,
    /// The hash of the key.
    pub token: TokenHash,
    /// The user that the node has found in the data.
    pub user_id: Option<String>,
    /// The application name of the API key.
    pub client_id: String,
    /// The lifetime that the application asks for.
    pub lifetime: AskedLifetime,
    /// The data.
    pub data: Blob,
    /// The key, encrypted. It may be absent if the session under the key already has it.
    pub name: Option<SealedSecret>,
    /// When to store the data.
    pub condition: PutCondition,
    /// How the application treats its keys.
    pub writer: SessionWriter,
    /// What the connection of the writer last read under the key: the start index of the session, or
    /// the index after the last applied entry if there was none. 0: nothing.
    pub read: LogIndex,
    /// What else the node knows about the write.
    #[serde(with = "Since::<21>")]
    pub facts: WriteFacts,
}

/// What a node knows about a write, in addition to its user.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct WriteFacts {
    /// The number of the Redis database that the connection has selected.
    pub database: u16,
    /// Whether the node could not tell the user. The value then counts as the key's last user.
    pub is_unreadable: bool,
    /// The version of the application's fields by which the node has read the value. `apply` refuses
    /// any but the current one, with `VersionConflict`.
    pub fields_version: LogIndex,
    /// During a reindex, the start index of the session at the key, if the node has reindexed it.
    pub reread: LogIndex,
    /// Whether each login of the application gets a new key, although `writer` says otherwise.
    pub has_new_key_at_login: bool,
    /// The browser and the address in the value, as attributes for a session that has none.
    pub device: Option<String>,
    /// Where the value comes from, if it is imported.
    pub origin: Option<ImportOrigin>,
    /// For an import, revocations up to this index do not count.
    pub read_after: LogIndex,
    /// The login at a provider, if the value has its ID token.
    pub link: Option<Box<Link>>,
    /// A keyed digest of the value, if it has no user and the application has a quarantine.
    #[serde(with = "Since::<23>")]
    pub value_digest: Option<u64>,
    /// Whether the application restored the login from a remember-me cookie.
    #[serde(with = "Since::<23>")]
    pub is_remembered: bool,
}

tagged! {
    /// When to store data under a key.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum PutCondition {
        /// Always, unless the write is late.
        1 => Always(()),
        /// Only if the key has no session.
        2 => IfAbsent(()),
        /// Only if the key has a session.
        3 => IfPresent(()),
        /// The data comes from an import. Store it only if no session has ended under the key, and no
        /// application has written there.
        4 => Import(()),
        /// Always: the session comes from another key, so the write cannot be late.
        5 => Moved(()) since 21,
    }
}

/// Ends the session under a key of the application.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EndStoredSession {
    /// The hash of the key.
    pub token: TokenHash,
    /// When to end it.
    pub condition: RemoveCondition,
    /// The application name of the API key.
    pub client_id: String,
    /// The name of the API key.
    pub by: String,
}

tagged! {
    /// When to end the session under a key.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum RemoveCondition {
        /// Always.
        1 => Always(()),
        /// Only if the data has this version.
        2 => Version(u64),
        /// Only if the data comes from an import, and no application has changed it.
        3 => Imported(()),
    }
}

/// Gives a session under a key of the application a new lifetime, from the entry's time on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RenewStoredSession {
    /// The start index of the session.
    pub rev: LogIndex,
    /// The lifetime in milliseconds. `None`: the policy decides.
    pub ttl_ms: Option<u64>,
}

/// An application has read a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApplicationRead {
    /// The hash of the key.
    pub token: TokenHash,
    /// The application name of the API key.
    pub client_id: String,
}

/// Writes that depend on what the writer has read. `apply` refuses them all with
/// `VersionConflict` if one of the keys has another version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Transaction {
    /// The hashes of the keys that were read, with their versions. `None`: the key was empty.
    pub read: Vec<(TokenHash, Option<StoredVersion>)>,
    /// The writes, in order. Only the last one can start a session.
    pub writes: Vec<StoredWrite>,
}

/// Differs after each write under a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredVersion {
    /// The start index of the session.
    pub rev: LogIndex,
    /// The version of its data; 0 if it has none.
    pub data: u64,
    /// Its absolute expiry.
    pub expires_at: Timestamp,
}

impl StoredVersion {
    /// The version of a session whose data has the version `data`.
    #[must_use]
    pub fn new(session: &Session, data: u64) -> Self {
        Self {
            rev: session.rev,
            data,
            expires_at: session.expires_at,
        }
    }
}

tagged! {
    /// One write of a [`Transaction`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum StoredWrite {
        /// Stores a value.
        1 => Store(StoreSession),
        /// Ends a session.
        2 => End(EndStoredSession),
        /// Gives a session a new lifetime.
        3 => Renew(RenewStoredSession),
        /// Changes a plain value.
        4 => Plain(PlainWrite) since 22,
    }
}

/// Replaces lists of an application's fields; `None` keeps one. The leader then reads the stored
/// sessions again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetFields {
    /// The `client_id` of its sessions.
    pub application: String,
    /// Where its values have the user.
    pub user: Option<Vec<String>>,
    /// Where they have the browser.
    pub browser: Option<Vec<String>>,
    /// Where they have the address.
    pub address: Option<Vec<String>>,
    /// How Curfew treats its keys.
    #[serde(with = "Since::<22>")]
    pub keys: SetKeyRules,
}

/// Changes how Curfew treats the keys of an application; `None` keeps a setting.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct SetKeyRules {
    /// The non-session keys. When they change, the leader converts the existing keys.
    pub plain: Option<PlainKeys>,
    /// Whether the sessions with a user that would become plain values end instead.
    pub ends_logins: bool,
    /// How many bytes its plain values may have.
    pub plain_quota_bytes: Option<u64>,
    /// Whether each login gets a new key.
    pub new_key_at_login: Option<bool>,
    /// How long the key of an ended session is quarantined. 0 turns the quarantine off.
    #[serde(with = "Since::<23>")]
    pub quarantine_ms: Option<u64>,
}

/// What a node has found in values that it has read again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reread {
    /// The index of the entry that started the reindex. `apply` ignores results from an earlier
    /// reindex.
    pub reindex: LogIndex,
    /// The sessions that differ from their values, oldest first.
    pub sessions: Vec<RereadSession>,
    /// The start index up to which all other sessions were read too, if they were.
    pub next: Option<LogIndex>,
}

/// One session of a [`Reread`]. `apply` leaves it alone if it has changed since it was read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RereadSession {
    /// Its start index.
    pub rev: LogIndex,
    /// The versions of its record and of its data.
    pub versions: (u64, u64),
    /// Its user.
    pub user_id: Option<String>,
    /// Whether the node could not tell the user.
    pub is_unreadable: bool,
    /// Its attributes, as canonical JSON.
    pub attributes: String,
    /// The login at a provider, if the session lacks that link.
    pub link: Option<Link>,
}

/// Has the cluster remember the logouts of an application, so that no import brings a login back.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OpenImport {
    /// The `client_id` of its sessions.
    pub application: String,
    /// Whether the logouts since an earlier import do not count.
    pub anew: bool,
}

/// Records logouts for an import that is open, and for sessions whose user is not known yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Exclude {
    /// The applications in which they count.
    pub applications: Vec<String>,
    /// What was logged out.
    pub subjects: Vec<Excluded>,
    /// Only sessions that started before this moment. An imported one has no known start, so it counts.
    pub before: Option<Timestamp>,
}

tagged! {
    /// What a logout covers.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Excluded {
        /// The sessions of a user.
        1 => User(String),
        /// The session under the key with this hash.
        2 => Key(TokenHash),
        /// All sessions.
        3 => All(()),
    }
}
