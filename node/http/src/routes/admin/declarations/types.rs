//! The bodies of the routes that declare objects.

use crate::routes::admin::fields::FieldsRequest;
use curfew_service::json::DateTime;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The desired configuration. Objects are keyed by name, and an omitted field keeps its value.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(
    dead_code,
    reason = "this type validates the request, and the plan reads the JSON"
)]
pub(crate) struct Declaration {
    /// Identifies this declaration across its versions. A field that an earlier version set, and
    /// that this one omits, returns to its default unless another owner also sets it.
    pub(super) owner: Option<String>,
    /// The settings of `PATCH /admin/v1/policy`.
    pub(super) policy: Option<Map<String, Value>>,
    /// The applications.
    pub(super) applications: Option<BTreeMap<String, DeclaredApplication>>,
    /// The API keys, other than the key that each application declares.
    pub(super) api_keys: Option<BTreeMap<String, DeclaredApiKey>>,
    /// The providers, each with the fields of `POST /admin/v1/providers` except `name`.
    pub(super) providers: Option<BTreeMap<String, Map<String, Value>>>,
    /// The webhooks.
    pub(super) webhooks: Option<BTreeMap<String, DeclaredWebhook>>,
    /// If `true`, only reports what would change. In a dry run, an empty string stands for a secret
    /// that you don't have.
    pub(super) dry_run: Option<bool>,
}

/// The cluster's configuration, in the format that `POST /admin/v1/apply` takes.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct ExportedDeclaration {
    /// Always `export`.
    pub owner: String,
    /// The settings that differ from their defaults.
    pub policy: Map<String, Value>,
    /// The tables `applications`, `api_keys`, `providers`, and `webhooks`, unless they are empty.
    #[serde(flatten)]
    pub objects: BTreeMap<String, BTreeMap<String, Map<String, Value>>>,
}

/// An application, and the API key that has the same name.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredApplication {
    /// The key's secret: 32 to 512 random, visible ASCII characters other than commas. If omitted,
    /// the current secret is kept.
    pub(super) key: Option<String>,
    /// How long the previous secret stays valid when `key` changes. Defaults to one day.
    pub(super) overlap_seconds: Option<u64>,
    /// The `aud` claim of its JWTs. Defaults to the name, and cannot change later.
    pub(super) audience: Option<String>,
    /// Another application in which a user ID refers to the same person. It cannot change later.
    pub(super) shares_users_with: Option<String>,
    /// Whether the application generates a new session ID at each login. If omitted, the current
    /// value is kept.
    pub(super) new_key_at_login: Option<bool>,
    /// The settings for its stored sessions.
    pub(super) fields: Option<FieldsRequest>,
}

/// An API key. If it exists, an omitted option keeps its value.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredApiKey {
    /// The secret: 32 to 512 random, visible ASCII characters other than commas. If omitted, the
    /// current secret is kept.
    pub(super) key: Option<String>,
    /// How long the previous secret stays valid when `key` changes. Defaults to one day. If you set
    /// it, it also limits the overlaps that are in progress.
    pub(super) overlap_seconds: Option<u64>,
    /// The key's application. It defaults to the name, and cannot change later. Any other value
    /// must be an application that exists or is declared.
    pub(super) application: Option<String>,
    /// Once the cluster has an application, this must be `true` to give the key a `sessions` scope
    /// that applies to all applications.
    pub(super) all_applications: Option<bool>,
    /// The key's scopes. A secret that has been replaced doesn't gain the ones that you add.
    pub(super) scopes: Vec<String>,
    /// Whether the key can access only sessions created by its own application.
    pub(super) own_sessions: Option<bool>,
    /// Whether the application generates a new session ID at each login.
    pub(super) new_key_at_login: Option<bool>,
    /// When the key expires, or `null` for never. A key that has expired is skipped with a warning.
    #[serde(default, deserialize_with = "present")]
    #[schemars(with = "Option<DateTime>", !default)]
    pub(super) expires_at: Option<Option<DateTime>>,
}

/// Distinguishes a field that is `null` from one that is omitted.
fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// A webhook.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredWebhook {
    /// The URL to send messages to.
    pub(super) url: String,
    /// The signing secret: 24 to 64 random bytes in Base64, with or without the prefix `whsec_`. If
    /// omitted, the current secret is kept. A replaced secret also signs messages for one more day.
    pub(super) secret: Option<String>,
    /// Limits the webhook to a registered application's users. It cannot change later.
    pub(super) application: Option<String>,
    /// Replaces the custom headers. Required to change the URL of a webhook that has any.
    pub(super) headers: Option<BTreeMap<String, String>>,
}

/// The differences between a declaration and the cluster.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeclarationResult {
    /// Describes the changes to each object, such as `applications.shop`. Empty if the cluster
    /// already matched, and in a replayed response.
    pub changes: BTreeMap<String, Vec<String>>,
    /// The objects that exist but are not declared. Only `POST /admin/v1/apply` lists them.
    pub undeclared: Vec<String>,
    /// The fields of each object that the declaration omits and that differ from their defaults.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kept: BTreeMap<String, Vec<String>>,
    /// The secrets that a dry run lacked, such as `applications.shop.key`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_compared: Vec<String>,
    /// Warnings about the objects that changed or have expired.
    pub warnings: Vec<String>,
    /// How many existing sessions the declared policy irreversibly shortens. Omitted if none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions_shortened: Option<u64>,
    /// The generated secret, if a `PUT` request created an object without supplying one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}
