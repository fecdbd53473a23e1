//! Command errors, with their exit codes and output formats.

use curfew_http::types::ProblemDocument;
use curfew_server::config::ConfigError;
use curfew_service::error::Kind;
use curfew_telemetry::{self as telemetry, LogFormat};
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

/// Exit code for a command that failed or was rejected.
const FAILED: u8 = 1;
/// Exit code for invalid usage or configuration.
pub(super) const USAGE: u8 = 2;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// The arguments are invalid, or refer to a missing file.
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The server rejected the request, or the user did not confirm.
    #[error("{0}")]
    Refused(String),
    /// The server rejected the request with a problem document.
    #[error("{said}")]
    Problem {
        said: String,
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
    Unreadable(String),
    /// A diff could not be computed. Exits with status 2, because 1 means that differences were
    /// found.
    #[error("{0}")]
    NotCompared(Box<CliError>),
    /// A diff completed and found differences.
    #[error("differences were found")]
    Differs,
    /// A check failed, and the command has already printed the finding.
    #[error("a check failed")]
    Unhealthy,
    #[error("the output pipe was closed")]
    ReaderGone,
}

impl CliError {
    pub(super) fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::Config(_) | Self::NotCompared(_) => USAGE,
            Self::Refused(_)
            | Self::Problem { .. }
            | Self::NotSent(_)
            | Self::Failed(_)
            | Self::Unreadable(_)
            | Self::Differs
            | Self::Unhealthy
            | Self::ReaderGone => FAILED,
        }
    }

    pub(super) fn problem(&self) -> Option<ProblemDocument> {
        match self {
            Self::Problem { document, .. } => ProblemDocument::deserialize(document).ok(),
            _ => None,
        }
    }

    /// Returns whether the server rejected the request with this kind of error.
    pub(super) fn is(&self, kind: Kind) -> bool {
        self.problem().is_some_and(|it| it.code == kind.code())
    }

    /// Returns whether the request may have taken effect despite this error.
    pub(super) fn may_be_done(&self) -> bool {
        match self {
            Self::Problem { .. } => self.is(Kind::OutcomeUnknown) || self.is(Kind::FirstAnswerGone),
            Self::NotSent(_) => false,
            _ => true,
        }
    }

    pub(super) fn not_compared(self) -> Self {
        Self::NotCompared(Box::new(self))
    }

    /// Returns the server's problem document; for other errors, an object with `code` and `detail`.
    fn to_json(&self) -> Value {
        let code = match self {
            Self::Problem { document, .. } => return Value::Object(document.clone()),
            Self::NotCompared(error) => return error.to_json(),
            Self::Usage(_) => "cli_usage",
            Self::Config(_) => "cli_config",
            Self::Refused(_) => "cli_refused",
            Self::NotSent(_)
            | Self::Failed(_)
            | Self::Unreadable(_)
            | Self::Differs
            | Self::Unhealthy
            | Self::ReaderGone => "cli_failed",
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
    pub(super) fn of_log(format: LogFormat) -> Self {
        if format == LogFormat::Json {
            Self::LogEvent
        } else {
            Self::Text
        }
    }

    pub(super) fn text(self, error: &CliError) -> String {
        match self {
            Self::Text => format!("error: {error}"),
            Self::Json => error.to_json().to_string(),
            Self::LogEvent => telemetry::fatal_line(LogFormat::Json, &error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refused_or_unsent_requests_are_certain() {
        let problem = |code: &str| CliError::Problem {
            said: String::new(),
            document: serde_json::Map::from_iter([("code".to_owned(), json!(code))]),
        };
        assert!(
            ![
                problem("cluster_secret_lacking"),
                CliError::NotSent(String::new())
            ]
            .iter()
            .any(CliError::may_be_done)
        );
        assert!(
            [
                problem("outcome_unknown"),
                problem("first_answer_gone"),
                CliError::Failed(String::new())
            ]
            .iter()
            .all(CliError::may_be_done)
        );
    }
}
