//! A client that accesses stored sessions over both Redis and HTTP, and records the results in the
//! history.

use crate::client::{NoAnswer, RecordingClient, StartedSession};
use crate::clock::now_us;
use crate::cluster::TestCluster;
use crate::history::{Operation, OperationOutcome};
use crate::redis_client::{RedisAnswer, RedisClient};
use serde_json::{Value, json};
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::atomic::{AtomicU64, Ordering};

const PREFIX: &str = "sess:";
/// The error code recorded when a command was not sent because connecting failed.
const NOT_SENT: &str = "not_sent";

/// Returns an ID that is unique within this process.
fn unique() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}

#[must_use]
pub fn new_key() -> String {
    format!("{PREFIX}GzQoI0jwT5yQ2bLkXv7nPd{:010}", unique())
}

/// Builds the value that Express stores for a logged-in user. `save_id` makes the value unique.
#[must_use]
pub fn login_value(user: &str, save: u64) -> Value {
    let cookie = json!({"originalMaxAge": null, "httpOnly": true, "path": "/"});
    json!({"cookie": cookie, "passport": {"user": user}, "save": save})
}

/// Returns whether the session is accessible through the `redis` listener.
#[must_use]
pub fn is_stored(session: &StartedSession) -> bool {
    session.token.starts_with(PREFIX)
}

/// A client that keeps one connection per node, like an application's connection pool.
#[derive(Debug)]
pub struct StoredClient<'a> {
    cluster: &'a TestCluster,
    http: RecordingClient,
    connections: BTreeMap<u64, RedisClient>,
}

impl<'a> StoredClient<'a> {
    /// Creates a client whose operations are recorded under `name`.
    #[must_use]
    pub fn new(cluster: &'a TestCluster, name: &str) -> Self {
        Self {
            cluster,
            http: cluster.client(name).without_retries(),
            connections: BTreeMap::new(),
        }
    }

    /// Starts a session with `SET`, then exchanges its key for a session ID and a JWT. Returns
    /// `None` if either step fails. The session's log index is unknown.
    pub fn start(&mut self, node: u64, user: &str) -> Option<StartedSession> {
        let (token, save, t0) = (new_key(), unique(), now_us());
        self.cluster.recorder().secrets.learn(&token);
        let value = login_value(user, save).to_string();
        let ending = written(self.command(node, &["SET", &token, &value]));
        let started = (ending == OperationOutcome::Acknowledged)
            .then(|| self.exchange(node, user, token))
            .flatten();
        let session = started.as_ref().map(|it| it.session.clone());
        let start = Operation::Start {
            user: user.to_owned(),
            session: session.clone(),
        };
        let save = session.map(|session| Operation::Save { session, save });
        for operation in [start].into_iter().chain(save) {
            self.http.note(node, operation, t0, ending.clone());
        }
        started
    }

    fn exchange(&self, node: u64, user: &str, token: String) -> Option<StartedSession> {
        let body = json!({"session_token": token});
        let path = "/v1/sessions/authenticate";
        let answer = self.http.ask(node, "POST", path, Some(&body)).ok()?;
        assert_ne!(answer.status, 401, "a stored session is lost: {answer:?}");
        Some(StartedSession {
            session: answer.body["session"]["session_id"].as_str()?.to_owned(),
            user: user.to_owned(),
            token,
            jwt: answer.body["session_jwt"].as_str()?.to_owned(),
            index: 0,
            position: String::new(),
        })
    }

    /// Saves a new value with `SET`.
    pub fn set(&mut self, node: u64, session: &StartedSession) {
        let (save, t0) = (unique(), now_us());
        let value = login_value(&session.user, save).to_string();
        let answer = self.command(node, &["SET", &session.token, &value]);
        let session = session.session.clone();
        self.http
            .note(node, Operation::Save { session, save }, t0, written(answer));
    }

