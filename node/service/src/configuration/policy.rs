//! Plans the changes to the policy and to the settings that are stored alongside it.

use super::consequences::setting_effect;
use super::draft::{Current, Fields, Method, Object, Plan, require};
use super::setting_values::LimitName;
use super::settings::{DeclaredPolicy, Settings, diff_settings};
use crate::error::Problem;
use crate::json::check_count;
use curfew_model::command::{SetPolicy, SetSettings};
use curfew_model::domain::{
    ACR_SETS_MAX, AUDIT_RETENTION_SECONDS, AcrTable, NodeTiming, check_issuer,
};
use curfew_state::{AUDIT_ENTRIES_MAX, State};
use serde_json::{Value, json};

/// The settings that a preset replaces.
const PRESET_SETTINGS: [&str; 5] = [
    "session_ttl_seconds",
    "session_ttl_max_seconds",
    "session_max_age_seconds",
    "idle_timeout_seconds",
    "idle_timeout_max_seconds",
];

impl Object for DeclaredPolicy {
    const TABLE: &'static str = "policy";
    const IS_PATCH: bool = true;

    fn read(current: &Current, _: &str) -> Option<Self> {
        Some(Self::from(&current.settings))
    }

    /// The issuer has no default, so it keeps its value.
    fn defaults(current: &Current, _: &str) -> Self {
        Self::from(&Settings {
            issuer: current.settings.issuer.clone(),
            ..Settings::from(&State::default())
        })
    }

    fn change(plan: &mut Plan, _: &str, _: &Self, wanted: Self) -> Result<(), Problem> {
        let old = plan.draft.settings.clone();
        let new = apply(&old, wanted, plan.context.timing)?;
        if new == old && plan.method != Method::Edit {
            return Ok(());
        }
        if !plan.context.is_review() {
            let caller = plan.context.caller;
            caller.authorize_policy(&old.policy, &new.policy)?;
        }
        for change in diff_settings(&DeclaredPolicy::from(&old), &DeclaredPolicy::from(&new)) {
            let effect = format!("{}: {}", change.name, setting_effect(&change.name));
            plan.result.effects.push(plan.locate(&effect));
        }
        plan.command.settings = Some(SetSettings {
            policy: SetPolicy {
                expected_version: old.version,
                policy: new.policy.clone(),
                next: None,
            },
            issuer: Some(new.issuer.clone()).filter(|issuer| *issuer != old.issuer),
            jwt_typ: Some(new.jwt_typ).filter(|typ| *typ != old.jwt_typ),
            audit_entries_max: Some(new.audit_entries_max)
                .filter(|max| *max != old.audit_entries_max),
            audit_retention_seconds: (new.audit_retention_seconds != old.audit_retention_seconds)
                .then(|| new.audit_retention_seconds.unwrap_or(0)),
        });
        plan.draft.settings = new;
        Ok(())
    }

    /// A preset stands for the settings that it replaces.
    fn fields(&self) -> Fields {
        let mut fields = json!(self).as_object().cloned().unwrap_or_default();
        if fields.remove("preset").is_some() {
            fields.extend(PRESET_SETTINGS.map(|name| (name.to_owned(), Value::Null)));
        }
        fields
    }
}

/// Returns a validated copy of the current settings with the changes applied.
fn apply(old: &Settings, wanted: DeclaredPolicy, timing: &NodeTiming) -> Result<Settings, Problem> {
    let overrides = &wanted.overrides;
    (wanted.issuer.as_deref().map_or(Ok(()), check_issuer))
        .map_err(|error| Problem::invalid_field(format!("issuer: {error}")))?;
    if let Some(AcrTable { aal2, aal3 }) = &overrides.acr {
        check_count("acr.aal2", aal2.len(), ACR_SETS_MAX)?;
        check_count("acr.aal3", aal3.len(), ACR_SETS_MAX)?;
    }
    let detail = format!("audit_entries_max: must be 0 to {AUDIT_ENTRIES_MAX}");
    require(wanted.audit_entries_max <= Some(AUDIT_ENTRIES_MAX), &detail)?;
    let (min, max) = AUDIT_RETENTION_SECONDS.into_inner();
    require(
        (wanted.audit_retention_seconds.flatten())
            .is_none_or(|seconds| (min..=max).contains(&seconds)),
        &format!("audit_retention_seconds: must be {min} to {max}, or null"),
    )?;
    let policy = overrides.apply_to(&old.policy);
    require(
        policy.sessions_per_user.is_some()
            || overrides.sessions_per_user_mode != Some(LimitName::Reject),
        "sessions_per_user_mode: refuse requires a limit; set sessions_per_user_max too",
    )?;
    // A file that leaves the policy alone must not fail because of this node's timers.
    let violations = if policy == old.policy && overrides.preset.is_none() {
        Vec::new()
    } else {
        policy.violations(overrides.preset, timing)
    };
    let messages = (violations.iter())
        .map(|violation| format!("{}: {}", violation.setting, violation.message));
    require(violations.is_empty(), &Vec::from_iter(messages).join("; "))?;
    Ok(Settings {
        version: old.version,
        policy,
        issuer: wanted.issuer.unwrap_or_else(|| old.issuer.clone()),
        jwt_typ: wanted.jwt_typ.map_or(old.jwt_typ, Into::into),
        audit_entries_max: wanted.audit_entries_max.unwrap_or(old.audit_entries_max),
        audit_retention_seconds: (wanted.audit_retention_seconds)
            .unwrap_or(old.audit_retention_seconds),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Kind;
    use crate::json::parse_object;
    use curfew_model::domain::{Alg, LimitMode, Policy, Preset, RefreshByExpiredJwt, SessionLimit};

    const TIMING: NodeTiming = NodeTiming {
        refresh_interval_ms: 100,
        feed_heartbeat_ms: 250,
        leader_change_ms: 700,
    };

    fn apply_change(body: &Value, current: &Policy) -> Result<Policy, Problem> {
        let old = Settings {
            policy: current.clone(),
            ..Settings::from(&State::default())
        };
        let wanted = parse_object(body.to_string().as_bytes())?.deserialize()?;
        Ok(apply(&old, wanted, &TIMING)?.policy)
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
