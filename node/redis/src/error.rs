//! The errors returned to Redis clients.

use super::request::TooLarge;
use curfew_model::domain::{RefusalKind, SecretHash};
use curfew_service::error::{Kind, Problem, RefusedBy};
use std::borrow::Cow;
use std::fmt;

/// The reply to a failed command: an uppercase code, followed by the problem and the fix. Clients
/// branch on the code.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CommandError {
    text: Cow<'static, str>,
    /// `None` for a malformed command.
    kind: Option<Kind>,
    /// The rejected API key, for the audit log.
    key: Option<SecretHash>,
    /// Set if the error should be reported to the operator.
    pub(crate) refusal: Option<RefusalKind>,
}

pub(crate) type CommandResult<T> = Result<T, CommandError>;

impl CommandError {
    /// Many clients look for exactly this text.
    pub(crate) const NO_AUTH: Self = Self::without_key("NOAUTH Authentication required.");
    pub(crate) const SYNTAX: Self = Self::constant("ERR syntax error");
    pub(crate) const NO_INTEGER: Self =
        Self::constant("ERR value is not an integer or out of range");
    pub(crate) const STARTING: Self = Self::constant("LOADING this node is starting; retry");

    /// `message` must start with the error code.
    pub(crate) fn new(text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            text: text.into(),
            kind: None,
            key: None,
            refusal: None,
        }
    }

    /// Creates an error that is also reported to the operator. `message` must not contain keys or
    /// values.
    pub(crate) fn refusal(kind: RefusalKind, text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            refusal: Some(kind),
            ..Self::new(text)
        }
    }

    /// Rejects a request for keyspace events, which Spring's indexed repository needs at startup.
    pub(crate) fn no_events() -> Self {
        Self::refusal(
            RefusalKind::Command,
            "ERR Curfew does not send keyspace events. For Spring Session, use the default \
             repository: remove `repository-type=indexed` from the settings, or replace \
             @EnableRedisIndexedHttpSession with @EnableRedisHttpSession",
        )
    }

    const fn constant(text: &'static str) -> Self {
        Self {
            text: Cow::Borrowed(text),
            kind: None,
            key: None,
            refusal: None,
        }
    }

    /// `message` must start with the error code.
    pub(crate) const fn without_key(text: &'static str) -> Self {
        Self {
            text: Cow::Borrowed(text),
            kind: Some(Kind::ApiKeyMissing),
            key: None,
            refusal: None,
        }
    }

    /// Converts the error for the audit log.
    pub(crate) fn problem(&self) -> Problem {
        Problem::new(self.kind.unwrap_or(Kind::InvalidRequest), "").of_key(self.key)
    }

    /// Whether the command may have been applied. Redis has no reply for this case, so none is
    /// sent.
    pub(crate) fn is_unknown(&self) -> bool {
        self.kind == Some(Kind::OutcomeUnknown)
    }

    pub(crate) fn is_temporary(&self) -> bool {
        self.kind.is_some_and(|kind| kind.status() == 503)
    }

    /// Returns the error code, such as `NOAUTH`.
    pub(crate) fn code(&self) -> &str {
        self.text.split(' ').next().unwrap_or_default()
    }

    pub(crate) fn wrong_number(command: &str) -> Self {
        let command = command.to_ascii_lowercase();
        Self::new(format!(
            "ERR wrong number of arguments for '{command}' command"
        ))
    }

    pub(crate) fn too_large(exceeded: TooLarge, word_max_bytes: usize) -> Self {
        Self::refusal(
            RefusalKind::Size,
            match exceeded {
                TooLarge::Word(bytes) => format!(
                    "ERR the value has {bytes} bytes, and the policy allows {word_max_bytes}; \
                 store less in the session, or raise session_data_max_bytes with `curfew policy set`"
                ),
                TooLarge::Request => {
                    "ERR the command has too many bytes; send its keys in several commands"
                        .to_owned()
                }
                TooLarge::Words(words) => {
                    format!("ERR the command has {words} words; send its keys in several commands")
                }
            },
        )
    }

    pub(crate) fn wrong_password(why: &str) -> Self {
        Self::at_login(&Problem::new(Kind::ApiKeyInvalid, why))
    }

    /// Creates the error for an API key that was rejected or could not be checked.
    pub(crate) fn at_login(problem: &Problem) -> Self {
        let code = match problem.kind() {
            Kind::ApiKeyInvalid => "WRONGPASS",
            _ => "LOADING",
        };
        Self::with_code(code, problem)
    }

    fn with_code(code: &str, problem: &Problem) -> Self {
        Self {
            text: format!("{code} {}", problem.detail()).into(),
            kind: Some(problem.kind()),
            key: problem.key(),
            refusal: match code {
                "NOPERM" => Some(RefusalKind::Right),
                "OOM" => Some(RefusalKind::Quota),
                _ => problem.is_by(&RefusedBy::Size).then_some(RefusalKind::Size),
            },
        }
    }
}

impl From<Problem> for CommandError {
    fn from(problem: Problem) -> Self {
        if let Some(scope) = problem.lacking_scope() {
            let advice = "create one that has it with `curfew api-keys create`";
            return Self {
                text: format!("NOPERM this API key lacks the scope {scope}; {advice}").into(),
                ..Self::with_code("NOPERM", &problem)
            };
        }
        let code = match problem.kind() {
            // The API key was revoked while the command waited.
            Kind::ApiKeyInvalid => {
                return Self {
                    text: Self::NO_AUTH.text,
                    ..Self::with_code("NOAUTH", &problem)
                };
            }
            Kind::InsufficientScope => "NOPERM",
            Kind::OutcomeUnknown => "UNKNOWN",
            _ if problem.is_by(&RefusedBy::Type) => "WRONGTYPE",
            _ if problem.is_full() => "OOM",
            // Clients retry on this code, so it must imply that the command was not applied.
            kind if kind.status() == 503 => "LOADING",
            _ => "ERR",
        };
        Self::with_code(code, &problem)
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_consensus::propose::{NotDone, ProposeError};
    use curfew_consensus::raft::BarrierError;
    use curfew_model::command::Refusal;
    use curfew_service::error::problems::refused;

    #[test]
    fn clients_repeat_only_what_was_not_done() {
        for problem in [
            Problem::from(BarrierError::Stale),
            Problem::from(NotDone::NoLeader),
            Problem::from(NotDone::TooOld),
            refused(Refusal::CommandTooOld(())),
        ] {
            assert_eq!(CommandError::from(problem).code(), "LOADING");
        }
        let unknown = CommandError::from(Problem::from(ProposeError::Unknown));
        assert!(unknown.is_unknown() && unknown.code() != "LOADING");
        assert_eq!(
            CommandError::from(Problem::from(NotDone::DiskFull)).code(),
            "OOM"
        );
    }
}