    /// Saves a new value with `PUT /v1/sessions/{session_id}/data`.
    pub fn put_data(&self, node: u64, session: &StartedSession) {
        let (save, t0) = (unique(), now_us());
        let path = format!("/v1/sessions/{}/data", session.session);
        let value = login_value(&session.user, save);
        let ending = match self.http.ask(node, "PUT", &path, Some(&value)) {
            Ok(answer) if answer.status == 204 => OperationOutcome::Acknowledged,
            Ok(answer) if answer.status == 504 => OperationOutcome::Unknown,
            Ok(answer) => {
                assert!(matches!(answer.status, 408 | 409 | 503), "{answer:?}");
                refused(&answer.code())
            }
            Err(NoAnswer::Refused(_)) => refused(NOT_SENT),
            Err(NoAnswer::Lost(_)) => OperationOutcome::Unknown,
        };
        let session = session.session.clone();
        self.http
            .note(node, Operation::Save { session, save }, t0, ending);
    }

    /// Reads with `GET`, which is always strict. Returns whether the result was definitive.
    pub fn get(&mut self, node: u64, session: &StartedSession) -> bool {
        let t0 = now_us();
        let (ending, is_known) = match self.command(node, &["GET", &session.token]) {
            Ok(RedisAnswer::Value(Some(value))) => {
                let value = serde_json::from_slice(&value).expect("the value is JSON");
                self.note_value(node, session, t0, &value);
                (OperationOutcome::Accepted, true)
            }
            // A nil reply gives no reason. Record it as revoked, so that the checker requires a
            // matching revocation.
            Ok(RedisAnswer::Value(None)) => (refused("session_revoked"), true),
            Ok(other) => panic!("GET was answered with {other:?}"),
            Err(ending) => (ending, false),
        };
        let session = session.session.clone();
        let strict = true;
        self.http
            .note(node, Operation::Read { session, strict }, t0, ending);
        is_known
    }

    /// Reads the value with a strict `GET /v1/sessions/{session_id}/data`.
    pub fn get_data(&self, node: u64, session: &StartedSession) {
        let t0 = now_us();
        let path = format!("/v1/sessions/{}/data?consistency=strict", session.session);
        if let Ok(answer) = self.http.ask(node, "GET", &path, None)
            && answer.status == 200
        {
            self.note_value(node, session, t0, &answer.body);
        }
    }

    /// Revokes the session with `DEL`.
    pub fn del(&mut self, node: u64, session: &StartedSession) {
        let t0 = now_us();
        let ending = written(self.command(node, &["DEL", &session.token]));
        let session = session.session.clone();
        self.http
            .note(node, Operation::RevokeSession { session }, t0, ending);
    }

    /// Sends a command. A `LOADING` error means that it was not applied; a closed connection leaves
    /// the outcome unknown.
    fn command(&mut self, node: u64, words: &[&str]) -> Result<RedisAnswer, OperationOutcome> {
        // Discard closed connections first, or a node that stopped long ago would cause an unknown
        // outcome.
        self.connections.retain(|_, it| !it.is_closed());
        let connection = match self.connections.entry(node) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let new = RedisClient::connect(self.cluster.redis(node), self.cluster.root_key());
                place.insert(new.map_err(|_| refused(NOT_SENT))?)
            }
        };
        match connection.ask(words) {
            Ok(RedisAnswer::Error(error)) => {
                assert!(error.starts_with("LOADING"), "{}: {error}", words[0]);
                Err(refused("LOADING"))
            }
            Ok(answer) => Ok(answer),
            Err(_) => {
                self.connections.remove(&node);
                Err(OperationOutcome::Unknown)
            }
        }
    }

    fn note_value(&self, node: u64, session: &StartedSession, t0: u64, value: &Value) {
        let load = Operation::Load {
            session: session.session.clone(),
            save: value["save"].as_u64().expect("a value has its number"),
        };
        self.http.note(node, load, t0, OperationOutcome::Accepted);
    }
}

fn written(answer: Result<RedisAnswer, OperationOutcome>) -> OperationOutcome {
    answer.err().unwrap_or(OperationOutcome::Acknowledged)
}

fn refused(code: &str) -> OperationOutcome {
    let code = code.to_owned();
    OperationOutcome::Refused { code }
}
