//! Logins, logouts, and changes to the current session.

use super::cookie::CookieKind;
use super::merge::USER_CHANGE_ATTRIBUTE;
use super::session::{Context, DataState, NEW_LOGIN_REASON, Session};
use crate::client::{Secret, SessionResponse};
use crate::identity::checker::is_session_token;
use crate::{Change, Error, ErrorKind, Login, Revoke, User, lock};
use curfew_verifier::SessionId;
use serde_json::json;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

const USER_AGENT_MAX_BYTES: usize = 512;

/// A credential in the request whose session may still be active.
struct Presented {
    credential: String,
    /// `None` if the credential was rejected, for example because it is an expired JWT.
    session_id: Option<SessionId>,
}

impl Session {
    /// Logs a user in and sets the cookie. Call it after you have checked the password. It revokes
    /// the browser's previous session, which prevents session fixation. The [data](Self::data) of
    /// an anonymous session or of the same user carries over.
    pub async fn login(&self, mut login: Login) -> Result<User, Error> {
        let context = &self.0;
        context.ensure_cookie_is_writable()?;
        if context.cookies.is_forged(&context.request) && !context.request.is_callback {
            return Err(Error::cross_site());
        }
        context.add_defaults(&mut login, self.client_address());
        let mut data = context.lock_data().await;
        let mut previous = context.presented_cookies().await?;
        if let Some(bearer) = context.request.bearer().filter(|_| previous.is_empty()) {
            previous.extend(
                context
                    .classify(bearer)
                    .await?
                    .filter(|bearer| bearer.session_id.is_some()),
            );
        }
        let marked = context.possibly_marked(&previous, &[]);
        let has_login = previous.iter().any(|old| old.session_id.is_some());
        let current = if has_login { self.user().await? } else { None };
        // The node replaces one session atomically, so a login succeeds at the session limit.
        let replaced = previous
            .iter()
            .position(|old| old.session_id.is_some() && is_session_token(&old.credential));
        let replaced = replaced.map(|index| previous.remove(index));
        if let Some(old) = &replaced {
            login.0["replaces_token"] = json!(old.credential);
        }
        let other_user = current
            .clone()
            .filter(|user| login.0["user_id"] != user.id());
        context.leave_placeholder().await;
        let mark = context.inherit_data(&mut login, current, &mut data).await?;
        let ends_anonymous = login.0.get("visitor_token").is_some();
        let has_data = ends_anonymous || login.0.get("data").is_some();
        let age_ms = context.checker.boot_ms().saturating_sub(context.started_ms);
        let response = context.checker.client.start_with_data(login, mark).await?;
        if ends_anonymous {
            data.anonymous_token = None;
        }
        if let Some(old) = replaced
            && let Some(id) = old.session_id
        {
            // The node has revoked nothing if another process had already replaced that token.
            context.checker.forget(&old.credential);
            let checked = context.checker.check(&old.credential).await;
            if checked.is_err_and(|error| error.has_session_ended()) {
                context.checker.record_revocation(id);
            }
        }
        context.revoke(&previous, NEW_LOGIN_REASON).await?;
        if let Some(user) = other_user {
            context.revoke_displaced(&user, NEW_LOGIN_REASON).await?;
        }
        context.end_anonymous(&mut data, NEW_LOGIN_REASON).await?;
        let token = response.session_token.as_ref().map_or("", Secret::expose);
        let user = context.set_user(token, &response, true)?;
        context.set_cookie(token, &response)?;
        context.record_login(&response.session, age_ms)?;
        context.record_new_token(&user, token, &response.session, has_data)?;
        context
            .revoke_duplicates(marked, NEW_LOGIN_REASON, response.session.login_mark())
            .await?;
        Ok(user)
    }

