//! API keys: the credentials of callers.

use crate::domain::basic::ids::public_id;
use crate::domain::{LogIndex, SecretHash, Timestamp};
use serde::{Deserialize, Serialize};

/// The prefix of every API key's id.
pub(crate) const API_KEY_ID_PREFIX: &str = "key_";

/// The public name of an API key: 96 random bits, independent of its secret.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ApiKeyId(pub [u8; 12]);

public_id!(
    ApiKeyId,
    API_KEY_ID_PREFIX,
    "an API key ID must be key_ followed by 16 base64url characters"
);

/// An API key in the replicated state. The state holds only the hash of the key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApiKey {
    /// The log index of the entry that created this API key. The state stores the API key under
    /// this index.
    pub index: LogIndex,
    /// Its public name.
    pub id: ApiKeyId,
    /// The name that operators gave it. Audit records show it. No two existing keys have the same
    /// name.
    pub name: String,
    /// The application that uses this API key. Sessions that it starts with the key have this name
    /// as their `client_id`.
    pub application: String,
    /// What the API key may do: one bit per scope, numbered as in the API's table of scopes.
    pub scopes: u32,
    /// The hash of the key.
    pub hash: SecretHash,
    /// The hash of the previous secret, while that secret is still accepted.
    pub previous: Option<PreviousApiKey>,
    /// When it was created.
    pub created_at: Timestamp,
    /// When the secret was last replaced; `None`: never.
    pub rotated_at: Option<Timestamp>,
    /// From when the API key is refused; `None`: it does not expire.
    pub expires_at: Option<Timestamp>,
    /// When it was last used, accurate to about a minute.
    pub last_used_at: Option<Timestamp>,
    /// The name of the API key that created it.
    pub created_by: String,
}

/// The bit in [`ApiKey::scopes`] that limits an API key to the sessions of its own application.
pub const OWN_SESSIONS: u32 = 1 << 30;

/// The bit in [`ApiKey::scopes`] of an application whose logins always get a new key for their
/// session.
pub const NEW_KEY_AT_LOGIN: u32 = 1 << 29;

/// The bit in [`ApiKey::scopes`] of an API key that was created for an added application. Such a key
/// also has [`OWN_SESSIONS`].
pub const OF_APPLICATION: u32 = 1 << 28;

/// The name of the root key in audit records. No API key may have this name.
pub const ROOT_KEY_NAME: &str = "root";

/// Whether an API key is accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ApiKeyStatus {
    /// The key is accepted.
    Good,
    /// The key expired at this moment.
    Expired(Timestamp),
    /// The key was replaced, and was accepted until this moment.
    Replaced(Timestamp),
}

impl ApiKey {
    /// Whether the API key may act only on sessions that its own application has started.
    #[must_use]
    pub fn has_own_sessions_only(&self) -> bool {
        self.scopes & OWN_SESSIONS != 0
    }

    /// Whether the API key was created for an added application. Keys that predate the application
    /// keep their permissions.
    #[must_use]
    pub fn is_of_application(&self) -> bool {
        self.scopes & OF_APPLICATION != 0
    }

    /// Whether each login of the application gets a new key for its session. Then no user returns to
    /// a key.
    #[must_use]
    pub fn gets_new_key_at_login(&self) -> bool {
        self.scopes & NEW_KEY_AT_LOGIN != 0
    }

    /// Whether the secret with this hash is accepted at `now`. The hash may be the current or the
    /// previous one of this API key.
    #[must_use]
    pub fn status(&self, hash: &SecretHash, now: Timestamp) -> ApiKeyStatus {
        if let Some(at) = self.expires_at.filter(|at| now >= *at) {
            return ApiKeyStatus::Expired(at);
        }
        match &self.previous {
            _ if *hash == self.hash => ApiKeyStatus::Good,
            Some(previous) if *hash == previous.hash && now < previous.until => ApiKeyStatus::Good,
            Some(previous) => ApiKeyStatus::Replaced(previous.until),
            None => ApiKeyStatus::Replaced(self.rotated_at.unwrap_or(self.created_at)),
        }
    }

    /// Until when the previous key is accepted; `None` if it is not accepted at `now`.
    #[must_use]
    pub fn overlap_until(&self, now: Timestamp) -> Option<Timestamp> {
        self.previous
            .as_ref()
            .map(|previous| previous.until)
            .filter(|until| now < *until)
    }
}

/// A replaced key that is accepted for a while, so that callers can change to the new one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreviousApiKey {
    /// Its hash.
    pub hash: SecretHash,
    /// Until when it is accepted.
    pub until: Timestamp,
}
