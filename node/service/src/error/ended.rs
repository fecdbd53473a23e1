//! The part of a rejection that describes how the credential's session ended.

use curfew_model::domain::{EndCause, Session, SessionId, SessionStatus, Timestamp};
use curfew_model::serde_string::AsText;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When and why a session ended.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EndedSession {
    session_id: AsText<SessionId>,
    /// `null` for an anonymous session.
    user_id: Option<String>,
    /// When the session ended.
    at: AsText<Timestamp>,
    /// `revoked`, `limit_eviction` (the user's session limit), `idle` (the idle timeout), or
    /// `absolute` (the lifetime or maximum age).
    cause: String,
    /// The reason that was given for a revocation, or `null`.
    reason: Option<String>,
}

impl EndedSession {
    /// Returns `None` for an active session.
    pub(crate) fn new(session: &Session, status: &SessionStatus) -> Option<Self> {
        let expiry = |is_idle| if is_idle { "idle" } else { "absolute" };
        let (at, cause, reason) = match status {
            SessionStatus::Active => return None,
            SessionStatus::Expired(deadline) => (deadline.at, expiry(deadline.idle), None),
            SessionStatus::Ended(end) => match &end.cause {
                EndCause::Revoked(details) => (end.at, "revoked", details.reason_text()),
                EndCause::Evicted(_) => (end.at, "limit_eviction", None),
                EndCause::Expired(details) => (end.at, expiry(details.idle), None),
            },
        };
        Some(Self {
            session_id: AsText(session.id),
            user_id: session.user_id.clone(),
            at: AsText(at),
            cause: cause.to_owned(),
            reason,
        })
    }
}
