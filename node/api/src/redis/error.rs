//! The errors that a client gets.

use super::request::TooLarge;
use crate::error::{Kind, Problem};
use crate::store::StoreError;
use curfew_core::domain::SecretHash;
use std::borrow::Cow;
use std::fmt;

/// The answer to a command that failed: a code in capital letters, then what is wrong and what to
/// do. Clients look at the code.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CommandError {
    text: Cow<'static, str>,
    /// The API key that was refused, for the audit log.
    key: Option<SecretHash>,
}

/// The result of a command.
pub(crate) type CommandResult<T> = Result<T, CommandError>;

impl CommandError {
    /// Many clients look for exactly this text.
    pub(crate) const NO_AUTH: Self = Self::constant("NOAUTH Authentication required.");
    pub(crate) const SYNTAX: Self = Self::constant("ERR syntax error");
    pub(crate) const NO_INTEGER: Self =
        Self::constant("ERR value is not an integer or out of range");
    pub(crate) const STARTING: Self = Self::constant("LOADING this node is starting; retry");

    /// The text must begin with the code.
    pub(crate) fn new(text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            text: text.into(),
            key: None,
        }
    }

    const fn constant(text: &'static str) -> Self {
        Self {
            text: Cow::Borrowed(text),
            key: None,
        }
    }

    /// The API key that was refused, if it is known.
    pub(crate) fn key(&self) -> Option<SecretHash> {
        self.key
    }

    /// The code, such as `NOAUTH`.
    pub(crate) fn code(&self) -> &str {
        self.text.split(' ').next().unwrap_or_default()
    }

    /// The command has too few or too many words.
    pub(crate) fn wrong_number(command: &str) -> Self {
        let command = command.to_ascii_lowercase();
        Self::new(format!(
            "ERR wrong number of arguments for '{command}' command"
        ))
    }

    /// A request exceeds a limit.
    pub(crate) fn too_large(exceeded: TooLarge, word_max_bytes: usize) -> Self {
        Self::new(match exceeded {
            TooLarge::Word(bytes) => format!(
                "ERR the value has {bytes} bytes, and the policy allows {word_max_bytes}; \
                 store less in the session, or raise session_data_max_bytes with `curfew policy set`"
            ),
            TooLarge::Request => {
                "ERR the command has too many bytes; send its keys in several commands".to_owned()
            }
            TooLarge::Words(words) => {
                format!("ERR the command has {words} words; send its keys in several commands")
            }
        })
    }

    /// The API key was refused.
    pub(crate) fn of_login(problem: &Problem) -> Self {
        let text = match problem.kind() {
            Kind::ApiKeyInvalid => format!("WRONGPASS {}", problem.detail()),
            _ => format!("LOADING {}; retry", problem.detail()),
        };
        Self {
            text: text.into(),
            key: problem.key(),
        }
    }
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> Self {
        Self::new(error.to_string())
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
