//! Identifies the user of a request. Nothing is checked until a handler asks for the user, so
//! other routes keep working during an outage.

use super::cookie::CookiePolicy;
use super::proxies::TrustedProxies;
use super::redirect::LoginUrl;
use super::request::Request;
use crate::client::data::Entries;
use crate::client::request_scope::{RequestScope, within};
use crate::client::trace::Trace;
use crate::identity::checker::{CheckResult, Checker, is_session_token};
use crate::identity::jwt::Jwt;
use crate::{EndReason, Error, ErrorKind, User};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::fmt;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard};

/// The reason that nodes record when a login replaces a session.
pub(crate) const NEW_LOGIN_REASON: &str = "new login in the same browser";
/// A slower check or handler must not delete the cookie, because the browser may have logged in
/// again in the meantime.
const DELETION_CHECK_MAX_MS: u64 = 1_000;
const DELETION_HANDLER_MAX_MS: u64 = 100;

/// The session of one request. Take it as a handler's argument to log a user in or out, or to use
/// its [data](Self::data). Unlike [`User`], it doesn't require a login.
#[derive(Clone)]
pub struct Session(pub(super) Arc<Context>);

pub(super) struct Context {
    pub(super) checker: Arc<Checker>,
    pub(super) cookies: Arc<CookiePolicy>,
    pub(super) request: Request,
    pub(super) initial_issued_count: u64,
    pub(super) started_ms: u64,
    pub(super) scope: RequestScope,
    pub(super) state: Mutex<State>,
    pub(super) site: Option<Arc<Site>>,
    data: OnceLock<Box<AsyncMutex<DataState>>>,
}

/// Optional settings that describe the application's site.
#[derive(Clone, Default)]
pub(crate) struct Site {
    pub(crate) login_url: Option<LoginUrl>,
    pub(crate) proxies: TrustedProxies,
    pub(crate) passive_paths: Vec<String>,
    /// The defaults for logins.
    pub(crate) lifetime_seconds: Option<u64>,
    pub(crate) idle_timeout_seconds: Option<u64>,
    pub(crate) remember: Option<bool>,
}

impl Site {
    pub(crate) fn is_passive(&self, path: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => path.starts_with(prefix),
            None => path == pattern,
        };
        self.passive_paths.iter().any(matches)
    }

    /// Whether a request with this method and `Accept` header can lead to the login page.
    pub(crate) fn redirects(&self, method: &str, accept: Option<&[u8]>) -> bool {
        let accept = accept.and_then(|value| str::from_utf8(value).ok());
        self.login_url.is_some()
            && matches!(method, "GET" | "POST")
            && accept.is_some_and(|types| types.contains("text/html"))
    }
}

#[derive(Default)]
pub(super) struct DataState {
    /// The data that this request last read or wrote.
    pub(super) entries: Option<Entries>,
    /// Whether a login or logout has superseded the credentials in the request.
    pub(super) ignores_request: bool,
}

impl DataState {
    pub(super) fn superseded() -> Self {
        Self {
            entries: None,
            ignores_request: true,
        }
    }
}

#[derive(Default)]
pub(super) struct State {
    /// `None` until a handler asks for the user.
    pub(super) user: Option<Result<User, Error>>,
    pub(super) set_cookie: Option<String>,
    /// Until when the response may delete the cookie of an ended session, on the boot clock.
    pub(super) delete_until_ms: Option<u64>,
    pub(super) has_responded: bool,
    pub(super) has_anonymous_data: bool,
    pub(super) browser: Option<NewBrowserId>,
    is_long_lived: bool,
}

/// A browser ID that the response sets.
pub(super) struct NewBrowserId {
    pub(super) id: String,
    pub(super) cookie: String,
}

impl State {
    pub(super) fn set_user(&mut self, user: Result<User, Error>) {
        self.user = Some(user);
        self.keep_jwt_current();
    }

    /// Starts renewing the user's JWT. A request that finishes without waiting skips this cost.
    pub(super) fn mark_long_lived(&mut self) {
        if !std::mem::replace(&mut self.is_long_lived, true) {
            self.keep_jwt_current();
        }
    }

    fn keep_jwt_current(&self) {
        if self.is_long_lived
            && let Some(Ok(user)) = &self.user
            && user.session_token().is_some()
        {
            user.checker.keep_current(&user.credential);
        }
    }
}

