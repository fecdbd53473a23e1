//! Command errors, with their exit codes and output formats.

use curfew_http::types::ProblemDocument;
use curfew_server::config::ConfigError;
use curfew_service::error::Kind;
use curfew_telemetry::{self as telemetry, LogFormat};
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

/// Exit code for a command that failed or was rejected.
const EXIT_FAILURE: u8 = 1;
/// Exit code for invalid usage or configuration.
pub(super) const EXIT_USAGE: u8 = 2;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// The arguments are invalid, or refer to a missing file.
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The server rejected the request, or the user did not confirm.
    #[error("{0}")]
    Rejected(String),
    /// The server rejected the request with a problem document.
    #[error("{message}")]
    Problem {
        message: String,
        /// The problem document as received (RFC 9457).
        document: Map<String, Value>,
    },
    /// Connecting failed, so the server never received the request.
    #[error("{0}")]
    NotSent(String),
    /// Any other failure, such as a timeout.
    #[error("{0}")]
    Failed(String),
    /// The server accepted the request, but its response isn't in the expected format.
    #[error(
        "the node's response cannot be read: {0}; use a curfew binary from the same release as the node"
    )]
    InvalidResponse(String),
    /// A diff could not be computed. Exits with status 2, because 1 means that differences were
    /// found.
    #[error("{0}")]
    DiffFailed(Box<CliError>),
    /// A diff completed and found differences.
    #[error("differences were found")]
    DifferencesFound,
    /// A check failed, and the command has already printed the finding.
    #[error("a check failed")]
    Unhealthy,
    #[error("the output pipe was closed")]
    BrokenPipe,
}

impl CliError {
    pub(super) fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::Config(_) | Self::DiffFailed(_) => EXIT_USAGE,
            Self::Rejected(_)
            | Self::Problem { .. }
            | Self::NotSent(_)
            | Self::Failed(_)
            | Self::InvalidResponse(_)
            | Self::DifferencesFound
            | Self::Unhealthy
            | Self::BrokenPipe => EXIT_FAILURE,
        }
    }

    pub(super) fn problem(&self) -> Option<ProblemDocument> {
        match self {
            Self::Problem { document, .. } => ProblemDocument::deserialize(document).ok(),
            _ => None,
        }
    }

    /// Returns whether the server rejected the request with this kind of error.
    pub(super) fn has_kind(&self, kind: Kind) -> bool {
        self.problem()
            .is_some_and(|problem| problem.code == kind.code())
    }

    /// Returns whether the request may have taken effect despite this error.
    pub(super) fn is_outcome_unknown(&self) -> bool {
        match self {
            Self::Problem { .. } => {
                self.has_kind(Kind::OutcomeUnknown) || self.has_kind(Kind::FirstResponseGone)
            }
            Self::NotSent(_) => false,
            _ => true,
        }
    }

    pub(super) fn into_diff_error(self) -> Self {
        Self::DiffFailed(Box::new(self))
    }

    /// Returns the server's problem document; for other errors, an object with `code` and `detail`.
    fn to_json(&self) -> Value {
        let code = match self {
            Self::Problem { document, .. } => return Value::Object(document.clone()),
            Self::DiffFailed(error) => return error.to_json(),
            Self::Usage(_) => "cli_usage",
            Self::Config(_) => "cli_config",
            Self::Rejected(_) => "cli_refused",
            Self::NotSent(_)
            | Self::Failed(_)
            | Self::InvalidResponse(_)
            | Self::DifferencesFound
            | Self::Unhealthy
            | Self::BrokenPipe => "cli_failed",
        };
        json!({"code": code, "detail": self.to_string()})
    }
}

/// The format of errors on standard error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ErrorFormat {
    Text,
    /// One JSON object, for a command with `--json`.
    Json,
    /// One log event, for `serve`, `join` and `verifier` with JSON logs.
    LogEvent,
}

impl ErrorFormat {
    pub(super) fn from_log_format(format: LogFormat) -> Self {
        if format == LogFormat::Json {
            Self::LogEvent
        } else {
            Self::Text
        }
    }

    pub(super) fn render(self, error: &CliError) -> String {
        match self {
            Self::Text => format!("error: {error}"),
            Self::Json => error.to_json().to_string(),
            Self::LogEvent => telemetry::format_fatal(LogFormat::Json, &error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_is_unknown_unless_request_was_rejected_or_not_sent() {
        let problem = |code: &str| CliError::Problem {
            message: String::new(),
            document: serde_json::Map::from_iter([("code".to_owned(), json!(code))]),
        };
        assert!(
            ![
                problem("cluster_secret_lacking"),
                CliError::NotSent(String::new())
            ]
            .iter()
            .any(CliError::is_outcome_unknown)
        );
        assert!(
            [
                problem("outcome_unknown"),
                problem("first_answer_gone"),
                CliError::Failed(String::new())
            ]
            .iter()
            .all(CliError::is_outcome_unknown)
        );
    }
}
