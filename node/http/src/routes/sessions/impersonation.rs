//! Impersonation (`actor`), in which a staff member creates a session as a user to see what the
//! user sees.

use curfew_model::domain::{Actor, check_reason};
use curfew_service::error::Problem;
use curfew_service::json::is_jwt;
use curfew_service::sessions::impersonation::{ActorSession, NewActor};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The staff member's own session and the reason for impersonating the user.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ActorRequest {
    /// Identifies the staff member's session. Send this field, `session_jwt`, or `session_id`. The
    /// session must be active and belong to a different user.
    pub session_token: Option<String>,
    /// A JWT of the staff member's session.
    pub session_jwt: Option<String>,
    /// The ID of the staff member's session.
    pub session_id: Option<String>,
    /// Why the staff member is impersonating the user.
    #[schemars(length(min = 1, max = 255))]
    pub reason: String,
}

impl ActorRequest {
    /// Runs the checks that don't require the staff member's session.
    pub(super) fn validate(&self, has_user: bool, has_factors: bool) -> Result<(), Problem> {
        check_reason(&self.reason)
            .map_err(|error| Problem::invalid_field(format!("actor.{error}")))?;
        if !has_user {
            return Err(Problem::invalid_field(
                "actor: send the user_id of the user to impersonate",
            ));
        }
        if has_factors {
            return Err(Problem::invalid_field(
                "an impersonation session cannot have factors, because the user did not log in; omit factors or actor",
            ));
        }
        Ok(())
    }

    /// Converts the request to the service's representation.
    pub(super) fn to_new_actor(&self) -> Result<NewActor, Problem> {
        let session = match (&self.session_token, &self.session_jwt, &self.session_id) {
            (Some(token), None, None) if !is_jwt(token) => ActorSession::Credential(token.clone()),
            (None, Some(jwt), None) if is_jwt(jwt) => ActorSession::Credential(jwt.clone()),
            (None, None, Some(id)) => ActorSession::Id(id.clone()),
            _ => {
                let detail = "actor: send exactly one of session_token, session_jwt and session_id";
                return Err(Problem::invalid_field(detail));
            }
        };
        let reason = self.reason.clone();
        Ok(NewActor { session, reason })
    }
}

/// The staff member who is impersonating the user.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ActorShape")]
pub struct ActorView<'a> {
    /// The staff member's user ID.
    pub user_id: Cow<'a, str>,
    /// The ID of the staff member's session.
    pub session_id: String,
    /// Why the staff member is impersonating the user.
    pub reason: Cow<'a, str>,
}

impl<'a> ActorView<'a> {
    pub(super) fn new(actor: &'a Actor) -> Self {
        Self {
            user_id: Cow::Borrowed(&actor.user_id),
            session_id: actor.session_id.to_string(),
            reason: Cow::Borrowed(&actor.reason),
        }
    }
}
