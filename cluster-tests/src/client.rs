//! An HTTP client that classifies each write as applied, not applied, or unknown, and records its
//! operations in the history.
//!
//! By default it retries a request that was not applied (503 or 408), as a real application does.
//! Each attempt is recorded separately.

use crate::clock::now_us;
use crate::history::{HistoryLine, Operation, OperationOutcome, Recorder};
use crate::http::{HttpAnswer, answer_of, http_client};
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use test_support::DEADLINE;

/// The error code recorded when the TCP connection is refused.
const NOTHING_LISTENS: &str = "nothing_listens";

#[derive(Debug, Clone)]
pub struct NodeAddresses {
    pub id: u64,
    pub api: SocketAddr,
    pub admin: SocketAddr,
}

/// Parses the log index from a position of the form `<cluster>.<index>`.
#[must_use]
pub fn index_of(position: &str) -> Option<u64> {
    position.rsplit_once('.')?.1.parse().ok()
}

/// The reason that a request received no response.
#[derive(Debug)]
pub enum NoAnswer {
    /// The connection was refused, so the request was definitely not applied.
    Refused(String),
    /// The connection broke or timed out, so the request may have been applied.
    Lost(String),
}

impl std::fmt::Display for NoAnswer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(why) => write!(f, "refused: {why}"),
            Self::Lost(why) => write!(f, "lost: {why}"),
        }
    }
}

/// The three possible outcomes of a write (G7).
#[derive(Debug, Clone)]
pub enum WriteOutcome<T> {
    Done(T),
    /// Definitely not applied. Contains the error code from the problem document.
    Refused(String),
    /// The write may or may not have been applied. Contains the error message.
    Unknown(String),
}

impl<T> WriteOutcome<T> {
    /// Returns the result if the write was acknowledged.
    pub fn ok(self) -> Option<T> {
        match self {
            Self::Done(it) => Some(it),
            Self::Refused(_) | Self::Unknown(_) => None,
        }
    }

    /// Returns the result, or panics if the write was not acknowledged.
    #[track_caller]
    pub fn done(self, what: &str) -> T {
        match self {
            Self::Done(it) => it,
            Self::Refused(code) => panic!("{what}: refused with {code}"),
            Self::Unknown(why) => panic!("{what}: unknown ending: {why}"),
        }
    }
}

/// The result of authenticating a session.
#[derive(Debug, Clone, PartialEq)]
pub enum ReadOutcome {
    /// The session is active. Contains the response body.
    Active(Value),
    /// The session was rejected. Contains the error code, such as `session_revoked`.
    No(String),
    /// The node is temporarily unavailable or refused the connection. Contains the error code.
    NotNow(String),
    /// The connection broke or timed out. Contains the error message.
    Silence(String),
}

impl ReadOutcome {
    #[must_use]
    pub fn is_active(&self) -> bool {
        matches!(self, Self::Active(_))
    }

    #[must_use]
    pub fn is_no(&self, code: &str) -> bool {
        matches!(self, Self::No(it) if it == code)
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
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Strict => "strict",
        }
    }
}

