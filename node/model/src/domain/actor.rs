//! Impersonation sessions, in which one user acts as another, for example to provide support.

use super::{LogIndex, SessionId};
use serde::{Deserialize, Serialize};

/// The longest lifetime of such a session, milliseconds.
pub const ACTING_MS_MAX: u64 = 3_600_000;

/// Who acts in a session, and why.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Actor {
    /// The start index of the actor's own session. The acting session ends with it.
    pub rev: LogIndex,
    /// The id of the actor's own session.
    pub session_id: SessionId,
    /// The user who acts.
    pub user_id: String,
    /// Why, for example the number of a ticket.
    pub reason: String,
}
