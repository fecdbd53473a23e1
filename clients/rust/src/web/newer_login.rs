//! Recognizes a request that overlapped a new login. An ordinary rejection would make a failed
//! logout look successful.

use super::logout_cookie::WINDOW_MS;
use super::session::{Context, NEW_LOGIN_REASON};
use crate::identity::schedule::epoch_ms;
use crate::{Error, ErrorKind};
use serde_json::Value;

const REPLACED_MESSAGE: &str = "This request failed, and you are not logged out. A newer login \
    replaced this session. Try again.";
const UNCHECKED_MESSAGE: &str = "This request failed, and you may still be logged in. Try again.";

impl Context {
    /// Returns the rejection for a browser's state-changing request if a recent login may have
    /// revoked its session.
    pub(super) async fn check_newer_login(&self) -> Option<Error> {
        let request = &self.request;
        let is_browser =
            request.header("origin").is_some() || request.header("sec-fetch-dest").is_some();
        if !is_browser
            || request.is_safe
            || request.bearer().is_some()
            || self.cookies.is_forged(request)
        {
            return None;
        }
        for (_, token) in self.cookies.find(request) {
            let message = match self.explain(token).await {
                Some(Ok(explanation)) if is_recently_replaced(&explanation) => REPLACED_MESSAGE,
                Some(Ok(_)) => continue,
                Some(Err(error))
                    if matches!(error.code(), "insufficient_scope" | "session_not_found") =>
                {
                    continue;
                }
                _ => UNCHECKED_MESSAGE,
            };
            let warning = Error::new(ErrorKind::LoginRequired, "session_revoked", message);
            return Some(warning.with_delayed_redirect(self.login_location()));
        }
        None
    }
}

fn is_recently_replaced(explanation: &Value) -> bool {
    let time_ms = |value: &Value| epoch_ms(value.as_str()?);
    let revoked = &explanation["revoked"];
    revoked["reason"] == NEW_LOGIN_REASON
        && time_ms(&explanation["clock"]["now"])
            .zip(time_ms(&revoked["at"]))
            .is_none_or(|(now_ms, revoked_ms)| now_ms <= revoked_ms + WINDOW_MS)
}
