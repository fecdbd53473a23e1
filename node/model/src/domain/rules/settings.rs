//! The table of policy settings. The configuration file, the API, the CLI, and the console all get
//! each setting's name, unit, range, and help text from here.
//!
//! Most settings are numbers, and one line makes such a setting readable and writable everywhere.
//! The other settings have dedicated types in the API.
//!
//! To add a setting (paths are relative to `node/`):
//!
//! 1. Add the field to `Policy` (`model/src/domain/rules/policy.rs`) with a format level, as for a
//!    session field (`model/src/codec/level.rs`). `SinceOr` supplies a number's value in old
//!    records.
//! 2. Add a line to [`SETTINGS`]. If the setting is not a number, also extend `PolicyOverrides` in
//!    `service/src/configuration/settings.rs`. Rules that compare settings are in
//!    `model/src/domain/rules/validation.rs`, and its effect is in
//!    `service/src/configuration/consequences.rs`.
//! 3. Describe it in `configs/reference.toml`.

use crate::domain::{LimitMode, Policy, SessionLimit};
use std::ops::RangeInclusive;

/// The maximum JWT lifetime that a policy can specify.
pub(crate) const JWT_TTL_MAX_SECONDS: u64 = 3_600;
pub(crate) const DAY_SECONDS: u64 = 86_400;
pub(crate) const TEN_YEARS_SECONDS: u64 = 10 * 365 * DAY_SECONDS;

/// Describes a policy setting.
pub struct Setting {
    /// The name used in `[policy]`, the API, and the CLI.
    pub name: &'static str,
    /// A one-sentence description.
    pub help: &'static str,
    /// Present if the setting is numeric.
    pub number: Option<NumberSetting>,
}

/// The unit, range, and accessors of a numeric setting.
pub struct NumberSetting {
    pub unit: SettingUnit,
    /// The allowed values. Some rules also compare settings with each other.
    pub range: RangeInclusive<u64>,
    /// Whether the setting can be `null`.
    pub is_nullable: bool,
    /// Reads the value from a policy, converted to `unit`.
    pub get: fn(&Policy) -> Option<u64>,
    pub set: fn(&mut Policy, Option<u64>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SettingUnit {
    /// The policy stores most of these settings in milliseconds.
    Seconds,
    Milliseconds,
    Sessions,
    Bytes,
    Nodes,
}

impl SettingUnit {
    /// Returns the unit's name for use in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Seconds => "seconds",
            Self::Milliseconds => "milliseconds",
            Self::Sessions => "sessions",
            Self::Bytes => "bytes",
            Self::Nodes => "nodes",
        }
    }
}

/// The range for settings that are limited only by other validation rules.
const UNBOUNDED: RangeInclusive<u64> = 0..=u64::MAX;

/// Defines a numeric setting. The optional factor converts it to the unit of the policy field.
macro_rules! number {
    ($name:literal, $field:ident $(* $factor:literal)?, $unit:ident, $range:expr, $help:literal) => {
        Setting {
            name: $name,
            help: $help,
            number: Some(NumberSetting {
                unit: SettingUnit::$unit,
                range: $range,
                is_nullable: false,
                get: |policy| Some(policy.$field $(/ $factor)?),
                set: |policy, value| {
                    if let Some(value) = value {
                        policy.$field = value$(.saturating_mul($factor))?;
                    }
                },
            }),
        }
    };
}

/// Defines an optional duration in seconds, which the policy stores in milliseconds.
macro_rules! seconds_or_none {
    ($name:literal, $field:ident, $range:expr, $help:literal) => {
        Setting {
            name: $name,
            help: $help,
            number: Some(NumberSetting {
                unit: SettingUnit::Seconds,
                range: $range,
                is_nullable: true,
                get: |policy| policy.$field.map(|ms| ms / 1000),
                set: |policy, value| {
                    policy.$field = value.map(|seconds| seconds.saturating_mul(1000));
                },
            }),
        }
    };
}

const fn non_numeric(name: &'static str, help: &'static str) -> Setting {
    Setting {
        name,
        help,
        number: None,
    }
}

