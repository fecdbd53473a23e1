//! A client that accesses stored sessions over both Redis and HTTP, and records the results in the
//! history.

use crate::client::{RecordingClient, StartedSession, TransportError};
use crate::clock::now_us;
use crate::cluster::TestCluster;
use crate::history::{Operation, OperationOutcome};
use crate::redis_client::{RedisClient, RedisReply};
use serde_json::{Value, json};
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::atomic::{AtomicU64, Ordering};

const KEY_PREFIX: &str = "sess:";
/// The error code recorded when a command was not sent because connecting failed.
const NOT_SENT: &str = "not_sent";

/// Returns an ID that is unique within this process.
fn next_id() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}

pub fn new_key() -> String {
    format!("{KEY_PREFIX}GzQoI0jwT5yQ2bLkXv7nPd{:010}", next_id())
}

/// Builds the value that Express stores for a logged-in user. `save_id` makes the value unique.
pub fn login_value(user: &str, save_id: u64) -> Value {
    let cookie = json!({"originalMaxAge": null, "httpOnly": true, "path": "/"});
    json!({"cookie": cookie, "passport": {"user": user}, "save": save_id})
}

/// Returns whether the session is accessible through the `redis` listener.
pub fn is_stored(session: &StartedSession) -> bool {
    session.token.starts_with(KEY_PREFIX)
}

/// A client that keeps one connection per node, like an application's connection pool.
#[derive(Debug)]
pub struct StoredSessionClient<'a> {
    cluster: &'a TestCluster,
    http: RecordingClient,
    connections: BTreeMap<u64, RedisClient>,
}

