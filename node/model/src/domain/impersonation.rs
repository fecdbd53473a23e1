//! Impersonation sessions, in which one user acts as another, for example to provide support.

use super::{LogIndex, SessionId};
use serde::{Deserialize, Serialize};

/// The maximum lifetime of an impersonation session.
pub const IMPERSONATION_TTL_MAX_MS: u64 = 3_600_000;

/// The user who is impersonating a session's owner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Actor {
    /// The start index of the actor's own session. When that session ends, so does the
    /// impersonation.
    pub rev: LogIndex,
    /// The ID of the actor's own session.
    pub session_id: SessionId,
    pub user_id: String,
    /// The justification, such as a support ticket number.
    pub reason: String,
}

impl Actor {
    /// An actor who has no other session, because a web framework has switched the user of the actor's
    /// own login. `apply` sets the session ID to that of the impersonation.
    pub fn within_login(user_id: String, reason: String) -> Self {
        Self {
            rev: 0,
            session_id: SessionId([0; 16]),
            user_id,
            reason,
        }
    }

    pub fn is_within_login(&self) -> bool {
        self.rev == 0
    }
}
