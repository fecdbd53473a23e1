//! The session that stores a browser's data before a login. It has a separate cookie, so that a
//! late response cannot overwrite the cookie of a login.

use super::cookie::{CookieKind, split_generation};
use super::merge::{LOGOUT_ATTRIBUTE, is_sealed, logout_time};
use super::newer_login::was_replaced_within;
use super::session::{Context, DataState};
use crate::client::Secret;
use crate::client::data::{Entries, Snapshot, encode};
use crate::error::warn;
use crate::{Error, ErrorKind, Login, Revoke, lock};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

/// The attribute that records which login cookie the browser had when the session started.
const LOGIN_ATTRIBUTE: &str = "login_cookie_hash";
const PROMPT_NAVIGATION_MS: u64 = 500;
/// How long a login prevents its previous cookies from starting an anonymous session.
const TRANSIT_SECONDS: u64 = 60;
const UNSAVED_MESSAGE: &str = "The data was not saved, because a login is in progress. Try again.";

impl Context {
    /// Returns `None` unless the request has an active anonymous session of this application.
    pub(super) async fn read_anonymous(
        &self,
        state: &mut DataState,
    ) -> Result<Option<Snapshot>, Error> {
        let cookie = self
            .cookies
            .find_anonymous(&self.request)
            .filter(|_| !state.ignores_request);
        let Some(token) = state
            .anonymous_token
            .as_deref()
            .or(cookie.map(|(_, token)| token))
        else {
            return Ok(None);
        };
        let Some(snapshot) = self.load_anonymous(token).await? else {
            return Ok(None);
        };
        let recorded = snapshot
            .session
            .attributes
            .get(LOGIN_ATTRIBUTE)
            .and_then(Value::as_str);
        if is_sealed(&snapshot)
            || logout_time(&snapshot).is_some_and(|time_ms| time_ms < self.latest_logout_ms())
            || self
                .login_token(state)
                .is_some_and(|login| recorded != Some(&hash(login)))
        {
            state.leftover_token = Some(token.to_owned());
            return Ok(None);
        }
        state.anonymous_token = Some(token.to_owned());
        Ok(Some(snapshot))
    }

    pub(super) async fn load_anonymous(&self, token: &str) -> Result<Option<Snapshot>, Error> {
        let snapshot = match self.checker.client.read_data("session_token", token).await {
            Err(error) if error.requires_login() => return Ok(None),
            result => result?,
        };
        let has_audience = |name| snapshot.session.audience.iter().any(|own| own == name);
        if snapshot.session.user_id.is_some() || !self.checker.audience().is_none_or(has_audience) {
            return Ok(None);
        }
        Ok(Some(snapshot))
    }

    /// Identifies the submissions of one user's login with this request's credentials.
    pub(super) fn login_mark(&self, state: &DataState, user_id: &str) -> Option<String> {
        let anonymous = self
            .cookies
            .find_anonymous(&self.request)
            .map(|(_, token)| token);
        let source = anonymous.or(self.login_token(state)).or(self
            .request
            .bearer()
            .and(self.request.header("authorization")))?;
        (!state.ignores_request).then(|| hash(&format!("{source};{user_id}")))
    }

    fn login_token(&self, state: &DataState) -> Option<&str> {
        let &(_, token) = self.cookies.find(&self.request).first()?;
        // A login that a logout has overtaken must not hide the data from after that logout.
        (!state.ignores_request && self.late_session_id().is_none()).then_some(token)
    }

    /// Fails if a login, logout, or step-up may have overtaken this request. Nodes can't tell a
    /// replaced token from an old one, so a retry must show that the browser still has it.
    fn ensure_cookies_are_current(&self, data: &DataState) -> Result<(), Error> {
        let request = &self.request;
        let login = self.login_token(data);
        let anonymous = self.cookies.find_anonymous(request).map(|(_, token)| token);
        let mut state = lock(&self.state);
        let has_code = |code| matches!(&state.user, Some(Err(error)) if error.code() == code);
        let is_new_visitor =
            anonymous.is_none() && (login.is_none() || has_code("session_expired"));
        let is_prompt_navigation = request.header("sec-fetch-mode") == Some("navigate")
            && (request.is_safe || !has_code("session_revoked"))
            && self.checker.boot_ms() <= self.started_ms + PROMPT_NAVIGATION_MS;
        let marker = hash(&format!(
            "{};{}",
            login.unwrap_or_default(),
            anonymous.unwrap_or_default()
        ));
        let is_retry = request.cookies().any(|(_, value)| value == marker);
        if data.ignores_request || is_new_visitor || is_prompt_navigation || is_retry {
            return Ok(());
        }
        state.data_cookies = vec![self.cookies.issue_retry(request, &marker)];
        let message = "the session token is no longer valid, so the data was not saved";
        Err(Error::new(
            ErrorKind::LoginRequired,
            "session_revoked",
            message,
        ))
    }

