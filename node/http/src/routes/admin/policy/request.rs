//! Parses a policy update: an optional preset and new values for individual settings.

use super::enums::{LimitName, TypName};
use super::settings::{NAMES, PolicyOverrides, setting_schemas};
use curfew_model::domain::{
    ACR_SETS_MAX, AUDIT_RETENTION_SECONDS, AcrTable, JwtTyp, NodeTiming, Policy, check_issuer,
};
use curfew_service::error::Problem;
use curfew_service::json::{self, JsonObject};
use curfew_state::AUDIT_ENTRIES_MAX;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;

static FIELDS: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    let extras = [
        "issuer",
        "jwt_typ",
        "audit_entries_max",
        "audit_retention_seconds",
        "dry_run",
    ];
    [&NAMES[..], &extras].concat()
});

/// The settings to change. Omitted settings are left unchanged. `null` is allowed only where it
/// means "none".
#[derive(Debug, Default, PartialEq)]
pub(crate) struct PolicyRequest {
    dry_run: Option<bool>,
    settings: PolicyOverrides,
    issuer: Option<String>,
    jwt_typ: Option<TypName>,
    audit_entries_max: Option<u64>,
    /// 0 represents `null`.
    audit_retention_seconds: Option<u64>,
}

impl<'de> Deserialize<'de> for PolicyRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct SettingsVisitor;
        impl<'de> Visitor<'de> for SettingsVisitor {
            type Value = PolicyRequest;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<PolicyRequest, A::Error> {
                let mut request = PolicyRequest::default();
                while let Some(name) = map.next_key::<String>()? {
                    match name.as_str() {
                        "dry_run" => request.dry_run = map.next_value()?,
                        "issuer" => request.issuer = Some(map.next_value()?),
                        "jwt_typ" => request.jwt_typ = Some(map.next_value()?),
                        "audit_entries_max" => request.audit_entries_max = Some(map.next_value()?),
                        "audit_retention_seconds" => {
                            let RetentionSeconds(seconds) = map.next_value()?;
                            request.audit_retention_seconds = Some(seconds);
                        }
                        name if !FIELDS.contains(&name) => {
                            return Err(serde::de::Error::unknown_field(name, &FIELDS));
                        }
                        name => request.settings.deserialize_setting(name, &mut map)?,
                    }
                }
                Ok(request)
            }
        }
        deserializer.deserialize_map(SettingsVisitor)
    }
}

/// A valid `audit_retention_seconds`, with 0 for `null`.
#[derive(Deserialize)]
#[serde(try_from = "Option<u64>")]
struct RetentionSeconds(u64);

impl TryFrom<Option<u64>> for RetentionSeconds {
    type Error = String;

    fn try_from(seconds: Option<u64>) -> Result<Self, String> {
        let (min, max) = AUDIT_RETENTION_SECONDS.into_inner();
        match seconds {
            Some(value) if value < min || value > max => {
                Err(format!("must be {min} to {max}, or null"))
            }
            _ => Ok(Self(seconds.unwrap_or(0))),
        }
    }
}

impl JsonSchema for PolicyRequest {
    fn schema_name() -> Cow<'static, str> {
        "PolicyRequest".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut properties = setting_schemas(generator);
        properties.append(&mut extra_schemas(generator));
        let dry_run = json!({"type": ["boolean", "null"], "description": "If `true`, only reports what would change."});
        properties.insert("dry_run".to_owned(), dry_run);
        let presets = json!({"type": "string", "enum": ["aal1", "aal2", "aal3"], "description": "A named set of session lifetimes."});
        properties.insert("preset".to_owned(), presets);
        json_schema!({
            "type": "object",
            "description": "The settings to change. Omitted settings are left unchanged. `null` is allowed only where it means \"none\".",
            "properties": properties,
            "additionalProperties": false,
        })
    }
}