impl Session {
    /// Returns the user, or `None` if nobody is logged in. Fails if Curfew cannot check the session
    /// or the request may be forged.
    pub async fn user(&self) -> Result<Option<User>, Error> {
        match self.identify_once().await {
            Err(error) if error.requires_login() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns why the session that this request presents has ended, for your log. It may call a
    /// node, and returns `None` if there is no such session or no node can say.
    pub async fn end_reason(&self) -> Option<EndReason> {
        let error = self
            .identify_once()
            .await
            .err()
            .filter(Error::has_session_ended)?;
        if let Some(reason) = error.end_reason() {
            return Some(reason.clone());
        }
        let Context {
            checker,
            cookies,
            request,
            ..
        } = &*self.0;
        let tokens = cookies.find(request);
        for credential in request
            .bearer()
            .into_iter()
            .chain(tokens.last().map(|cookie| cookie.1))
        {
            // Another system's bearer credential must not be sent to a node.
            let is_own =
                is_session_token(credential) || Jwt::decode_unverified(credential, None).is_some();
            if is_own && let Some(reason) = checker.find_end_reason(credential).await {
                return Some(reason);
            }
        }
        None
    }

    /// Returns the client's address, which a [trusted proxy](crate::Curfew::with_trusted_proxies)
    /// may have reported. In axum, it requires `into_make_service_with_connect_info`.
    pub fn client_address(&self) -> Option<IpAddr> {
        match &self.0.site {
            Some(site) => site.proxies.client_address(&self.0.request),
            None => self.0.request.peer.map(|address| address.to_canonical()),
        }
    }

    pub(crate) fn new(
        checker: Arc<Checker>,
        cookies: Arc<CookiePolicy>,
        site: Option<Arc<Site>>,
        request: Request,
    ) -> Self {
        Self(Arc::new(Context {
            initial_issued_count: cookies.issued_count(),
            started_ms: checker.boot_ms(),
            scope: RequestScope::begin(),
            checker,
            cookies,
            request,
            state: Mutex::default(),
            site,
            data: OnceLock::new(),
        }))
    }

    pub(crate) async fn require_user(&self) -> Result<User, Error> {
        let error = match self.identify_once().await {
            Ok(user) => return Ok(user),
            Err(error) => Box::pin(self.0.explain_rejection(error)).await,
        };
        if error.status() == 303 {
            self.0.ensure_browser_id();
        }
        Err(error)
    }

    async fn identify_once(&self) -> Result<User, Error> {
        if let Some(result) = &self.0.state.lock().user {
            return result.clone();
        }
        let result = self
            .0
            .identify()
            .await
            .map_err(|error| self.0.add_redirect(error));
        let mut state = self.0.state.lock();
        if let Some(concurrent) = &state.user {
            return concurrent.clone();
        }
        state.set_user(result.clone());
        result
    }

    /// Runs the handler with the request's trace, and keeps the user's JWT current while it waits.
    pub(crate) fn run<F: Future>(
        &self,
        mut handler: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        let mut has_waited = false;
        let trace = Trace::from_headers(|name| self.0.request.header(name));
        let polled = poll_fn(move |context| {
            let output = handler.as_mut().poll(context);
            if output.is_pending() && !std::mem::replace(&mut has_waited, true) {
                self.0.state.lock().mark_long_lived();
            }
            output
        });
        trace.scope(within(Some(self.0.scope), polled))
    }
}

impl Context {
    /// Attributes a write to this request, even if the handler has moved it to another task. After
    /// the response, a write comes from a WebSocket or a stream, and belongs to no request.
    pub(super) fn in_scope<F: Future>(&self, write: F) -> impl Future<Output = F::Output> {
        let has_responded = self.state.lock().has_responded;
        within((!has_responded).then_some(self.scope), write)
    }

    /// Serializes the request's data calls, logins, and logouts.
    pub(super) async fn lock_data(&self) -> MutexGuard<'_, DataState> {
        self.data.get_or_init(Box::default).lock().await
    }

    pub(super) fn ensure_cookie_is_writable(&self) -> Result<(), Error> {
        if self.state.lock().has_responded {
            let message = "the cookie cannot be set; change the session before the handler returns";
            return Err(Error::new(ErrorKind::Invalid, "response_begun", message));
        }
        Ok(())
    }

    pub(super) fn check(&self, credential: &str) -> impl Future<Output = CheckResult> {
        self.checker.check(credential, self.request.is_passive)
    }

    pub(super) fn add_audience(&self, body: &mut Value) {
        if let Some(audience) = self.checker.audience().filter(|name| *name != "curfew") {
            body["audience"] = json!([audience]);
        }
    }

    pub(super) fn new_user(&self, credential: &str, jwt: Arc<Jwt>, uses_cookie: bool) -> User {
        User {
            checker: self.checker.clone(),
            jwt,
            credential: credential.into(),
            uses_cookie,
            successors: Arc::default(),
        }
    }

    fn add_redirect(&self, mut error: Error) -> Error {
        if error.requires_login() && self.request.is_safe {
            error.location = self.login_location();
        }
        error
    }

    pub(super) fn login_location(&self) -> Option<Box<str>> {
        let url = self.site.as_ref()?.login_url.as_ref()?;
        let page = self.request.page.as_ref()?;
        // A browser can't return to a form's target after the login.
        url.location(if self.request.is_safe { page } else { "" })
            .map(Into::into)
    }

    async fn identify(&self) -> Result<User, Error> {
        let cookie_user = self.check_cookies().await;
        if let Some(bearer) = self.request.bearer() {
            let checked = self.check(bearer).await;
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
            self.state.lock().delete_until_ms =
                Some(self.checker.boot_ms() + DELETION_HANDLER_MAX_MS);
        }
        cookie_user
    }

    /// Returns the user of the first cookie with an active session.
    async fn check_cookies(&self) -> Result<User, Error> {
        let mut rejection = None;
        for (_, token) in self.cookies.find(&self.request) {
            match self.check(token).await {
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
        let is_final = is_navigation
            && self.cookies.find(&self.request).len() == 1
            && (error.code() == "session_expired" || self.was_replaced(error).await == Some(false));
        is_final && self.checker.boot_ms() <= self.started_ms + DELETION_CHECK_MAX_MS
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
