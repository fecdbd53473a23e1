//! The session record, and queries on it that need no clock or I/O.
//!
//! The leader expires idle sessions in `service/src/actors/maintenance/leader_tasks.rs`.

use super::basic::validation::NAME_MAX_BYTES;
use super::{
    Actor, BrowserHash, DatabaseCopy, EndReason, KeyLogin, LogIndex, Rotation, SessionId,
    StoredSessionKey, Timestamp, TokenHash,
};
use crate::codec::{Since, TextSince};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// One authentication factor that the application has verified.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Factor {
    /// An authentication method reference (RFC 8176), such as `pwd` or `otp`.
    pub method: String,
    pub at: Timestamp,
}

/// The session record. It is the same on every node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Session {
    pub id: SessionId,
    /// The index of the log entry that started the session. It is the session's key in the state,
    /// and bulk revocations compare it with their cutoff.
    pub rev: LogIndex,
    /// `None` for an anonymous session.
    #[serde(with = "TextSince::<15>")]
    pub user_id: Option<String>,
    pub token: TokenHash,
    /// The application whose API key started the session. It never changes.
    pub client_id: String,
    /// The start time, in cluster time.
    pub started_at: Timestamp,
    /// When the session was last used. This may lag by up to [`Session::touch_interval_ms`].
    pub last_seen_at: Timestamp,
    pub expires_at: Timestamp,
    /// The session expires after this many milliseconds without use. `None` means no idle timeout.
    pub idle_timeout_ms: Option<u64>,
    /// A JSON object in canonical form.
    pub attributes: String,
    /// A JSON object in canonical form, whose fields are copied into the session's JWTs.
    pub claims: String,
    pub factors: Vec<Factor>,
    /// The `aud` claim of the session's JWTs. Never empty.
    pub audience: Vec<String>,
    /// Starts at 1 and increases with each update.
    pub version: u64,
    /// How the session ended. `None` until a log entry marks this record as ended.
    pub ended: Option<SessionEnd>,
    /// The state used to stop in-flight requests from saving this session again after it ends. Set
    /// only for stored sessions.
    #[serde(with = "Since::<16>")]
    pub stored_key: Option<StoredSessionKey>,
    /// The log index of the last update that revoked the session's older JWTs, or 0 if there was
    /// none.
    #[serde(with = "Since::<17>")]
    pub changed_at: LogIndex,
    /// Set if this is an impersonation session.
    #[serde(with = "Since::<18>")]
    pub actor: Option<Actor>,
    /// Set if the session has a rotating refresh token instead of a session token.
    #[serde(with = "Since::<23>")]
    pub rotation: Option<Rotation>,
    /// The most recent tokens that reauthentication replaced, newest first. They can only revoke
    /// the session, so that a logout works even if the browser never received the new token.
    #[serde(with = "Since::<24>")]
    pub replaced_tokens: Vec<TokenHash>,
    /// When the session reaches its maximum age. `expires_at` is never later.
    #[serde(with = "Since::<25>")]
    pub max_age_at: Option<Timestamp>,
    /// The browser in which the session started, if the application identified it.
    #[serde(with = "Since::<26>")]
    pub browser: Option<BrowserHash>,
    /// Whether `user_id` only makes the session revocable, and doesn't authenticate that user.
    #[serde(with = "Since::<27>")]
    pub is_provisional: bool,
    /// The names by which operations can select the session. Sorted, without duplicates.
    #[serde(with = "Since::<27>")]
    pub tags: Vec<String>,
    /// The limits that a login's `max_age_seconds` or a later change has set.
    #[serde(with = "Since::<27>")]
    pub limits: SessionLimits,
    /// The log index of the last update that ended every earlier credential, or 0 if there was none.
    #[serde(with = "Since::<27>")]
    pub token_replaced_at: LogIndex,
}

/// Limits that can only be lowered.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct SessionLimits {
    pub idle_timeout_ms: Option<u64>,
    /// Measured from [`Session::authenticated_at`], like the policy's maximum age.
    pub max_age_ms: Option<u64>,
}

impl SessionLimits {
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns the lower of each limit.
    #[must_use]
    pub fn min(self, other: Self) -> Self {
        let lower = |limits: [Option<u64>; 2]| limits.into_iter().flatten().min();
        Self {
            idle_timeout_ms: lower([self.idle_timeout_ms, other.idle_timeout_ms]),
            max_age_ms: lower([self.max_age_ms, other.max_age_ms]),
        }
    }
}

/// Describes when and why a session ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionEnd {
    /// When the session ended, in cluster time. For an expired session, this is when the expiry was
    /// recorded, because the retention period starts then. [`Session::status_from_record`] returns
    /// the deadline instead.
    pub at: Timestamp,
    /// The index of the log entry that ended the session.
    pub index: LogIndex,
    pub cause: EndCause,
}

impl SessionEnd {
    /// Whether the application deleted the key of its stored session.
    pub fn is_deletion(&self) -> bool {
        let is_logout = |details: &RevocationDetails| details.reason == Some(EndReason::Logout);
        matches!(&self.cause, EndCause::Revoked(details) if is_logout(details))
    }
}