/// All settings, in the order in which the API shows them.
#[rustfmt::skip] // One setting per line is easier to scan.
pub static SETTINGS: &[Setting] = &[
    number!("session_ttl_seconds", session_ttl_ms * 1000, Seconds, 60..=TEN_YEARS_SECONDS, "Default session lifetime"),
    number!("session_ttl_max_seconds", session_ttl_max_ms * 1000, Seconds, 60..=TEN_YEARS_SECONDS, "Maximum lifetime that can be requested for a session"),
    seconds_or_none!("session_max_age_seconds", session_max_age_ms, 60..=TEN_YEARS_SECONDS, "Time after its last authentication at which a session expires, even if it is extended"),
    seconds_or_none!("idle_timeout_seconds", idle_timeout_ms, UNBOUNDED, "Default idle timeout of a session"),
    seconds_or_none!("idle_timeout_max_seconds", idle_timeout_max_ms, UNBOUNDED, "Maximum idle timeout that can be requested for a session"),
    number!("jwt_ttl_seconds", jwt_ttl_seconds, Seconds, 10..=JWT_TTL_MAX_SECONDS, "Lifetime of a JWT"),
    number!("leeway_seconds", leeway_seconds, Seconds, 0..=30, "Maximum allowed clock skew between nodes and verifiers"),
    number!("max_staleness_ms", max_staleness_ms, Milliseconds, 500..=60_000, "Maximum time that a revoked session may still be accepted during a failure"),
    non_numeric("refresh_by_expired_jwt", "How long an expired JWT can be exchanged for a new one: off, within, {\"within_seconds\":N} or on"),
    non_numeric("rotate_on_reauthentication", "Whether a session gets a new token when a factor is added"),
    number!("tombstone_retention_seconds", tombstone_retention_ms * 1000, Seconds, 60..=30 * DAY_SECONDS, "How long the record of an ended session is retained"),
    number!("sessions_max", sessions_max, Sessions, 1..=50_000_000, "Maximum number of sessions in the cluster, including ended sessions that are still retained"),
    Setting {
        name: "sessions_per_user_max",
        help: "Maximum number of active sessions per user",
        number: Some(NumberSetting {
            unit: SettingUnit::Sessions,
            range: 1..=10_000,
            is_nullable: true,
            get: |policy| policy.sessions_per_user.map(|limit| limit.max),
            set: |policy, max| {
                let mode = policy.sessions_per_user.map_or(LimitMode::EvictOldest, |limit| limit.mode);
                policy.sessions_per_user = max.map(|max| SessionLimit { max, mode });
            },
        }),
    },
    non_numeric("sessions_per_user_mode", "What happens at that limit: evict_oldest or refuse"),
    number!("key_lead_seconds", key_lead_ms * 1000, Seconds, 60..=30 * DAY_SECONDS, "How long the next signing key is published before it signs"),
    number!("key_rotation_seconds", key_rotation_ms * 1000, Seconds, 60..=366 * DAY_SECONDS, "How long a signing key is used before it is rotated"),
    non_numeric("jwt_alg", "Algorithm of new signing keys: ES256, RS256 or EdDSA"),
    number!("idempotency_retention_seconds", idempotency_retention_ms * 1000, Seconds, 600..=DAY_SECONDS, "How long the cluster remembers a write with an Idempotency-Key"),
    number!("session_data_max_bytes", session_data_max_bytes, Bytes, 0..=1_048_576, "Maximum size of a session's data, and of its attributes and claims combined"),
    number!("visitor_ttl_seconds", visitor_ttl_ms * 1000, Seconds, 60..=TEN_YEARS_SECONDS, "Maximum lifetime of an anonymous session, or its idle timeout if it has a browser ID"),
    number!("visitors_max", visitors_max, Sessions, 0..=50_000_000, "Maximum number of anonymous sessions; at the limit, a new one evicts the oldest that was never modified"),
    number!("data_total_max_bytes", data_total_max_bytes, Bytes, 1_048_576..=1_099_511_627_776, "Maximum total size of the data attached to all sessions"),
    Setting {
        name: "voters",
        help: "Intended number of voters; additional nodes wait as spares",
        number: Some(NumberSetting {
            unit: SettingUnit::Nodes,
            range: 1..=9,
            is_nullable: true,
            get: |policy| policy.voters,
            set: |policy, voters| policy.voters = voters,
        }),
    },
    number!("replace_after_seconds", replace_after_ms * 1000, Seconds, 2..=TEN_YEARS_SECONDS, "How long a voter must be unhealthy before a new node takes its place"),
    non_numeric("acr", "The combinations of factors that satisfy each assurance level"),
];

pub const AUDIT_RETENTION_SECONDS: RangeInclusive<u64> = 1..=TEN_YEARS_SECONDS;

/// The settings that the cluster stores alongside the policy. They are changed in the same way.
pub static EXTRA_SETTINGS: &[Setting] = &[
    non_numeric("issuer", "Issuer of the JWTs"),
    non_numeric("jwt_typ", "Value of the JWT typ header: at+jwt or JWT"),
    non_numeric(
        "audit_entries_max",
        "Number of audit log entries to retain, at most 1000000",
    ),
    Setting {
        name: "audit_retention_seconds",
        help: "How long audit log entries are retained; null for no limit",
        number: Some(NumberSetting {
            unit: SettingUnit::Seconds,
            range: AUDIT_RETENTION_SECONDS,
            is_nullable: true,
            // This value is not stored in `Policy`.
            get: |_| None,
            set: |_, _| {},
        }),
    },
];

pub fn find_setting(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.name == name)
}
