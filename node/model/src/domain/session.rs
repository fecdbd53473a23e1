//! The session record, and queries on it that need no clock or I/O.

use super::basic::text::NAME_MAX_BYTES;
use super::{Actor, LogIndex, Rotation, SessionId, StoredSessionKey, Timestamp, TokenHash};
use crate::codec::{Since, TextSince};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// One authentication factor that the application has verified.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Factor {
    /// An authentication method reference (RFC 8176), such as `pwd` or `otp`.
    pub method: String,
    /// When it was verified.
    pub at: Timestamp,
}

/// The session record. It is the same on every node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Session {
    /// Its public name.
    pub id: SessionId,
    /// The log index of the entry that started it. It is the session's key in the state, and
    /// revocations of a user or of all sessions compare it with their cutoff.
    pub rev: LogIndex,
    /// The user that it belongs to. `None`: the visitor has not logged in.
    #[serde(with = "TextSince::<15>")]
    pub user_id: Option<String>,
    /// The hash of its current session token.
    pub token: TokenHash,
    /// The application name of the API key that started it. It never changes.
    pub client_id: String,
    /// When it started, by cluster time.
    pub started_at: Timestamp,
    /// When it was last seen. The record may be behind by up to [`Session::touch_interval_ms`].
    pub last_seen_at: Timestamp,
    /// Its absolute expiry.
    pub expires_at: Timestamp,
    /// The session expires after this many milliseconds without use. `None` means no idle timeout.
    pub idle_timeout_ms: Option<u64>,
    /// A JSON object as canonical text.
    pub attributes: String,
    /// A JSON object as canonical text. Its members go into the session's JWTs.
    pub claims: String,
    /// The authentication factors that the user has proven.
    pub factors: Vec<Factor>,
    /// The audience of its JWTs; never empty.
    pub audience: Vec<String>,
    /// Counts the changes of the record, starting at 1.
    pub version: u64,
    /// How the session ended. `None` if no entry has written an ending into this record.
    pub ended: Option<Ending>,
    /// For a stored session, the information used to detect late saves to its key.
    #[serde(with = "Since::<16>")]
    pub own_key: Option<StoredSessionKey>,
    /// The log index of the last change that was to apply at once; 0: there was none. JWTs from
    /// before it are refused.
    #[serde(with = "Since::<17>")]
    pub changed_at: LogIndex,
    /// Who acts as the user in this session; `None`: the user.
    #[serde(with = "Since::<18>")]
    pub actor: Option<Actor>,
    /// Set if the session has a rotating refresh token instead of a session token.
    #[serde(with = "Since::<23>")]
    pub rotation: Option<Rotation>,
}

/// How a session ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ending {
    /// When it ended, by cluster time. For an expiry, the record holds the time at which the expiry
    /// was written down, because the retention of the record counts from there.
    /// [`Session::status_by_record`] returns the deadline instead.
    pub at: Timestamp,
    /// The log index of the entry that ended it.
    pub index: LogIndex,
    /// Why.
    pub cause: Cause,
}

tagged! {
    /// Why a session ended.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Cause {
        /// A caller revoked it.
        1 => Revoked(Revoked),
        /// The session reached its idle timeout or its absolute lifetime.
        2 => Expired(Expired),
        /// A newer session of the same user replaced it, because of the limit per user.
        3 => Evicted(Evicted),
    }
}

/// What a session's record says about its revocation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Revoked {
    /// The name of the API key that revoked it.
    pub by: String,
    /// The reason that the caller gave.
    pub reason: Option<String>,
}

/// What a session's record says about its expiry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Expired {
    /// `true` if the session reached its idle timeout, `false` if it reached its absolute lifetime.
    pub idle: bool,
}

/// What a session's record says about its eviction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Evicted {
    /// The session that replaced it.
    pub by: SessionId,
}

/// When a session expires if nothing changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionDeadline {
    /// The moment, by cluster time.
    pub at: Timestamp,
    /// `true` if the idle timeout comes first, `false` if the absolute lifetime does.
    pub idle: bool,
}

/// The status of a session at a given moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionStatus {
    /// Active.
    Active,
    /// Ended by an entry of the log.
    Ended(Ending),
    /// Expired, but no log entry has recorded that yet.
    Expired(SessionDeadline),
}

/// `client_id` of the sessions of the console. The text is longer than the name of an application
/// may be, so no API key can start such a session for its application.
pub const CONSOLE_CLIENT_ID: &str =
    "the console of the admin listener, signed in with the API key in user_id";
const _: () = assert!(CONSOLE_CLIENT_ID.len() > NAME_MAX_BYTES);

impl Session {
    /// Whether it is a session of the console. It belongs to an operator, not to a user of an
    /// application.
    #[must_use]
    pub fn is_of_console(&self) -> bool {
        self.client_id == CONSOLE_CLIENT_ID
    }

    /// The id of its user; empty if the visitor has not logged in.
    #[must_use]
    pub fn user(&self) -> &str {
        self.user_id.as_deref().unwrap_or_default()
    }

    /// How many bytes its attributes and claims have as JSON. An empty object counts as nothing.
    #[must_use]
    pub fn data_bytes(&self) -> u64 {
        let texts = [&self.attributes, &self.claims].into_iter();
        texts
            .filter(|text| *text != "{}")
            .map(|text| text.len() as u64)
            .sum()
    }

    /// When the session reaches its idle timeout, if it has one.
    #[must_use]
    pub fn idle_expires_at(&self) -> Option<Timestamp> {
        self.idle_timeout_ms.map(|ms| self.last_seen_at.plus_ms(ms))
    }

    /// The idle timeout or the absolute expiration time, whichever comes first.
    #[must_use]
    pub fn deadline(&self) -> SessionDeadline {
        match self.idle_expires_at() {
            Some(at) if at < self.expires_at => SessionDeadline { at, idle: true },
            _ => SessionDeadline {
                at: self.expires_at,
                idle: false,
            },
        }
    }

    /// Its status at `now` by its own record alone. The state adds the cutoffs of revocations that
    /// cover many sessions.
    #[must_use]
    pub fn status_by_record(&self, now: Timestamp) -> SessionStatus {
        let deadline = self.deadline();
        match &self.ended {
            Some(ending) if matches!(ending.cause, Cause::Expired(_)) => {
                return SessionStatus::Ended(Ending {
                    at: deadline.at,
                    ..ending.clone()
                });
            }
            Some(ending) => return SessionStatus::Ended(ending.clone()),
            None => {}
        }
        if now >= deadline.at {
            SessionStatus::Expired(deadline)
        } else {
            SessionStatus::Active
        }
    }

    /// Its factors plus `one_more`, at most `max`. If there are `max` already, the earliest factor
    /// of the same method makes room. `None` if there is no factor of that method to replace.
    #[must_use]
    pub fn factors_with(&self, one_more: Factor, max: usize) -> Option<Vec<Factor>> {
        let mut factors = self.factors.clone();
        if factors.len() >= max {
            let same = factors
                .iter()
                .enumerate()
                .filter(|(_, factor)| factor.method == one_more.method);
            let (earliest, _) = same.min_by_key(|(_, factor)| factor.at)?;
            factors.remove(earliest);
        }
        factors.push(one_more);
        Some(factors)
    }

    /// The minimum interval between recorded last-seen times, in milliseconds: a tenth of the idle
    /// timeout, or ten minutes if the session has none.
    #[must_use]
    pub fn touch_interval_ms(&self) -> u64 {
        self.idle_timeout_ms.map_or(600_000, |ms| (ms / 10).max(1))
    }
}
