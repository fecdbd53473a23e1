//! The API representation of the policy. Field names match the `[policy]` configuration section.

use super::effects::PolicyEffects;
use super::enums::TypName;
use super::request::extra_schemas;
use super::settings::{SettingsView, setting_schemas};
use curfew_model::domain::{ActivePolicy, JwtTyp, Policy, PreviousBound, Timestamp};
use curfew_model::serde_string::AsText;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::ser::{SerializeMap, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::borrow::Cow;

/// The policy, and the changes that a request made.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PolicyAnswer")]
pub struct PolicyResponse<Settings = Map<String, Value>> {
    pub policy: Settings,
    /// The policy's version, which starts at 1 and increases with each change.
    pub version: u64,
    /// When this version of the policy took effect.
    pub since: AsText<Timestamp>,
    /// Wider bounds from earlier policies that are still in effect.
    pub lingering: Vec<PreviousBoundView>,
    /// The log position. Send it as `Curfew-Position` to read data that is at least this recent.
    pub position: String,
    /// The settings that the request changed, or would change in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<Vec<SettingChangeView>>,
    /// Describes the settings that override a changed one, and the effects that can't be undone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// How many existing sessions the change irreversibly shortens. Omitted if none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions_shortened: Option<u64>,
    /// `true` for a dry run, which changes nothing. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl<'a> PolicyResponse<PolicyView<'a>> {
    pub(super) fn new(
        active: &'a ActivePolicy,
        issuer: &'a str,
        jwt_typ: JwtTyp,
        audit: AuditLimits,
        position: String,
    ) -> Self {
        let lingering = active
            .previous_bounds
            .iter()
            .map(PreviousBoundView::new)
            .collect();
        let policy = PolicyView {
            policy: &active.policy,
            issuer,
            jwt_typ: jwt_typ.into(),
            audit,
        };
        Self {
            policy,
            version: active.version,
            since: AsText(active.since),
            lingering,
            position,
            changed: None,
            warnings: Vec::new(),
            sessions_shortened: None,
            dry_run: false,
        }
    }

    pub(super) fn with_changes(
        self,
        changed: Option<Vec<SettingChangeView>>,
        effects: PolicyEffects,
        dry_run: bool,
    ) -> Self {
        Self {
            changed,
            warnings: effects.warnings,
            sessions_shortened: effects.sessions_shortened,
            dry_run,
            ..self
        }
    }
}

/// A setting that has changed, with its old and its new value.
#[derive(Clone, Serialize, Deserialize, JsonSchema, Debug, PartialEq)]
#[schemars(rename = "SettingChanged")]
pub struct SettingChangeView {
    pub name: String,
    /// The old value.
    pub from: Value,
    /// The new value.
    pub to: Value,
}

impl SettingChangeView {
    pub(super) fn new(name: &str, from: impl Into<Value>, to: impl Into<Value>) -> Self {
        Self {
            name: name.to_owned(),
            from: from.into(),
            to: to.into(),
        }
    }
}

/// Returns the settings that differ between two policies.
pub fn diff_policies(from: &Policy, to: &Policy) -> Vec<SettingChangeView> {
    let (Value::Object(from), Value::Object(mut to)) =
        (json!(SettingsView(from)), json!(SettingsView(to)))
    else {
        return Vec::new();
    };
    let pairs = from.into_iter().map(|(name, from)| {
        let to = to.remove(&name).unwrap_or_default();
        SettingChangeView { name, from, to }
    });
    pairs.filter(|change| change.from != change.to).collect()
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LingeringShape")]
pub struct PreviousBoundView {
    /// When these bounds stop applying, in cluster time.
    pub until: AsText<Timestamp>,
    /// The leeway on `exp` that a verifier may still allow, or 0 if it was not lowered.
    pub leeway_seconds: u64,
    /// The staleness that a node or verifier may still allow, or 0 if it was not lowered.
    pub max_staleness_ms: u64,
}

impl PreviousBoundView {
    fn new(bound: &PreviousBound) -> Self {
        let PreviousBound {
            until,
            leeway_seconds,
            max_staleness_ms,
        } = *bound;
        Self {
            until: AsText(until),
            leeway_seconds,
            max_staleness_ms,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct AuditLimits {
    pub(super) entries_max: u64,
    pub(super) retention_seconds: Option<u64>,
}

/// All settings, including those that are stored separately from the policy record.
pub(crate) struct PolicyView<'a> {
    policy: &'a Policy,
    issuer: &'a str,
    jwt_typ: TypName,
    audit: AuditLimits,
}

impl Serialize for PolicyView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        SettingsView(self.policy).write_to(&mut map)?;
        map.serialize_entry("issuer", self.issuer)?;
        map.serialize_entry("jwt_typ", &self.jwt_typ)?;
        map.serialize_entry("audit_entries_max", &self.audit.entries_max)?;
        map.serialize_entry("audit_retention_seconds", &self.audit.retention_seconds)?;
        map.end()
    }
}

impl JsonSchema for PolicyView<'_> {
    fn schema_name() -> Cow<'static, str> {
        "PolicyShape".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut properties = setting_schemas(generator);
        properties.append(&mut extra_schemas(generator));
        let names: Vec<_> = properties.keys().cloned().collect();
        json_schema!({"type": "object", "properties": properties, "required": names})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::RefreshByExpiredJwt;

    #[test]
    fn response_uses_config_file_setting_names() {
        let response = json!(PolicyResponse::new(
            &ActivePolicy::initial(Policy::default(), Timestamp(1_000)),
            "https://id.example",
            JwtTyp::AccessToken,
            AuditLimits {
                entries_max: 100_000,
                retention_seconds: None
            },
            "7f3ac210.4711".to_owned()
        ));
        assert_eq!(
            (
                &response["version"],
                &response["since"],
                &response["position"]
            ),
            (
                &json!(1),
                &json!("1970-01-01T00:00:01.000Z"),
                &json!("7f3ac210.4711")
            )
        );
        let policy = &response["policy"];
        assert_eq!(
            (&policy["session_ttl_seconds"], &policy["issuer"]),
            (&json!(2_592_000), &json!("https://id.example"))
        );
        assert_eq!(
            (
                &policy["idle_timeout_seconds"],
                &policy["sessions_per_user_max"]
            ),
            (&Value::Null, &Value::Null)
        );
        assert_eq!(
            (&policy["refresh_by_expired_jwt"], &policy["jwt_alg"]),
            (&json!("within"), &json!("ES256"))
        );
        assert_eq!(policy["acr"]["aal3"][0], json!(["hwk", "pin"]));
        assert!(response.get("changed").is_none() && response.get("dry_run").is_none());
    }

    #[test]
    fn diff_lists_only_changed_settings() {
        let to = Policy {
            jwt_ttl_seconds: 60,
            refresh_by_expired_jwt: RefreshByExpiredJwt::Within(Some(5_000)),
            ..Policy::default()
        };
        let changes: Vec<_> = diff_policies(&Policy::default(), &to)
            .into_iter()
            .map(|change| (change.name, change.from, change.to))
            .collect();
        let expected = [
            ("jwt_ttl_seconds".to_owned(), json!(300), json!(60)),
            (
                "refresh_by_expired_jwt".to_owned(),
                json!("within"),
                json!({"within_seconds": 5}),
            ),
        ];
        assert_eq!(changes, expected);
    }
}