/// Returns the schemas of the settings that are stored outside the policy record.
pub(super) fn extra_schemas(generator: &mut SchemaGenerator) -> Map<String, Value> {
    let mut typ = generator.subschema_for::<TypName>().to_value();
    typ["description"] = json!("The `typ` value in the JWT header");
    let properties = [
        (
            "issuer",
            json!({"type": "string", "description": "The issuer of the JWTs"}),
        ),
        ("jwt_typ", typ),
        (
            "audit_entries_max",
            json!({
                "type": "integer", "format": "uint64", "minimum": 0, "maximum": AUDIT_ENTRIES_MAX,
                "description": "The maximum number of audit log entries to retain",
            }),
        ),
        (
            "audit_retention_seconds",
            json!({
                "type": ["integer", "null"], "format": "uint64",
                "minimum": AUDIT_RETENTION_SECONDS.start(), "maximum": AUDIT_RETENTION_SECONDS.end(),
                "description": "How long audit log entries are retained",
            }),
        ),
    ];
    properties
        .map(|(name, schema)| (name.to_owned(), schema))
        .into_iter()
        .collect()
}

/// A request in the response format, which lets a caller edit a response and send it back.
/// `version` must be current, and the read-only fields are ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyDocument {
    policy: PolicyRequest,
    version: Option<u64>,
    dry_run: Option<bool>,
    #[serde(rename = "since")]
    _since: Option<IgnoredAny>,
    #[serde(rename = "position")]
    _position: Option<IgnoredAny>,
    #[serde(rename = "lingering")]
    _lingering: Option<IgnoredAny>,
    #[serde(rename = "changed")]
    _changed: Option<IgnoredAny>,
    #[serde(rename = "warnings")]
    _warnings: Option<IgnoredAny>,
    #[serde(rename = "sessions_shortened")]
    _sessions_shortened: Option<IgnoredAny>,
}

/// A validated [`PolicyRequest`]. Settings that are `None` are left unchanged.
#[derive(Debug, Default, PartialEq)]
pub(super) struct PolicyChange {
    pub(super) dry_run: bool,
    /// The `version` in the body, if the body is a [`PolicyDocument`].
    pub(super) version: Option<u64>,
    pub(super) issuer: Option<String>,
    pub(super) jwt_typ: Option<JwtTyp>,
    pub(super) audit_entries_max: Option<u64>,
    /// 0 means no limit.
    pub(super) audit_retention_seconds: Option<u64>,
    settings: PolicyOverrides,
}

impl PolicyChange {
    /// Parses a request body that is either a [`PolicyRequest`] or a [`PolicyDocument`].
    ///
    /// # Errors
    /// Fails if a field is unknown or invalid.
    pub(super) fn parse(body: JsonObject) -> Result<Self, Problem> {
        if !body.has_field("policy") {
            return Self::from_request(body.deserialize()?);
        }
        let PolicyDocument {
            policy,
            version,
            dry_run,
            ..
        } = body.deserialize()?;
        Ok(Self {
            version,
            dry_run: dry_run.unwrap_or(false),
            ..Self::from_request(policy)?
        })
    }

    fn from_request(request: PolicyRequest) -> Result<Self, Problem> {
        let PolicyRequest {
            dry_run,
            settings,
            issuer,
            jwt_typ,
            audit_entries_max,
            audit_retention_seconds,
        } = request;
        issuer
            .as_deref()
            .map_or(Ok(()), check_issuer)
            .map_err(|error| Problem::invalid_field(format!("issuer: {error}")))?;
        if let Some(AcrTable { aal2, aal3 }) = &settings.acr {
            json::check_count("acr.aal2", aal2.len(), ACR_SETS_MAX)?;
            json::check_count("acr.aal3", aal3.len(), ACR_SETS_MAX)?;
        }
        if audit_entries_max.is_some_and(|max| max > AUDIT_ENTRIES_MAX) {
            return Err(Problem::invalid_field(format!(
                "audit_entries_max: must be 0 to {AUDIT_ENTRIES_MAX}"
            )));
        }
        Ok(Self {
            dry_run: dry_run.unwrap_or(false),
            version: None,
            issuer,
            jwt_typ: jwt_typ.map(JwtTyp::from),
            audit_entries_max,
            audit_retention_seconds,
            settings,
        })
    }

