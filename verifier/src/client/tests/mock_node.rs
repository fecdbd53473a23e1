//! A fake node that returns scripted responses and records its requests.

use super::HANG_TIMEOUT;
use crate::clock::Clock;
use crate::fixtures::{ManualClock, Signer, jwks, session};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

const DEFAULT_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MockHealth {
    Healthy,
    /// The node reports that it is not fresh.
    Stale,
    /// The node cannot reach its peers, so its staleness grows.
    Partitioned,
    /// The node is stale and its streams are silent.
    Silent,
    /// The node is fresh, but its streams are silent.
    SilentStreams,
    /// The node responds to list and stream requests with this status.
    Status(u16),
}

#[derive(Clone, Debug)]
pub(super) struct MockRequest {
    pub(super) line: String,
    /// The header lines, with lowercase names.
    pub(super) headers: String,
    pub(super) body: String,
}

pub(super) struct MockNode {
    address: SocketAddr,
    state: Arc<Mutex<NodeState>>,
    disconnect_rx: Mutex<Receiver<()>>,
}

struct NodeState {
    clock: Arc<ManualClock>,
    health: MockHealth,
    /// The boot clock time at which `health` was last set.
    health_changed_us: u64,
    heartbeat_interval: Duration,
    index: u64,
    revocation_list: Vec<Value>,
    jwks: String,
    authenticate_response: (u16, String),
    ack_status: u16,
    requests: Vec<MockRequest>,
    streams: Vec<TcpStream>,
    /// The boot clock time of the last write to the streams.
    last_write_us: u64,
    disconnect_tx: Sender<()>,
}

impl MockNode {
    pub(super) fn new(signer: &Signer, clock: Arc<ManualClock>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, receiver) = channel();
        let state = Arc::new(Mutex::new(NodeState {
            clock,
            health: MockHealth::Healthy,
            health_changed_us: 0,
            heartbeat_interval: DEFAULT_HEARTBEAT_INTERVAL,
            index: 10,
            revocation_list: Vec::new(),
            jwks: jwks(&[signer]),
            authenticate_response: (503, "{}".to_owned()),
            ack_status: 200,
            requests: Vec::new(),
            streams: Vec::new(),
            last_write_us: 0,
            disconnect_tx: sender,
        }));
        let shared = state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming() {
                let socket = socket.unwrap();
                let state = shared.clone();
                std::thread::spawn(move || serve(socket, &state));
            }
        });
        Self {
            address,
            state,
            disconnect_rx: Mutex::new(receiver),
        }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn set_health(&self, health: MockHealth) {
        let mut state = self.state.lock();
        state.health = health;
        state.health_changed_us = state.clock.boot_us();
    }

    pub(super) fn set_heartbeat_interval(&self, interval: Duration) {
        self.state.lock().heartbeat_interval = interval;
    }

    pub(super) fn set_revocation_list(&self, index: u64, sessions: &[u8]) {
        let mut state = self.state.lock();
        state.revocation_list = state.revocations(sessions);
        state.index = index;
    }

    pub(super) fn set_keys(&self, signers: &[&Signer]) {
        self.state.lock().jwks = jwks(signers);
    }

    pub(super) fn set_authenticate_response(&self, status: u16, body: &Value) {
        self.state.lock().authenticate_response = (status, body.to_string());
    }

    pub(super) fn set_ack_status(&self, status: u16) {
        self.state.lock().ack_status = status;
    }

    pub(super) fn revocation_event(&self, index: u64, sessions: &[u8]) -> String {
        let revocations = self.state.lock().revocations(sessions);
        format!(
            "id: 7f3ac210.{index}\nevent: revocation\ndata: {}\n\n",
            json!({"index": index, "revocations": revocations})
        )
    }

    pub(super) fn revoke(&self, index: u64, sessions: &[u8]) {
        let event = self.revocation_event(index, sessions);
        self.state.lock().index = index;
        self.write(&event);
    }

    /// Writes to every open stream.
    pub(super) fn write(&self, text: &str) {
        self.state.lock().write(text);
    }

    /// Writes a heartbeat to every open stream, if one is due.
    pub(super) fn send_due_heartbeat(&self) {
        let mut state = self.state.lock();
        let idle_time = Duration::from_micros(state.clock.boot_us() - state.last_write_us);
        if idle_time >= state.heartbeat_interval {
            let heartbeat = heartbeat_event(&state);
            state.write(&heartbeat);
        }
    }

    /// Closes every stream and rejects new ones.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.health = MockHealth::Status(503);
        state
            .streams
            .drain(..)
            .for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
    }

    /// Returns the recorded requests whose target starts with `path`.
    pub(super) fn requests(&self, path: &str) -> Vec<MockRequest> {
        let matches_path = |request: &MockRequest| {
            request
                .line
                .split(' ')
                .nth(1)
                .is_some_and(|target| target.starts_with(path))
        };
        self.state
            .lock()
            .requests
            .iter()
            .filter(|request| matches_path(request))
            .cloned()
            .collect()
    }

    /// Returns whether the API key appeared in a request line or in a request to a public endpoint.
    pub(super) fn saw_leaked_api_key(&self) -> bool {
        let is_public = |request: &MockRequest| request.line.contains("/.well-known/");
        self.state.lock().requests.iter().any(|request| {
            request.line.contains("cfk_") || is_public(request) && request.headers.contains("cfk_")
        })
    }

    /// Waits until a subscriber has closed its stream.
    pub(super) fn wait_for_disconnect(&self) {
        self.disconnect_rx
            .lock()
            .recv_timeout(HANG_TIMEOUT)
            .expect("subscriber should disconnect");
    }
}

