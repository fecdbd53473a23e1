//! Recognizes a request that overlapped a new login. An ordinary rejection would make a failed
//! logout look successful.

use super::logout_cookie::{EXPLAIN_TIMEOUT, WINDOW_MS};
use super::session::{Context, NEW_LOGIN_REASON};
use crate::identity::schedule::epoch_ms;
use crate::{Error, ErrorKind};
use curfew_verifier::timeout;
use serde_json::Value;

const REPLACED_MESSAGE: &str = "This request failed, and you are not logged out. A newer login \
    replaced this session. Try again.";
const UNCHECKED_MESSAGE: &str = "This request failed, and you may still be logged in. Try again.";

impl Context {
    /// Returns the rejection for a request that could be a logout if a recent login may have
    /// revoked its session.
    pub(super) async fn check_newer_login(&self) -> Option<Error> {
        let request = &self.request;
        let may_be_logout = if request.is_safe {
            let may_be_link = request.header("sec-fetch-user").is_some()
                || request.header("sec-fetch-dest").is_none();
            may_be_link && self.tracks_logouts() && self.cookies.is_from_own_page(request)
        } else {
            self.is_browser()
        };
        if !may_be_logout || request.bearer().is_some() || self.cookies.is_forged(request) {
            return None;
        }
        for (_, token) in self.cookies.find(request) {
            let message = match timeout(EXPLAIN_TIMEOUT, self.explain_if_known(token)).await {
                Some(Ok(explanation)) if was_replaced_within(&explanation, WINDOW_MS) => {
                    REPLACED_MESSAGE
                }
                Some(Ok(_)) => continue,
                _ => UNCHECKED_MESSAGE,
            };
            return Some(self.overlap_error(message));
        }
        None
    }

    pub(super) fn is_browser(&self) -> bool {
        self.request.header("origin").is_some() || self.request.header("sec-fetch-dest").is_some()
    }

    pub(super) fn overlap_error(&self, message: &str) -> Error {
        Error::new(ErrorKind::LoginRequired, "session_revoked", message)
            .with_delayed_redirect(self.login_location())
    }

    /// Returns `Null` if this application can't see such a session.
    pub(super) async fn explain_if_known(&self, token: &str) -> Result<Value, Error> {
        match self.explain(token).await {
            Err(error) if matches!(error.code(), "insufficient_scope" | "session_not_found") => {
                Ok(Value::Null)
            }
            result => result,
        }
    }
}

pub(super) fn was_replaced_within(explanation: &Value, window_ms: u64) -> bool {
    let time_ms = |value: &Value| epoch_ms(value.as_str()?);
    let revoked = &explanation["revoked"];
    revoked["reason"] == NEW_LOGIN_REASON
        && time_ms(&explanation["clock"]["now"])
            .zip(time_ms(&revoked["at"]))
            .is_none_or(|(now_ms, revoked_ms)| now_ms <= revoked_ms + window_ms)
}
