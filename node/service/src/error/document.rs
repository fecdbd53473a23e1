//! The JSON representation of an error, which every listener uses.

use super::ended::EndedSession;
use super::{Kind, Problem, RejectionCause};
use curfew_model::command::Overlap;
use curfew_model::domain::Position;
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
    /// Included with `request_superseded`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superseded_by: Option<SupersededBy>,
    /// Included with `outcome_unknown` if a revocation or change is still running. Retry with the
    /// same `Idempotency-Key` to keep waiting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_progress: Option<InProgress>,
}

/// The newest revocation or change that the write may have overtaken.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SupersededBy {
    /// Send this as `Curfew-After` if the operation is older than your request.
    pub position: String,
    /// The operation's age when the write was rejected.
    pub age_ms: u64,
    /// The operation's cluster time, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub kind: OperationKind,
}

/// A write can include a change that overlaps its request, but a revocation rules the write out.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    Revocation,
    Change,
}

/// The progress of a revocation or change.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct InProgress {
    /// The number of sessions that it has handled so far.
    pub sessions: u64,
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
        superseded_by: match problem.cause {
            Some(RejectionCause::Superseded(overlap @ Overlap { cluster, index, .. })) => {
                Some(SupersededBy {
                    position: Position { cluster, index }.to_string(),
                    age_ms: overlap.age_ms(),
                    at_ms: overlap.at.0,
                    kind: if overlap.is_change {
                        OperationKind::Change
                    } else {
                        OperationKind::Revocation
                    },
                })
            }
            _ => None,
        },
        in_progress: match problem.cause {
            Some(RejectionCause::InProgress(sessions)) => Some(InProgress { sessions }),
            _ => None,
        },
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
