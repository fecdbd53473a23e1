//! API keys, which authenticate callers.

use crate::codec::Since;
use crate::domain::basic::ids::public_id;
use crate::domain::{LogIndex, SecretHash, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(crate) const API_KEY_ID_PREFIX: &str = "key_";

/// The public identifier of an API key: 96 random bits, unrelated to its secret.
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
    /// The key's row number. It is the log index of the entry that created the key, or a little
    /// higher if an entry created several keys.
    pub index: LogIndex,
    pub id: ApiKeyId,
    /// A unique, operator-chosen name, which appears in audit records.
    pub name: String,
    /// The application that uses this key. It becomes the `client_id` of the sessions that the key
    /// starts.
    pub application: String,
    /// The key's permissions, with one bit per scope in the API's scope table.
    pub scopes: u32,
    pub hash: SecretHash,
    /// The hash of the previous secret, while that secret is still accepted.
    pub previous: Option<PreviousApiKey>,
    pub created_at: Timestamp,
    pub rotated_at: Option<Timestamp>,
    pub expires_at: Option<Timestamp>,
    /// When the key was last used, accurate to about a minute.
    pub last_used_at: Option<Timestamp>,
    /// The name of the API key that created this one.
    pub created_by: String,
    /// The secrets before `previous` that a declaration has kept valid, newest first.
    #[serde(with = "Since::<26>")]
    pub earlier: Vec<PreviousApiKey>,
    /// Set by a restore that can't know whether the key was revoked after the backup.
    #[serde(with = "Since::<27>")]
    pub is_suspended: bool,
    /// Set while the file that created the key no longer declares it.
    #[serde(with = "Since::<27>")]
    pub is_disabled: bool,
}

/// The most replaced secrets that an API key or a webhook keeps valid at the same time.
pub const PREVIOUS_SECRETS_MAX: usize = 64;

/// The bits in [`ApiKey::scopes`] that take access away instead of granting it.
const RESTRICTIONS: u32 = OWN_SESSIONS | OWN_AUDIENCES | APPLICATION_SCOPED | DISABLED_SECRET;

/// The bit in [`PreviousApiKey::scopes`] that marks a secret that stayed disabled when its key was
/// restored. Until its overlap ends, a file can still make it current again.
const DISABLED_SECRET: u32 = 1 << 25;

/// The bit in [`ApiKey::scopes`] that limits an API key to the sessions of its own application.
pub const OWN_SESSIONS: u32 = 1 << 30;

/// The bit in [`ApiKey::scopes`] that indicates that the application uses a new session key for
/// every login.
pub const NEW_KEY_AT_LOGIN: u32 = 1 << 29;

/// The bit in [`ApiKey::scopes`] that marks a key created for a registered application. It implies
/// [`OWN_SESSIONS`].
pub const APPLICATION_SCOPED: u32 = 1 << 28;

/// The bit in [`ApiKey::scopes`] that keeps a key with [`OWN_SESSIONS`] from requesting the audience of
/// a registered application. Keys that were created before version 0.7.0 don't have it.
pub const OWN_AUDIENCES: u32 = 1 << 27;

/// The bit in [`ApiKey::scopes`] that marks a key whose creator asked for all applications. Such a key
/// is an operator's, even if it also creates sessions.
pub const ALL_APPLICATIONS: u32 = 1 << 26;

/// The name of the root key in audit records. No API key may have this name.
pub const ROOT_KEY_NAME: &str = "root";

/// The result of validating an API key's secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ApiKeyStatus {
    Valid,
    /// The key expired at this time.
    Expired(Timestamp),
    /// The secret was rotated and stopped being valid at this time.
    Replaced(Timestamp),
    /// The secret will be valid once an operator resumes the key.
    Suspended,
    /// The secret will be valid once the key is declared again.
    Disabled,
}

impl ApiKey {
    pub fn is_limited_to_own_sessions(&self) -> bool {
        self.scopes & OWN_SESSIONS != 0
    }

    /// Returns whether the key is restricted to a registered application. Keys created before their
    /// application was registered are not restricted.
    pub fn is_application_scoped(&self) -> bool {
        self.scopes & APPLICATION_SCOPED != 0
    }

    /// Returns whether the application uses a new session key for every login, so that keys are
    /// never reused.
    pub fn uses_new_key_at_login(&self) -> bool {
        self.scopes & NEW_KEY_AT_LOGIN != 0
    }

    /// Returns whether the key has the `revocations:read` scope.
    pub fn can_read_revocations(&self) -> bool {
        self.scopes & (1 << 3) != 0
    }