    /// Revokes every session that the request presents, and deletes the cookie. It also succeeds
    /// if nobody is logged in.
    ///
    /// It fails with [`ErrorKind::LoginRequired`] if the request has only unknown session tokens,
    /// because nodes before 0.4.0 forget a token that [`add_factor`](Self::add_factor) replaced.
    pub async fn logout(&self) -> Result<(), Error> {
        let presented = self.presented_at_logout().await?;
        // Including ended cookies lets a retry finish a failed logout.
        let cookies = self.0.cookies.find_revocable(&self.0.request);
        let tokens: Vec<&str> = cookies.iter().map(|&(_, token)| token).collect();
        let marked = self.0.possibly_marked(&presented, &tokens);
        if let Ok(Some(user)) = self.user().await {
            self.0.revoke_displaced(&user, "logout").await?;
        }
        let revoked = self.0.revoke_at_logout(&presented).await?;
        self.0.revoke_duplicates(marked, "logout", None).await?;
        let is_unknown =
            |old: &Presented| old.session_id.is_none() && is_session_token(&old.credential);
        if revoked == 0 && !presented.is_empty() && presented.iter().all(is_unknown) {
            // Keep the cookie, because the browser may have received the new token by now.
            let message =
                "no session was revoked, because the session token is unknown or was replaced";
            return Err(Error::new(
                ErrorKind::LoginRequired,
                "session_not_found",
                message,
            ));
        }
        self.0.clear_user();
        self.0.record_logout().await;
        Ok(())
    }

    async fn presented_at_logout(&self) -> Result<Vec<Presented>, Error> {
        let Context {
            cookies, request, ..
        } = &*self.0;
        if (!cookies.find_revocable(request).is_empty()
            || cookies.find_anonymous(request).is_some())
            && (cookies.is_forged(request) || cookies.violates_lax(request))
        {
            return Err(Error::cross_site());
        }
        let mut presented = self.0.presented_cookies().await?;
        if let Some(bearer) = request.bearer() {
            // An invalid JWT revokes nothing, but its session may be active if its key was withdrawn.
            if presented.is_empty()
                && let Err(error) = self.0.checker.check(bearer).await
                && error.code() == "token_invalid"
            {
                return Err(error);
            }
            presented.extend(self.0.classify(bearer).await?);
        }
        Ok(presented)
    }

    /// Revokes the user's sessions on every device, including this one. During an impersonation,
    /// this and [`logout_others`](Self::logout_others) fail with [`ErrorKind::Forbidden`].
    pub async fn logout_everywhere(&self) -> Result<(), Error> {
        let user = self.require_user().await?.require_owner()?;
        let revoke = Revoke::user(user.confirm().await?.id());
        self.0
            .checker
            .client
            .revoke(revoke.reason("logout everywhere"))
            .await?;
        let presented = self.presented_at_logout().await?;
        self.0.revoke_at_logout(&presented).await?;
        self.0.clear_user();
        self.0.record_logout().await;
        Ok(())
    }

    /// Revokes the user's sessions on every other device, for example after a password change.
    pub async fn logout_others(&self) -> Result<(), Error> {
        let user = self.require_user().await?.require_owner()?;
        let user = user.confirm().await?;
        self.0.recover_displaced(&user).await;
        let revoke = Revoke::user(user.id()).except(user.session_id());
        self.0
            .checker
            .client
            .revoke(revoke.reason("logout everywhere"))
            .await
            .map(drop)
    }

    /// Records a factor that you have just verified, such as `otp`, and replaces the session token.
    pub async fn add_factor(&self, method: &str) -> Result<User, Error> {
        self.change(Change::new().factor(method)).await
    }