tagged! {
    /// Why a session ended.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum EndCause {
        1 => Revoked(RevocationDetails),
        /// The session reached its idle timeout or its absolute lifetime.
        2 => Expired(ExpiryDetails),
        /// A newer session replaced this one because the user reached the session limit.
        3 => Evicted(EvictionDetails),
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevocationDetails {
    /// The name of the API key that revoked the session.
    pub by: String,
    pub reason: Option<EndReason>,
}

impl RevocationDetails {
    /// Returns the reason as the feed publishes it.
    pub fn reason_text(&self) -> Option<String> {
        self.reason.as_deref().map(str::to_owned)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExpiryDetails {
    /// `true` if the session reached its idle timeout, `false` if it reached its absolute lifetime.
    pub idle: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EvictionDetails {
    pub replaced_by: SessionId,
}

/// The time at which a session expires unless it is used or extended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionDeadline {
    pub at: Timestamp,
    /// `true` if the idle timeout comes first, `false` if the absolute lifetime does.
    pub idle: bool,
}

/// The status of a session at a given time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionStatus {
    Active,
    /// Ended by a log entry.
    Ended(SessionEnd),
    /// Expired, but no log entry has recorded that yet.
    Expired(SessionDeadline),
}

/// The `client_id` of console sessions. It is longer than any valid application name, so an
/// application cannot start such a session.
pub const CONSOLE_CLIENT_ID: &str =
    "the console of the admin listener, signed in with the API key in user_id";
const _: () = assert!(CONSOLE_CLIENT_ID.len() > NAME_MAX_BYTES);

impl Session {
    /// Returns whether this is an operator's console session.
    pub fn is_console(&self) -> bool {
        self.client_id == CONSOLE_CLIENT_ID
    }

    /// Returns the user ID, or an empty string for an anonymous session.
    pub fn user(&self) -> &str {
        self.user_id.as_deref().unwrap_or_default()
    }

    /// Returns the user whom the session authenticates. Anonymous and provisional sessions have none.
    pub fn authenticated_user(&self) -> Option<&str> {
        self.user_id.as_deref().filter(|_| !self.is_provisional)
    }

    /// Returns the combined JSON size of the attributes and claims, ignoring empty objects.
    pub fn data_bytes(&self) -> u64 {
        Self::data_bytes_of(&self.attributes, &self.claims)
    }

    /// Returns the [`Self::data_bytes`] of a session with these attributes and claims.
    pub fn data_bytes_of(attributes: &str, claims: &str) -> u64 {
        [attributes, claims]
            .into_iter()
            .filter(|json| *json != "{}")
            .map(|json| json.len() as u64)
            .sum()
    }

    /// Set if this is a stored session with a login field.
    pub fn login(&self) -> Option<KeyLogin> {
        self.stored_key.as_ref()?.metadata.login
    }

    /// Returns when the login began, which may have been under another key.
    pub fn logged_in_at(&self) -> Timestamp {
        self.login()
            .map_or(self.started_at, |login| login.started_at)
    }

    /// Returns the time of the most recent factor, or of the login if there are no factors.
    pub fn authenticated_at(&self) -> Timestamp {
        let times = self.factors.iter().map(|factor| factor.at);
        times.max().unwrap_or_else(|| self.logged_in_at())
    }

    /// Returns whether the session is marked as ended because it reached its maximum age.
    pub fn has_reached_max_age(&self) -> bool {
        let is_expiry = |end: &SessionEnd| matches!(end.cause, EndCause::Expired(_));
        self.max_age_at == Some(self.deadline().at) && self.ended.as_ref().is_some_and(is_expiry)
    }

    /// Returns the copy of this login in the application's database. A logout deletes both.
    pub fn database_copy(&self) -> Option<DatabaseCopy> {
        let is_deleted = self.ended.as_ref().is_some_and(SessionEnd::is_deletion);
        self.stored_key?.metadata.copy.filter(|_| !is_deleted)
    }

    /// Returns when the session reaches its idle timeout, if it has one.
    pub fn idle_expires_at(&self) -> Option<Timestamp> {
        self.idle_timeout_ms.map(|ms| self.last_seen_at.plus_ms(ms))
    }

    /// Returns the idle deadline or the absolute expiry, whichever comes first.
    pub fn deadline(&self) -> SessionDeadline {
        match self.idle_expires_at() {
            Some(at) if at < self.expires_at => SessionDeadline { at, idle: true },
            _ => SessionDeadline {
                at: self.expires_at,
                idle: false,
            },
        }
    }

    /// Returns the status at `now` based only on this record, without checking the cutoffs of bulk
    /// revocations.
    pub fn status_from_record(&self, now: Timestamp) -> SessionStatus {
        let deadline = self.deadline();
        match &self.ended {
            Some(end) if matches!(end.cause, EndCause::Expired(_)) => {
                return SessionStatus::Ended(SessionEnd {
                    at: deadline.at,
                    ..end.clone()
                });
            }
            Some(end) => return SessionStatus::Ended(end.clone()),
            None => {}
        }
        if now >= deadline.at {
            SessionStatus::Expired(deadline)
        } else {
            SessionStatus::Active
        }
    }

    /// Returns the session's factors with `new_factor` appended. If the list already has `max`
    /// entries, the oldest factor with the same method is dropped. Returns `None` if the list is
    /// full and has no factor to drop.
    pub fn factors_after_adding(&self, new_factor: Factor, max: usize) -> Option<Vec<Factor>> {
        let mut factors = self.factors.clone();
        if factors.len() >= max {
            let same_method = factors
                .iter()
                .enumerate()
                .filter(|(_, factor)| factor.method == new_factor.method);
            let (earliest, _) = same_method.min_by_key(|(_, factor)| factor.at)?;
            factors.remove(earliest);
        }
        factors.push(new_factor);
        Some(factors)
    }

    /// Returns the minimum interval between updates of `last_seen_at`: a tenth of the idle timeout,
    /// but at most ten minutes.
    pub fn touch_interval_ms(&self) -> u64 {
        (self.idle_timeout_ms.unwrap_or(u64::MAX) / 10).clamp(1, 600_000)
    }
}
