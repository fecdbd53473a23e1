//! An HTTP client that classifies each write as applied, not applied, or unknown, and records its
//! operations in the history.
//!
//! By default it retries a request that was not applied (503 or 408), as a real application does.
//! Each attempt is recorded separately.

use crate::clock::now_us;
use crate::history::{HistoryEntry, Operation, OperationOutcome, Recorder};
use crate::http::{HttpResponse, http_client, read_response};
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use test_support::DEADLINE;

/// The error code recorded when the TCP connection is refused.
const CONNECTION_REFUSED: &str = "nothing_listens";

#[derive(Debug, Clone)]
pub struct NodeAddresses {
    pub id: u64,
    pub api: SocketAddr,
    pub admin: SocketAddr,
}

/// Parses the log index from a position of the form `<cluster>.<index>`.
pub fn parse_index(position: &str) -> Option<u64> {
    position.rsplit_once('.')?.1.parse().ok()
}

/// The reason that a request received no response.
#[derive(Debug)]
pub enum TransportError {
    /// The connection was refused, so the request was definitely not applied.
    Refused(String),
    /// The connection broke or timed out, so the request may have been applied.
    Interrupted(String),
}

impl std::fmt::Display for TransportError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(reason) => write!(f, "refused: {reason}"),
            Self::Interrupted(reason) => write!(f, "lost: {reason}"),
        }
    }
}

/// The three possible outcomes of a write (G7).
#[derive(Debug, Clone)]
pub enum WriteOutcome<T> {
    Applied(T),
    /// Definitely not applied. Contains the error code from the problem document.
    Rejected(String),
    /// The write may or may not have been applied. Contains the error message.
    Unknown(String),
}

impl<T> WriteOutcome<T> {
    /// Returns the result if the write was acknowledged.
    pub fn ok(self) -> Option<T> {
        match self {
            Self::Applied(value) => Some(value),
            Self::Rejected(_) | Self::Unknown(_) => None,
        }
    }

    /// Returns the result, or panics if the write was not acknowledged.
    #[track_caller]
    pub fn expect_applied(self, context: &str) -> T {
        match self {
            Self::Applied(value) => value,
            Self::Rejected(code) => panic!("{context}: rejected with {code}"),
            Self::Unknown(reason) => panic!("{context}: unknown outcome: {reason}"),
        }
    }
}

/// The result of authenticating a session.
#[derive(Debug, Clone, PartialEq)]
pub enum ReadOutcome {
    /// The session is active. Contains the response body.
    Active(Value),
    /// The session was rejected. Contains the error code, such as `session_revoked`.
    Rejected(String),
    /// The node is temporarily unavailable or refused the connection. Contains the error code.
    Unavailable(String),
    /// The connection broke or timed out. Contains the error message.
    NoResponse(String),
}

impl ReadOutcome {
    pub fn is_active(&self) -> bool {
        matches!(self, Self::Active(_))
    }

    pub fn is_rejected_with(&self, code: &str) -> bool {
        matches!(self, Self::Rejected(actual) if actual == code)
    }
}

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadLevel {
    /// Served from the local state of a fresh node.
    Local,
    /// Linearizable: the response reflects every acknowledged revocation.
    Strict,
}

impl ReadLevel {
    /// Returns the value for the API's `consistency` parameter.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Strict => "strict",
        }
    }
}

#[derive(Debug, Clone)]
pub struct StartedSession {
    pub id: String,
    pub user: String,
    pub token: String,
    /// The initial JWT, or an empty string if the session ended before the node responded.
    pub jwt: String,
    /// The index of the log entry that created the session.
    pub index: u64,
    /// The `Curfew-Position` response header.
    pub position: String,
}

#[derive(Debug, Clone)]
pub struct AckedRevocation {
    /// The number of sessions revoked.
    pub count: u64,
    pub index: u64,
    /// When the request was sent, in microseconds.
    pub t0: u64,
    /// When the acknowledgment arrived, in microseconds.
    pub t1: u64,
    /// The response's `confirmed` field, which is null unless `confirm=everywhere` was requested.
    pub confirmed: Value,
}

