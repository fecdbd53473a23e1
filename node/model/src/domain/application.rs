//! Applications, each with its own sessions, user IDs, and audience.
//!
//! A session belongs to the application whose name matches its `client_id`. All sessions that match
//! no application share one set of users.

use super::{LogIndex, Timestamp};
use serde::{Deserialize, Serialize};

/// An application registered by an operator.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Application {
    /// The index of the log entry that registered the application.
    pub index: LogIndex,
    /// Also the `client_id` of the application's sessions.
    pub name: String,
    /// The `aud` claim of the application's JWTs. It is unique among applications.
    pub audience: String,
    /// The namespace of the application's user IDs.
    pub users: UserGroup,
    pub created_at: Timestamp,
    /// The name of the API key that registered the application.
    pub created_by: String,
}

/// A set of applications that share user IDs, identified by the log index of the first application.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserGroup(pub LogIndex);

impl UserGroup {
    /// The group for sessions that belong to no registered application.
    pub const COMMON: Self = Self(0);
}
