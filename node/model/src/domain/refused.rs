//! Client failures that are known only to the node on which they occurred.

use super::Timestamp;
use serde::{Deserialize, Serialize};

/// Why a command is refused. Each kind has its own remedy. Peers get the place of a kind, so a new one
/// comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum RefusalKind {
    /// Curfew does not have the command, or not for this key.
    Command,
    /// Curfew does not know the script.
    Script,
    /// A value or a request is too large.
    Size,
    /// A quota or a limit is reached.
    Quota,
    /// The API key may not do that.
    Right,
    /// Logins keep coming under the key of an ended one, though each should have a new key.
    OldKey,
    /// The application restored an ended session from its own copy.
    Copy,
    /// No Redis command: a logout token has named a linked login of the application, and ended nothing.
    Logout,
    /// No Redis command: a signal that the application's provider has signed.
    Signal,
}

impl RefusalKind {
    /// Whether each different error of this kind identifies a different unsupported feature.
    #[must_use]
    pub fn is_unsupported(self) -> bool {
        matches!(self, Self::Command | Self::Script)
    }

    /// Its name in logs and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Script => "script",
            Self::Size => "size",
            Self::Quota => "quota",
            Self::Right => "right",
            Self::OldKey => "old_key",
            Self::Copy => "copy",
            Self::Logout => "logout",
            Self::Signal => "signal",
        }
    }
}

/// The refusals of one kind for one application.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RefusedCommands {
    /// The application name of the API key.
    pub application: String,
    /// Why.
    pub kind: RefusalKind,
    /// How many there were.
    pub count: u64,
    /// When the last one was.
    pub last_at: Timestamp,
    /// What the application was told then. The text has no key and no value.
    pub last_error: String,
}

/// The TLS handshakes that have failed at a listener since the node started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FailedHandshakes {
    /// How many there were.
    pub count: u64,
    /// When the last one was.
    pub last_at: Timestamp,
    /// The address of its client, and the cause.
    pub last_error: String,
}
