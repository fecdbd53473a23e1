//! The random ID by which nodes order a browser's logins, logouts, and writes. It never
//! authenticates a user.

use super::session::{Context, NewBrowserId};
use curfew_verifier::nonce;

const MAX_AGE_SECONDS: i64 = 365 * 86_400;

impl Context {
    /// If `false`, another site sent the request, so it must neither use nor overwrite the ID.
    pub(super) fn may_use_browser_id(&self) -> bool {
        self.cookies.may_act_for_browser(&self.request)
    }

    pub(super) fn browser_id(&self) -> Option<String> {
        if !self.may_use_browser_id() {
            return None;
        }
        let new = self.state.lock().browser.as_ref().map(|new| new.id.clone());
        new.or_else(|| Some(self.cookies.find_browser(&self.request)?.1.to_owned()))
    }

    /// Whether logins and logouts set the cookie. Other clients often expect only the session cookie.
    pub(super) fn expects_browser_id(&self) -> bool {
        let has = |name| self.request.header(name).is_some();
        let user_agent = self.request.header("user-agent").unwrap_or_default();
        self.browser_id().is_some()
            || ["origin", "sec-fetch-site", "sec-fetch-dest"]
                .into_iter()
                .any(has)
            || user_agent.starts_with("Mozilla/")
    }

    /// Sets the cookie if the browser lacks it. Returns the ID, unless the request may not use one.
    pub(super) fn ensure_browser_id(&self) -> Option<String> {
        if self.browser_id().is_none() {
            self.set_browser_id(nonce(), true);
        }
        self.browser_id()
    }

    pub(super) fn set_browser_id(&self, id: String, is_persistent: bool) {
        if self.may_use_browser_id() {
            let max_age = is_persistent.then_some(MAX_AGE_SECONDS);
            let cookie = self.cookies.issue_browser(&self.request, &id, max_age);
            self.state.lock().browser = Some(NewBrowserId { id, cookie });
        }
    }
}
