//! The configuration as callers declare it, and the result of comparing it with the cluster.

use super::settings::{DeclaredPolicy, present};
use crate::json::DateTime;
use curfew_model::domain::NonSessionPatterns;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The desired configuration. Objects are keyed by name, and an omitted field keeps its value.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Declaration")]
pub struct Configuration {
    /// Identifies this declaration across its versions. When it omits a field that only it set, that
    /// change is undone. When it omits a key, provider, or webhook that it created, that is disabled.
    pub owner: Option<String>,
    /// The settings of `PATCH /admin/v1/policy`.
    pub policy: Option<DeclaredPolicy>,
    /// The applications.
    pub applications: Option<BTreeMap<String, DeclaredApplication>>,
    /// The API keys, other than the key that each application declares.
    pub api_keys: Option<BTreeMap<String, DeclaredApiKey>>,
    /// The providers.
    pub providers: Option<BTreeMap<String, DeclaredProvider>>,
    /// The webhooks.
    pub webhooks: Option<BTreeMap<String, DeclaredWebhook>>,
    /// If `true`, takes over the fields of other owners that it changes, instead of failing.
    pub force: Option<bool>,
    /// If `true`, only reports what would change. In a dry run, an empty string stands for a secret
    /// that you don't have.
    pub dry_run: Option<bool>,
}

impl Configuration {
    pub(super) fn is_empty(&self) -> bool {
        self.owner.is_none()
            && self.policy.is_none()
            && self.applications.is_none()
            && self.api_keys.is_none()
            && self.providers.is_none()
            && self.webhooks.is_none()
    }
}

type Table = BTreeMap<String, Map<String, Value>>;

/// The cluster's configuration, in the format that `POST /admin/v1/apply` takes.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExportedDeclaration {
    /// The settings that differ from their defaults.
    pub policy: Map<String, Value>,
    /// The applications.
    pub applications: Table,
    /// The API keys, other than the key that each application declares.
    pub api_keys: Table,
    /// The providers.
    pub providers: Table,
    /// The webhooks.
    pub webhooks: Table,
}

#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct Secret(pub String);

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("(secret)")
    }
}

/// An application, and the API key that has the same name.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclaredApplication {
    /// The key's secret: 32 to 512 random, visible ASCII characters other than commas. If omitted,
    /// the current secret is kept.
    pub key: Option<Secret>,
    /// How long the previous secret stays valid when `key` changes. Defaults to one day.
    pub overlap_seconds: Option<u64>,
    /// The `aud` claim of its JWTs. Defaults to the name, and cannot change later.
    pub audience: Option<String>,
    /// Another application in which a user ID refers to the same person. It cannot change later.
    pub shares_users_with: Option<String>,
    /// Whether the application generates a new session ID at each login. If omitted, the current
    /// value is kept.
    pub new_key_at_login: Option<bool>,
    /// The settings for its stored sessions.
    pub fields: Option<FieldsRequest>,
}

/// Omitted settings are left unchanged. Each list can contain up to 16 paths or 32 patterns.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FieldsRequest {
    /// The paths to the user ID in a session value.
    pub user: Option<Vec<String>>,
    /// The paths to the browser's `User-Agent`.
    pub browser: Option<Vec<String>>,
    /// The paths to the browser's IP address.
    pub address: Option<Vec<String>>,
    /// Entries of the form `NAME=PATH`, each of which gives a login the tag `NAME:VALUE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<Vec<String>>,
    /// The non-session keys.
    pub plain: Option<NonSessionKeysView>,
    /// If `true`, sessions that have a user and match `plain` are treated as logins: they are
    /// revoked, and their values are deleted.
    pub end_logins: Option<bool>,
    /// The maximum total size of the non-session keys, in bytes.
    pub plain_quota_bytes: Option<u64>,
    /// Whether each login gets a new session ID. Overrides the option on the API keys.
    pub new_key_at_login: Option<bool>,
    /// For this long after a logout or a revocation, reading the key does not allow the same user to log
    /// in under it again. By default, only revoked keys are quarantined, for 2000 ms.
    #[schemars(range(max = FieldsRequest::QUARANTINE_MAX_MS))]
    pub quarantine_ms: Option<u64>,
    /// If `true`, the application's stored sessions contain no logins. Curfew then guesses no users,
    /// and a revocation succeeds although Curfew has found none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_logins: Option<bool>,
    /// If `true`, nothing is changed, and the response includes `moves`.
    pub dry_run: Option<bool>,
}

impl FieldsRequest {
    /// Must be much shorter than the lifetime of a tombstone.
    pub(super) const QUARANTINE_MAX_MS: u64 = 600_000;
}

/// A key is a non-session key if it matches one of the patterns and none of the exceptions. A
/// pattern that falls within an exception overrides that exception. Both use the syntax of `KEYS`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PlainKeysShape")]
pub struct NonSessionKeysView {
    /// The patterns that match non-session keys.
    pub patterns: Vec<String>,
    /// The patterns of keys that are sessions even if they match `patterns` or have no TTL.
    #[serde(default)]
    pub exceptions: Vec<String>,
}

