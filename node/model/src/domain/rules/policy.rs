//! The replicated settings: lifetimes, limits, and which JWTs may be exchanged.

use crate::codec::{Since, SinceOr};
use crate::domain::Timestamp;
use crate::domain::{Alg, Factor};
use crate::tagged;
use serde::{Deserialize, Serialize};
use std::fmt;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// A named set of lifetimes (NIST SP 800-63B-4, sections 2.1.3, 2.2.3, 2.3.3).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Preset {
    /// 30 days, with no idle timeout.
    #[default]
    Aal1,
    /// At most 24 hours, with an idle timeout of one hour.
    Aal2,
    /// At most 12 hours, with an idle timeout of 15 minutes.
    Aal3,
}

tagged! {
    /// Whether an expired JWT may be exchanged for a fresh one.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum RefreshByExpiredJwt {
        1 => Off,
        /// The JWT can be exchanged for this many milliseconds after it expires. `None` uses the
        /// session's idle timeout, or one hour if there is no idle timeout.
        2 => Within(Option<u64>),
        /// The JWT can be exchanged as long as its session is active.
        3 => On,
    }
}

tagged! {
    /// The action to take when a user exceeds the session limit.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum LimitMode {
        1 => EvictOldest,
        2 => Reject,
    }
}

/// The limit on active sessions per user.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionLimit {
    pub max: u64,
    pub mode: LimitMode,
}

/// The settings that all nodes share. They are part of the replicated state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Policy {
    /// The default lifetime of a session.
    pub session_ttl_ms: u64,
    /// The maximum lifetime that can be requested.
    pub session_ttl_max_ms: u64,
    pub idle_timeout_ms: Option<u64>,
    /// The maximum idle timeout that can be requested, in milliseconds. `None` means no limit.
    pub idle_timeout_max_ms: Option<u64>,
    pub jwt_ttl_seconds: u64,
    /// The tolerance on `exp` and `iat`, in seconds.
    pub leeway_seconds: u64,
    /// The maximum age of the state that a `local` check may use.
    pub max_staleness_ms: u64,
    pub refresh_by_expired_jwt: RefreshByExpiredJwt,
    /// Whether a session gets a new token when a factor is added to it.
    pub rotate_on_reauthentication: bool,
    /// How long an ended session's record is retained, so that nodes can report why it ended.
    pub tombstone_retention_ms: u64,
    /// The maximum number of sessions, including ended sessions that are still retained.
    pub sessions_max: u64,
    pub sessions_per_user: Option<SessionLimit>,
    /// Maps combinations of factors to assurance levels.
    pub acr: AcrTable,
    /// How long a key is published before it starts signing.
    pub key_lead_ms: u64,
    /// How long a signing key is used before it is rotated.
    pub key_rotation_ms: u64,
    /// The signature algorithm of new keys.
    pub jwt_alg: Alg,
    /// How long the result of an idempotent write is retained.
    pub idempotency_retention_ms: u64,
    /// The maximum size of a session's data, and of its attributes and claims combined.
    #[serde(with = "SinceOr::<15, SESSION_DATA_MAX_BYTES>")]
    pub session_data_max_bytes: u64,
    /// The maximum lifetime of an anonymous session, in milliseconds.
    #[serde(with = "SinceOr::<16, ANONYMOUS_TTL_MS>")]
    pub visitor_ttl_ms: u64,
    /// The maximum number of anonymous sessions. At the limit, the oldest are evicted, starting
    /// with those that were never modified.
    #[serde(with = "SinceOr::<16, ANONYMOUS_SESSIONS_MAX>")]
    pub visitors_max: u64,
    /// The maximum total size of the data attached to all sessions.
    #[serde(with = "SinceOr::<16, DATA_TOTAL_MAX_BYTES>")]
    pub data_total_max_bytes: u64,
    /// How long a login can last after its last authentication, however often it is extended.
    #[serde(with = "Since::<25>")]
    pub session_max_age_ms: Option<u64>,
    /// The intended number of voters. If `None`, every new node becomes a voter.
    #[serde(with = "Since::<25>")]
    pub voters: Option<u64>,
    /// How long a voter must be unreachable before the leader replaces it.
    #[serde(with = "SinceOr::<25, REPLACE_AFTER_MS>")]
    pub replace_after_ms: u64,
}

