//! A client for the application API.

pub(crate) mod body;
mod breaker;
mod change;
pub(crate) mod data;
pub(crate) mod request_scope;
mod requests;
mod responses;
mod runtime;
mod selector;
pub(crate) mod trace;
pub(crate) mod transport;

pub(crate) use requests::BROWSER_COOKIE;
pub use requests::{Change, Login, Revoke};
pub use responses::{Changed, Device, Factor, Revoked, Secret, SessionInfo, SessionResponse};
pub use selector::{ChangeSessions, Selector};

use crate::{Error, ErrorKind};
use curfew_verifier::{NodeRequest, SessionId};
use request_scope::{RequestScope, within};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use trace::Trace;
use transport::{Access, Failover, Transport};

pub(crate) const AUTHENTICATE_PATH: &str = "/v1/sessions/authenticate";

/// Creates, checks, changes, and revokes sessions.
///
/// Each method tries the nodes in turn, for up to 3 seconds for a read and 10 seconds for a write.
/// Retries never apply a write twice. If all of them fail, the error is [`ErrorKind::Unavailable`]
/// if the write was not applied, and [`ErrorKind::OutcomeUnknown`] if it may have been.
///
/// ```
/// use curfew_sessions::{Login, Revoke};
/// # #[tokio::main] async fn main() -> Result<(), curfew_sessions::Error> {
/// # let client = curfew_sessions::testing::Fake::new().curfew().client().clone();
///
/// client.start(Login::new("ada").claim("role", "admin")).await?;
/// let result = client.revoke(Revoke::user("ada").confirm_everywhere()).await?;
/// assert_eq!(result.revoked, 1);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Client(pub(crate) Arc<dyn Transport>);

impl Client {
    /// Creates a client from [the environment](curfew_verifier::Builder::from_env).
    pub fn from_env() -> Result<Self, Error> {
        Self::new(&curfew_verifier::Builder::from_env()?)
    }

    /// Creates a client with the nodes, API key, and CAs in `settings`.
    pub fn new(settings: &curfew_verifier::Builder) -> Result<Self, Error> {
        Ok(Self(Arc::new(Failover::new(settings)?)))
    }

    /// Creates a session. Only this response contains its session token.
    pub async fn start(&self, login: Login) -> Result<SessionResponse, Error> {
        let scope = RequestScope::current().filter(|_| !login.ignores_overlap);
        within(scope, self.request("POST", "/v1/sessions", login.body)).await
    }

    /// Validates a session token, and returns the session with a current JWT.
    pub async fn authenticate(&self, session_token: &str) -> Result<SessionResponse, Error> {
        self.check(json!({"session_token": session_token})).await
    }

    /// Extends a session so that it lasts at least `ttl` from now.
    pub async fn extend(
        &self,
        session_token: &str,
        ttl: Duration,
    ) -> Result<SessionResponse, Error> {
        let body = json!({"session_token": session_token, "extend_seconds": ttl.as_secs()});
        self.request("POST", AUTHENTICATE_PATH, body).await
    }

    /// Returns a session, even if it has ended.
    pub async fn get(&self, id: SessionId) -> Result<SessionInfo, Error> {
        let path = format!("/v1/sessions/{id}");
        let response: SessionResponse = self.request("GET", &path, Value::Null).await?;
        Ok(response.session)
    }

    /// Returns a user's active sessions, oldest first.
    pub async fn list(&self, user_id: &str) -> Result<Vec<SessionInfo>, Error> {
        self.list_matching(Selector::user(user_id)).await
    }

    /// Returns the active sessions that match, oldest first.
    pub async fn list_matching(&self, selector: Selector) -> Result<Vec<SessionInfo>, Error> {
        #[derive(Deserialize)]
        struct Page {
            sessions: Vec<SessionInfo>,
            next_cursor: Option<String>,
        }

        let selector = selector.0.finish()?;
        let mut sessions = Vec::new();
        let mut cursor: Option<String> = None;
        loop {
            let mut query = vec![("limit", "1000")];
            let fields = selector.as_object().into_iter().flatten();
            query.extend(fields.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))));
            query.extend(cursor.as_deref().map(|cursor| ("cursor", cursor)));
            let mut request = new_request("GET", "/v1/sessions", Value::Null);
            request.query = &query;
            let page: Page = self.send(request, Access::Read).await?;
            sessions.extend(page.sessions);
            cursor = page.next_cursor;
            if cursor.is_none() {
                return Ok(sessions);
            }
        }
    }

    /// Revokes sessions. An unknown or ended session is not an error.
    pub async fn revoke(&self, revoke: Revoke) -> Result<Revoked, Error> {
        self.request("POST", "/v1/sessions/revoke", revoke.0.finish()?)
            .await
    }

    /// Calls a JSON route that has no dedicated method. To send no body, pass [`Value::Null`].
    pub async fn request<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: Value,
    ) -> Result<T, Error> {
        // Without the slash, the path could change the host that receives the API key.
        let access = match (method, path.starts_with('/')) {
            ("GET", true) => Access::Read,
            ("POST" | "PUT" | "PATCH" | "DELETE", true) => Access::Write,
            _ => {
                return Err(Error::settings(
                    "specify a method such as GET and a path that begins with /",
                ));
            }
        };
        self.send(new_request(method, path, body), access).await
    }

    /// Starts a task that keeps running if the calling worker blocks.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.0.runtime().spawn(task)
    }

    pub(crate) async fn check(&self, body: Value) -> Result<SessionResponse, Error> {
        self.send(new_request("POST", AUTHENTICATE_PATH, body), Access::Read)
            .await
    }

    pub(crate) async fn send<T: DeserializeOwned>(
        &self,
        request: NodeRequest<'_>,
        access: Access,
    ) -> Result<T, Error> {
        let trace = Trace::current();
        let request = NodeRequest {
            trace_headers: trace.headers(),
            ..request
        };
        // The parser's message is discarded, because it can quote a token.
        serde_json::from_value(self.0.send(request, access).await?).map_err(|_| {
            let kind = match access {
                Access::Read => ErrorKind::Invalid,
                Access::Write => ErrorKind::OutcomeUnknown,
            };
            Error::new(
                kind,
                "unexpected_response",
                "the response does not have the expected fields",
            )
        })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

pub(crate) fn new_request<'a>(method: &'a str, path: &'a str, body: Value) -> NodeRequest<'a> {
    NodeRequest {
        method,
        path,
        body,
        ..NodeRequest::default()
    }
}
