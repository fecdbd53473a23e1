//! Stores the time of a browser's last logout, so that a delayed login response can't undo it.

use super::session::Context;
use crate::client::{new_request, transport::Access};
use crate::identity::{jwt::Jwt, schedule::epoch_ms};
use crate::{Error, Revoke, lock};
use curfew_verifier::{Refused, timeout};
use serde_json::{Value, json};
use std::time::Duration;

const SUFFIX: &str = "-logout";
/// The longest lifetime that browsers allow, so that no login cookie outlasts this one.
const MAX_AGE_SECONDS: i64 = 400 * 86_400;
/// A session that is older than this at logout has no login response in transit.
const WINDOW_MS: u64 = 600_000;
const CLOCK_TIMEOUT: Duration = Duration::from_secs(1);

impl Context {
    /// Sets the cookie if a browser sent the request, which must not be forged.
    pub(super) async fn record_logout(&self) {
        let request = &self.request;
        if request.header("sec-fetch-dest").is_none() {
            return;
        }
        let cluster_ms = match self.cookies.find(request).first() {
            Some((_, token)) => self.read_cluster_time(token).await,
            None if request.bearer().is_some() => return,
            // Another site's request may lack a login cookie that the browser does have.
            None if request.header("sec-fetch-site") != Some("same-origin") => return,
            None => None,
        };
        // Fall back to the verifier's estimate, because the logout itself has succeeded.
        let now_ms = cluster_ms.unwrap_or_else(|| self.checker.verifier.core().now_ms());
        let name = self.cookies.name_with_suffix(request, SUFFIX);
        let cookie =
            self.cookies
                .format(request, &name, &now_ms.to_string(), Some(MAX_AGE_SECONDS));
        let mut state = lock(&self.state);
        state.logged_out_ms = Some(now_ms);
        state.logout_cookie = Some(cookie);
    }

    /// Deletes the cookie only if it would reject this new login, because a delayed deletion could
    /// erase a later logout.
    pub(super) fn allow_login(&self, jwt: &Jwt) {
        let mut state = lock(&self.state);
        if let Some(name) = self.find_covering_logout(jwt) {
            state.logout_cookie = Some(self.cookies.format(&self.request, name, "", Some(0)));
        } else if state.logged_out_ms.is_some_and(|time| covers(time, jwt)) {
            state.logout_cookie = None;
        }
    }

    /// Returns the cookie's name if the logout should have ended this session.
    pub(super) fn find_covering_logout(&self, jwt: &Jwt) -> Option<&str> {
        if !self
            .request
            .values("cookie")
            .any(|line| line.contains(SUFFIX))
        {
            return None;
        }
        self.request.cookies().find_map(|(name, value)| {
            let is_ours = self
                .cookies
                .is_own_name(&self.request, name.strip_suffix(SUFFIX)?);
            (is_ours && covers(value.parse().ok()?, jwt)).then_some(name)
        })
    }

    /// Revokes the session, and returns the rejection for its cookie.
    pub(super) async fn reject_late_login(&self, jwt: &Jwt) -> Result<Error, Error> {
        let id = jwt.claims.session_id;
        let revoke = Revoke::session(id).reason("logout");
        if let Err(error) = self.checker.client.revoke(revoke).await
            && error.code() != "insufficient_scope"
        {
            return Err(error);
        }
        self.checker.record_revocation(id);
        Ok(Refused::Revoked.into())
    }

    async fn read_cluster_time(&self, token: &str) -> Option<u64> {
        let body = json!({"session_token": token});
        let mut request = new_request("POST", "/v1/sessions/explain", body);
        request.query = &[("consistency", "strict")];
        let call = self.checker.client.send::<Value>(request, Access::Read);
        let explanation = timeout(CLOCK_TIMEOUT, call).await?.ok()?;
        epoch_ms(explanation["clock"]["now"].as_str()?)
    }
}

fn covers(logout_ms: u64, jwt: &Jwt) -> bool {
    jwt.started_ms
        .get()
        .is_some_and(|&started_ms| (started_ms..=started_ms + WINDOW_MS).contains(&logout_ms))
}