impl<'a> StoredSessionClient<'a> {
    /// Creates a client whose operations are recorded under `name`.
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
        let token = new_key();
        let save = next_id();
        let t0 = now_us();
        self.cluster.recorder().secrets.add(&token);
        let value = login_value(user, save).to_string();
        let outcome = write_outcome(self.send_command(node, &["SET", &token, &value]));
        let started = (outcome == OperationOutcome::Acknowledged)
            .then(|| self.exchange_token(node, user, token))
            .flatten();
        let session = started.as_ref().map(|session| session.id.clone());
        let start = Operation::Start {
            user: user.to_owned(),
            session: session.clone(),
        };
        let save = session.map(|session| Operation::Save { session, save });
        for operation in [start].into_iter().chain(save) {
            self.http.record(node, operation, t0, outcome.clone());
        }
        started
    }

    fn exchange_token(&self, node: u64, user: &str, token: String) -> Option<StartedSession> {
        let body = json!({"session_token": token});
        let path = "/v1/sessions/authenticate";
        let response = self.http.request(node, "POST", path, Some(&body)).ok()?;
        assert_ne!(
            response.status, 401,
            "a stored session is lost: {response:?}"
        );
        Some(StartedSession {
            id: response.body["session"]["session_id"].as_str()?.to_owned(),
            user: user.to_owned(),
            token,
            jwt: response.body["session_jwt"].as_str()?.to_owned(),
            index: 0,
            position: String::new(),
        })
    }

    /// Saves a new value with `SET`.
    pub fn set(&mut self, node: u64, session: &StartedSession) {
        let save = next_id();
        let t0 = now_us();
        let value = login_value(&session.user, save).to_string();
        let reply = self.send_command(node, &["SET", &session.token, &value]);
        let session = session.id.clone();
        self.http.record(
            node,
            Operation::Save { session, save },
            t0,
            write_outcome(reply),
        );
    }

    /// Saves a new value with `PUT /v1/sessions/{session_id}/data`.
    pub fn put_data(&self, node: u64, session: &StartedSession) {
        let save = next_id();
        let t0 = now_us();
        let path = format!("/v1/sessions/{}/data", session.id);
        let value = login_value(&session.user, save);
        let outcome = match self.http.request(node, "PUT", &path, Some(&value)) {
            Ok(response) if response.status == 204 => OperationOutcome::Acknowledged,
            Ok(response) if response.status == 504 => OperationOutcome::Unknown,
            Ok(response) => {
                assert!(matches!(response.status, 408 | 409 | 503), "{response:?}");
                rejection(&response.code())
            }
            Err(TransportError::Refused(_)) => rejection(NOT_SENT),
            Err(TransportError::Interrupted(_)) => OperationOutcome::Unknown,
        };
        let session = session.id.clone();
        self.http
            .record(node, Operation::Save { session, save }, t0, outcome);
    }

    /// Reads with `GET`, which is always strict. Returns whether the result was definitive.
    pub fn get(&mut self, node: u64, session: &StartedSession) -> bool {
        let t0 = now_us();
        let (outcome, is_definitive) = match self.send_command(node, &["GET", &session.token]) {
            Ok(RedisReply::Bulk(Some(value))) => {
                let value = serde_json::from_slice(&value).expect("the value is JSON");
                self.record_load(node, session, t0, &value);
                (OperationOutcome::Accepted, true)
            }
            // A nil reply gives no reason. Record it as revoked, so that the checker requires a
            // matching revocation.
            Ok(RedisReply::Bulk(None)) => (rejection("session_revoked"), true),
            Ok(other) => panic!("GET returned {other:?}"),
            Err(outcome) => (outcome, false),
        };
        let session = session.id.clone();
        let strict = true;
        self.http
            .record(node, Operation::Read { session, strict }, t0, outcome);
        is_definitive
    }

    /// Reads the value with a strict `GET /v1/sessions/{session_id}/data`.
    pub fn get_data(&self, node: u64, session: &StartedSession) {
        let t0 = now_us();
        let path = format!("/v1/sessions/{}/data?consistency=strict", session.id);
        if let Ok(response) = self.http.request(node, "GET", &path, None)
            && response.status == 200
        {
            self.record_load(node, session, t0, &response.body);
        }
    }

    /// Revokes the session with `DEL`.
    pub fn del(&mut self, node: u64, session: &StartedSession) {
        let t0 = now_us();
        let outcome = write_outcome(self.send_command(node, &["DEL", &session.token]));
        let session = session.id.clone();
        self.http
            .record(node, Operation::RevokeSession { session }, t0, outcome);
    }

    /// Sends a command. A `LOADING` error means that it was not applied; a closed connection leaves
    /// the outcome unknown.
    fn send_command(&mut self, node: u64, args: &[&str]) -> Result<RedisReply, OperationOutcome> {
        // Discard closed connections first, or a node that stopped long ago would cause an unknown
        // outcome.
        self.connections.retain(|_, client| !client.is_closed());
        let connection = match self.connections.entry(node) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let client =
                    RedisClient::connect(self.cluster.redis(node), self.cluster.root_key());
                entry.insert(client.map_err(|_| rejection(NOT_SENT))?)
            }
        };
        match connection.request(args) {
            // Deleting a revoked login is what a request does when it changes its ID.
            Ok(RedisReply::Error(error)) if error.starts_with("LATESAVE") && args[0] == "DEL" => {
                Err(rejection("LATESAVE"))
            }
            Ok(RedisReply::Error(error)) => {
                assert!(error.starts_with("LOADING"), "{}: {error}", args[0]);
                Err(rejection("LOADING"))
            }
            Ok(reply) => Ok(reply),
            Err(_) => {
                self.connections.remove(&node);
                Err(OperationOutcome::Unknown)
            }
        }
    }

    fn record_load(&self, node: u64, session: &StartedSession, t0: u64, value: &Value) {
        let load = Operation::Load {
            session: session.id.clone(),
            save: value["save"].as_u64().expect("the value has a save ID"),
        };
        self.http.record(node, load, t0, OperationOutcome::Accepted);
    }
}

fn write_outcome(reply: Result<RedisReply, OperationOutcome>) -> OperationOutcome {
    reply.err().unwrap_or(OperationOutcome::Acknowledged)
}

fn rejection(code: &str) -> OperationOutcome {
    let code = code.to_owned();
    OperationOutcome::Refused { code }
}
