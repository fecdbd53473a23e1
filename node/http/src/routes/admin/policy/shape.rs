//! The API representation of the policy. Field names match the `[policy]` configuration section.

use super::change::besides;
use super::settings::{ShownSettings, schemas};
use super::values::TypName;
use curfew_model::as_text::AsText;
use curfew_model::domain::{JwtTyp, Lingering, Policy, PolicyInForce, Timestamp};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::ser::{SerializeMap, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::borrow::Cow;

/// The policy, and the changes that a request made.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PolicyAnswer<Settings = Map<String, Value>> {
    pub policy: Settings,
    pub version: u64,
    pub since: AsText<Timestamp>,
    /// Wider bounds from earlier policies that are still in effect.
    pub lingering: Vec<LingeringShape>,
    pub position: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<Vec<SettingChanged>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl<'a> PolicyAnswer<PolicyShape<'a>> {
    pub(super) fn new(
        in_force: &'a PolicyInForce,
        issuer: &'a str,
        jwt_typ: JwtTyp,
        audit: AuditLimits,
        position: String,
    ) -> Self {
        let lingering = in_force.lingering.iter().map(LingeringShape::new).collect();
        let policy = PolicyShape {
            policy: &in_force.policy,
            issuer,
            jwt_typ: jwt_typ.into(),
            audit,
        };
        Self {
            policy,
            version: in_force.version,
            since: AsText(in_force.since),
            lingering,
            position,
            changed: None,
            dry_run: false,
        }
    }

    pub(super) fn with_changes(self, changed: Option<Vec<SettingChanged>>, dry_run: bool) -> Self {
        Self {
            changed,
            dry_run,
            ..self
        }
    }
}

/// A setting that has changed, with its old and its new value.
#[derive(Clone, Serialize, Deserialize, JsonSchema, Debug, PartialEq)]
pub struct SettingChanged {
    pub name: String,
    pub from: Value,
    pub to: Value,
}

impl SettingChanged {
    pub(super) fn new(name: &str, from: impl Into<Value>, to: impl Into<Value>) -> Self {
        Self {
            name: name.to_owned(),
            from: from.into(),
            to: to.into(),
        }
    }
}

/// Returns the settings that differ between two policies.
pub(super) fn changed(from: &Policy, to: &Policy) -> Vec<SettingChanged> {
    let (Value::Object(from), Value::Object(mut to)) =
        (json!(ShownSettings(from)), json!(ShownSettings(to)))
    else {
        return Vec::new();
    };
    let pairs = from.into_iter().map(|(name, from)| {
        let to = to.remove(&name).unwrap_or_default();
        SettingChanged { name, from, to }
    });
    pairs.filter(|it| it.from != it.to).collect()
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct LingeringShape {
    pub until: AsText<Timestamp>,
    pub leeway_seconds: u64,
    pub max_staleness_ms: u64,
}

impl LingeringShape {
    fn new(lingering: &Lingering) -> Self {
        let Lingering {
            until,
            leeway_seconds,
            max_staleness_ms,
        } = *lingering;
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
pub(crate) struct PolicyShape<'a> {
    policy: &'a Policy,
    issuer: &'a str,
    jwt_typ: TypName,
    audit: AuditLimits,
}

impl Serialize for PolicyShape<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut members = serializer.serialize_map(None)?;
        ShownSettings(self.policy).write_to(&mut members)?;
        members.serialize_entry("issuer", self.issuer)?;
        members.serialize_entry("jwt_typ", &self.jwt_typ)?;
        members.serialize_entry("audit_entries_max", &self.audit.entries_max)?;
        members.serialize_entry("audit_retention_seconds", &self.audit.retention_seconds)?;
        members.end()
    }
}

impl JsonSchema for PolicyShape<'_> {
    fn schema_name() -> Cow<'static, str> {
        "PolicyShape".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut properties = schemas(generator);
        properties.append(&mut besides(generator));
        let names: Vec<_> = properties.keys().cloned().collect();
        json_schema!({"type": "object", "properties": properties, "required": names})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::RefreshByExpiredJwt;

    #[test]
    fn policy_is_shown_with_configuration_names() {
        let shown = json!(PolicyAnswer::new(
            &PolicyInForce::first(Policy::default(), Timestamp(1_000)),
            "https://id.example",
            JwtTyp::AccessToken(()),
            AuditLimits {
                entries_max: 100_000,
                retention_seconds: None
            },
            "7f3ac210.4711".to_owned()
        ));
        assert_eq!(
            (&shown["version"], &shown["since"], &shown["position"]),
            (
                &json!(1),
                &json!("1970-01-01T00:00:01.000Z"),
                &json!("7f3ac210.4711")
            )
        );
        let policy = &shown["policy"];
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
        assert!(shown.get("changed").is_none() && shown.get("dry_run").is_none());
    }

    #[test]
    fn a_change_names_what_differs() {
        let to = Policy {
            jwt_ttl_seconds: 60,
            refresh_by_expired_jwt: RefreshByExpiredJwt::Within(Some(5_000)),
            ..Policy::default()
        };
        let changes: Vec<_> = changed(&Policy::default(), &to)
            .into_iter()
            .map(|it| (it.name, it.from, it.to))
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