    /// Changes the session, and returns the user with the new claims. The request must have the
    /// cookie or the session token.
    pub async fn change(&self, change: Change) -> Result<User, Error> {
        let checker = &self.0.checker;
        self.0.ensure_cookie_is_writable()?;
        let user = self.require_token().await?.confirm().await?;
        let changed = checker.client.change(user.session_id(), change).await;
        checker.forget(&user.credential);
        let changed = changed?;
        let token = changed
            .session_token
            .as_ref()
            .map_or(&*user.credential, Secret::expose);
        // The old token is now invalid, so set the cookie before the next call, which can fail.
        if user.uses_cookie && changed.session_token.is_some() {
            self.0.set_cookie(token, &changed)?;
            self.0.record_resend(&changed.session)?;
            // Wait for a concurrent data call, which may add the cookie.
            let _data = self.0.lock_data().await;
            let had_data = self.0.has_data_cookie(&user);
            self.0
                .record_new_token(&user, token, &changed.session, had_data)?;
        }
        self.0
            .set_user(token, &checker.read_latest(token).await?, user.uses_cookie)
    }

    /// Extends the session and its cookie so that they last at least `ttl` from now.
    pub async fn extend(&self, ttl: Duration) -> Result<(), Error> {
        self.0.ensure_cookie_is_writable()?;
        let user = self.require_token().await?.confirm().await?;
        let response = self.0.checker.client.extend(&user.credential, ttl).await?;
        if user.uses_cookie {
            self.0.set_cookie(&user.credential, &response)?;
            self.0.record_resend(&response.session)?;
        }
        Ok(())
    }

    /// Returns the user, whose credential is a session token.
    pub(super) async fn require_token(&self) -> Result<User, Error> {
        let user = self.require_user().await?;
        if user.session_token().is_none() {
            let message = "this action requires the session token, but the request has only a JWT";
            return Err(Error::new(
                ErrorKind::LoginRequired,
                "token_missing",
                message,
            ));
        }
        Ok(user)
    }
}

impl Context {
    fn add_defaults(&self, Login(body): &mut Login, address: Option<IpAddr>) {
        let user_agent = self
            .request
            .header("user-agent")
            .map(|text| text[..text.floor_char_boundary(USER_AGENT_MAX_BYTES)].to_owned());
        let ip_address = address.map(|address| address.to_string());
        for (name, value) in [("user_agent", user_agent), ("ip_address", ip_address)] {
            if value.is_some() && body["attributes"].get(name).is_none() {
                body["attributes"][name] = json!(value);
            }
        }
        self.add_audience(body);
    }

    /// Passes the browser's data on to a new session, unless it belongs to someone else. Returns
    /// the login's mark if there is data, or if an earlier submission may have taken it.
    async fn inherit_data(
        &self,
        Login(body): &mut Login,
        current: Option<User>,
        data: &mut DataState,
    ) -> Result<Option<String>, Error> {
        let mark = self.login_mark(data, body["user_id"].as_str().unwrap_or_default());
        let anonymous = self.read_anonymous(data).await?;
        let source = match current {
            Some(user) if body["user_id"] != user.id() || user.actor().is_some() => {
                if self.tracks_logouts() {
                    body["attributes"][USER_CHANGE_ATTRIBUTE] = true.into();
                }
                return Ok(None);
            }
            Some(user) => {
                let result = if body.get("replaces_token").is_some() {
                    // The node prefers its latest data to this copy, which a concurrent write can
                    // outdate.
                    body["inherit_data"] = true.into();
                    self.read_login(&user, data).await
                } else {
                    self.seal_and_read(&user).await
                };
                match result {
                    Err(error)
                        if error.requires_login() || error.code() == "insufficient_scope" =>
                    {
                        None
                    }
                    result => Some(result?),
                }
            }
            None if anonymous.is_some() && body.get("replaces_token").is_none() => {
                body["visitor_token"] = json!(data.anonymous_token);
                None
            }
            None => anonymous,
        };
        if let Some(snapshot) = source {
            let Some(encoded) = snapshot.data else {
                return Ok(None);
            };
            body["data"] = encoded.into();
        }
        Ok(mark)
    }

