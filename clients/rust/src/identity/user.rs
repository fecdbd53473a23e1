//! The logged-in user, and step-up requirements.

use super::checker::{Checker, is_session_token};
use super::jwt::{Jwt, Successors};
use super::schedule::Trigger;
use crate::client::SessionResponse;
use crate::{EndReason, Error, ErrorKind};
use curfew_verifier::jwt::Claims;
use curfew_verifier::{Refused, SessionId, jitter, sleep, timeout};
use serde::Deserialize;
use serde_json::Value;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const STREAM_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a stream stays open while it waits for a node, if the verifier is stale.
const CONFIRMATION_TIMEOUT_MS: u64 = 500;
const LONG_AGO_MS: u64 = 1;

/// The logged-in user. As a handler's argument, it responds with 401 if nobody is logged in, and
/// with 503 if Curfew cannot check the session.
///
/// To make the login optional, use [`OptionalUser`]. Don't use `Option<User>` in actix-web, which
/// turns every error into `None`, including an outage.
#[derive(Clone)]
pub struct User {
    pub(crate) checker: Arc<Checker>,
    pub(crate) jwt: Arc<Jwt>,
    /// The session token or JWT that authenticated the request.
    pub(crate) credential: Arc<str>,
    pub(crate) uses_cookie: bool,
    /// Shared by all clones, so that each of them sees the request's own changes.
    pub(crate) successors: Arc<Successors>,
}

/// A handler argument that contains `None` if nobody is logged in. It still responds with 503 if
/// Curfew cannot check the session.
#[derive(Clone, Debug)]
pub struct OptionalUser(pub Option<User>);

/// An assurance level. The cluster's policy defines which factors reach each level.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Acr {
    /// Any login.
    Aal1 = 1,
    /// Two factors, such as `pwd` and `otp`.
    Aal2,
    /// Two factors, including a hardware key.
    Aal3,
}

/// How strong and how recent a login must be. See [`User::require`].
#[derive(Clone, Copy, Debug, Default)]
#[must_use]
pub struct StepUp {
    acr: Option<Acr>,
    max_age_seconds: Option<u64>,
}

impl StepUp {
    /// Accepts any login.
    pub fn new() -> Self {
        Self::default()
    }

    /// Requires at least this assurance level.
    pub fn acr(mut self, acr: Acr) -> Self {
        self.acr = Some(acr);
        self
    }

    /// Requires that the user reached that level within this time. Without a level, any factor counts.
    pub fn max_age(mut self, max_age: Duration) -> Self {
        self.max_age_seconds = Some(max_age.as_secs());
        self
    }
}

impl User {
    /// Returns the user's ID.
    pub fn id(&self) -> &str {
        self.jwt.claims.user_id.as_str()
    }

    /// Returns the session's ID, which is not a secret.
    pub fn session_id(&self) -> SessionId {
        self.jwt.claims.session_id
    }

    /// Returns the claims, including the changes that this request has made with
    /// [`Session::change`](crate::Session::change). To read one, call `user.claims().get("role")`.
    pub fn claims(&self) -> &Claims {
        &self.successors.latest(&self.jwt, |_| None).claims
    }

    /// Returns the JWT, for requests to your other services. Don't log it.
    ///
    /// If the request has a session token, the JWT is renewed in the background for as long as this
    /// value exists, so call this method again for each use.
    pub fn jwt(&self) -> &str {
        let replace = |jwt: &Jwt| self.checker.find_successor(&self.credential, jwt);
        &self.successors.latest(&self.jwt, replace).encoded
    }

    /// Returns the session token, for clients that don't use cookies, or `None` if the request has
    /// only a JWT. Don't log it.
    pub fn session_token(&self) -> Option<&str> {
        is_session_token(&self.credential).then_some(&*self.credential)
    }

    /// Returns the staff member who is impersonating the user, if any.
    pub fn actor(&self) -> Option<&str> {
        self.claims().get("act")?["sub"].as_str()
    }

