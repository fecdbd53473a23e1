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
pub struct BrokenRule {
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
    #[must_use]
    pub fn staleness_needed_ms(&self) -> u64 {
        self.refresh_interval_ms
            .saturating_add(self.feed_heartbeat_ms)
            .saturating_add(self.leader_change_ms)
    }
}

impl Policy {
    /// Validates the policy and returns all violations. `preset` is the preset that the operator
    /// selected, if any.
    #[must_use]
    pub fn broken_rules(&self, preset: Option<Preset>, timing: &NodeTiming) -> Vec<BrokenRule> {
        let mut rules = Rules {
            policy: self,
            broken: Vec::new(),
        };
        rules.ranges();
        rules.lifetimes();
        rules.idle();
        if preset == Some(Preset::Aal3) {
            rules.aal3();
        }
        rules.jwts();
        rules.staleness(timing);
        rules.keys();
        rules.acr();
        rules.broken
    }
}

struct Rules<'a> {
    policy: &'a Policy,
    broken: Vec<BrokenRule>,
}

impl Rules<'_> {
    fn refuse(&mut self, setting: &'static str, message: String) {
        self.broken.push(BrokenRule { setting, message });
    }

    fn within(&mut self, setting: &'static str, value: u64, allowed: RangeInclusive<u64>) {
        if !allowed.contains(&value) {
            self.refuse(
                setting,
                format!(
                    "must be {} to {}, not {value}",
                    allowed.start(),
                    allowed.end()
                ),
            );
        }
    }

    fn ranges(&mut self) {
        for setting in SETTINGS {
            if let Some(number) = &setting.number
                && let Some(value) = (number.of)(self.policy)
            {
                self.within(setting.name, value, number.range.clone());
            }
        }
    }

    fn lifetimes(&mut self) {
        let (ttl, ttl_max) = (
            self.policy.session_ttl_ms / 1000,
            self.policy.session_ttl_max_ms / 1000,
        );
        if ttl > ttl_max {
            self.refuse(
                "session_ttl_seconds",
                format!("{ttl} is above session_ttl_max_seconds ({ttl_max})"),
            );
        }
    }

    fn idle(&mut self) {
        let ttl_max = self.policy.session_ttl_max_ms / 1000;
        // When applications verify JWTs themselves, a node sees a session only when its JWT is
        // refreshed. With a shorter idle timeout, a session in use could expire between refreshes.
        let least = 2 * self.policy.jwt_ttl_seconds.min(JWT_TTL_MAX_SECONDS);
        let cap = self.policy.idle_timeout_max_ms.map(|ms| ms / 1000);
        if let Some(cap) = cap.filter(|cap| *cap < least) {
            self.refuse(
                "idle_timeout_max_seconds",
                format!("{cap} is less than twice jwt_ttl_seconds: set at least {least}"),
            );
        }
        if let Some(idle) = self.policy.idle_timeout_ms.map(|ms| ms / 1000) {
            let session = ("session_ttl_max_seconds", ttl_max);
            let (bound, max) = cap
                .filter(|cap| *cap < ttl_max)
                .map_or(session, |cap| ("idle_timeout_max_seconds", cap));
            if idle < least {
                self.refuse(
                    "idle_timeout_seconds",
                    format!("{idle} is less than twice jwt_ttl_seconds: set at least {least}"),
                );
            } else if idle > max {
                self.refuse(
                    "idle_timeout_seconds",
                    format!("{idle} is above {bound} ({max})"),
                );
            }
        }
    }

    fn aal3(&mut self) {
        let of = |value: u64, max: u64, setting: &'static str, cap: &'static str| {
            if value > max { setting } else { cap }
        };
        if self.policy.session_ttl_max_ms > AAL3_TTL_MAX_SECONDS * 1000 {
            let setting = of(
                self.policy.session_ttl_ms,
                AAL3_TTL_MAX_SECONDS * 1000,
                "session_ttl_seconds",
                "session_ttl_max_seconds",
            );
            self.refuse(setting, format!("preset aal3 allows at most {AAL3_TTL_MAX_SECONDS} (12 hours, NIST SP 800-63B-4 section 2.3.3)"));
        }
        if self
            .policy
            .idle_timeout_max_ms
            .is_none_or(|ms| ms > AAL3_IDLE_MAX_SECONDS * 1000)
        {
            let idle = self.policy.idle_timeout_ms.unwrap_or(0);
            let setting = of(
                idle,
                AAL3_IDLE_MAX_SECONDS * 1000,
                "idle_timeout_seconds",
                "idle_timeout_max_seconds",
            );
            self.refuse(setting, format!("preset aal3 allows at most {AAL3_IDLE_MAX_SECONDS} (15 minutes, NIST SP 800-63B-4 section 2.3.3)"));
        }
    }

    fn jwts(&mut self) {
        if let RefreshByExpiredJwt::Within(Some(ms)) = self.policy.refresh_by_expired_jwt {
            self.within("refresh_by_expired_jwt", ms / 1000, 1..=TEN_YEARS_SECONDS);
        }
    }

    fn staleness(&mut self, timing: &NodeTiming) {
        let value = self.policy.max_staleness_ms;
        let NodeTiming {
            refresh_interval_ms,
            feed_heartbeat_ms,
            leader_change_ms,
        } = *timing;
        let needed = timing.staleness_needed_ms();
        if needed > value {
            let message = format!(
                "{value} is too short: raft.refresh_interval_ms ({refresh_interval_ms}) + \
                 feed.heartbeat_ms ({feed_heartbeat_ms}) + a leader election (2 x \
                 raft.election_max_ms + 100 = {leader_change_ms}) add up to {needed}"
            );
            self.refuse("max_staleness_ms", message);
        }
    }

    fn keys(&mut self) {
        let (lead, rotation) = (
            self.policy.key_lead_ms / 1000,
            self.policy.key_rotation_ms / 1000,
        );
        if lead > rotation {
            let message = format!(
                "{rotation} is less than key_lead_seconds ({lead}): the next signing key must be published for that long before it signs"
            );
            self.refuse("key_rotation_seconds", message);
        }
    }

    fn acr(&mut self) {
        let AcrTable { aal2, aal3 } = &self.policy.acr;
        for (level, sets) in [("aal2", aal2), ("aal3", aal3)] {
            if sets.len() > ACR_SETS_MAX {
                self.refuse(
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
                self.refuse("acr", format!("{level} has a set of {} methods, but a set must have 1 to {ACR_METHODS_MAX}", set.len()));
            }
            if sets.iter().flatten().any(|method| !is_method(method)) {
                self.refuse("acr", format!("{level} has an invalid method: a method must be 1 to {METHOD_MAX_CHARS} visible ASCII characters"));
            }
        }
    }
}