fn session_revocation(byte: u8, now_ms: u64) -> Value {
    let now = i64::try_from(now_ms).unwrap();
    let timestamp = |ms| jiff::Timestamp::from_millisecond(ms).unwrap().to_string();
    let id = session(byte).to_string();
    json!({"index": 1, "scope": "session", "session_id": id, "user_id": "ada", "at": timestamp(now), "until": timestamp(now + 320_000)})
}

impl NodeState {
    fn revocations(&self, sessions: &[u8]) -> Vec<Value> {
        let now_ms = self.clock.wall_ms();
        sessions
            .iter()
            .map(|byte| session_revocation(*byte, now_ms))
            .collect()
    }

    fn write(&mut self, text: &str) {
        self.streams
            .retain_mut(|stream| stream.write_all(text.as_bytes()).is_ok());
        self.last_write_us = self.clock.boot_us();
    }

    fn with_freshness(&self, extra_fields: &Value) -> String {
        let now = jiff::Timestamp::from_millisecond(i64::try_from(self.clock.wall_ms()).unwrap())
            .unwrap()
            .to_string();
        let partitioned_ms = if self.health == MockHealth::Partitioned {
            (self.clock.boot_us() - self.health_changed_us) / 1000
        } else {
            0
        };
        let fresh = matches!(
            self.health,
            MockHealth::Healthy | MockHealth::Partitioned | MockHealth::SilentStreams
        ) && partitioned_ms < 2_000;
        let mut message = json!({
            "index": self.index, "fresh": fresh, "staleness_ms": 5 + partitioned_ms, "max_staleness_ms": 2_000,
            "boot": "boot-1", "t_ms": self.clock.boot_us().div_ceil(1000), "now": now,
        });
        message
            .as_object_mut()
            .unwrap()
            .extend(extra_fields.as_object().unwrap().clone());
        message.to_string()
    }
}

fn serve(socket: TcpStream, shared_state: &Mutex<NodeState>) {
    // Disable Nagle's algorithm, which would delay small writes in real time.
    let _ = socket.set_nodelay(true);
    let mut reader = BufReader::new(socket);
    while let Some(request) = read_request(&mut reader) {
        let target = request
            .line
            .split(' ')
            .nth(1)
            .unwrap_or_default()
            .to_owned();
        let body = request.body.clone();
        let mut state = shared_state.lock();
        state.requests.push(request);
        let nonce = target
            .split("nonce=")
            .nth(1)
            .map(|rest| rest.split('&').next().unwrap_or_default().to_owned());
        let (status, response_body) = match (
            target.split('?').next().unwrap_or_default(),
            state.health,
        ) {
            ("/.well-known/jwks.json", _) => (200, state.jwks.clone()),
            ("/v1/sessions/authenticate", _) => state.authenticate_response.clone(),
            ("/v1/revocations/ack", _) => {
                let ack: Value = serde_json::from_str(&body).unwrap();
                (
                    state.ack_status,
                    state.with_freshness(&json!({"nonce": ack["nonce"]})),
                )
            }
            (_, MockHealth::Status(status)) => (status, "{}".to_owned()),
            ("/v1/revocations", _) => {
                let position = format!("7f3ac210.{}", state.index);
                (200, state.with_freshness(&json!({"revocations": state.revocation_list, "position": position, "nonce": nonce, "next_cursor": null})))
            }
            ("/v1/revocations/stream", _) => {
                let disconnect_tx = state.disconnect_tx.clone();
                open_stream(reader.get_ref(), &nonce.unwrap_or_default(), &mut state);
                drop(state);
                // The subscriber sends nothing more, so this returns when the stream is closed.
                let _ = reader.read(&mut [0]);
                let _ = disconnect_tx.send(());
                return;
            }
            _ => (404, "{}".to_owned()),
        };
        drop(state);
        let head = format!(
            "HTTP/1.1 {status} x\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            response_body.len()
        );
        if reader
            .get_mut()
            .write_all((head + &response_body).as_bytes())
            .is_err()
        {
            return;
        }
    }
}

/// Sends the response head and `hello`, and adds the socket to the open streams.
fn open_stream(mut socket: &TcpStream, nonce: &str, state: &mut NodeState) {
    let extra_fields = json!({"subscriber": "1-abc", "cluster": "7f3ac210", "nonce": nonce, "heartbeat_ms": state.heartbeat_interval.as_millis() as u64});
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n\
         id: 7f3ac210.{}\nevent: hello\ndata: {}\n\n",
        state.index,
        state.with_freshness(&extra_fields)
    );
    if socket.write_all(response.as_bytes()).is_ok() {
        state.streams.push(socket.try_clone().unwrap());
        state.last_write_us = state.clock.boot_us();
    }
}

fn heartbeat_event(state: &NodeState) -> String {
    if matches!(state.health, MockHealth::Silent | MockHealth::SilentStreams) {
        return String::new();
    }
    format!(
        "id: 7f3ac210.{}\nevent: heartbeat\ndata: {}\n\n",
        state.index,
        state.with_freshness(&json!({}))
    )
}

fn read_request(reader: &mut BufReader<TcpStream>) -> Option<MockRequest> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|len| *len > 0)?;
    let mut headers = String::new();
    let mut length = 0;
    loop {
        let mut header = String::new();
        reader.read_line(&mut header).ok().filter(|len| *len > 0)?;
        let Some((name, value)) = header.trim_end().split_once(':') else {
            break;
        };
        let name = name.to_ascii_lowercase();
        if name == "content-length" {
            length = value.trim().parse().ok()?;
        }
        headers += &format!("{name}:{value}\n");
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    Some(MockRequest {
        line: line.trim_end().to_owned(),
        headers,
        body: String::from_utf8(body).ok()?,
    })
}
