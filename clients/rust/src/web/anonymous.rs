//! The session that stores a browser's data before a login. It has a separate cookie, so that a
//! late response cannot overwrite the cookie of a login.

use super::cookie::CookieKind;
use super::session::{Context, DataState};
use crate::client::Secret;
use crate::client::data::{Entries, Snapshot, encode};
use crate::{Error, Login, Revoke, lock};
use serde_json::json;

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
        let snapshot = match self.checker.client.read_data("session_token", token).await {
            Err(error) if error.requires_login() => return Ok(None),
            result => result?,
        };
        let has_audience = |name| snapshot.session.audience.iter().any(|own| own == name);
        if snapshot.session.user_id.is_some() || !self.checker.audience().is_none_or(has_audience) {
            return Ok(None);
        }
        state.anonymous_token = Some(token.to_owned());
        Ok(Some(snapshot))
    }

    pub(super) async fn start_anonymous(
        &self,
        state: &mut DataState,
        entries: &Entries,
    ) -> Result<(), Error> {
        self.ensure_cookie_is_writable()?;
        let mut body = json!({"data": encode(entries)});
        self.add_audience(&mut body);
        let response = self.checker.client.start(Login(body)).await?;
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
            CookieKind::Anonymous,
            token,
            &response.session,
        )?;
        self.ensure_cookie_is_writable()?;
        lock(&self.state).anonymous_cookie = Some(cookie);
        state.anonymous_token = Some(token.to_owned());
        Ok(())
    }

    /// Revokes the session that `read_anonymous` found, if any, and deletes its cookie.
    pub(super) async fn end_anonymous(
        &self,
        state: &mut DataState,
        reason: &str,
    ) -> Result<(), Error> {
        if let Some(token) = &state.anonymous_token {
            self.checker
                .client
                .revoke(Revoke::token(token).reason(reason))
                .await?;
        }
        *state = DataState {
            ignores_request: true,
            ..DataState::default()
        };
        lock(&self.state).anonymous_cookie = self.cookies.delete_anonymous(&self.request);
        Ok(())
    }
}