/// The default for policies stored before `replace_after_ms` existed.
const REPLACE_AFTER_MS: u64 = 20_000;
/// The default for policies stored before `session_data_max_bytes` existed.
const SESSION_DATA_MAX_BYTES: u64 = 64 * 1024;
/// The default for policies stored before `visitor_ttl_ms` existed.
const ANONYMOUS_TTL_MS: u64 = 14 * DAY_MS;
/// The default for policies stored before `visitors_max` existed.
const ANONYMOUS_SESSIONS_MAX: u64 = 1_000_000;
/// The default for policies stored before `data_total_max_bytes` existed.
const DATA_TOTAL_MAX_BYTES: u64 = 1 << 30;

impl Policy {
    /// Whether replacing `old` with this policy can end a login that already exists.
    pub fn can_end_logins_of(&self, old: &Self) -> bool {
        let limits = |policy: &Self| {
            let evicting = policy.sessions_per_user;
            let evicting = evicting.filter(|limit| limit.mode == LimitMode::EvictOldest);
            [
                policy.session_max_age_ms,
                Some(policy.session_ttl_max_ms),
                policy.idle_timeout_max_ms,
                evicting.map(|limit| limit.max),
            ]
        };
        let mut pairs = limits(self).into_iter().zip(limits(old));
        pairs.any(|(new, old)| new.is_some_and(|new| old.is_none_or(|old| new < old)))
    }

    pub fn from_preset(preset: Preset) -> Self {
        let (session_ttl_ms, idle_timeout_ms) = match preset {
            Preset::Aal1 => (30 * DAY_MS, None),
            Preset::Aal2 => (DAY_MS, Some(HOUR_MS)),
            Preset::Aal3 => (12 * HOUR_MS, Some(15 * MINUTE_MS)),
        };
        Self {
            session_ttl_ms,
            session_ttl_max_ms: session_ttl_ms,
            idle_timeout_ms,
            idle_timeout_max_ms: idle_timeout_ms,
            jwt_ttl_seconds: 300,
            leeway_seconds: 5,
            max_staleness_ms: 2_000,
            refresh_by_expired_jwt: RefreshByExpiredJwt::Within(None),
            rotate_on_reauthentication: true,
            tombstone_retention_ms: DAY_MS,
            sessions_max: 5_000_000,
            sessions_per_user: None,
            acr: AcrTable::default(),
            key_lead_ms: DAY_MS,
            key_rotation_ms: 30 * DAY_MS,
            jwt_alg: Alg::Es256,
            idempotency_retention_ms: HOUR_MS,
            session_data_max_bytes: SESSION_DATA_MAX_BYTES,
            visitor_ttl_ms: ANONYMOUS_TTL_MS,
            visitors_max: ANONYMOUS_SESSIONS_MAX,
            data_total_max_bytes: DATA_TOTAL_MAX_BYTES,
            session_max_age_ms: (preset != Preset::Aal1).then_some(session_ttl_ms),
            voters: None,
            replace_after_ms: REPLACE_AFTER_MS,
        }
    }

    /// Returns how long an expired JWT can still be exchanged. `None` means for as long as the
    /// session is active.
    pub fn exchange_window_ms(&self, idle_timeout_ms: Option<u64>) -> Option<u64> {
        match self.refresh_by_expired_jwt {
            RefreshByExpiredJwt::Off => Some(0),
            RefreshByExpiredJwt::Within(ms) => Some(ms.or(idle_timeout_ms).unwrap_or(HOUR_MS)),
            RefreshByExpiredJwt::On => None,
        }
    }

    /// Returns the longest exchange window of any session. A key is retained for this long after
    /// its last JWT expires. If neither the policy nor an idle timeout limit bounds the window,
    /// this is the maximum session lifetime.
    pub fn exchange_window_max_ms(&self) -> u64 {
        match self.refresh_by_expired_jwt {
            RefreshByExpiredJwt::Off => 0,
            RefreshByExpiredJwt::Within(Some(ms)) => ms,
            RefreshByExpiredJwt::Within(None) => self
                .idle_timeout_max_ms
                .unwrap_or(self.session_ttl_max_ms)
                .max(HOUR_MS),
            RefreshByExpiredJwt::On => self.session_ttl_max_ms,
        }
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self::from_preset(Preset::default())
    }
}

/// An authentication context class, ordered from weakest to strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Acr {
    /// The baseline level, which every session satisfies.
    Aal1,
    /// Two factors of different kinds.
    Aal2,
    /// Two factors, including a phishing-resistant hardware authenticator.
    Aal3,
}

impl fmt::Display for Acr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Aal1 => "aal1",
            Self::Aal2 => "aal2",
            Self::Aal3 => "aal3",
        })
    }
}

