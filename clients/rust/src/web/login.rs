//! Logins, logouts, and changes to the current session.

use super::data::credential_field;
use super::session::{Context, DataState, NEW_LOGIN_REASON, Session};
use crate::client::data::encode;
use crate::client::request_scope::within;
use crate::client::{BROWSER_COOKIE, Secret, SessionResponse};
use crate::identity::checker::is_session_token;
use crate::identity::jwt::Jwt;
use crate::{Change, Error, ErrorKind, Login, Revoke, User};
use curfew_verifier::{SessionId, nonce};
use serde_json::json;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

const USER_AGENT_MAX_BYTES: usize = 512;

/// A credential in the request whose session may still be active.
struct Presented {
    credential: String,
    /// `None` if the credential was rejected, for example because it is an expired JWT.
    session_id: Option<SessionId>,
}

impl Presented {
    fn selection(&self) -> Revoke {
        match self.session_id {
            Some(id) => Revoke::session(id),
            None if is_session_token(&self.credential) => Revoke::token(&self.credential),
            None => Revoke::jwt(&self.credential),
        }
    }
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
        login = context.with_default_lifetimes(login);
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
        let has_login = previous.iter().any(|old| old.session_id.is_some());
        let current = if has_login { self.user().await? } else { None };
        // The node replaces one session atomically, so a login succeeds at the session limit.
        let replaced = previous
            .iter()
            .position(|old| old.session_id.is_some() && is_session_token(&old.credential));
        let replaced = replaced.map(|index| previous.remove(index));
        if let Some(old) = &replaced {
            login.body["replaces_token"] = json!(old.credential);
        }
        context.add_carried_data(&mut login, current).await?;
        let browser_id = context
            .expects_browser_id()
            .then(|| context.ensure_browser_id())
            .flatten();
        let is_persistent = login.body["attributes"][BROWSER_COOKIE.0] != BROWSER_COOKIE.1;
        if let Some(id) = &browser_id {
            login.body["browser_id"] = json!(id);
        } else if replaced.is_some() {
            login.body["inherit_data"] = true.into();
        }
        let response = context
            .in_scope(context.checker.client.start(login))
            .await?;
        *data = DataState::superseded();
        if let Some(old) = replaced
            && let Some(id) = old.session_id
        {
            // The node has revoked nothing if another process had already replaced that token.
            context.checker.forget(&old.credential);
            let checked = context.check(&old.credential).await;
            if checked.is_err_and(|error| error.has_session_ended()) {
                context.checker.record_revocation(id);
            }
        }
        context.revoke(&previous, NEW_LOGIN_REASON, None).await?;
        if let Some(id) = browser_id.filter(|_| !is_persistent) {
            context.set_browser_id(id, false);
        }
        let token = response.session_token.as_ref().map_or("", Secret::expose);
        let user = context.new_user(token, context.checker.store(token, &response)?, true);
        context.state.lock().set_user(Ok(user.clone()));
        context.set_cookie(token, &response)?;
        Ok(user)
    }

    /// Revokes every session that the request presents, and deletes the cookie. It also succeeds
    /// if nobody is logged in.
    ///
    /// It fails with [`ErrorKind::LoginRequired`] if the request has only unknown session tokens,
    /// because nodes keep only the last few tokens that [`add_factor`](Self::add_factor) replaced.
    pub async fn logout(&self) -> Result<(), Error> {
        let presented = self.presented_at_logout().await?;
        let revoked = self.0.revoke_at_logout(&presented).await?;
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
        Ok(())
    }

    async fn presented_at_logout(&self) -> Result<Vec<Presented>, Error> {
        let Context {
            cookies, request, ..
        } = &*self.0;
        let has_browser_id = cookies.find_browser(request).is_some() && request.bearer().is_none();
        if self.0.is_cross_site_logout() && (self.0.has_token_cookie() || has_browser_id) {
            return Err(Error::cross_site());
        }
        let mut presented = self.0.presented_cookies().await?;
        if let Some(bearer) = request.bearer() {
            // An invalid JWT revokes nothing, but its session may be active if its key was withdrawn.
            if presented.is_empty()
                && let Err(error) = self.0.check(bearer).await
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
        let revoke = revoke.reason("logout everywhere");
        self.0
            .in_scope(self.0.checker.client.revoke(revoke))
            .await?;
        let presented = self.presented_at_logout().await?;
        self.0.revoke_at_logout(&presented).await?;
        self.0.clear_user();
        Ok(())
    }

    /// Revokes the user's sessions on every other device, for example after a password change. Like
    /// [`add_factor`](Self::add_factor), it needs the session token and replaces it, so that copies
    /// of this cookie stop working too.
    pub async fn logout_others(&self) -> Result<(), Error> {
        let checker = &self.0.checker;
        self.require_user().await?.require_owner()?;
        self.0.ensure_cookie_is_writable()?;
        let user = self.require_token().await?;
        // An operation that the session has survived by this check needn't stop the call.
        let scope = self.0.scope.restarted();
        let current = user.read_latest().await?;
        let revoke = Revoke::user(user.id()).except(user.session_id());
        let revoke = revoke.replacing_token().reason("logout everywhere");
        let result = within(Some(scope), checker.client.revoke(revoke)).await;
        checker.forget(&user.credential);
        let token = result?.session_token;
        (self.0.adopt_token(&user, token.as_ref(), &current).await).map(drop)
    }

    /// Records a factor that you have just verified, such as `otp`, and replaces the session token.
    pub async fn add_factor(&self, method: &str) -> Result<User, Error> {
        self.change(Change::new().factor(method)).await
    }

    /// Changes the session, and returns the user with the new claims. To add a factor, the request
    /// must have the cookie or the session token.
    pub async fn change(&self, change: Change) -> Result<User, Error> {
        let checker = &self.0.checker;
        self.0.ensure_cookie_is_writable()?;
        let user = self.require_user().await?;
        if user.session_token().is_none() && !change.has_factor() {
            return self.0.change_with_jwt(&user, change).await;
        }
        let user = self.require_token().await?.confirm().await?;
        let change = checker.client.change(user.session_id(), change);
        let changed = self.0.in_scope(change).await;
        checker.forget(&user.credential);
        let changed = changed?;
        let token = changed.session_token.as_ref();
        self.0.adopt_token(&user, token, &changed).await
    }

    /// Switches to another organization. It is like [`change`](Self::change), but it requires
    /// [`Change::tags`], and it removes every claim that `change` doesn't set.
    pub async fn switch_to(&self, change: Change) -> Result<User, Error> {
        self.change(change.replacing_claims()?).await
    }

    /// Extends the session and its cookie so that they last at least `ttl` from now.
    pub async fn extend(&self, ttl: Duration) -> Result<(), Error> {
        self.0.ensure_cookie_is_writable()?;
        let user = self.require_token().await?.confirm().await?;
        let response = self.0.checker.client.extend(&user.credential, ttl).await?;
        if user.uses_cookie {
            self.0.set_cookie(&user.credential, &response)?;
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
    fn with_default_lifetimes(&self, mut login: Login) -> Login {
        let Some(site) = &self.site else {
            return login;
        };
        for (name, seconds) in [
            ("ttl_seconds", site.lifetime_seconds),
            ("idle_timeout_seconds", site.idle_timeout_seconds),
        ] {
            if seconds.is_some() && login.body[name].is_null() {
                login.body[name] = seconds.into();
                login.body["cap_lifetimes"] = true.into();
            }
        }
        match site.remember {
            Some(remember) if !login.sets_remember => login.remember(remember),
            _ => login,
        }
    }

    /// Fetches a current JWT, and switches to `new_token` if there is one.
    async fn adopt_token(
        &self,
        user: &User,
        new_token: Option<&Secret>,
        response: &SessionResponse,
    ) -> Result<User, Error> {
        let token = new_token.map_or(&*user.credential, Secret::expose);
        // The old token is now invalid, so set the cookie before the next call, which can fail.
        if user.uses_cookie && new_token.is_some() {
            self.set_cookie(token, response)?;
        }
        let latest = self.checker.read_latest(token).await?;
        Ok(self.replace_jwt(user, token, self.checker.store(token, &latest)?))
    }

    async fn change_with_jwt(&self, user: &User, change: Change) -> Result<User, Error> {
        let change = change.replacing_jwt(&user.credential);
        let change = self.checker.client.change(user.session_id(), change);
        let changed = self.in_scope(change).await?;
        let jwt = self.checker.decode(&changed).ok_or_else(|| {
            let message = "the session was changed, but the JWT has expired";
            Error::new(ErrorKind::LoginRequired, "token_expired", message)
        })?;
        Ok(self.replace_jwt(user, &jwt.encoded, jwt.clone()))
    }

    /// Also updates the `User` values that the handler already has.
    fn replace_jwt(&self, old: &User, credential: &str, jwt: Arc<Jwt>) -> User {
        old.successors.push(&jwt);
        let user = User {
            successors: old.successors.clone(),
            ..self.new_user(credential, jwt, old.uses_cookie)
        };
        self.state.lock().set_user(Ok(user.clone()));
        user
    }

    fn add_defaults(&self, Login { body, .. }: &mut Login, address: Option<IpAddr>) {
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

    /// Adds the data that a node can't find by a token or by the browser ID.
    async fn add_carried_data(
        &self,
        Login { body, .. }: &mut Login,
        current: Option<User>,
    ) -> Result<(), Error> {
        if let Some(user) = current
            && body["replaces_token"].is_null()
            && body["user_id"] == user.id()
            && user.actor().is_none()
        {
            match self.checker.client.read_data(credential_field(&user)).await {
                Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
                // A login requires neither a valid earlier session nor readable data.
                result => {
                    if let Ok(Some(Ok(entries))) = result.map(|stored| Some(stored?.entries())) {
                        body["data"] = encode(&entries).into();
                    }
                }
            }
        }
        Ok(())
    }

    fn has_token_cookie(&self) -> bool {
        !self.cookies.find_revocable(&self.request).is_empty()
    }

    fn is_cross_site_logout(&self) -> bool {
        self.cookies.may_be_withheld(&self.request) || !self.may_use_browser_id()
    }

    /// Also logs the browser out. Returns the number of sessions that were revoked.
    async fn revoke_at_logout(&self, presented: &[Presented]) -> Result<u64, Error> {
        let mut data = self.lock_data().await;
        let has_token = self.has_token_cookie();
        // A client that sends only a bearer credential orders its logins itself.
        let is_for_browser =
            !self.is_cross_site_logout() && (has_token || self.request.bearer().is_none());
        // Even with an unused ID, a node finds the browser's other sessions through the presented one.
        let browser_id = self.browser_id().or_else(|| has_token.then(nonce));
        let browser_id = browser_id.filter(|_| is_for_browser);
        let revoked = self.revoke(presented, "logout", browser_id).await?;
        if is_for_browser && self.expects_browser_id() {
            self.set_browser_id(nonce(), true);
        }
        *data = DataState::superseded();
        Ok(revoked)
    }

    /// Includes a token that was issued during this request.
    async fn presented_cookies(&self) -> Result<Vec<Presented>, Error> {
        let user = self.state.lock().user.clone().and_then(Result::ok);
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
        let session_id = match self.check(credential).await {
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
    async fn revoke(
        &self,
        presented: &[Presented],
        reason: &str,
        browser_id: Option<String>,
    ) -> Result<u64, Error> {
        let client = &self.checker.client;
        let mut revoked = 0;
        let mut remaining = presented;
        if let Some(id) = browser_id {
            let first = presented.first().map(Presented::selection);
            let revoke = first.unwrap_or_else(|| Revoke::new(json!({})));
            let revoke = revoke.and_browser(&id).reason(reason);
            revoked += client.revoke(revoke).await?.revoked;
            remaining = presented.get(1..).unwrap_or_default();
        }
        for old in remaining {
            revoked += client.revoke(old.selection().reason(reason)).await?.revoked;
        }
        for id in presented.iter().filter_map(|old| old.session_id) {
            self.checker.record_revocation(id);
        }
        Ok(revoked)
    }

    fn clear_user(&self) {
        let mut state = self.state.lock();
        state.user = Some(Err(Error::missing_token()));
        state.set_cookie = self.cookies.delete(&self.request);
    }

    fn set_cookie(&self, token: &str, response: &SessionResponse) -> Result<(), Error> {
        self.ensure_cookie_is_writable()?;
        self.state.lock().set_cookie = Some(self.cookies.issue(
            &self.request,
            token,
            &response.session,
        )?);
        Ok(())
    }
}