impl From<&NonSessionPatterns> for NonSessionKeysView {
    fn from(stored: &NonSessionPatterns) -> Self {
        Self {
            patterns: stored.patterns.clone(),
            exceptions: stored.exceptions.clone(),
        }
    }
}

/// An API key. If it exists, an omitted option keeps its value.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclaredApiKey {
    /// The secret: 32 to 512 random, visible ASCII characters other than commas. If omitted, the
    /// current secret is kept. Required to restore a disabled key.
    pub key: Option<Secret>,
    /// How long the previous secret stays valid when `key` changes. Defaults to one day. If you set
    /// it, it also limits the overlaps that are in progress.
    pub overlap_seconds: Option<u64>,
    /// The key's application. It defaults to the name, and cannot change later. Any other value
    /// must be an application that exists or is declared.
    pub application: Option<String>,
    /// Once the cluster has an application, this must be `true` to give the key a `sessions` scope
    /// that applies to all applications.
    pub all_applications: Option<bool>,
    /// The key's scopes. A secret that has been replaced doesn't gain the ones that you add.
    pub scopes: Vec<String>,
    /// Whether the key can access only sessions created by its own application.
    pub own_sessions: Option<bool>,
    /// Whether the application generates a new session ID at each login.
    pub new_key_at_login: Option<bool>,
    /// When the key expires, or `null` for never. A key that has expired is skipped with a warning.
    #[serde(default, deserialize_with = "present")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<DateTime>", !default)]
    pub expires_at: Option<Option<DateTime>>,
}

/// A client registration at an identity provider.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclaredProvider {
    /// The `iss` claim of the provider's ID tokens.
    pub issuer: String,
    /// Your client ID at the provider.
    pub client_id: String,
    /// The application whose sessions the provider's logouts revoke. Defaults to the client ID.
    pub application: Option<String>,
    /// Whether `sub` is the application's user ID. If so, a stored session without a user is
    /// assigned that user, and a logout also revokes the user's unlinked sessions.
    pub sub_is_user: Option<bool>,
    /// Up to 16 paths to the ID token in stored values, in addition to the locations that Curfew
    /// checks by default.
    pub id_token_fields: Option<Vec<String>>,
    /// The `aud` claim of the provider's Shared Signals events. If omitted, the cluster does not
    /// accept signals.
    pub signals_audience: Option<String>,
    /// The `iss` claim of the provider's Shared Signals events. Defaults to `issuer`.
    pub signals_issuer: Option<String>,
    /// The URL of the provider's metadata, if it is not under `issuer`.
    pub metadata_url: Option<String>,
    /// The URL of the provider's keys, if it differs from the URL in the metadata. If set without
    /// `metadata_url`, the metadata is not fetched.
    pub keys_url: Option<String>,
    /// The URL at which the provider reaches the cluster, such as a proxy in front of all nodes.
    /// Defaults to the cluster's issuer.
    pub cluster_url: Option<String>,
    /// Linked sessions expire at most this long after they start. Use this if the provider's session
    /// can expire without a logout. Existing sessions get the limit at their next renewal.
    #[schemars(range(min = 1))]
    pub max_session_lifetime_seconds: Option<u64>,
}

/// A webhook.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclaredWebhook {
    /// The URL to send messages to. The query `?...` stands for the current one.
    pub url: String,
    /// The signing secret: 24 to 64 random bytes in Base64, with or without the prefix `whsec_`. If
    /// omitted, the current secret is kept. A replaced secret also signs messages for one more day.
    pub secret: Option<Secret>,
    /// Limits the webhook to a registered application's users. It cannot change later.
    pub application: Option<String>,
    /// Replaces the custom headers. Required to change the URL of a webhook that has any.
    pub headers: Option<BTreeMap<String, Secret>>,
}

/// The differences between a declaration and the cluster.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeclarationResult {
    /// Describes the changes to each object, such as `applications.shop`. Empty if the cluster
    /// already matched, and in a replayed response.
    pub changes: BTreeMap<String, Vec<String>>,
    /// The differences that the file can't remove, each with its cause, such as a secret that was
    /// rotated by hand.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drift: BTreeMap<String, Vec<String>>,
    /// The objects that exist but are not declared. Only `POST /admin/v1/apply` lists them.
    pub undeclared: Vec<String>,
    /// The fields of each object that the declaration omits and that differ from their defaults.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kept: BTreeMap<String, Vec<String>>,
    /// The secrets that a dry run lacked or was not allowed to compare, such as `applications.shop.key`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_compared: Vec<String>,
    /// Describes when and where each changed policy setting takes effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
    /// Warnings about the objects that changed or have expired.
    pub warnings: Vec<String>,
    /// How many existing sessions the declared policy irreversibly shortens. Omitted if none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions_shortened: Option<u64>,
    /// The generated secret, if a `PUT` request created an object without supplying one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}