/// The sets of authentication methods (RFC 8176) that satisfy each assurance level. A session needs
/// all of the methods in at least one set.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcrTable {
    pub aal2: Vec<Vec<String>>,
    pub aal3: Vec<Vec<String>>,
}

impl AcrTable {
    /// Returns the highest level that the factors satisfy.
    pub fn level(&self, factors: &[Factor]) -> Acr {
        let mut levels = [Acr::Aal3, Acr::Aal2].into_iter();
        let highest = levels.find(|level| self.reached_at(*level, factors).is_some());
        highest.unwrap_or(Acr::Aal1)
    }

    /// Returns when the factors last satisfied this level or a higher one, or `None` if they don't.
    pub fn reached_at(&self, level: Acr, factors: &[Factor]) -> Option<Timestamp> {
        let newest = |sets: &[Vec<String>]| {
            let times = sets.iter().filter_map(|set| satisfied_at(set, factors));
            times.max()
        };
        match level {
            Acr::Aal1 => factors.iter().map(|factor| factor.at).max(),
            Acr::Aal2 => newest(&self.aal2).max(newest(&self.aal3)),
            Acr::Aal3 => newest(&self.aal3),
        }
    }
}

/// A set is as old as its oldest method. A step-up doesn't ask for the password or PIN again, so
/// those count only in a set that has nothing else.
fn satisfied_at(set: &[String], factors: &[Factor]) -> Option<Timestamp> {
    let verified_at = |method: &String| {
        let same = factors
            .iter()
            .filter(|factor| counts_as(&factor.method, method));
        same.map(|factor| factor.at).max()
    };
    let oldest = set.iter().map(verified_at).min()??;
    let repeated = (set.iter()).filter(|method| !matches!(method.as_str(), "pwd" | "pin" | "user"));
    repeated.filter_map(verified_at).min().or(Some(oldest))
}

/// RFC 8176 defines `otp` to include the one-time passwords of TOTP and HOTP.
fn counts_as(method: &str, required: &str) -> bool {
    method == required || required == "otp" && matches!(method, "totp" | "hotp")
}

impl Default for AcrTable {
    fn default() -> Self {
        let sets = |sets: &[&[&str]]| {
            sets.iter()
                .map(|set| set.iter().map(ToString::to_string).collect())
                .collect()
        };
        Self {
            aal2: sets(&[
                &["mfa"],
                &["pwd", "otp"],
                &["pwd", "sms"],
                &["pwd", "swk"],
                &["pwd", "hwk"],
                &["swk", "pin"],
                &["swk", "user"],
            ]),
            aal3: sets(&[&["hwk", "pin"], &["hwk", "user"], &["pwd", "hwk"]]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acr_level_requires_all_methods_in_a_set() {
        let table = AcrTable::default();
        let factors = |methods: &[&str]| {
            methods
                .iter()
                .map(|method| Factor {
                    method: (*method).to_owned(),
                    at: Timestamp(0),
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(table.level(&[]), Acr::Aal1);
        assert_eq!(table.level(&factors(&["pwd"])), Acr::Aal1);
        assert_eq!(table.level(&factors(&["otp"])), Acr::Aal1);
        assert_eq!(table.level(&factors(&["otp", "pwd"])), Acr::Aal2);
        assert_eq!(table.level(&factors(&["totp", "pwd"])), Acr::Aal2);
        assert_eq!(table.level(&factors(&["hotp", "totp"])), Acr::Aal1);
        assert_eq!(table.level(&factors(&["pwd", "hwk"])), Acr::Aal3);
    }

    #[test]
    fn password_neither_ages_nor_renews_a_higher_level() {
        let table = AcrTable::default();
        for (factors, expected) in [
            (&[][..], [None; 3]),
            (&[("pwd", 1), ("otp", 2)], [Some(2), Some(2), None]),
            (&[("otp", 1), ("pwd", 2)], [Some(2), Some(1), None]),
            (&[("pwd", 1), ("otp", 2), ("hwk", 3)], [Some(3); 3]),
            (&[("pwd", 1), ("hwk", 2), ("otp", 3)], [3, 3, 2].map(Some)),
        ] {
            let factor = |(method, at): &(&str, u64)| Factor {
                method: (*method).to_owned(),
                at: Timestamp(*at),
            };
            let factors: Vec<_> = factors.iter().map(factor).collect();
            let times = [Acr::Aal1, Acr::Aal2, Acr::Aal3]
                .map(|level| table.reached_at(level, &factors).map(|at| at.0));
            assert_eq!(times, expected, "{factors:?}");
        }
    }
}