#[must_use]
pub fn is_method(text: &str) -> bool {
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

    fn broken(change: impl FnOnce(&mut Policy)) -> Vec<BrokenRule> {
        let mut policy = Policy::default();
        change(&mut policy);
        policy.broken_rules(None, &TIMING)
    }

    #[test]
    fn every_preset_is_sound() {
        for preset in [Preset::Aal1, Preset::Aal2, Preset::Aal3] {
            assert_eq!(
                Policy::preset(preset).broken_rules(Some(preset), &TIMING),
                []
            );
        }
    }

    #[test]
    fn each_rule_names_its_setting_and_its_bound() {
        let sets = |count: usize, set: &[&str]| {
            vec![set.iter().map(ToString::to_string).collect::<Vec<_>>(); count]
        };
        type Damage = Box<dyn FnOnce(&mut Policy)>;
        let table: Vec<(&str, &str, Damage)> = vec![
            (
                "session_ttl_seconds",
                "60 to",
                Box::new(|it| it.session_ttl_ms = 59_999),
            ),
            (
                "session_ttl_seconds",
                "2592000 is above session_ttl_max_seconds (60)",
                Box::new(|it| it.session_ttl_max_ms = 60_000),
            ),
            (
                "session_ttl_max_seconds",
                "60 to 315360000",
                Box::new(|it| it.session_ttl_max_ms = (TEN_YEARS_SECONDS + 1) * 1000),
            ),
            (
                "idle_timeout_seconds",
                "at least 600",
                Box::new(|it| it.idle_timeout_ms = Some(599_000)),
            ),
            (
                "idle_timeout_max_seconds",
                "at least 600",
                Box::new(|it| it.idle_timeout_max_ms = Some(599_000)),
            ),
            (
                "jwt_ttl_seconds",
                "10 to 3600",
                Box::new(|it| it.jwt_ttl_seconds = 3_601),
            ),
            (
                "leeway_seconds",
                "0 to 30",
                Box::new(|it| it.leeway_seconds = 31),
            ),
            (
                "max_staleness_ms",
                "add up to 1050",
                Box::new(|it| it.max_staleness_ms = 1_049),
            ),
            (
                "max_staleness_ms",
                "500 to 60000",
                Box::new(|it| it.max_staleness_ms = 60_001),
            ),
            (
                "refresh_by_expired_jwt",
                "1 to",
                Box::new(|it| it.refresh_by_expired_jwt = RefreshByExpiredJwt::Within(Some(0))),
            ),
            (
                "tombstone_retention_seconds",
                "60 to",
                Box::new(|it| it.tombstone_retention_ms = 0),
            ),
            (
                "idempotency_retention_seconds",
                "600 to",
                Box::new(|it| it.idempotency_retention_ms = 599_000),
            ),
            ("sessions_max", "1 to", Box::new(|it| it.sessions_max = 0)),
            (
                "sessions_per_user_max",
                "1 to 10000",
                Box::new(|it| {
                    it.sessions_per_user = Some(SessionLimit {
                        max: 0,
                        mode: LimitMode::Refuse(()),
                    })
                }),
            ),
            (
                "key_lead_seconds",
                "60 to",
                Box::new(|it| it.key_lead_ms = 59_000),
            ),
            (
                "key_rotation_seconds",
                "less than key_lead_seconds",
                Box::new(|it| it.key_rotation_ms = it.key_lead_ms - 1_000),
            ),
            (
                "acr",
                "at most 32",
                Box::new(move |it| it.acr.aal2 = sets(33, &["mfa"])),
            ),
            (
                "acr",
                "1 to 8",
                Box::new(move |it| it.acr.aal3 = sets(1, &[])),
            ),
            (
                "acr",
                "1 to 8",
                Box::new(move |it| it.acr.aal3 = sets(1, &["a"; 9])),
            ),
            (
                "acr",
                "visible ASCII",
                Box::new(move |it| it.acr.aal3 = sets(1, &["a b"])),
            ),
        ];
        for (setting, says, damage) in table {
            let broken = broken(damage);
            assert!(
                broken.len() == 1
                    && broken[0].setting == setting
                    && broken[0].message.contains(says),
                "{setting}: {broken:?}"
            );
        }
    }

    #[test]
    fn aal3_is_what_the_standard_says() {
        let aal3 = |change: fn(&mut Policy)| {
            let mut policy = Policy::preset(Preset::Aal3);
            change(&mut policy);
            policy
                .broken_rules(Some(Preset::Aal3), &TIMING)
                .into_iter()
                .map(|it| it.setting)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            aal3(|it| it.session_ttl_max_ms += 1_000),
            ["session_ttl_max_seconds"]
        );
        assert_eq!(
            aal3(|it| it.idle_timeout_max_ms = None),
            ["idle_timeout_max_seconds"]
        );
        assert_eq!(
            aal3(|it| (it.idle_timeout_ms, it.idle_timeout_max_ms) = (Some(901_000), Some(901_000))),
            ["idle_timeout_seconds"]
        );
    }

    #[test]
    fn no_number_makes_the_rules_overflow() {
        let most = broken(|it| {
            (it.session_ttl_ms, it.session_ttl_max_ms, it.jwt_ttl_seconds) =
                (u64::MAX, u64::MAX, u64::MAX);
            (
                it.idle_timeout_ms,
                it.idle_timeout_max_ms,
                it.max_staleness_ms,
            ) = (Some(u64::MAX), Some(u64::MAX), u64::MAX);
        });
        assert!(!most.is_empty());
        let timing = NodeTiming {
            refresh_interval_ms: u64::MAX,
            feed_heartbeat_ms: u64::MAX,
            leader_change_ms: u64::MAX,
        };
        assert!(!Policy::default().broken_rules(None, &timing).is_empty());
    }
}
