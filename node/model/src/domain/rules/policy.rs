//! The replicated settings: lifetimes, limits, and which JWTs may be exchanged.

use crate::codec::SinceOr;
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
    /// 24 hours, idle after one hour.
    Aal2,
    /// 12 hours, idle after 15 minutes.
    Aal3,
}

tagged! {
    /// Whether an expired JWT may be exchanged for a fresh one.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum RefreshByExpiredJwt {
        /// Never.
        1 => Off(()),
        /// For this many milliseconds after it expires. If `None`, for the length of the session's
        /// idle timeout, or for one hour if the session has none.
        2 => Within(Option<u64>),
        /// As long as the session is active.
        3 => On(()),
    }
}

tagged! {
    /// What happens when a user starts more sessions than allowed.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum LimitMode {
        /// The user's oldest session ends.
        1 => EvictOldest(()),
        /// The new session is refused.
        2 => Refuse(()),
    }
}

/// How many active sessions one user may have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionLimit {
    /// The limit.
    pub max: u64,
    /// What happens when it is reached.
    pub mode: LimitMode,
}

/// The settings that all nodes share. They are part of the replicated state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Policy {
    /// Absolute lifetime of a session if its start request names none, milliseconds.
    pub session_ttl_ms: u64,
    /// The longest absolute lifetime that a request may ask for, milliseconds.
    pub session_ttl_max_ms: u64,
    /// The default idle timeout in milliseconds.
    pub idle_timeout_ms: Option<u64>,
    /// The maximum idle timeout that can be requested, in milliseconds. `None` means no limit.
    pub idle_timeout_max_ms: Option<u64>,
    /// Lifetime of a JWT, seconds.
    pub jwt_ttl_seconds: u64,
    /// The tolerance on `exp` and `iat`, in seconds.
    pub leeway_seconds: u64,
    /// How old the state behind a `local` decision may be, milliseconds.
    pub max_staleness_ms: u64,
    /// Whether an expired JWT may be exchanged for a fresh one.
    pub refresh_by_expired_jwt: RefreshByExpiredJwt,
    /// Whether a session gets a new token when a factor is added to it.
    pub rotate_on_reauthentication: bool,
    /// How long the record of an ended session is kept, milliseconds. Until then a node can say how
    /// the session ended.
    pub tombstone_retention_ms: u64,
    /// The most sessions in the state, including the ended ones that are still kept.
    pub sessions_max: u64,
    /// The most active sessions of one user; `None`: no limit per user.
    pub sessions_per_user: Option<SessionLimit>,
    /// Which factors reach which assurance level.
    pub acr: AcrTable,
    /// How long a key is published before it signs, milliseconds.
    pub key_lead_ms: u64,
    /// How long a key signs before the next one takes its place, milliseconds.
    pub key_rotation_ms: u64,
    /// The signature algorithm of new keys.
    pub jwt_alg: Alg,
    /// How long the result of a write with an `Idempotency-Key` is kept, milliseconds.
    pub idempotency_retention_ms: u64,
    /// The most bytes of data that an application may store with a session: its attributes and claims.
    #[serde(with = "SinceOr::<15, SESSION_DATA_MAX_BYTES>")]
    pub session_data_max_bytes: u64,
    /// The maximum lifetime of an anonymous session, in milliseconds.
    #[serde(with = "SinceOr::<16, VISITOR_TTL_MS>")]
    pub visitor_ttl_ms: u64,
    /// The maximum number of anonymous sessions. At the limit, a new one evicts the oldest that was
    /// never modified.
    #[serde(with = "SinceOr::<16, VISITORS_MAX>")]
    pub visitors_max: u64,
    /// The maximum total size of the data attached to all sessions.
    #[serde(with = "SinceOr::<16, DATA_TOTAL_MAX_BYTES>")]
    pub data_total_max_bytes: u64,
}

