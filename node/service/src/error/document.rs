//! The JSON representation of an error, which every listener uses.

use super::{Kind, Problem, RejectionCause};
use curfew_model::domain::{EndCause, Session, SessionId, SessionStatus, Timestamp};
use curfew_model::serde_string::AsText;
use curfew_platform::random;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An error (RFC 9457). Branch on `code`. `docs/reference/http-api.md` explains how to handle
/// each code.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Problem", !default)]
pub struct ProblemDocument {
    pub r#type: String,
    pub title: String,
    pub status: u16,
    pub detail: String,
    pub code: String,
    pub request_id: String,
    /// For a revoked or unknown credential, `true` if a recent login or a step-up replaced it. The
    /// browser may then have a newer cookie, so don't delete it or report a logout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced: Option<bool>,
    /// How the session of a revoked or expired credential ended. Log it, but don't show it to the
    /// user. Included only if the API key has `sessions:read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<EndedSession>,
}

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

/// Serializes `problem` as a [`ProblemDocument`].
pub fn problem_document(problem: &Problem, status: u16, request_id: &str) -> String {
    let code = problem.kind().code();
    let document = ProblemDocument {
        r#type: format!("urn:curfew:problem:{code}"),
        title: problem.kind().title().to_owned(),
        status,
        detail: problem.detail().to_owned(),
        code: code.to_owned(),
        request_id: request_id.to_owned(),
        replaced: match problem.cause {
            Some(RejectionCause::Replaced(is_replaced)) => Some(is_replaced),
            _ => None,
        },
        ended: problem.ended.as_deref().cloned(),
    };
    serde_json::to_string(&document).expect("strings and numbers always serialize")
}

/// Builds a raw HTTP 400 response for a client that connected to the wrong port.
pub fn bad_request_response(detail: &str) -> String {
    let problem = Problem::new(Kind::InvalidRequest, detail);
    let body = problem_document(&problem, problem.kind().status(), &random::request_id());
    let head = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\nConnection: close\r\nContent-Length: ";
    format!("{head}{}\r\n\r\n{body}", body.len())
}