    /// Whether a login's response may be in transit. Its cookie would hide a new anonymous session.
    async fn has_pending_login(&self, data: &DataState) -> Result<bool, Error> {
        if data.ignores_request || !self.is_browser() {
            return Ok(false);
        }
        let is_revoked = matches!(&lock(&self.state).user, Some(Err(error)) if error.code() == "session_revoked");
        if let Some(token) = self.login_token(data).filter(|_| is_revoked)
            && was_replaced_within(&self.explain_if_known(token).await?, TRANSIT_SECONDS * 1000)
        {
            return Ok(true);
        }
        let Some(token) = self.placeholder_token() else {
            return Ok(false);
        };
        Ok(self.explain_if_known(&token).await?["status"] == "active")
    }

    fn placeholder_token(&self) -> Option<String> {
        let (_, token) = self.cookies.find_anonymous(&self.request)?;
        Some(format!("pending-login-{}", hash(token)))
    }

    /// Nodes keep no record of an ended anonymous session, so a login leaves a short-lived, empty
    /// one in its place.
    pub(super) async fn leave_placeholder(&self) {
        let Some(token) = self.placeholder_token().filter(|_| self.is_browser()) else {
            return;
        };
        let mut body = json!({"session_token": token, "ttl_seconds": TRANSIT_SECONDS});
        self.add_audience(&mut body);
        // Users must be able to log in even at the limit on anonymous sessions.
        if let Err(error) = self.checker.client.start(Login(body)).await
            && error.code() != "session_token_taken"
        {
            warn(format_args!(
                "cannot record a login, so an overlapping write may be lost: {error}"
            ));
        }
    }

    pub(super) async fn start_anonymous(
        &self,
        state: &mut DataState,
        entries: &Entries,
    ) -> Result<(), Error> {
        self.ensure_cookie_is_writable()?;
        if self.has_pending_login(state).await? {
            return Err(self.overlap_error(UNSAVED_MESSAGE));
        }
        self.ensure_cookies_are_current(state)?;
        let mut body = json!({"data": encode(entries)});
        if let Some(login) = self.login_token(state) {
            body["attributes"] = json!({LOGIN_ATTRIBUTE: hash(login)});
        }
        // Another site must not add data to an existing login.
        if self.tracks_logouts() && !self.cookies.may_be_withheld(&self.request) {
            body["attributes"][LOGOUT_ATTRIBUTE] = self.latest_logout_ms().into();
        }
        self.add_audience(&mut body);
        let response = self
            .checker
            .client
            .start(Login(body))
            .await
            .map_err(Error::into_save_error)?;
        // The next request would ignore a session with a different audience, and lose the data.
        let audience = &response.session.audience;
        if self
            .checker
            .audience()
            .is_some_and(|name| !audience.iter().any(|own| own == name))
        {
            return Err(Error::wrong_audience(audience));
        }
        let token = response.session_token.as_ref().map_or("", Secret::expose);
        let cookie = self.cookies.issue(
            &self.request,
            CookieKind::Anonymous(self.next_generation()),
            token,
            &response.session,
        )?;
        self.ensure_cookie_is_writable()?;
        let mut cookies = self.cookies.delete_anonymous(&self.request);
        cookies.retain(|deletion| deletion.split('=').next() != cookie.split('=').next());
        cookies.push(cookie);
        lock(&self.state).data_cookies = cookies;
        state.anonymous_token = Some(token.to_owned());
        Ok(())
    }

    /// A delayed login deletes the cookie that its request had, so a browser's next cookie gets a
    /// higher number.
    fn next_generation(&self) -> u64 {
        if !self.tracks_logouts() {
            return 0;
        }
        let previous = self.cookies.find_anonymous(&self.request);
        previous
            .map_or(0, |(name, _)| split_generation(name).1 + 1)
            .max(self.latest_logout_ms())
    }

    /// Revokes the session that `read_anonymous` found, if any, and deletes its cookie.
    pub(super) async fn end_anonymous(
        &self,
        state: &mut DataState,
        reason: &str,
    ) -> Result<(), Error> {
        for token in state.anonymous_token.iter().chain(&state.leftover_token) {
            self.checker
                .client
                .revoke(Revoke::token(token).reason(reason))
                .await?;
        }
        *state = DataState {
            ignores_request: true,
            ..DataState::default()
        };
        lock(&self.state).data_cookies = self.cookies.delete_anonymous(&self.request);
        Ok(())
    }
}

fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}
