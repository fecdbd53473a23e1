//! Explains a rejected cookie whose browser is still logged in. Otherwise, a failed logout would
//! look successful.

use super::session::Context;
use crate::{Error, ErrorKind};
use curfew_verifier::timeout;
use serde_json::json;
use std::time::Duration;

/// Short, because the cookie is rejected in any case.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
const STEP_UP_MESSAGE: &str = "This request failed, and you are not logged out. Your session is \
    active, but its cookie was replaced. Try again, or log in again to end that session.";
const NEW_LOGIN_MESSAGE: &str = "This request failed, and you are not logged out. A newer login \
    replaced this session. Try again.";

impl Context {
    /// Rewords the rejection if a step-up caused it, or if a newer login did and the request could
    /// be a logout.
    pub(super) async fn explain_rejection(&self, error: Error) -> Error {
        let signs = if self.request.is_safe {
            &["sec-fetch-user"][..]
        } else {
            &["origin", "sec-fetch-dest"]
        };
        let may_be_logout = signs.iter().any(|name| self.request.header(name).is_some());
        let message = match error.code() {
            _ if self.request.bearer().is_some() => return error,
            "session_not_found" => STEP_UP_MESSAGE,
            "session_revoked" if may_be_logout => NEW_LOGIN_MESSAGE,
            _ => return error,
        };
        if self.was_replaced(&error).await != Some(true) {
            return error;
        }
        Error::new(ErrorKind::LoginRequired, error.code(), message)
            .with_delayed_redirect(self.login_location())
    }

    /// Asks a node if the rejection came from the verifier, which doesn't know the cause.
    pub(super) async fn was_replaced(&self, rejection: &Error) -> Option<bool> {
        if rejection.is_replaced.is_some() || rejection.code() != "session_revoked" {
            return rejection.is_replaced;
        }
        let &(_, token) = self.cookies.find(&self.request).last()?;
        let body = json!({"session_token": token, "consistency": "strict"});
        timeout(LOOKUP_TIMEOUT, self.checker.client.check(body))
            .await?
            .err()?
            .is_replaced
    }
}
