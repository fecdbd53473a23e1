//! Applications, each with its own sessions, user IDs, and audience.
//!
//! A session belongs to the application whose name matches its `client_id`. All sessions that match
//! no application share one set of users.

use super::{LogIndex, Timestamp};
use serde::{Deserialize, Serialize};

/// An application that an operator has added.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Application {
    /// The log index of the entry that added it.
    pub index: LogIndex,
    /// The `client_id` of its sessions.
    pub name: String,
    /// `aud` of its JWTs. No other application has it.
    pub audience: String,
    /// Whose user ids it has.
    pub users: UserGroup,
    /// When it was added.
    pub created_at: Timestamp,
    /// The name of the API key that added it.
    pub created_by: String,
}

/// The applications in which one user id means one person. The number is the index of the first of
/// these applications.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserGroup(pub LogIndex);

impl UserGroup {
    /// The users of all sessions that belong to no added application.
    pub const COMMON: Self = Self(0);
}
