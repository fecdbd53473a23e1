//! Command errors, with their exit codes and output formats.

use curfew_http::types::ProblemDocument;
use curfew_server::config::ConfigError;
use curfew_service::error::Kind;
use curfew_telemetry::{self as telemetry, LogFormat};
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

/// Exit code for a command that was refused or failed.
const FAILED: u8 = 1;
/// Exit code for wrong usage or configuration.
pub(super) const USAGE: u8 = 2;

/// Why a command did not succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// The arguments are wrong, or a file that they need is missing.
    #[error("{0}")]
    Usage(String),
    /// The settings are wrong.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The server refused the request, or the user did not confirm.
    #[error("{0}")]
    Refused(String),
    /// The server refused the request with a problem document.
    #[error("{said}")]
    Problem {
        /// The text for people.
        said: String,
        /// The problem document as received (RFC 9457).
        document: Map<String, Value>,
    },
    /// There was no connection, so the server has not received the request.
    #[error("{0}")]
    NotSent(String),
    /// The command failed, for example because no response came.
    #[error("{0}")]
    Failed(String),
    /// The server accepted the request, but its response isn't in the expected format.
    #[error(
        "the node's response cannot be read: {0}; use a curfew binary from the same release as the node"
    )]
    Unreadable(String),
    /// A comparison failed. Its exit code is 2, because 1 means "something differs".
    #[error("{0}")]
    NotCompared(Box<CliError>),
    /// A comparison found a difference; this is not a failure.
    #[error("differences were found")]
    Differs,
    /// The command has printed a finding that is a failure.
    #[error("a check failed")]
    Unhealthy,
    /// The reader of the output has closed the pipe.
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

    /// The problem document of a refusal.
    pub(super) fn problem(&self) -> Option<ProblemDocument> {
        match self {
            Self::Problem { document, .. } => ProblemDocument::deserialize(document).ok(),
            _ => None,
        }
    }

    /// Whether the server has refused the request for this cause.
    pub(super) fn is(&self, kind: Kind) -> bool {
        self.problem().is_some_and(|it| it.code == kind.code())
    }

    /// Whether the server may have done what the failed request asked for.
    pub(super) fn may_be_done(&self) -> bool {
        match self {
            Self::Problem { .. } => self.is(Kind::OutcomeUnknown) || self.is(Kind::FirstAnswerGone),
            Self::NotSent(_) => false,
            _ => true,
        }
    }

    /// Wraps the error of a command whose exit code 1 means "something differs".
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
    /// Plain text.
    Text,
    /// One JSON object, for a command with `--json`.
    Json,
    /// One log event, for `serve`, `join` and `verifier` with JSON logs.
    LogEvent,
}

impl ErrorFormat {
    /// The format for a process that logs in `format`.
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
