//! Validation rules for a policy. A cluster checks them when it forms and when its policy changes.

use super::settings::{JWT_TTL_MAX_SECONDS, TEN_YEARS_SECONDS};
use crate::domain::{AcrTable, Policy, Preset, RefreshByExpiredJwt, SETTINGS};
use std::ops::RangeInclusive;

/// The maximum number of method sets per assurance level.
pub const ACR_SETS_MAX: usize = 32;
/// The maximum number of methods per set.
pub(crate) const ACR_METHODS_MAX: usize = 8;
/// The maximum length of an authentication method name.
pub const METHOD_MAX_CHARS: usize = 64;

const AAL3_TTL_MAX_SECONDS: u64 = 12 * 3_600;
const AAL3_IDLE_MAX_SECONDS: u64 = 15 * 60;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PolicyViolation {
    /// The setting's name in `[policy]`.
    pub setting: &'static str,
    /// Describes the problem and the allowed values.
    pub message: String,
}

/// The node timing settings that constrain the policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeTiming {
    /// How often a node renews its lease (`raft.refresh_interval_ms`).
    pub refresh_interval_ms: u64,
    /// How often each feed stream sends a heartbeat (`feed.heartbeat_ms`).
    pub feed_heartbeat_ms: u64,
    /// The maximum duration of a leader election (2 x `raft.election_max_ms` + 100).
    pub leader_change_ms: u64,
}

impl NodeTiming {
    /// Returns the smallest `max_staleness` that keeps verifiers fresh during a leader election.
    pub fn required_staleness_ms(&self) -> u64 {
        self.refresh_interval_ms
            .saturating_add(self.feed_heartbeat_ms)
            .saturating_add(self.leader_change_ms)
    }
}

impl Policy {
    /// Validates the policy and returns all violations. `preset` is the preset that the operator
    /// selected, if any.
    pub fn violations(&self, preset: Option<Preset>, timing: &NodeTiming) -> Vec<PolicyViolation> {
        let mut validator = PolicyValidator {
            policy: self,
            violations: Vec::new(),
        };
        validator.check_ranges();
        validator.check_lifetimes();
        validator.check_idle_timeouts();
        if preset == Some(Preset::Aal3) {
            validator.check_aal3();
        }
        validator.check_exchange_window();
        validator.check_staleness(timing);
        validator.check_key_rotation();
        validator.check_acr();
        validator.check_voters();
        validator.violations
    }
}

struct PolicyValidator<'a> {
    policy: &'a Policy,
    violations: Vec<PolicyViolation>,
}