#[derive(Debug, Clone)]
pub struct StartedSession {
    pub session: String,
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
    everywhere: bool,
    retries: bool,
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
            everywhere: false,
            retries: true,
            agent: http_client(DEADLINE),
            recorder,
        }
    }

    #[must_use]
    pub fn with_key(mut self, key: &str) -> Self {
        self.recorder.secrets.learn(key);
        key.clone_into(&mut self.key);
        self
    }

    /// Adds `confirm=everywhere` to all revocation requests.
    #[must_use]
    pub fn everywhere(mut self) -> Self {
        self.everywhere = true;
        self
    }

    /// Disables retries, so that a test can observe an unavailable node.
    #[must_use]
    pub fn without_retries(mut self) -> Self {
        self.retries = false;
        self
    }

    /// Sets the per-request timeout.
    #[must_use]
    pub fn time_limit(mut self, time_limit: Duration) -> Self {
        self.agent = http_client(time_limit);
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
            .map(|answer| StartedSession {
                session: text(&answer.body["session"]["session_id"]),
                user: user.to_owned(),
                token: text(&answer.body["session_token"]),
                jwt: first_jwt(&answer.body),
                index: answer.index().unwrap_or_else(|| {
                    panic!("a start was acknowledged without a position: {answer:?}")
                }),
                position: answer.position.unwrap_or_default(),
            });
        let session = match &write {
            WriteOutcome::Done(it) => Some(it.session.clone()),
            WriteOutcome::Refused(_) | WriteOutcome::Unknown(_) => None,
        };
        self.note(
            node,
            Operation::Start {
                user: user.to_owned(),
                session,
            },
            t0,
            ending(&write, |it| it.index),
        );
        write
    }

    /// Starts a session, retrying until the request is acknowledged.
    #[track_caller]
    pub fn start_with_retry(&self, node: u64, user: &str) -> StartedSession {
        crate::facts::wait_until(
            &format!("an acknowledged start at node {node}"),
            || match self.start(node, user) {
                WriteOutcome::Done(it) => Ok(it),
                other => Err(format!("{other:?}")),
            },
        )
    }

    /// Authenticates with the session token.
    pub fn authenticate(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
    ) -> ReadOutcome {
        self.authenticate_by(
            node,
            session,
            level,
            &json!({"session_token": session.token, "consistency": level.word()}),
        )
    }

    /// Authenticates with the session's initial JWT.
    pub fn authenticate_jwt(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
    ) -> ReadOutcome {
        self.authenticate_by(
            node,
            session,
            level,
            &json!({"session_jwt": session.jwt, "consistency": level.word()}),
        )
    }

    fn authenticate_by(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
        credential: &Value,
    ) -> ReadOutcome {
        self.read(
            node,
            &session.session,
            level,
            "POST",
            "/v1/sessions/authenticate",
            credential,
        )
    }

    /// Sends a token authentication request without waiting for the response. On return, the
    /// request is in the node's socket buffer.
    #[must_use]
    pub fn authenticate_held(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
    ) -> PendingRead {
        self.held(
            node,
            session,
            level,
            &json!({"session_token": session.token, "consistency": level.word()}),
        )
    }

    /// Like [`Self::begin_authenticate`], but uses the session's initial JWT.
    #[must_use]
    pub fn authenticate_jwt_held(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
    ) -> PendingRead {
        self.held(
            node,
            session,
            level,
            &json!({"session_jwt": session.jwt, "consistency": level.word()}),
        )
    }

    fn held(
        &self,
        node: u64,
        session: &StartedSession,
        level: ReadLevel,
        credential: &Value,
    ) -> PendingRead {
        let body = credential.to_string();
        let (t0, to) = (now_us(), self.address(node).api);
        let mut socket = TcpStream::connect_timeout(&to, DEADLINE)
            .expect("the kernel of a paused node still takes connections");
        let head = format!(
            "POST /v1/sessions/authenticate HTTP/1.1\r\nHost: {to}\r\nAuthorization: Bearer {}\r\nConnection: close",
            self.key
        );
        write!(
            socket,
            "{head}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .expect("a request fits its buffer");
        PendingRead {
            client: self.clone(),
            node,
            session: session.session.clone(),
            level,
            t0,
            socket,
        }
    }

    /// Looks up a session by ID. Fails if the node is unavailable.
    pub fn look(&self, node: u64, session: &str, level: ReadLevel) -> Result<bool, String> {
        let t0 = now_us();
        let path = format!("/v1/sessions/{session}?consistency={}", level.word());
        let answer = self
            .ask(node, "GET", &path, None)
            .map_err(|e| e.to_string())?;
        let ending = match (answer.status, answer.body["session"]["status"].as_str()) {
            (200, Some("active")) => OperationOutcome::Accepted,
            (200, Some(ended)) => OperationOutcome::Refused {
                code: format!("session_{ended}"),
            },
            (404, _) => OperationOutcome::Refused {
                code: answer.code(),
            },
            _ => return Err(format!("{answer:?}")),
        };
        let active = ending == OperationOutcome::Accepted;
        self.note(
            node,
            Operation::Read {
                session: session.to_owned(),
                strict: level == ReadLevel::Strict,
            },
            t0,
            ending,
        );
        Ok(active)
    }

    /// Lists a user's sessions with a strict read and records their IDs in the history.
    pub fn list(&self, node: u64, user: &str) -> Result<(), String> {
        let (t0, mut sessions, mut cursor) = (now_us(), Vec::new(), String::new());
        loop {
            let path = format!("/v1/users/{user}/sessions?status=all&consistency=strict{cursor}");
            let page = self.ask(node, "GET", &path, None);
            let page = page.map_err(|error| error.to_string())?;
            let Some(listed) = page.body["sessions"].as_array() else {
                return Err(format!("{page:?}"));
            };
            sessions.extend(listed.iter().map(|it| text(&it["session_id"])));
            match page.body["next_cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => break,
            }
        }
        let user = user.to_owned();
        let list = Operation::List { user, sessions };
        self.note(node, list, t0, OperationOutcome::Accepted);
        Ok(())
    }

    pub fn revoke(&self, node: u64, session: &StartedSession) -> WriteOutcome<AckedRevocation> {
        let operation = Operation::RevokeSession {
            session: session.session.clone(),
        };
        self.revoke_by(
            node,
            &json!({"session_id": session.session, "reason": "test"}),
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
            body["except_session_id"] = json!(except.session);
        }
        self.revoke_by(
            node,
            &body,
            Operation::RevokeUser {
                user: user.to_owned(),
                except: except.map(|it| it.session.clone()),
            },
        )
    }

    /// Revokes all sessions started before `cutoff`, which must be the start time of
    /// `first_retained`.
    pub fn revoke_before(
        &self,
        node: u64,
        moment: &str,
        spared: &StartedSession,
    ) -> WriteOutcome<AckedRevocation> {
        self.revoke_by(
            node,
            &json!({"issued_before": moment, "reason": "test"}),
            Operation::RevokeBefore {
                below: spared.index,
            },
        )
    }

    /// Revokes a session, retrying until the request is acknowledged.
    #[track_caller]
    pub fn revoke_with_retry(&self, node: u64, session: &StartedSession) -> AckedRevocation {
        crate::facts::wait_until(
            &format!("an acknowledged revocation at node {node}"),
            || match self.revoke(node, session) {
                WriteOutcome::Done(it) => Ok(it),
                other => Err(format!("{other:?}")),
            },
        )
    }

    /// Sends an authenticated request to a node's `api` listener without recording it in the
    /// history.
    pub fn ask(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<HttpAnswer, NoAnswer> {
        self.send(self.address(node).api, method, path, body, &[])
    }

    /// Like [`Self::request`], with extra headers.
    pub fn ask_with(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<HttpAnswer, NoAnswer> {
        self.send(self.address(node).api, method, path, body, headers)
    }

    /// Sends an authenticated request to a node's `admin` listener.
    pub fn ask_admin(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<HttpAnswer, NoAnswer> {
        self.send(self.address(node).admin, method, path, body, &[])
    }

    /// Like [`Self::admin_request`], with extra headers.
    pub fn ask_admin_with(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<HttpAnswer, NoAnswer> {
        self.send(self.address(node).admin, method, path, body, headers)
    }

    /// Sends a write to the `admin` listener with the given `Idempotency-Key`.
    pub fn admin_under(
        &self,
        key: &str,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> WriteOutcome<HttpAnswer> {
        write_ending(self.send(
            self.address(node).admin,
            method,
            path,
            body,
            &[("Idempotency-Key", key)],
        ))
    }

    pub fn admin(
        &self,
        node: u64,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> WriteOutcome<HttpAnswer> {
        write_ending(self.ask_admin(node, method, path, body))
    }

    fn revoke_by(
        &self,
        node: u64,
        body: &Value,
        operation: Operation,
    ) -> WriteOutcome<AckedRevocation> {
        let mut body = body.clone();
        if self.everywhere {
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
            .map(|answer| AckedRevocation {
                count: answer.body["revoked"]
                    .as_u64()
                    .unwrap_or_else(|| panic!("a revocation without its count: {answer:?}")),
                index: answer.index().unwrap_or_else(|| {
                    panic!("a revocation was acknowledged without a position: {answer:?}")
                }),
                t0,
                t1: now_us(),
                confirmed: answer.body["confirmed"].clone(),
            });
        let ending = match &write {
            WriteOutcome::Done(it) if self.everywhere => {
                assert!(
                    it.confirmed.is_object(),
                    "nobody confirmed what was to be confirmed everywhere: {it:?}"
                );
                OperationOutcome::Everywhere { index: it.index }
            }
            _ => ending(&write, |it| it.index),
        };
        self.note(node, operation, t0, ending);
        write
    }

    fn write(&self, node: u64, path: &str, body: &Value) -> WriteOutcome<HttpAnswer> {
        write_ending(self.send_once(self.address(node).api, "POST", path, Some(body), &[]))
    }

    /// Repeats `attempt` while its result is retryable, and returns the last result.
    fn retry<T>(&self, attempt: impl Fn() -> T, is_retryable: impl Fn(&T) -> bool) -> T {
        let result = test_support::try_until(|| match attempt() {
            result if self.retries && is_retryable(&result) => Err(result),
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
            let seen = seen(self.send_once(self.address(node).api, method, path, Some(body), &[]));
            self.note_read(node, session, level, t0, &seen);
            seen
        };
        self.retry(
            attempt,
            |seen| matches!(seen, ReadOutcome::NotNow(code) if is_retryable(code)),
        )
    }

    fn note_read(&self, node: u64, session: &str, level: ReadLevel, t0: u64, seen: &ReadOutcome) {
        let ending = match seen {
            ReadOutcome::Active(_) => OperationOutcome::Accepted,
            ReadOutcome::No(code) | ReadOutcome::NotNow(code) => {
                OperationOutcome::Refused { code: code.clone() }
            }
            ReadOutcome::Silence(_) => OperationOutcome::Unknown,
        };
        self.note(
            node,
            Operation::Read {
                session: session.to_owned(),
                strict: level == ReadLevel::Strict,
            },
            t0,
            ending,
        );
    }

    /// Records an operation that started at `t0` and has just finished.
    pub fn note(&self, node: u64, operation: Operation, t0: u64, ending: OperationOutcome) {
        self.recorder.add(HistoryLine {
            client: self.name.clone(),
            node,
            operation,
            t0,
            t1: now_us(),
            ending,
        });
    }

    fn address(&self, node: u64) -> &NodeAddresses {
        self.nodes
            .iter()
            .find(|it| it.id == node)
            .unwrap_or_else(|| panic!("there is no node {node}"))
    }

    fn send(
        &self,
        to: SocketAddr,
        method: &str,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<HttpAnswer, NoAnswer> {
        self.retry(
            || self.send_once(to, method, path, body, headers),
            |answer| {
                answer
                    .as_ref()
                    .is_ok_and(|answer| is_retryable(&answer.code()))
            },
        )
    }

    fn send_once(
        &self,
        to: SocketAddr,
        method: &str,
        path: &str,
        body: Option<&Value>,
        headers: &[(&str, &str)],
    ) -> Result<HttpAnswer, NoAnswer> {
        let mut request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("http://{to}{path}"));
        request = request.header("authorization", format!("Bearer {}", self.key));
        for (name, value) in headers {
            if name.eq_ignore_ascii_case("idempotency-key") {
                self.recorder.secrets.learn(value);
            }
            request = request.header(*name, *value);
        }
        let text = body.map(Value::to_string).unwrap_or_default();
        if body.is_some() {
            request = request.header("content-type", "application/json");
        }
        let sent = match body {
            Some(_) => self
                .agent
                .run(request.body(text).expect("a well-formed request")),
            None => self
                .agent
                .run(request.body(()).expect("a well-formed request")),
        };
        let answer = answer_of(sent).map_err(no_answer)?;
        self.recorder.secrets.learn_from(&answer.body);
        Ok(answer)
    }
}

/// Returns whether the error is transient and guarantees that the request was not applied.
fn is_retryable(code: &str) -> bool {
    test_support::http::NOT_APPLIED.contains(&code)
        || matches!(code, "request_timeout" | "status_408")
}

impl<T> WriteOutcome<T> {
    fn is_retryable(&self) -> bool {
        matches!(self, Self::Refused(code) if is_retryable(code))
    }

    fn map<U>(self, f: impl FnOnce(T) -> U) -> WriteOutcome<U> {
        match self {
            Self::Done(it) => WriteOutcome::Done(f(it)),
            Self::Refused(code) => WriteOutcome::Refused(code),
            Self::Unknown(why) => WriteOutcome::Unknown(why),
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
    #[must_use]
    pub fn answer(mut self) -> ReadOutcome {
        let response = self
            .socket
            .set_read_timeout(Some(DEADLINE))
            .and_then(|()| test_support::http::HttpConnection::new(&mut self.socket).receive());
        let seen = seen(
            response
                .inspect(|response| self.client.recorder.secrets.learn_from(&response.body))
                .map_err(|error| NoAnswer::Lost(error.to_string())),
        );
        self.client
            .note_read(self.node, &self.session, self.level, self.t0, &seen);
        seen
    }
}

#[track_caller]
fn seen(answer: Result<HttpAnswer, NoAnswer>) -> ReadOutcome {
    match answer {
        Ok(answer) if answer.status == 200 => ReadOutcome::Active(answer.body),
        Ok(answer) if answer.status == 401 => ReadOutcome::No(answer.code()),
        Ok(answer) if matches!(answer.status, 503 | 429) => ReadOutcome::NotNow(answer.code()),
        // A bare 408 means that the request headers timed out, which can happen while the node is
        // paused.
        Ok(answer) if answer.status == 408 => ReadOutcome::NotNow("request_timeout".to_owned()),
        Ok(answer) => {
            panic!("a read was answered with what the contract does not know: {answer:?}")
        }
        Err(NoAnswer::Refused(_)) => ReadOutcome::NotNow(NOTHING_LISTENS.to_owned()),
        Err(why @ NoAnswer::Lost(_)) => ReadOutcome::Silence(why.to_string()),
    }
}

/// Classifies the outcome of a write. A 503 or any 4xx means that the write was not applied. After
/// a 504 or no response, the outcome is unknown.
fn write_ending(answer: Result<HttpAnswer, NoAnswer>) -> WriteOutcome<HttpAnswer> {
    match answer {
        Ok(answer) if (200..300).contains(&answer.status) => WriteOutcome::Done(answer),
        Ok(answer) if answer.status == 503 || (400..500).contains(&answer.status) => {
            WriteOutcome::Refused(answer.code())
        }
        Ok(answer) if answer.status == 504 => WriteOutcome::Unknown(answer.code()),
        Ok(answer) => {
            panic!("a write was answered with what the contract does not know: {answer:?}")
        }
        Err(NoAnswer::Refused(_)) => WriteOutcome::Refused(NOTHING_LISTENS.to_owned()),
        Err(NoAnswer::Lost(why)) => WriteOutcome::Unknown(why),
    }
}

fn no_answer(error: ureq::Error) -> NoAnswer {
    match error {
        ureq::Error::Io(e) if e.kind() == std::io::ErrorKind::ConnectionRefused => {
            NoAnswer::Refused(e.to_string())
        }
        ureq::Error::ConnectionFailed => NoAnswer::Refused("connection failed".to_owned()),
        other => NoAnswer::Lost(other.to_string()),
    }
}

fn ending<T>(write: &WriteOutcome<T>, index: impl Fn(&T) -> u64) -> OperationOutcome {
    match write {
        WriteOutcome::Done(it) => OperationOutcome::Done { index: index(it) },
        WriteOutcome::Refused(code) => OperationOutcome::Refused { code: code.clone() },
        WriteOutcome::Unknown(_) => OperationOutcome::Unknown,
    }
}

/// Extracts the JWT, which may be missing only if the session has already ended.
#[track_caller]
fn first_jwt(started: &Value) -> String {
    let jwt = &started["session_jwt"];
    if jwt.is_null() && started["session"]["status"] != "active" {
        String::new()
    } else {
        text(jwt)
    }
}

#[track_caller]
fn text(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("a text was expected, not {value}"))
        .to_owned()
}
