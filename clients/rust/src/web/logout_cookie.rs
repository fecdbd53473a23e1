//! Stores the times of a browser's last login and logout, so that a delayed login can't undo the
//! logout.

use super::cookie::{max_age, parse_number};
use super::session::Context;
use crate::client::{SessionInfo, new_request, transport::Access};
use crate::identity::{jwt::Jwt, schedule::epoch_ms};
use crate::{Error, Revoke, lock};
use curfew_verifier::{Refused, SessionId, timeout};
use serde_json::{Value, json};
use std::time::Duration;

const SUFFIX: &str = "-logout";
const LOGIN_SUFFIX: &str = "-login-time";
/// The longest lifetime that browsers allow, so that no login cookie outlasts this one.
const MAX_AGE_SECONDS: i64 = 400 * 86_400;
/// A session that is older than this at logout has no login response in transit.
pub(super) const WINDOW_MS: u64 = 600_000;
/// How long a login may take from the browser to a node.
const LOGIN_DELAY_MS: u64 = 60_000;
pub(super) const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Proxies limit the size of a response's headers.
const DELETIONS_MAX: usize = 8;

impl Context {
    /// Whether the client gets these cookies. Browsers omit `Sec-Fetch-Dest` over plain HTTP.
    pub(super) fn tracks_logouts(&self) -> bool {
        let user_agent = self.request.header("user-agent").unwrap_or_default();
        self.request.header("sec-fetch-dest").is_some()
            || (self.cookies.allows_plain_http() && user_agent.starts_with("Mozilla/"))
    }

    /// Returns the time of the last logout that the request knows about, or 0.
    pub(super) fn latest_logout_ms(&self) -> u64 {
        self.logouts()
            .map(|(_, time)| time)
            .fold(lock(&self.state).logout_ms, u64::max)
    }

    /// The request must not be forged.
    pub(super) async fn record_logout(&self) {
        let (cookies, request) = (&self.cookies, &self.request);
        let token = cookies.find(request).first().map(|&(_, token)| token);
        let cluster_ms = match token {
            _ if !self.tracks_logouts() => return,
            Some(token) => self.read_cluster_time(token).await,
            None if request.bearer().is_some() || !self.cookies.is_from_own_page(&self.request) => {
                return;
            }
            None => None,
        };
        // Fall back to the verifier's estimate, because the logout itself has succeeded.
        let now_ms = cluster_ms
            .unwrap_or_else(|| self.checker.verifier.core().now_ms())
            .max(self.latest_logout_ms() + 1);
        // A response that doesn't delete the login cookie must not delete its time.
        let login = token.and(self.login_time()).map(|(name, _)| name);
        for name in self
            .logouts()
            .map(|(name, _)| name)
            .take(DELETIONS_MAX)
            .chain(login)
        {
            self.set_time_cookie(name.to_owned(), "", Some(0));
        }
        self.set_logout(now_ms);
    }

    /// A delayed response can't overwrite or delete a newer cookie that has its time in its name.
    fn set_logout(&self, time_ms: u64) {
        let base = self.cookies.name_with_suffix(&self.request, SUFFIX);
        let previous_ms = std::mem::replace(&mut lock(&self.state).logout_ms, time_ms);
        lock(&self.state)
            .time_cookies
            .remove(&format!("{base}-{previous_ms}"));
        self.set_time_cookie(
            format!("{base}-{time_ms}"),
            &time_ms.to_string(),
            Some(MAX_AGE_SECONDS),
        );
    }

    /// Dates a login after every logout that its request carried. If it carried all cookies, any
    /// other logout came later.
    pub(super) fn record_login(
        &self,
        session: &SessionInfo,
        request_age_ms: u64,
    ) -> Result<(), Error> {
        if !self.tracks_logouts() {
            return Ok(());
        }
        let logout_ms = self.logouts().map(|(_, time)| time).max().unwrap_or(0);
        let has_all_cookies = logout_ms > 0 || self.cookies.is_from_own_page(&self.request);
        let delay_ms = request_age_ms.max(if has_all_cookies { LOGIN_DELAY_MS } else { 0 });
        let started_ms = epoch_ms(&session.started_at).unwrap_or_default();
        let mut time_ms = started_ms.saturating_sub(delay_ms).max(logout_ms + 1);
        // This request's own logout is as old as its login, and must not hide another tab's.
        if self.latest_logout_ms() > logout_ms {
            self.set_logout(time_ms);
            time_ms += 1;
        }
        self.set_login_time(time_ms, session)
    }

    /// Dates a response that sends a session's cookie again, because it can arrive after a logout
    /// just like a login.
    pub(super) fn record_resend(&self, session: &SessionInfo) -> Result<(), Error> {
        let name = self.cookies.name_with_suffix(&self.request, LOGIN_SUFFIX);
        // A login in the same request keeps its own time.
        if !self.tracks_logouts() || lock(&self.state).time_cookies.contains_key(&name) {
            return Ok(());
        }
        let now_ms = self.checker.verifier.core().now_ms();
        let time_ms = now_ms.saturating_sub(LOGIN_DELAY_MS);
        self.set_login_time(time_ms.max(self.latest_logout_ms() + 1), session)
    }

    fn set_login_time(&self, time_ms: u64, session: &SessionInfo) -> Result<(), Error> {
        self.set_time_cookie(
            self.cookies.name_with_suffix(&self.request, LOGIN_SUFFIX),
            &format!("{time_ms}.{}", session.session_id),
            max_age(session)?,
        );
        Ok(())
    }

    fn set_time_cookie(&self, name: String, value: &str, max_age: Option<i64>) {
        let cookie = self.cookies.format(&self.request, &name, value, max_age);
        lock(&self.state).time_cookies.insert(name, cookie);
    }

    /// Returns the session of the browser's last login, if that login was still in progress at a
    /// logout.
    pub(super) fn late_session_id(&self) -> Option<SessionId> {
        self.request
            .values("cookie")
            .find(|line| line.contains(SUFFIX))?;
        let (time, id) = self.login_time()?.1.split_once('.')?;
        let login_ms = parse_number(time)?;
        self.logouts()
            .find(|(_, time)| (login_ms..=login_ms + WINDOW_MS).contains(time))?;
        id.parse().ok()
    }

    /// Returns the name and value of the request's login time cookie.
    fn login_time(&self) -> Option<(&str, &str)> {
        self.request.cookies().find(|(name, _)| {
            name.strip_suffix(LOGIN_SUFFIX)
                .is_some_and(|base| self.cookies.is_own_name(&self.request, base))
        })
    }

    /// Returns the name and time of each logout cookie in the request.
    fn logouts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.request.cookies().filter_map(|(name, value)| {
            let (base, rest) = name.rsplit_once(SUFFIX)?;
            let is_ours = rest.strip_prefix('-') == Some(value)
                && self.cookies.is_own_name(&self.request, base);
            is_ours.then_some((name, parse_number(value)?))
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