impl PolicyValidator<'_> {
    fn reject(&mut self, setting: &'static str, message: String) {
        self.violations.push(PolicyViolation { setting, message });
    }

    fn check_range(&mut self, setting: &'static str, value: u64, allowed: RangeInclusive<u64>) {
        if !allowed.contains(&value) {
            self.reject(
                setting,
                format!(
                    "must be {} to {}, not {value}",
                    allowed.start(),
                    allowed.end()
                ),
            );
        }
    }

    fn check_ranges(&mut self) {
        for setting in SETTINGS {
            if let Some(number) = &setting.number
                && let Some(value) = (number.get)(self.policy)
            {
                self.check_range(setting.name, value, number.range.clone());
            }
        }
    }

    fn check_voters(&mut self) {
        if self.policy.voters == Some(2) {
            let message = "cannot be 2, because such a cluster stops if either voter fails";
            self.reject("voters", message.to_owned());
        }
    }

    fn check_lifetimes(&mut self) {
        let ttl = self.policy.session_ttl_ms / 1000;
        let ttl_max = self.policy.session_ttl_max_ms / 1000;
        if ttl > ttl_max {
            self.reject(
                "session_ttl_seconds",
                format!("{ttl} is above session_ttl_max_seconds ({ttl_max})"),
            );
        }
    }

    fn check_idle_timeouts(&mut self) {
        let ttl_max = self.policy.session_ttl_max_ms / 1000;
        // When applications verify JWTs themselves, a node sees a session only when its JWT is
        // refreshed. With a shorter idle timeout, a session in use could expire between refreshes.
        let min = 2 * self.policy.jwt_ttl_seconds.min(JWT_TTL_MAX_SECONDS);
        let cap = self.policy.idle_timeout_max_ms.map(|ms| ms / 1000);
        if let Some(cap) = cap.filter(|cap| *cap < min) {
            self.reject(
                "idle_timeout_max_seconds",
                format!("{cap} is less than twice jwt_ttl_seconds: set at least {min}, or lower jwt_ttl_seconds"),
            );
        }
        if let Some(idle) = self.policy.idle_timeout_ms.map(|ms| ms / 1000) {
            let ttl_bound = ("session_ttl_max_seconds", ttl_max);
            let (bound, max) = cap
                .filter(|cap| *cap < ttl_max)
                .map_or(ttl_bound, |cap| ("idle_timeout_max_seconds", cap));
            if idle < min {
                self.reject(
                    "idle_timeout_seconds",
                    format!("{idle} is less than twice jwt_ttl_seconds: set at least {min}, or lower jwt_ttl_seconds"),
                );
            } else if idle > max {
                self.reject(
                    "idle_timeout_seconds",
                    format!("{idle} is above {bound} ({max})"),
                );
            }
        }
    }

    fn check_aal3(&mut self) {
        let offending_setting =
            |value: u64, max: u64, setting: &'static str, cap_setting: &'static str| {
                if value > max { setting } else { cap_setting }
            };
        if self.policy.session_ttl_max_ms > AAL3_TTL_MAX_SECONDS * 1000 {
            let setting = offending_setting(
                self.policy.session_ttl_ms,
                AAL3_TTL_MAX_SECONDS * 1000,
                "session_ttl_seconds",
                "session_ttl_max_seconds",
            );
            self.reject(setting, format!("preset aal3 allows at most {AAL3_TTL_MAX_SECONDS} (12 hours, NIST SP 800-63B-4 section 2.3.3)"));
        } else if (self.policy.session_max_age_ms).is_none_or(|ms| ms > AAL3_TTL_MAX_SECONDS * 1000)
        {
            let message = format!("preset aal3 requires a value of at most {AAL3_TTL_MAX_SECONDS}");
            self.reject("session_max_age_seconds", message);
        }
        if self
            .policy
            .idle_timeout_max_ms
            .is_none_or(|ms| ms > AAL3_IDLE_MAX_SECONDS * 1000)
        {
            let idle = self.policy.idle_timeout_ms.unwrap_or(0);
            let setting = offending_setting(
                idle,
                AAL3_IDLE_MAX_SECONDS * 1000,
                "idle_timeout_seconds",
                "idle_timeout_max_seconds",
            );
            self.reject(setting, format!("preset aal3 allows at most {AAL3_IDLE_MAX_SECONDS} (15 minutes, NIST SP 800-63B-4 section 2.3.3)"));
        }
    }

    fn check_exchange_window(&mut self) {
        if let RefreshByExpiredJwt::Within(Some(ms)) = self.policy.refresh_by_expired_jwt {
            self.check_range("refresh_by_expired_jwt", ms / 1000, 1..=TEN_YEARS_SECONDS);
        }
    }

    fn check_staleness(&mut self, timing: &NodeTiming) {
        let value = self.policy.max_staleness_ms;
        let NodeTiming {
            refresh_interval_ms,
            feed_heartbeat_ms,
            leader_change_ms,
        } = *timing;
        let needed = timing.required_staleness_ms();
        if needed > value {
            let message = format!(
                "{value} is too short: raft.refresh_interval_ms ({refresh_interval_ms}) + \
                 feed.heartbeat_ms ({feed_heartbeat_ms}) + a leader election (2 x \
                 raft.election_max_ms + 100 = {leader_change_ms}) add up to {needed}"
            );
            self.reject("max_staleness_ms", message);
        }
    }

    fn check_key_rotation(&mut self) {
        let lead = self.policy.key_lead_ms / 1000;
        let rotation = self.policy.key_rotation_ms / 1000;
        if lead > rotation {
            let message = format!(
                "{rotation} is less than key_lead_seconds ({lead}): the next signing key must be published for that long before it signs"
            );
            self.reject("key_rotation_seconds", message);
        }
    }

    fn check_acr(&mut self) {
        let AcrTable { aal2, aal3 } = &self.policy.acr;
        for (level, sets) in [("aal2", aal2), ("aal3", aal3)] {
            if sets.len() > ACR_SETS_MAX {
                self.reject(
                    "acr",
                    format!(
                        "{level} has {} sets of methods, but at most {ACR_SETS_MAX} are allowed",
                        sets.len()
                    ),
                );
            }
            if let Some(set) = sets
                .iter()
                .find(|set| !(1..=ACR_METHODS_MAX).contains(&set.len()))
            {
                self.reject("acr", format!("{level} has a set of {} methods, but a set must have 1 to {ACR_METHODS_MAX}", set.len()));
            }
            if sets.iter().flatten().any(|method| !is_valid_method(method)) {
                self.reject("acr", format!("{level} has an invalid method: a method must be 1 to {METHOD_MAX_CHARS} visible ASCII characters"));
            }
        }
    }
}

