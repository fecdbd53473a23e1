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
pub(super) const WINDOW_MS: u64 = 600_000;
pub(super) const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Proxies limit the size of a response's headers.
const DELETIONS_MAX: usize = 8;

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
        let changes = &mut lock(&self.state).logout_cookies;
        for (name, _) in self.logouts().take(DELETIONS_MAX) {
            changes.insert(name.to_owned(), None);
        }
        // A delayed response can't overwrite or delete a newer cookie that has its time in its name.
        let name = self.cookies.name_with_suffix(request, SUFFIX);
        changes.insert(format!("{name}-{now_ms}"), Some(now_ms));
    }

    /// Deletes only the cookies that would reject this new login, because the others may still
    /// block an earlier one.
    pub(super) fn allow_login(&self, jwt: &Jwt) {
        let changes = &mut lock(&self.state).logout_cookies;
        changes.retain(|_, time| !time.is_some_and(|time| covers(time, jwt)));
        for (name, _) in self.logouts().filter(|&(_, time)| covers(time, jwt)) {
            changes.insert(name.to_owned(), None);
        }
    }

    /// Returns the `Set-Cookie` value that stores a time, or deletes the cookie if there is none.
    pub(super) fn format_logout(&self, name: &str, time_ms: Option<u64>) -> String {
        let (value, max_age) = time_ms.map_or((String::new(), 0), |time| {
            (time.to_string(), MAX_AGE_SECONDS)
        });
        self.cookies
            .format(&self.request, name, &value, Some(max_age))
    }

    /// Whether a logout should have ended this session.
    pub(super) fn is_late_login(&self, jwt: &Jwt) -> bool {
        self.request
            .values("cookie")
            .any(|line| line.contains(SUFFIX))
            && self.logouts().any(|(_, time)| covers(time, jwt))
    }

    /// Returns the name and time of each logout cookie in the request.
    fn logouts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.request.cookies().filter_map(|(name, value)| {
            let (base, rest) = name.rsplit_once(SUFFIX)?;
            let is_ours = rest.strip_prefix('-') == Some(value)
                && self.cookies.is_own_name(&self.request, base);
            is_ours.then_some((name, value.parse().ok()?))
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
        let explanation = timeout(EXPLAIN_TIMEOUT, self.explain(token)).await?.ok()?;
        epoch_ms(explanation["clock"]["now"].as_str()?)
    }

    /// Looks up a token with a quorum read.
    pub(super) async fn explain(&self, token: &str) -> Result<Value, Error> {
        let body = json!({"session_token": token});
        let mut request = new_request("POST", "/v1/sessions/explain", body);
        request.query = &[("consistency", "strict")];
        self.checker.client.send(request, Access::Read).await
    }
}

fn covers(logout_ms: u64, jwt: &Jwt) -> bool {
    jwt.started_ms
        .get()
        .is_some_and(|&started_ms| (started_ms..=started_ms + WINDOW_MS).contains(&logout_ms))
}