    /// Returns a copy of `current` with the change applied.
    ///
    /// # Errors
    /// Fails with a list of violations if the resulting policy is invalid.
    pub(super) fn apply_to(
        &self,
        current: &Policy,
        timing: &NodeTiming,
    ) -> Result<Policy, Problem> {
        let policy = self.settings.apply_to(current);
        if policy.sessions_per_user.is_none()
            && self.settings.sessions_per_user_mode == Some(LimitName::Reject)
        {
            return Err(Problem::invalid_field(
                "sessions_per_user_mode: refuse requires a limit; set sessions_per_user_max too",
            ));
        }
        let violations = policy.violations(self.settings.preset, timing);
        if violations.is_empty() {
            return Ok(policy);
        }
        let messages: Vec<String> = violations
            .iter()
            .map(|violation| format!("{}: {}", violation.setting, violation.message))
            .collect();
        Err(Problem::invalid_field(messages.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{Alg, LimitMode, Preset, RefreshByExpiredJwt, SessionLimit};
    use curfew_service::error::Kind;
    use curfew_service::json::parse_object;
    use serde_json::{Value, json};

    const TIMING: NodeTiming = NodeTiming {
        refresh_interval_ms: 100,
        feed_heartbeat_ms: 250,
        leader_change_ms: 700,
    };

    fn apply_change(body: &Value, current: &Policy) -> Result<Policy, Problem> {
        PolicyChange::parse(parse_object(body.to_string().as_bytes())?)?.apply_to(current, &TIMING)
    }

    #[test]
    fn omitted_settings_are_unchanged() {
        let limit = Some(SessionLimit {
            max: 5,
            mode: LimitMode::Reject,
        });
        let current = Policy {
            sessions_per_user: limit,
            idle_timeout_ms: Some(900_000),
            ..Policy::default()
        };
        assert_eq!(
            apply_change(&json!({}), &current).expect("no change"),
            current
        );
        let updated = apply_change(
            &json!({"jwt_ttl_seconds": 60, "sessions_per_user_max": 7}),
            &current,
        )
        .expect("valid change");
        assert_eq!(
            updated,
            Policy {
                jwt_ttl_seconds: 60,
                sessions_per_user: Some(SessionLimit {
                    max: 7,
                    mode: LimitMode::Reject
                }),
                ..current.clone()
            }
        );
        let cleared = apply_change(
            &json!({"idle_timeout_seconds": null, "sessions_per_user_max": null}),
            &current,
        )
        .expect("valid change");
        assert_eq!(
            (cleared.idle_timeout_ms, cleared.sessions_per_user),
            (None, None)
        );
    }

    #[test]
    fn explicit_settings_override_preset() {
        let current = Policy {
            jwt_ttl_seconds: 60,
            sessions_max: 9,
            ..Policy::default()
        };
        let updated = apply_change(
            &json!({"preset": "aal2", "session_ttl_seconds": 3600}),
            &current,
        )
        .expect("valid change");
        let aal2 = Policy::from_preset(Preset::Aal2);
        assert_eq!(
            (updated.session_ttl_ms, updated.session_ttl_max_ms),
            (3_600_000, aal2.session_ttl_max_ms)
        );
        assert_eq!(
            (
                updated.idle_timeout_ms,
                updated.jwt_ttl_seconds,
                updated.sessions_max
            ),
            (aal2.idle_timeout_ms, 60, 9)
        );
        let problem = apply_change(
            &json!({"preset": "aal3", "session_ttl_max_seconds": 86_400}),
            &current,
        )
        .expect_err("exceeds the NIST limit");
        assert!(
            problem
                .detail()
                .contains("session_ttl_max_seconds: preset aal3 allows at most 43200"),
            "{problem:?}"
        );
        let problem = apply_change(
            &json!({"preset": "aal3", "session_ttl_seconds": 90_000}),
            &current,
        )
        .expect_err("exceeds the NIST limit");
        assert!(
            problem
                .detail()
                .starts_with("session_ttl_seconds: preset aal3 allows at most 43200"),
            "{problem:?}"
        );
    }

    #[test]
    fn every_setting_can_be_changed() {
        let body = json!({"session_ttl_seconds": 3600, "session_ttl_max_seconds": 7200, "idle_timeout_seconds": 600, "idle_timeout_max_seconds": 900,
            "jwt_ttl_seconds": 60, "leeway_seconds": 1, "max_staleness_ms": 1500, "refresh_by_expired_jwt": {"within_seconds": 5},
            "rotate_on_reauthentication": false, "tombstone_retention_seconds": 120, "sessions_max": 10, "sessions_per_user_max": 2,
            "sessions_per_user_mode": "refuse", "key_lead_seconds": 60, "key_rotation_seconds": 120, "jwt_alg": "EdDSA",
            "idempotency_retention_seconds": 600, "acr": {"aal2": [["x"]], "aal3": []}});
        let updated = apply_change(&body, &Policy::default()).expect("valid change");
        let expected = Policy {
            session_ttl_ms: 3_600_000,
            session_ttl_max_ms: 7_200_000,
            idle_timeout_ms: Some(600_000),
            idle_timeout_max_ms: Some(900_000),
            jwt_ttl_seconds: 60,
            leeway_seconds: 1,
            max_staleness_ms: 1_500,
            refresh_by_expired_jwt: RefreshByExpiredJwt::Within(Some(5_000)),
            rotate_on_reauthentication: false,
            tombstone_retention_ms: 120_000,
            sessions_max: 10,
            sessions_per_user: Some(SessionLimit {
                max: 2,
                mode: LimitMode::Reject,
            }),
            acr: AcrTable {
                aal2: vec![vec!["x".to_owned()]],
                aal3: Vec::new(),
            },
            key_lead_ms: 60_000,
            key_rotation_ms: 120_000,
            jwt_alg: Alg::EdDsa,
            idempotency_retention_ms: 600_000,
            ..Policy::default()
        };
        assert_eq!(updated, expected);
    }

    #[test]
    fn validation_error_includes_field_and_limit() {
        for (body, kind, expected_detail) in [
            (json!({"jwt_ttl": 60}), Kind::UnknownField, "jwt_ttl"),
            (
                json!({"jwt_ttl_seconds": 5}),
                Kind::InvalidField,
                "jwt_ttl_seconds: must be 10 to 3600, not 5",
            ),
            (
                json!({"jwt_ttl_seconds": null}),
                Kind::InvalidField,
                "jwt_ttl_seconds must not be null",
            ),
            (
                json!({"jwt_ttl_seconds": "60"}),
                Kind::InvalidField,
                "jwt_ttl_seconds must be a whole number",
            ),
            (
                json!({"max_staleness_ms": 1049}),
                Kind::InvalidField,
                "raft.refresh_interval_ms (100)",
            ),
            (
                json!({"jwt_alg": "HS256"}),
                Kind::InvalidField,
                "jwt_alg must be ES256, RS256 or EdDSA",
            ),
            (
                json!({"refresh_by_expired_jwt": {"hours": 1}}),
                Kind::UnknownField,
                "refresh_by_expired_jwt.hours",
            ),
            (
                json!({"refresh_by_expired_jwt": {}}),
                Kind::InvalidField,
                "refresh_by_expired_jwt.within_seconds is required",
            ),
            (
                json!({"refresh_by_expired_jwt": {"within_seconds": 1, "x": 1}}),
                Kind::UnknownField,
                "refresh_by_expired_jwt.x",
            ),
            (
                json!({"sessions_per_user_mode": "refuse"}),
                Kind::InvalidField,
                "sessions_per_user_max",
            ),
            (
                json!({"acr": {"aal2": []}}),
                Kind::InvalidField,
                "acr.aal3 is required",
            ),
            (
                json!({"acr": {"aal2": [["a", 1]], "aal3": []}}),
                Kind::InvalidField,
                "acr.aal2[0][1] must be a string, not 1",
            ),
            (
                json!({"key_rotation_seconds": 3600}),
                Kind::InvalidField,
                "key_lead_seconds",
            ),
            (
                json!({"idle_timeout_max_seconds": 700, "idle_timeout_seconds": 800, "leeway_seconds": 31}),
                Kind::InvalidField,
                "leeway_seconds: must be 0 to 30, not 31",
            ),
        ] {
            let problem = apply_change(&body, &Policy::default()).expect_err(&body.to_string());
            assert!(
                problem.kind() == kind && problem.detail().contains(expected_detail),
                "{body}: {problem:?}"
            );
        }
    }
}
