//! The command that changes the policy, applications, API keys, providers, and webhooks.

use super::stored_session::SetFields;
use super::webhook::ChangeWebhook;
use crate::codec::Since;
use crate::domain::{
    APPLICATION_SCOPED, ApiKey, ApiKeyId, JwtTyp, LogIndex, OWN_SESSIONS, Policy, PreviousApiKey,
    Provider, SecretHash, SigningKeyRecord, Timestamp,
};
use crate::tagged;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Makes all of these changes, or none of them.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Configure {
    /// The version of the configuration that the changes were planned against.
    pub version: u64,
    pub settings: Option<SetSettings>,
    pub steps: Vec<Step>,
}

impl Configure {
    /// Whether this only revokes an API key. That is right at any version, so a stream of other
    /// changes can't delay it.
    pub fn is_revocation(&self) -> bool {
        self.settings.is_none() && matches!(self.steps[..], [Step::RevokeApiKey(_)])
    }
}

tagged! {
    /// One change in a [`Configure`] command. It has the tag and the effect of the command with its name.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Step {
        17 => CreateApiKey(CreateApiKey),
        18 => RotateApiKey(RotateApiKey),
        19 => RevokeApiKey(RevokeApiKey),
        43 => AddApplication(AddApplication),
        44 => RemoveApplication(String),
        47 => SetFields(SetFields),
        53 => AddProvider(Box<Provider>),
        54 => RemoveProvider(String),
        58 => ChangeWebhook(ChangeWebhook),
        65 => Declare(Declare),
        68 => ResumeApiKey(ApiKeyId),
    }
}

tagged! {
    /// A change that a declaration makes. The state remembers a secret that the caller chose
    /// permanently, so that repeating the change can't undo a revocation or a rotation.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Declare {
        1 => Application(AddApplication),
        2 => ApiKey(CreateApiKey),
        /// Replaces the secret, scopes, and expiry of the key with this ID. The number is how long
        /// the replaced secret stays valid, in milliseconds. If the secret is unchanged, the number
        /// limits the secrets that were replaced earlier. 0 always ends all of them.
        3 => ApiKeyUpdate((CreateApiKey, u64)),
        /// Only remembers the secret.
        4 => WebhookSecret(SecretHash),
        /// Replaces the fields that the owner with this name has set.
        5 => Owner((String, OwnedFields)) since 26,
        /// Only records why the secret is no longer current.
        6 => EndSecret((SecretHash, SecretEnd)) since 27,
        7 => DisableApiKey(ApiKeyId) since 27,
        8 => EnableApiKey(ApiKeyId) since 27,
    }
}

tagged! {
    /// Why a secret is no longer current. A later variant overrides an earlier one.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
    pub enum SecretEnd {
        /// The secret is current, or it ended before level 27.
        #[default]
        1 => Unknown,
        /// A file replaced the secret, or its key expired.
        2 => Expired,
        /// A `PUT` request replaced the secret.
        3 => Replaced,
        4 => Rotated,
        5 => Revoked,
    }
}

/// The names of the fields that a declaration sets, by object, such as `applications.shop`.
pub type OwnedFields = BTreeMap<String, BTreeSet<String>>;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AddApplication {
    /// The application's first API key, which also specifies the application name.
    pub api_key: CreateApiKey,
    /// The `aud` claim of the application's JWTs.
    pub audience: String,
    /// An existing application to share user IDs with, if any.
    pub shares_users_with: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetPolicy {
    /// The expected policy version. `apply` rejects the command on a mismatch.
    pub expected_version: u64,
    pub policy: Policy,
    /// A replacement for the next signing key, if the algorithm changes.
    pub next: Option<SigningKeyRecord>,
}

/// Atomically replaces the policy and related settings, incrementing the policy version at most
/// once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetSettings {
    /// The new policy, or the current one if only other settings change.
    pub policy: SetPolicy,
    /// The new `iss` claim, if it changes.
    pub issuer: Option<String>,
    /// The new `typ` header, if it changes.
    pub jwt_typ: Option<JwtTyp>,
    /// The new limit on audit log entries, if it changes.
    pub audit_entries_max: Option<u64>,
    /// The new retention period of the audit log, if it changes. 0 means unlimited.
    #[serde(with = "Since::<22>")]
    pub audit_retention_seconds: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreateApiKey {
    pub id: ApiKeyId,
    pub name: String,
    pub application: String,
    /// One bit per scope.
    pub scopes: u32,
    /// The hash of the secret that the proposer generated.
    pub hash: SecretHash,
    pub expires_at: Option<Timestamp>,
    pub created_by: String,
}

impl CreateApiKey {
    /// Restricts the key to its registered application.
    pub fn for_application(self) -> Self {
        Self {
            scopes: self.scopes | APPLICATION_SCOPED | OWN_SESSIONS,
            ..self
        }
    }

    /// Builds the API key record, given the log entry's index and timestamp.
    pub fn into_api_key(self, index: LogIndex, now: Timestamp) -> ApiKey {
        ApiKey {
            index,
            id: self.id,
            name: self.name,
            application: self.application,
            scopes: self.scopes,
            hash: self.hash,
            previous: None,
            created_at: now,
            rotated_at: None,
            expires_at: self.expires_at,
            last_used_at: None,
            created_by: self.created_by,
            earlier: Vec::new(),
            is_suspended: false,
            is_disabled: false,
        }
    }
}

/// Gives an API key a new secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RotateApiKey {
    pub id: ApiKeyId,
    pub hash: SecretHash,
    /// How long the old secret stays valid, measured from the entry's timestamp.
    pub overlap_ms: u64,
}

impl RotateApiKey {
    /// Returns `old` with the new secret. The replaced secret stays valid for the overlap period,
    /// and any older secret becomes invalid immediately.
    pub fn apply_to(&self, old: &ApiKey, now: Timestamp) -> ApiKey {
        let previous = (self.overlap_ms > 0).then(|| PreviousApiKey {
            hash: old.hash,
            until: now.plus_ms(self.overlap_ms),
            scopes: None,
        });
        ApiKey {
            hash: self.hash,
            previous,
            earlier: Vec::new(),
            rotated_at: Some(now),
            ..old.clone()
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevokeApiKey {
    pub id: ApiKeyId,
}
