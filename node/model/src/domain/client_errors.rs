//! Client failures that are known only to the node on which they occurred.

use super::Timestamp;
use serde::{Deserialize, Serialize};

/// The reason that a command was rejected. Each kind has a different fix. The peer protocol encodes
/// the variant index, so add new variants at the end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum RejectionKind {
    /// The command is unsupported, either in general or for this key.
    Command,
    /// The script is not recognized.
    Script,
    /// A value or a request is too large.
    Size,
    /// A quota or a limit is reached.
    Quota,
    /// The API key lacks the required permission.
    Permission,
    /// Logins keep reusing the keys of ended sessions, although each login should get a new key.
    OldKey,
    /// The application restored an ended session from its own copy. Only 0.6.0 reports this.
    Copy,
    /// A logout token referred to a linked login but revoked nothing. This is not a Redis error.
    Logout,
    /// A correctly signed Shared Signals event was rejected. This is not a Redis error.
    Signal,
    /// A client sent a command without a password, so its application is unknown.
    Password,
    /// A client abandoned a session lock after it failed to renew the session.
    Lock,
}

impl RejectionKind {
    /// Returns whether this kind indicates an unsupported feature. If so, each distinct error
    /// message refers to a different feature.
    pub fn is_unsupported(self) -> bool {
        matches!(self, Self::Command | Self::Script)
    }

    /// Returns the name used in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Script => "script",
            Self::Size => "size",
            Self::Quota => "quota",
            Self::Permission => "right",
            Self::OldKey => "old_key",
            Self::Copy => "copy",
            Self::Logout => "logout",
            Self::Signal => "signal",
            Self::Password => "password",
            Self::Lock => "lock",
        }
    }
}

/// Statistics for one application's rejected commands of one kind.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RejectedCommands {
    pub application: String,
    pub kind: RejectionKind,
    pub count: u64,
    pub last_at: Timestamp,
    /// The last error returned to the application. It never contains a key or value.
    pub last_error: String,
}

/// The TLS handshakes that have failed at a listener since the node started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FailedHandshakes {
    pub count: u64,
    pub last_at: Timestamp,
    /// The client address and cause of the last failure.
    pub last_error: String,
}