    /// Returns whether `scopes` allows anything that this key's scopes don't.
    pub fn is_widened_by(&self, scopes: u32) -> bool {
        limit_scopes(scopes, self.scopes) != scopes
    }

    /// Returns whether this later version of `old` has neither replaced nor disabled its secret.
    pub fn still_accepts(&self, old: &Self) -> bool {
        self.hash == old.hash && (old.is_disabled || !self.is_disabled)
    }

    /// Returns the replaced secrets, newest first. Some of them may have expired.
    pub fn previous_secrets(&self) -> impl Iterator<Item = &PreviousApiKey> {
        self.previous.iter().chain(&self.earlier)
    }

    pub fn set_previous_secrets(&mut self, secrets: impl IntoIterator<Item = PreviousApiKey>) {
        let mut secrets = secrets.into_iter().take(PREVIOUS_SECRETS_MAX);
        self.previous = secrets.next();
        self.earlier = secrets.collect();
    }

    /// Makes only the current secret valid again, because nobody has declared the replaced ones.
    pub fn enable(&mut self) {
        self.is_disabled = false;
        for secret in self.previous.iter_mut().chain(&mut self.earlier) {
            secret.scopes = Some(secret.scopes.unwrap_or(self.scopes) | DISABLED_SECRET);
        }
    }

    /// Returns the hashes of the current secret and of the replaced ones.
    pub fn hashes(&self) -> impl Iterator<Item = SecretHash> {
        std::iter::once(self.hash).chain(self.previous_secrets().map(|secret| secret.hash))
    }

    /// Returns the key with only the permissions that this secret has. A replaced secret never
    /// gains any, because whoever holds it may not be entitled to them.
    pub fn for_secret(self: Arc<Self>, hash: &SecretHash) -> Arc<Self> {
        let secret = self.previous_secrets().find(|secret| secret.hash == *hash);
        match secret.and_then(|secret| secret.scopes) {
            Some(limit) => Arc::new(Self {
                scopes: limit_scopes(self.scopes, limit),
                ..Self::clone(&self)
            }),
            None => self,
        }
    }

    /// Checks whether the secret with this hash is valid at `now`. It may be the key's current or
    /// previous secret.
    pub fn status(&self, hash: &SecretHash, now: Timestamp) -> ApiKeyStatus {
        if let Some(at) = self.expires_at.filter(|at| now >= *at) {
            return ApiKeyStatus::Expired(at);
        }
        let accepted = match self.is_suspended {
            _ if self.is_disabled => ApiKeyStatus::Disabled,
            true => ApiKeyStatus::Suspended,
            false => ApiKeyStatus::Valid,
        };
        match self.previous_secrets().find(|secret| secret.hash == *hash) {
            _ if *hash == self.hash => accepted,
            Some(previous) if now < previous.until && previous.is_disabled() => {
                ApiKeyStatus::Disabled
            }
            Some(previous) if now < previous.until => accepted,
            Some(previous) => ApiKeyStatus::Replaced(previous.until),
            None => ApiKeyStatus::Replaced(self.rotated_at.unwrap_or(self.created_at)),
        }
    }

    /// Returns when the last replaced secret expires, if one is still valid at `now`.
    pub fn previous_secret_expiry(&self, now: Timestamp) -> Option<Timestamp> {
        let enabled = self
            .previous_secrets()
            .filter(|secret| !secret.is_disabled());
        let ends = enabled.map(|secret| secret.until);
        ends.max().filter(|until| now < *until)
    }
}

/// Removes from `scopes` whatever `limit` doesn't allow.
pub fn limit_scopes(scopes: u32, limit: u32) -> u32 {
    (scopes & (limit | RESTRICTIONS | NEW_KEY_AT_LOGIN)) | (limit & RESTRICTIONS)
}

/// A rotated secret that stays valid for a while, so that callers have time to switch to the new
/// one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreviousApiKey {
    pub hash: SecretHash,
    pub until: Timestamp,
    /// The scopes that the key has had at all times since the secret was replaced. `None` if they
    /// have not changed.
    #[serde(with = "Since::<26>")]
    pub scopes: Option<u32>,
}

impl PreviousApiKey {
    fn is_disabled(&self) -> bool {
        self.scopes
            .is_some_and(|scopes| scopes & DISABLED_SECRET != 0)
    }

    /// Whether a rotation replaced the secret, and no declaration has updated the key since. Below
    /// level 27, nothing else records that.
    pub fn was_rotated_by_hand(&self) -> bool {
        self.scopes.is_none()
    }
}