    /// Fails with [`ErrorKind::StepUpRequired`] if the login is too weak or too old.
    ///
    /// ```
    /// use curfew_sessions::{Acr, Error, StepUp, User};
    /// use std::time::Duration;
    ///
    /// async fn delete_account(user: User) -> Result<&'static str, Error> {
    ///     user.require(StepUp::new().acr(Acr::Aal2).max_age(Duration::from_secs(300)))?;
    ///     Ok("deleted")
    /// }
    /// ```
    pub fn require(&self, step_up: StepUp) -> Result<(), Error> {
        let claim = |name| self.claims().get(name).unwrap_or(&Value::Null);
        // Without factors, `auth_time` is only the start of the session.
        let level = format!("aal{}", step_up.acr.unwrap_or(Acr::Aal1) as u8);
        let verified_at = claim("curfew_acr_times")[&level]
            .as_u64()
            .or(claim("auth_time").as_u64())
            .filter(|_| claim("amr")[0].is_string());
        let now = self.checker.verifier.core().now_ms() / 1000;
        let is_recent = |max_age| verified_at.is_some_and(|at| now.saturating_sub(at) < max_age);
        let message = if Acr::deserialize(claim("acr")).ok() < step_up.acr {
            let (acr, amr) = (claim("acr").as_str().unwrap_or("no level"), claim("amr"));
            let methods = amr.as_array().into_iter().flatten();
            let methods = Vec::from_iter(methods.filter_map(Value::as_str)).join(", ");
            format!(
                "this action requires {level}, but the session has {acr} with the methods [{methods}]; verify another factor"
            )
        } else if step_up.max_age_seconds.is_none_or(is_recent) {
            return Ok(());
        } else {
            "this action requires a more recent login; verify a factor".to_owned()
        };
        let mut error = Error::new(
            ErrorKind::StepUpRequired,
            "reauthentication_required",
            message,
        );
        let acr = step_up.acr.map(|_| format!(r#", acr_values="{level}""#));
        let max_age = (step_up.max_age_seconds).map(|age| format!(r#", max_age="{age}""#));
        error.challenge = acr.into_iter().chain(max_age).collect();
        Err(error)
    }

    /// Checks the session again, and returns the user with the current claims. This normally needs
    /// no network call, so a stream can do it for every message. It doesn't reset the idle timeout.
    pub async fn reload(&self) -> Result<Self, Error> {
        let jwt = self
            .checker
            .check_for(&self.credential, Trigger::Stream)
            .await?
            .ok_or_else(Error::missing_token)?;
        Ok(Self {
            jwt,
            successors: Arc::default(),
            ..self.clone()
        })
    }

    /// Waits until the session ends, and returns the reason. Use it to close a WebSocket.
    ///
    /// It also returns if the JWT expires or becomes outdated and cannot be renewed. The error is
    /// [`ErrorKind::Unavailable`] if no node can confirm the session, so the client should retry.
    pub async fn ended(&self) -> Error {
        let core = self.checker.verifier.core();
        let mut user = self.clone();
        loop {
            // Check before sleeping, because a busy `select!` loop keeps restarting this future.
            let is_invalid = match core.recheck(user.claims()) {
                Err(Refused::Revoked) => return Refused::Revoked.into(),
                result => result.is_err(),
            };
            let remaining = core.time_until_stale();
            if remaining.is_zero() {
                if let Err(error) = self.confirm_stream().await {
                    return error;
                }
            } else {
                self.jwt.unconfirmed_since_ms.store(0, Relaxed);
                let permit = self.checker.stream_checks.try_acquire();
                if is_invalid || permit.is_ok() {
                    match timeout(remaining, user.reload()).await {
                        Some(Ok(current)) => user = current,
                        Some(Err(error)) if is_invalid || error.requires_login() => return error,
                        Some(Err(_)) => {}
                        None => continue,
                    }
                }
            }
            sleep(jitter(STREAM_CHECK_INTERVAL)).await;
        }
    }

    /// Asks a node on behalf of a stale verifier. The call and its deadline outlive this future.
    async fn confirm_stream(&self) -> Result<(), Error> {
        let (checker, since_ms) = (&self.checker, &self.jwt.unconfirmed_since_ms);
        let now_ms = checker.boot_ms();
        match since_ms.compare_exchange(0, now_ms, Relaxed, Relaxed) {
            Ok(_) => {
                let user = self.clone();
                let check = checker.client.spawn(async move {
                    let _permit = user.checker.stream_checks.acquire().await;
                    let result = user.reload().await.map(drop);
                    // After a failure, the JWT's other streams needn't wait for their deadline.
                    let since_ms = if result.is_ok() { 0 } else { LONG_AGO_MS };
                    user.jwt.unconfirmed_since_ms.store(since_ms, Relaxed);
                    result
                });
                match timeout(Duration::from_millis(CONFIRMATION_TIMEOUT_MS), check).await {
                    Some(Ok(Ok(()))) => return Ok(()),
                    Some(Ok(Err(error))) if error.requires_login() => return Err(error),
                    _ => {}
                }
            }
            Err(since_ms) if now_ms < since_ms + CONFIRMATION_TIMEOUT_MS => return Ok(()),
            Err(_) => {}
        }
        if checker.verifier.core().time_until_stale().is_zero() {
            let retry_after_seconds = 1;
            return Err(Refused::Stale {
                retry_after_seconds,
            }
            .into());
        }
        Ok(())
    }

    /// Asks a node why the session ended, for example after [`ended`](Self::ended) has returned.
    /// Returns `None` if the session is active or no node can say.
    pub async fn end_reason(&self) -> Option<EndReason> {
        self.checker.find_end_reason(&self.credential).await
    }

    /// Rejects impersonations, which must not affect the user's other sessions.
    pub(crate) fn require_owner(self) -> Result<Self, Error> {
        if self.actor().is_some() {
            let message = "an impersonation session cannot list or log out the user's devices";
            return Err(Error::new(
                ErrorKind::Forbidden,
                "insufficient_scope",
                message,
            ));
        }
        Ok(self)
    }

    /// Checks the session token with a quorum before a write. The cached JWT isn't enough, because
    /// another process may have replaced the token.
    pub(crate) async fn confirm(self) -> Result<Self, Error> {
        if self.session_token().is_some() {
            self.read_latest().await?;
        }
        Ok(self)
    }

    /// Like [`confirm`](Self::confirm), but requires a session token and returns the session.
    pub(crate) async fn read_latest(&self) -> Result<SessionResponse, Error> {
        let result = self.checker.read_latest(&self.credential).await;
        if result.as_ref().is_err_and(Error::requires_login) {
            self.checker.forget(&self.credential);
        }
        result
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("User")
            .field(&self.id())
            .field(&self.session_id())
            .finish()
    }
}