/// The value of `session_data_max_bytes` in policies that were stored without it.
const SESSION_DATA_MAX_BYTES: u64 = 64 * 1024;
/// The same for `visitor_ttl_ms`.
const VISITOR_TTL_MS: u64 = 14 * DAY_MS;
/// The same for `visitors_max`.
const VISITORS_MAX: u64 = 1_000_000;
/// The same for `data_total_max_bytes`.
const DATA_TOTAL_MAX_BYTES: u64 = 1 << 30;

impl Policy {
    /// The policy of a preset.
    #[must_use]
    pub fn preset(preset: Preset) -> Self {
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
            jwt_alg: Alg::Es256(()),
            idempotency_retention_ms: HOUR_MS,
            session_data_max_bytes: SESSION_DATA_MAX_BYTES,
            visitor_ttl_ms: VISITOR_TTL_MS,
            visitors_max: VISITORS_MAX,
            data_total_max_bytes: DATA_TOTAL_MAX_BYTES,
        }
    }

    /// How long after its expiry a JWT may still be exchanged, milliseconds; `None`: as long as the
    /// session is active.
    #[must_use]
    pub fn exchange_window_ms(&self, idle_timeout_ms: Option<u64>) -> Option<u64> {
        match self.refresh_by_expired_jwt {
            RefreshByExpiredJwt::Off(()) => Some(0),
            RefreshByExpiredJwt::Within(ms) => Some(ms.or(idle_timeout_ms).unwrap_or(HOUR_MS)),
            RefreshByExpiredJwt::On(()) => None,
        }
    }

    /// The longest time, in milliseconds, for which any session's expired JWT may be exchanged. A
    /// key is retained for this long after its last JWT expires. If neither the policy nor an idle
    /// timeout limit bounds the exchange, this is the maximum session lifetime.
    #[must_use]
    pub fn exchange_window_max_ms(&self) -> u64 {
        match self.refresh_by_expired_jwt {
            RefreshByExpiredJwt::Off(()) => 0,
            RefreshByExpiredJwt::Within(Some(ms)) => ms,
            RefreshByExpiredJwt::Within(None) => self
                .idle_timeout_max_ms
                .unwrap_or(self.session_ttl_max_ms)
                .max(HOUR_MS),
            RefreshByExpiredJwt::On(()) => self.session_ttl_max_ms,
        }
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self::preset(Preset::default())
    }
}

/// An authentication context class, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Acr {
    /// Reached by any factor, and by a session without factors.
    Aal1,
    /// Two factors of different kinds.
    Aal2,
    /// Two factors, one of them hardware that resists phishing.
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

/// Which sets of methods (RFC 8176) reach which level. A session reaches a level when it has all
/// methods of one of its sets.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcrTable {
    /// The sets that reach `aal2`.
    pub aal2: Vec<Vec<String>>,
    /// The sets that reach `aal3`.
    pub aal3: Vec<Vec<String>>,
}

impl AcrTable {
    /// The level that these factors reach.
    #[must_use]
    pub fn level(&self, factors: &[Factor]) -> Acr {
        let has = |set: &Vec<String>| {
            !set.is_empty()
                && set
                    .iter()
                    .all(|method| factors.iter().any(|factor| factor.method == *method))
        };
        if self.aal3.iter().any(has) {
            Acr::Aal3
        } else if self.aal2.iter().any(has) {
            Acr::Aal2
        } else {
            Acr::Aal1
        }
    }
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
    use crate::domain::Timestamp;

    #[test]
    fn level_needs_every_method_of_a_set() {
        let table = AcrTable::default();
        let factors = |methods: &[&str]| {
            methods
                .iter()
                .map(|m| Factor {
                    method: (*m).to_owned(),
                    at: Timestamp(0),
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(table.level(&[]), Acr::Aal1);
        assert_eq!(table.level(&factors(&["pwd"])), Acr::Aal1);
        assert_eq!(table.level(&factors(&["otp"])), Acr::Aal1);
        assert_eq!(table.level(&factors(&["otp", "pwd"])), Acr::Aal2);
        assert_eq!(table.level(&factors(&["pwd", "hwk"])), Acr::Aal3);
    }
}
