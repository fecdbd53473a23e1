//! Identifies the user of a request. Nothing is checked until a handler asks for the user, so
//! other routes keep working during an outage.

use super::cookie::CookiePolicy;
use super::request::Request;
use crate::client::{new_request, transport::Access};
use crate::identity::checker::{Checker, is_session_token};
use crate::identity::jwt::{Jwt, Successors};
use crate::{Error, User, lock};
use curfew_verifier::timeout;
use serde_json::{Value, json};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The reason that nodes record when a login replaces a session.
pub(crate) const NEW_LOGIN_REASON: &str = "new login in the same browser";
/// Short, because the response determines only whether to delete the cookie.
const EXPLAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// A slower check or handler must not delete the cookie, because the browser may have logged in
/// again in the meantime.
const DELETION_CHECK_MAX_MS: u64 = 1_000;
const DELETION_HANDLER_MAX_MS: u64 = 100;

/// The session of one request. Take it as a handler's argument to log a user in or out. Unlike
/// [`User`], it doesn't require a login.
#[derive(Clone)]
pub struct Session(pub(super) Arc<Context>);

pub(super) struct Context {
    pub(super) checker: Arc<Checker>,
    pub(super) cookies: Arc<CookiePolicy>,
    pub(super) request: Request,
    pub(super) initial_issued_count: u64,
    started_ms: u64,
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// `None` until a handler asks for the user.
    pub(super) user: Option<Result<User, Error>>,
    pub(super) set_cookie: Option<String>,
    /// Until when the response may delete the cookie of an ended session, on the boot clock.
    pub(super) delete_until_ms: Option<u64>,
    pub(super) has_responded: bool,
}

impl Session {
    /// Returns the user, or `None` if nobody is logged in. Fails if Curfew cannot check the session
    /// or the request may be forged.
    pub async fn user(&self) -> Result<Option<User>, Error> {
        match self.require_user().await {
            Err(error) if error.requires_login() => Ok(None),
            result => result.map(Some),
        }
    }

    pub(crate) fn new(checker: Arc<Checker>, cookies: Arc<CookiePolicy>, request: Request) -> Self {
        Self(Arc::new(Context {
            initial_issued_count: cookies.issued_count(),
            started_ms: checker.boot_ms(),
            checker,
            cookies,
            request,
            state: Mutex::default(),
        }))
    }

    pub(crate) async fn require_user(&self) -> Result<User, Error> {
        if let Some(result) = &lock(&self.0.state).user {
            return result.clone();
        }
        let result = self.0.identify().await;
        lock(&self.0.state).user.get_or_insert(result).clone()
    }
}

impl Context {
    pub(super) fn new_user(&self, credential: &str, jwt: Arc<Jwt>, uses_cookie: bool) -> User {
        let credential: Arc<str> = credential.into();
        if is_session_token(&credential) {
            self.checker.keep_current(&credential);
        }
        User {
            checker: self.checker.clone(),
            jwt,
            credential,
            uses_cookie,
            successors: Successors::default(),
        }
    }

    async fn identify(&self) -> Result<User, Error> {
        let cookie_user = self.check_cookies().await;
        if let Some(bearer) = self.request.bearer() {
            let checked = self.checker.check(bearer).await;
            // A gateway may derive the header from the cookie. It then needs the cookie's
            // cross-site protection, even if its JWT is outdated.
            let is_from_cookie = match &cookie_user {
                Ok(user) => {
                    *user.credential == *bearer
                        || Jwt::decode_unverified(bearer, None)
                            .is_some_and(|jwt| jwt.claims.session_id == user.session_id())
                }
                Err(error) => !error.requires_login(),
            };
            if !is_from_cookie && let Some(jwt) = checked? {
                return Ok(self.new_user(bearer, jwt, false));
            }
        }
        if self.cookies.is_forged(&self.request) {
            cookie_user?;
            return Err(if self.request.is_callback {
                Error::missing_token()
            } else {
                Error::cross_site()
            });
        }
        if self.cookies.violates_lax(&self.request) {
            return Err(Error::missing_token());
        }
        if let Err(error) = &cookie_user
            && error.has_session_ended()
            && Box::pin(self.may_delete_cookie(error)).await
        {
            lock(&self.state).delete_until_ms =
                Some(self.checker.boot_ms() + DELETION_HANDLER_MAX_MS);
        }
        cookie_user
    }

    /// Returns the user of the first cookie with an active session.
    async fn check_cookies(&self) -> Result<User, Error> {
        let mut rejection = None;
        for (_, token) in self.cookies.find(&self.request) {
            match self.checker.check(token).await {
                Ok(Some(jwt)) => return Ok(self.new_user(token, jwt, true)),
                Ok(None) => {}
                Err(error) if error.requires_login() => rejection = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(rejection.unwrap_or_else(Error::missing_token))
    }

    /// Whether the browser cannot have a newer cookie than the one whose session has ended.
    async fn may_delete_cookie(&self, error: &Error) -> bool {
        // Unlike a navigation, a script's request may run concurrently with a login.
        let is_navigation = self.request.header("sec-fetch-site").is_none()
            || self.request.header("sec-fetch-mode") == Some("navigate");
        let is_final = match self.cookies.find(&self.request)[..] {
            [(_, token)] if is_navigation => {
                error.code() == "session_expired" || self.was_replaced(token).await == Some(false)
            }
            _ => false,
        };
        is_final && self.checker.boot_ms() <= self.started_ms + DELETION_CHECK_MAX_MS
    }

    async fn was_replaced(&self, token: &str) -> Option<bool> {
        let request = new_request(
            "POST",
            "/v1/sessions/explain",
            json!({"session_token": token}),
        );
        let explanation: Value = timeout(
            EXPLAIN_TIMEOUT,
            self.checker.client.send(request, Access::Read),
        )
        .await?
        .ok()?;
        let revoked = &explanation["revoked"];
        revoked
            .is_object()
            .then(|| revoked["reason"] == NEW_LOGIN_REASON)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