/// Sends requests to the nodes, one at a time, and records the results.
#[derive(Debug, Clone)]
pub struct RecordingClient {
    name: String,
    nodes: Vec<NodeAddresses>,
    key: String,
    confirm_everywhere: bool,
    should_retry: bool,
    agent: ureq::Agent,
    recorder: Recorder,
}

impl RecordingClient {
    pub(crate) fn new(
        name: &str,
        nodes: Vec<NodeAddresses>,
        key: &str,
        recorder: Recorder,
    ) -> Self {
        Self {
            name: name.to_owned(),
            nodes,
            key: key.to_owned(),
            confirm_everywhere: false,
            should_retry: true,
            agent: http_client(DEADLINE),
            recorder,
        }
    }

    #[must_use]
    pub fn with_key(mut self, key: &str) -> Self {
        self.recorder.secrets.add(key);
        key.clone_into(&mut self.key);
        self
    }

    /// Adds `confirm=everywhere` to all revocation requests.
    #[must_use]
    pub fn confirm_everywhere(mut self) -> Self {
        self.confirm_everywhere = true;
        self
    }

    /// Disables retries, so that a test can observe an unavailable node.
    #[must_use]
    pub fn without_retries(mut self) -> Self {
        self.should_retry = false;
        self
    }

    /// Sets the per-request timeout.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.agent = http_client(timeout);
        self
    }

    /// Starts a session for `user` with the default lifetimes.
    pub fn start(&self, node: u64, user: &str) -> WriteOutcome<StartedSession> {
        self.start_with(node, user, json!({}))
    }

    /// Starts a session for `user` with extra fields in the request body.
    pub fn start_with(
        &self,
        node: u64,
        user: &str,
        mut body: Value,
    ) -> WriteOutcome<StartedSession> {
        body["user_id"] = json!(user);
        self.retry(
            || self.start_once(node, user, &body),
            WriteOutcome::is_retryable,
        )
    }

    fn start_once(&self, node: u64, user: &str, body: &Value) -> WriteOutcome<StartedSession> {
        let t0 = now_us();
        let write = self
            .write(node, "/v1/sessions", body)
            .map(|response| StartedSession {
                id: expect_string(&response.body["session"]["session_id"]),
                user: user.to_owned(),
                token: expect_string(&response.body["session_token"]),
                jwt: extract_jwt(&response.body),
                index: response.index().unwrap_or_else(|| {
                    panic!("a start was acknowledged without a position: {response:?}")
                }),
                position: response.position.unwrap_or_default(),
            });
        let session = match &write {
            WriteOutcome::Applied(started) => Some(started.id.clone()),
            WriteOutcome::Rejected(_) | WriteOutcome::Unknown(_) => None,
        };
        self.record(
            node,
            Operation::Start {
                user: user.to_owned(),
                session,
            },
            t0,
            to_operation_outcome(&write, |started| started.index),
        );
        write
    }

    /// Starts a session, retrying until the request is acknowledged.
    #[track_caller]
    pub fn start_with_retry(&self, node: u64, user: &str) -> StartedSession {
        crate::conditions::wait_until(&format!("an acknowledged start at node {node}"), || {
            match self.start(node, user) {
                WriteOutcome::Applied(started) => Ok(started),
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// Authenticates with the session token.
    pub fn authenticate(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
    ) -> ReadOutcome {
        self.authenticate_with(
            node,
            session,
            level,
            &json!({"session_token": session.token, "consistency": level.as_str()}),
        )
    }

    /// Authenticates with the session's initial JWT.
    pub fn authenticate_jwt(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
    ) -> ReadOutcome {
        self.authenticate_with(
            node,
            session,
            level,
            &json!({"session_jwt": session.jwt, "consistency": level.as_str()}),
        )
    }

    fn authenticate_with(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
        credential: &Value,
    ) -> ReadOutcome {
        self.read(
            node,
            &session.id,
            level,
            "POST",
            "/v1/sessions/authenticate",
            credential,
        )
    }

    /// Sends a token authentication request without waiting for the response. On return, the
    /// request is in the node's socket buffer.
    pub fn begin_authenticate(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
    ) -> PendingRead {
        self.begin_read(
            node,
            session,
            level,
            &json!({"session_token": session.token, "consistency": level.as_str()}),
        )
    }

    /// Like [`Self::begin_authenticate`], but uses the session's initial JWT.
    pub fn begin_authenticate_jwt(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
    ) -> PendingRead {
        self.begin_read(
            node,
            session,
            level,
            &json!({"session_jwt": session.jwt, "consistency": level.as_str()}),
        )
    }

    fn begin_read(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
        credential: &Value,
    ) -> PendingRead {
        let body = credential.to_string();
        let t0 = now_us();
        let address = self.address(node).api;
        let mut socket = TcpStream::connect_timeout(&address, DEADLINE)
            .expect("the kernel of a paused node still accepts connections");
        let head = format!(
            "POST /v1/sessions/authenticate HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {}\r\nConnection: close",
            self.key
        );
        write!(
            socket,
            "{head}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .expect("the request fits in the socket buffer");
        PendingRead {
            client: self.clone(),
            node,
            session: session.id.clone(),
            level,
            t0,
            socket,
        }
    }

    /// Looks up a session by ID. Fails if the node is unavailable.
    pub fn is_session_active(
        &self,
        node: u64,
        session: &str,
        level: ReadLevel,
    ) -> Result<bool, String> {
        let t0 = now_us();
        let path = format!("/v1/sessions/{session}?consistency={}", level.as_str());
        let response = self
            .request(node, "GET", &path, None)
            .map_err(|e| e.to_string())?;
        let outcome = match (response.status, response.body["session"]["status"].as_str()) {
            (200, Some("active")) => OperationOutcome::Accepted,
            (200, Some(status)) => OperationOutcome::Refused {
                code: format!("session_{status}"),
            },
            (404, _) => OperationOutcome::Refused {
                code: response.code(),
            },
            _ => return Err(format!("{response:?}")),
        };
        let is_active = outcome == OperationOutcome::Accepted;
        self.record(
            node,
            Operation::Read {
                session: session.to_owned(),
                strict: level == ReadLevel::Strict,
            },
            t0,
            outcome,
        );
        Ok(is_active)
    }

    /// Lists a user's sessions with a strict read and records their IDs in the history.
    pub fn list_sessions(&self, node: u64, user: &str) -> Result<(), String> {
        let t0 = now_us();
        let mut sessions = Vec::new();
        let mut cursor = String::new();
        loop {
            let path = format!("/v1/users/{user}/sessions?status=all&consistency=strict{cursor}");
            let page = self.request(node, "GET", &path, None);
            let page = page.map_err(|error| error.to_string())?;
            let Some(items) = page.body["sessions"].as_array() else {
                return Err(format!("{page:?}"));
            };
            sessions.extend(
                items
                    .iter()
                    .map(|session| expect_string(&session["session_id"])),
            );
            match page.body["next_cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => break,
            }
        }
        let user = user.to_owned();
        let list = Operation::List { user, sessions };
        self.record(node, list, t0, OperationOutcome::Accepted);
        Ok(())
    }

    pub fn revoke(&self, node: u64, session: &StartedSession) -> WriteOutcome<AckedRevocation> {
        let operation = Operation::RevokeSession {
            session: session.id.clone(),
        };
        self.send_revocation(
            node,
            &json!({"session_id": session.id, "reason": "test"}),
            operation,
        )
    }

    /// Revokes all of a user's sessions other than `except`.
    pub fn revoke_user(
        &self,
        node: u64,
        user: &str,
        except: Option<&StartedSession>,
    ) -> WriteOutcome<AckedRevocation> {
        let mut body = json!({"user_id": user, "reason": "test"});
        if let Some(except) = except {
            body["except_session_id"] = json!(except.id);
        }
        self.send_revocation(
            node,
            &body,
            Operation::RevokeUser {
                user: user.to_owned(),
                except: except.map(|session| session.id.clone()),
            },
        )
    }

    /// Revokes all sessions started before `cutoff`, which must be the start time of
    /// `first_retained`.
    pub fn revoke_before(
        &self,
        node: u64,
        cutoff: &str,
        first_retained: &StartedSession,
    ) -> WriteOutcome<AckedRevocation> {
        self.send_revocation(
            node,
            &json!({"issued_before": cutoff, "reason": "test"}),
            Operation::RevokeBefore {
                below: first_retained.index,
            },
        )
    }

    /// Revokes a session, retrying until the request is acknowledged.
    #[track_caller]
    pub fn revoke_with_retry(&self, node: u64, session: &StartedSession) -> AckedRevocation {
        crate::conditions::wait_until(
            &format!("an acknowledged revocation at node {node}"),
            || match self.revoke(node, session) {
                WriteOutcome::Applied(revocation) => Ok(revocation),
                other => Err(format!("{other:?}")),
            },
        )
    }

    /// Sends an authenticated request to a node's `api` listener without recording it in the
    /// history.
    pub fn request(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<HttpResponse, TransportError> {
        self.send(self.address(node).api, method, path, body, &[])
    }

    /// Like [`Self::request`], with extra headers.
    pub fn request_with(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<HttpResponse, TransportError> {
        self.send(self.address(node).api, method, path, body, headers)
    }

    /// Sends an authenticated request to a node's `admin` listener.
    pub fn admin_request(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<HttpResponse, TransportError> {
        self.send(self.address(node).admin, method, path, body, &[])
    }

    /// Like [`Self::admin_request`], with extra headers.
    pub fn admin_request_with(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<HttpResponse, TransportError> {
        self.send(self.address(node).admin, method, path, body, headers)
    }

    /// Sends a write to the `admin` listener with the given `Idempotency-Key`.
    pub fn idempotent_admin_write(
        &self,
        key: &str,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> WriteOutcome<HttpResponse> {
        classify_write(self.send(
            self.address(node).admin,
            method,
            path,
            body,
            &[("Idempotency-Key", key)],
        ))
    }

    pub fn admin_write(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> WriteOutcome<HttpResponse> {
        classify_write(self.admin_request(node, method, path, body))
    }

    fn send_revocation(
        &self,
        node: u64,
        body: &Value,
        operation: Operation,
    ) -> WriteOutcome<AckedRevocation> {
        let mut body = body.clone();
        if self.confirm_everywhere {
            body["confirm"] = json!("everywhere");
        }
        self.retry(
            || self.revoke_once(node, &body, operation.clone()),
            WriteOutcome::is_retryable,
        )
    }

    fn revoke_once(
        &self,
        node: u64,
        body: &Value,
        operation: Operation,
    ) -> WriteOutcome<AckedRevocation> {
        let t0 = now_us();
        let write = self
            .write(node, "/v1/sessions/revoke", body)
            .map(|response| AckedRevocation {
                count: response.body["revoked"].as_u64().unwrap_or_else(|| {
                    panic!("the response has no revocation count: {response:?}")
                }),
                index: response.index().unwrap_or_else(|| {
                    panic!("a revocation was acknowledged without a position: {response:?}")
                }),
                t0,
                t1: now_us(),
                confirmed: response.body["confirmed"].clone(),
            });
        let outcome = match &write {
            WriteOutcome::Applied(revocation) if self.confirm_everywhere => {
                assert!(
                    revocation.confirmed.is_object(),
                    "the revocation was not confirmed: {revocation:?}"
                );
                OperationOutcome::Everywhere {
                    index: revocation.index,
                }
            }
            _ => to_operation_outcome(&write, |revocation| revocation.index),
        };
        self.record(node, operation, t0, outcome);
        write
    }

    fn write(&self, node: u64, path: &str, body: &Value) -> WriteOutcome<HttpResponse> {
        classify_write(self.send_once(self.address(node).api, "POST", path, Some(body), &[]))
    }

    /// Repeats `attempt` while its result is retryable, and returns the last result.
    fn retry<T>(&self, attempt: impl Fn() -> T, is_retryable: impl Fn(&T) -> bool) -> T {
        let result = test_support::retry_until_ok(|| match attempt() {
            result if self.should_retry && is_retryable(&result) => Err(result),
            result => Ok(result),
        });
        result.unwrap_or_else(|last| last)
    }

    fn read(
        &self,
        node: u64,
        session: &str,
        level: ReadLevel,
        method: &str,
        path: &str,
        body: &Value,
    ) -> ReadOutcome {
        let attempt = || {
            let t0 = now_us();
            let outcome = classify_read(self.send_once(
                self.address(node).api,
                method,
                path,
                Some(body),
                &[],
            ));
            self.record_read(node, session, level, t0, &outcome);
            outcome
        };
        self.retry(
            attempt,
            |outcome| matches!(outcome, ReadOutcome::Unavailable(code) if is_retryable(code)),
        )
    }

    fn record_read(
        &self,
        node: u64,
        session: &str,
        level: ReadLevel,
        t0: u64,
        outcome: &ReadOutcome,
    ) {
        let outcome = match outcome {
            ReadOutcome::Active(_) => OperationOutcome::Accepted,
            ReadOutcome::Rejected(code) | ReadOutcome::Unavailable(code) => {
                OperationOutcome::Refused { code: code.clone() }
            }
            ReadOutcome::NoResponse(_) => OperationOutcome::Unknown,
        };
        self.record(
            node,
            Operation::Read {
                session: session.to_owned(),
                strict: level == ReadLevel::Strict,
            },
            t0,
            outcome,
        );
    }

    /// Records an operation that started at `t0` and has just finished.
    pub fn record(&self, node: u64, operation: Operation, t0: u64, outcome: OperationOutcome) {
        self.recorder.add(HistoryEntry {
            client: self.name.clone(),
            node,
            operation,
            t0,
            t1: now_us(),
            ending: outcome,
        });
    }

    fn address(&self, node: u64) -> &NodeAddresses {
        self.nodes
            .iter()
            .find(|addresses| addresses.id == node)
            .unwrap_or_else(|| panic!("there is no node {node}"))
    }

    fn send(
        &self,
        address: SocketAddr,
        method: &str,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<HttpResponse, TransportError> {
        self.retry(
            || self.send_once(address, method, path, body, headers),
            |response| {
                response
                    .as_ref()
                    .is_ok_and(|response| is_retryable(&response.code()))
            },
        )
    }

    fn send_once(
        &self,
        address: SocketAddr,
        method: &str,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<HttpResponse, TransportError> {
        let mut request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("http://{address}{path}"));
        request = request.header("authorization", format!("Bearer {}", self.key));
        for (name, value) in headers {
            if name.eq_ignore_ascii_case("idempotency-key") {
                self.recorder.secrets.add(value);
            }
            request = request.header(*name, *value);
        }
        let text = body.map(Value::to_string).unwrap_or_default();
        if body.is_some() {
            request = request.header("content-type", "application/json");
        }
        let result = match body {
            Some(_) => self
                .agent
                .run(request.body(text).expect("a well-formed request")),
            None => self
                .agent
                .run(request.body(()).expect("a well-formed request")),
        };
        let response = read_response(result).map_err(classify_error)?;
        self.recorder.secrets.add_from_response(&response.body);
        Ok(response)
    }
}

/// Returns whether the error is transient and guarantees that the request was not applied.
fn is_retryable(code: &str) -> bool {
    test_support::http::NOT_APPLIED_CODES.contains(&code)
        || matches!(code, "request_timeout" | "status_408")
}

impl<T> WriteOutcome<T> {
    fn is_retryable(&self) -> bool {
        matches!(self, Self::Rejected(code) if is_retryable(code))
    }

    fn map<U>(self, f: impl FnOnce(T) -> U) -> WriteOutcome<U> {
        match self {
            Self::Applied(value) => WriteOutcome::Applied(f(value)),
            Self::Rejected(code) => WriteOutcome::Rejected(code),
            Self::Unknown(reason) => WriteOutcome::Unknown(reason),
        }
    }
}

/// An in-flight request whose response has not been read yet.
#[derive(Debug)]
pub struct PendingRead {
    client: RecordingClient,
    node: u64,
    session: String,
    level: ReadLevel,
    t0: u64,
    socket: TcpStream,
}

impl PendingRead {
    /// Waits for the response, and records it in the history.
    pub fn finish(mut self) -> ReadOutcome {
        let response = self
            .socket
            .set_read_timeout(Some(DEADLINE))
            .and_then(|()| test_support::http::HttpConnection::new(&mut self.socket).receive());
        let outcome = classify_read(
            response
                .inspect(|response| {
                    self.client
                        .recorder
                        .secrets
                        .add_from_response(&response.body)
                })
                .map_err(|error| TransportError::Interrupted(error.to_string())),
        );
        self.client
            .record_read(self.node, &self.session, self.level, self.t0, &outcome);
        outcome
    }
}

#[track_caller]
fn classify_read(response: Result<HttpResponse, TransportError>) -> ReadOutcome {
    match response {
        Ok(response) if response.status == 200 => ReadOutcome::Active(response.body),
        Ok(response) if response.status == 401 => ReadOutcome::Rejected(response.code()),
        Ok(response) if matches!(response.status, 503 | 429) => {
            ReadOutcome::Unavailable(response.code())
        }
        // A bare 408 means that the request headers timed out, which can happen while the node is
        // paused.
        Ok(response) if response.status == 408 => {
            ReadOutcome::Unavailable("request_timeout".to_owned())
        }
        Ok(response) => {
            panic!("unexpected response to a read: {response:?}")
        }
        Err(TransportError::Refused(_)) => ReadOutcome::Unavailable(CONNECTION_REFUSED.to_owned()),
        Err(error @ TransportError::Interrupted(_)) => ReadOutcome::NoResponse(error.to_string()),
    }
}

/// Classifies the outcome of a write. A 503 or any 4xx means that the write was not applied. After
/// a 504 or no response, the outcome is unknown.
fn classify_write(response: Result<HttpResponse, TransportError>) -> WriteOutcome<HttpResponse> {
    match response {
        Ok(response) if (200..300).contains(&response.status) => WriteOutcome::Applied(response),
        Ok(response) if response.status == 503 || (400..500).contains(&response.status) => {
            WriteOutcome::Rejected(response.code())
        }
        Ok(response) if response.status == 504 => WriteOutcome::Unknown(response.code()),
        Ok(response) => {
            panic!("unexpected response to a write: {response:?}")
        }
        Err(TransportError::Refused(_)) => WriteOutcome::Rejected(CONNECTION_REFUSED.to_owned()),
        Err(TransportError::Interrupted(reason)) => WriteOutcome::Unknown(reason),
    }
}

fn classify_error(error: ureq::Error) -> TransportError {
    match error {
        ureq::Error::Io(e) if e.kind() == std::io::ErrorKind::ConnectionRefused => {
            TransportError::Refused(e.to_string())
        }
        ureq::Error::ConnectionFailed => TransportError::Refused("connection failed".to_owned()),
        other => TransportError::Interrupted(other.to_string()),
    }
}

fn to_operation_outcome<T>(write: &WriteOutcome<T>, index: impl Fn(&T) -> u64) -> OperationOutcome {
    match write {
        WriteOutcome::Applied(value) => OperationOutcome::Done {
            index: index(value),
        },
        WriteOutcome::Rejected(code) => OperationOutcome::Refused { code: code.clone() },
        WriteOutcome::Unknown(_) => OperationOutcome::Unknown,
    }
}

/// Extracts the JWT, which may be missing only if the session has already ended.
#[track_caller]
fn extract_jwt(body: &Value) -> String {
    let jwt = &body["session_jwt"];
    if jwt.is_null() && body["session"]["status"] != "active" {
        String::new()
    } else {
        expect_string(jwt)
    }
}

#[track_caller]
fn expect_string(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("expected a string, got {value}"))
        .to_owned()
}