    /// Also ends the anonymous session, but returns only the number of logins that were revoked.
    async fn revoke_at_logout(&self, presented: &[Presented]) -> Result<u64, Error> {
        let mut data = self.lock_data().await;
        let revoked = self.revoke(presented, "logout").await?;
        self.read_anonymous(&mut data).await?;
        self.end_anonymous(&mut data, "logout").await?;
        Ok(revoked)
    }

    /// Includes a token that was issued during this request.
    async fn presented_cookies(&self) -> Result<Vec<Presented>, Error> {
        let user = lock(&self.state).user.clone().and_then(Result::ok);
        let mut tokens = Vec::from_iter(user.as_ref().and_then(User::session_token));
        tokens.extend(
            self.cookies
                .find_revocable(&self.request)
                .iter()
                .map(|(_, token)| token),
        );
        tokens.dedup();
        let mut presented = Vec::new();
        for token in tokens {
            presented.extend(self.classify(token).await?);
        }
        Ok(presented)
    }

    /// Returns `None` if the session has ended or belongs to another application.
    async fn classify(&self, credential: &str) -> Result<Option<Presented>, Error> {
        let session_id = match self.checker.check(credential).await {
            Ok(Some(jwt)) => Some(jwt.claims.session_id),
            Ok(None) => return Ok(None),
            Err(error) if error.has_session_ended() => return Ok(None),
            Err(error) if error.requires_login() => None,
            Err(error) => return Err(error),
        };
        Ok(Some(Presented {
            credential: credential.to_owned(),
            session_id,
        }))
    }

    /// Returns the number of sessions that were revoked.
    async fn revoke(&self, presented: &[Presented], reason: &str) -> Result<u64, Error> {
        let mut revoked = 0;
        for Presented {
            credential,
            session_id,
        } in presented
        {
            let revoke = match session_id {
                Some(id) => Revoke::session(*id),
                None if is_session_token(credential) => Revoke::token(credential),
                None => Revoke::jwt(credential),
            };
            let result = self.checker.client.revoke(revoke.reason(reason)).await?;
            revoked += result.revoked;
            if let Some(id) = session_id {
                self.checker.record_revocation(*id);
            }
        }
        Ok(revoked)
    }

    fn possibly_marked(&self, presented: &[Presented], tokens: &[&str]) -> BTreeSet<String> {
        presented
            .iter()
            .map(|old| old.credential.as_str())
            .chain(tokens.iter().copied())
            .filter(|credential| !self.checker.is_unmarked(credential))
            .map(str::to_owned)
            .collect()
    }

    async fn revoke_duplicates(
        &self,
        credentials: BTreeSet<String>,
        reason: &str,
        kept_mark: Option<&str>,
    ) -> Result<(), Error> {
        let client = &self.checker.client;
        for credential in credentials {
            let body = if is_session_token(&credential) {
                json!({"session_token": credential})
            } else {
                json!({"session_jwt": credential})
            };
            match client.revoke_duplicates(body, reason, kept_mark).await {
                Err(error)
                    if matches!(
                        error.code(),
                        "insufficient_scope" | "session_not_found" | "invalid_field"
                    ) => {}
                result => result?,
            }
        }
        Ok(())
    }

    fn clear_user(&self) {
        let mut state = lock(&self.state);
        state.user = Some(Err(Error::missing_token()));
        state.set_cookie = self.cookies.delete(&self.request);
    }

    fn set_cookie(&self, token: &str, response: &SessionResponse) -> Result<(), Error> {
        self.ensure_cookie_is_writable()?;
        lock(&self.state).set_cookie =
            Some(
                self.cookies
                    .issue(&self.request, CookieKind::Login, token, &response.session)?,
            );
        Ok(())
    }

    fn set_user(
        &self,
        token: &str,
        response: &SessionResponse,
        uses_cookie: bool,
    ) -> Result<User, Error> {
        let user = self.new_user(token, self.checker.store(token, response)?, uses_cookie);
        lock(&self.state).set_user(Ok(user.clone()));
        Ok(user)
    }
}