pub fn is_valid_method(text: &str) -> bool {
    (1..=METHOD_MAX_CHARS).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::{LimitMode, SessionLimit};

    const TIMING: NodeTiming = NodeTiming {
        refresh_interval_ms: 100,
        feed_heartbeat_ms: 250,
        leader_change_ms: 700,
    };

    fn validate_modified_policy(change: impl FnOnce(&mut Policy)) -> Vec<PolicyViolation> {
        let mut policy = Policy::default();
        change(&mut policy);
        policy.violations(None, &TIMING)
    }

    #[test]
    fn all_presets_are_valid() {
        for preset in [Preset::Aal1, Preset::Aal2, Preset::Aal3] {
            assert_eq!(
                Policy::from_preset(preset).violations(Some(preset), &TIMING),
                []
            );
        }
    }

    #[test]
    fn violations_report_setting_and_limit() {
        let sets = |count: usize, set: &[&str]| {
            vec![set.iter().map(ToString::to_string).collect::<Vec<_>>(); count]
        };
        type Mutation = Box<dyn FnOnce(&mut Policy)>;
        let cases: Vec<(&str, &str, Mutation)> = vec![
            (
                "session_ttl_seconds",
                "60 to",
                Box::new(|policy| policy.session_ttl_ms = 59_999),
            ),
            (
                "session_ttl_seconds",
                "2592000 is above session_ttl_max_seconds (60)",
                Box::new(|policy| policy.session_ttl_max_ms = 60_000),
            ),
            (
                "session_ttl_max_seconds",
                "60 to 315360000",
                Box::new(|policy| policy.session_ttl_max_ms = (TEN_YEARS_SECONDS + 1) * 1000),
            ),
            (
                "idle_timeout_seconds",
                "at least 600",
                Box::new(|policy| policy.idle_timeout_ms = Some(599_000)),
            ),
            (
                "idle_timeout_max_seconds",
                "at least 600",
                Box::new(|policy| policy.idle_timeout_max_ms = Some(599_000)),
            ),
            (
                "jwt_ttl_seconds",
                "10 to 3600",
                Box::new(|policy| policy.jwt_ttl_seconds = 3_601),
            ),
            (
                "leeway_seconds",
                "0 to 30",
                Box::new(|policy| policy.leeway_seconds = 31),
            ),
            (
                "max_staleness_ms",
                "add up to 1050",
                Box::new(|policy| policy.max_staleness_ms = 1_049),
            ),
            (
                "max_staleness_ms",
                "500 to 60000",
                Box::new(|policy| policy.max_staleness_ms = 60_001),
            ),
            (
                "refresh_by_expired_jwt",
                "1 to",
                Box::new(|policy| {
                    policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Within(Some(0))
                }),
            ),
            (
                "tombstone_retention_seconds",
                "60 to",
                Box::new(|policy| policy.tombstone_retention_ms = 0),
            ),
            (
                "idempotency_retention_seconds",
                "600 to",
                Box::new(|policy| policy.idempotency_retention_ms = 599_000),
            ),
            (
                "sessions_max",
                "1 to",
                Box::new(|policy| policy.sessions_max = 0),
            ),
            (
                "sessions_per_user_max",
                "1 to 10000",
                Box::new(|policy| {
                    policy.sessions_per_user = Some(SessionLimit {
                        max: 0,
                        mode: LimitMode::Reject,
                    })
                }),
            ),
            (
                "key_lead_seconds",
                "60 to",
                Box::new(|policy| policy.key_lead_ms = 59_000),
            ),
            (
                "key_rotation_seconds",
                "less than key_lead_seconds",
                Box::new(|policy| policy.key_rotation_ms = policy.key_lead_ms - 1_000),
            ),
            (
                "acr",
                "at most 32",
                Box::new(move |policy| policy.acr.aal2 = sets(33, &["mfa"])),
            ),
            (
                "acr",
                "1 to 8",
                Box::new(move |policy| policy.acr.aal3 = sets(1, &[])),
            ),
            (
                "acr",
                "1 to 8",
                Box::new(move |policy| policy.acr.aal3 = sets(1, &["a"; 9])),
            ),
            (
                "acr",
                "visible ASCII",
                Box::new(move |policy| policy.acr.aal3 = sets(1, &["a b"])),
            ),
        ];
        for (setting, expected_message, mutate) in cases {
            let violations = validate_modified_policy(mutate);
            assert!(
                violations.len() == 1
                    && violations[0].setting == setting
                    && violations[0].message.contains(expected_message),
                "{setting}: {violations:?}"
            );
        }
    }

    #[test]
    fn aal3_enforces_nist_limits() {
        let invalid_settings = |change: fn(&mut Policy)| {
            let mut policy = Policy::from_preset(Preset::Aal3);
            change(&mut policy);
            policy
                .violations(Some(Preset::Aal3), &TIMING)
                .into_iter()
                .map(|violation| violation.setting)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            invalid_settings(|policy| policy.session_ttl_max_ms += 1_000),
            ["session_ttl_max_seconds"]
        );
        assert_eq!(
            invalid_settings(|policy| policy.idle_timeout_max_ms = None),
            ["idle_timeout_max_seconds"]
        );
        assert_eq!(
            invalid_settings(
                |policy| (policy.idle_timeout_ms, policy.idle_timeout_max_ms) =
                    (Some(901_000), Some(901_000))
            ),
            ["idle_timeout_seconds"]
        );
    }

    #[test]
    fn validation_does_not_overflow() {
        let violations = validate_modified_policy(|policy| {
            policy.session_ttl_ms = u64::MAX;
            policy.session_ttl_max_ms = u64::MAX;
            policy.jwt_ttl_seconds = u64::MAX;
            policy.idle_timeout_ms = Some(u64::MAX);
            policy.idle_timeout_max_ms = Some(u64::MAX);
            policy.max_staleness_ms = u64::MAX;
        });
        assert!(!violations.is_empty());
        let timing = NodeTiming {
            refresh_interval_ms: u64::MAX,
            feed_heartbeat_ms: u64::MAX,
            leader_change_ms: u64::MAX,
        };
        assert!(!Policy::default().violations(None, &timing).is_empty());
    }
}
