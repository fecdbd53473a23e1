//! What a stored value says about its login, apart from the user. `state/src/rows/logins.rs` has the rules.

use crate::domain::{Actor, Factor, LoginId, SessionLimits};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct LoginDetails {
    /// The staff member who is impersonating the user. See [`Actor::within_login`].
    pub actor: Option<Actor>,
    pub field: Option<LoginField>,
}

/// A validated login field. Its tags are sent with those of the application's tag fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoginField {
    pub id: LoginId,
    /// A hash of the whole field, which shows whether a save changes it.
    pub digest: u64,
    /// A JSON object in canonical form.
    pub claims: String,
    /// A JSON object in canonical form. `None` leaves the session's attributes unchanged.
    pub attributes: Option<String>,
    pub factors: Vec<Factor>,
    pub limits: SessionLimits,
}
