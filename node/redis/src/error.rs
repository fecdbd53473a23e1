//! The errors returned to Redis clients.

use super::request::LimitExceeded;
use curfew_model::domain::{RejectionKind, SecretHash};
use curfew_service::error::{Kind, Problem, RejectionCause, problems};
use std::borrow::Cow;
use std::fmt;

/// The reply to a failed command: an uppercase code, followed by the problem and the fix. Clients
/// branch on the code.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CommandError {
    message: Cow<'static, str>,
    /// `None` for a malformed command.
    kind: Option<Kind>,
    /// The rejected API key, for the audit log.
    key: Option<SecretHash>,
    /// Set if the error should be reported to the operator.
    pub(crate) rejection: Option<RejectionKind>,
}

pub(crate) type CommandResult<T> = Result<T, CommandError>;

impl CommandError {
    /// Many clients look for exactly this text.
    pub(crate) const NO_AUTH: Self = Self::unauthenticated("NOAUTH Authentication required.");
    pub(crate) const SYNTAX: Self = Self::from_static("ERR syntax error");
    pub(crate) const NOT_AN_INTEGER: Self =
        Self::from_static("ERR value is not an integer or out of range");
    pub(crate) const STARTING: Self = Self::from_static("LOADING this node is starting; retry");

    /// `message` must start with the error code.
    pub(crate) fn new(message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            message: message.into(),
            kind: None,
            key: None,
            rejection: None,
        }
    }

    /// Creates an error that is also reported to the operator. `message` must not contain keys or
    /// values.
    pub(crate) fn rejection(kind: RejectionKind, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            rejection: Some(kind),
            ..Self::new(message)
        }
    }

    /// Rejects a request for keyspace events, which Spring's indexed repository needs at startup.
    pub(crate) fn keyspace_events_unsupported() -> Self {
        Self::rejection(
            RejectionKind::Command,
            "ERR Curfew does not send keyspace events. For Spring Session, use the default \
             repository: remove `repository-type=indexed` from the settings, or replace \
             @EnableRedisIndexedHttpSession with @EnableRedisHttpSession",
        )
    }

    const fn from_static(message: &'static str) -> Self {
        Self {
            message: Cow::Borrowed(message),
            kind: None,
            key: None,
            rejection: None,
        }
    }

    /// `message` must start with the error code.
    pub(crate) const fn unauthenticated(message: &'static str) -> Self {
        Self {
            message: Cow::Borrowed(message),
            kind: Some(Kind::ApiKeyMissing),
            key: None,
            rejection: None,
        }
    }

    /// Converts the error for the audit log.
    pub(crate) fn to_problem(&self) -> Problem {
        Problem::new(self.kind.unwrap_or(Kind::InvalidRequest), "").with_api_key_hash(self.key)
    }

    /// Whether the command may have been applied. Redis has no reply for this case, so none is
    /// sent.
    pub(crate) fn is_outcome_unknown(&self) -> bool {
        self.kind == Some(Kind::OutcomeUnknown)
    }

    pub(crate) fn is_retryable(&self) -> bool {
        self.kind.is_some_and(|kind| kind.status() == 503) && self.code() != "OOM"
    }

    /// Returns the error code, such as `NOAUTH`.
    pub(crate) fn code(&self) -> &str {
        self.message.split(' ').next().unwrap_or_default()
    }

    pub(crate) fn wrong_arity(command: &str) -> Self {
        let command = command.to_ascii_lowercase();
        Self::new(format!(
            "ERR wrong number of arguments for '{command}' command"
        ))
    }

    pub(crate) fn too_large(exceeded: LimitExceeded, arg_max_bytes: usize) -> Self {
        Self::rejection(
            RejectionKind::Size,
            match exceeded {
                LimitExceeded::ArgSize(bytes) => format!(
                    "ERR the value has {bytes} bytes, and the policy allows {arg_max_bytes}; \
                 store less in the session, or raise session_data_max_bytes with `curfew policy set` \
                 to at most 1 MiB"
                ),
                LimitExceeded::RequestSize => {
                    "ERR the command has too many bytes; send its keys in several commands"
                        .to_owned()
                }
                LimitExceeded::Memory => return problems::low_memory().into(),
                LimitExceeded::ArgCount(count) => {
                    format!("ERR the command has {count} words; send its keys in several commands")
                }
            },
        )
    }

    pub(crate) fn invalid_credentials(reason: &str) -> Self {
        Self::auth_failed(&Problem::new(Kind::ApiKeyInvalid, reason))
    }

    /// Creates the error for an API key that was rejected or could not be checked.
    pub(crate) fn auth_failed(problem: &Problem) -> Self {
        let code = match problem.kind() {
            Kind::ApiKeyInvalid => "WRONGPASS",
            _ => "LOADING",
        };
        Self::with_code(code, problem)
    }

    fn with_code(code: &str, problem: &Problem) -> Self {
        Self {
            message: format!("{code} {}", problem.detail()).into(),
            kind: Some(problem.kind()),
            key: problem.api_key_hash(),
            rejection: match code {
                "NOPERM" => Some(RejectionKind::Permission),
                "OOM" => Some(RejectionKind::Quota),
                _ => problem
                    .has_cause(&RejectionCause::ValueTooLarge)
                    .then_some(RejectionKind::Size),
            },
        }
    }

    pub(crate) fn is_late_save(&self) -> bool {
        self.message.starts_with("LATESAVE")
    }
}

impl From<Problem> for CommandError {
    fn from(problem: Problem) -> Self {
        if let Some(scope) = problem.missing_scope() {
            let advice = "create one that has it with `curfew api-keys create`";
            return Self {
                message: format!("NOPERM this API key lacks the scope {scope}; {advice}").into(),
                ..Self::with_code("NOPERM", &problem)
            };
        }
        let code = match problem.kind() {
            // The API key was revoked while the command waited.
            Kind::ApiKeyInvalid => {
                return Self {
                    message: Self::NO_AUTH.message,
                    ..Self::with_code("NOAUTH", &problem)
                };
            }
            Kind::InsufficientScope => "NOPERM",
            Kind::OutcomeUnknown => "UNKNOWN",
            _ if problem.has_cause(&RejectionCause::WrongType) => "WRONGTYPE",
            // PHP only logs `ERR`, but raises an exception for any other code.
            _ if problem.has_cause(&RejectionCause::LateSave) => "LATESAVE",
            _ if problem.is_storage_full() => "OOM",
            // Clients retry on this code, so it must imply that the command was not applied.
            kind if kind.status() == 503 => "LOADING",
            _ => "ERR",
        };
        Self::with_code(code, &problem)
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_consensus::propose::{NotApplied, ProposeError};
    use curfew_consensus::raft::BarrierError;
    use curfew_model::command::Rejection;
    use curfew_service::error::problems::from_rejection;

    #[test]
    fn only_unapplied_commands_are_retryable() {
        for problem in [
            Problem::from(BarrierError::Stale),
            Problem::from(NotApplied::NoLeader),
            Problem::from(NotApplied::TooOld),
            from_rejection(Rejection::CommandTooOld),
        ] {
            assert_eq!(CommandError::from(problem).code(), "LOADING");
        }
        let unknown = CommandError::from(Problem::from(ProposeError::Unknown));
        assert!(unknown.is_outcome_unknown() && unknown.code() != "LOADING");
        assert_eq!(
            CommandError::from(Problem::from(NotApplied::DiskFull)).code(),
            "OOM"
        );
    }
}
