//! A fake node that returns scripted responses and records its requests.

use super::HANG_TIMEOUT;
use crate::clock::Clock;
use crate::fixtures::{SetClock, Signer, jwks, session};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const HEARTBEAT: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MockHealth {
    Well,
    /// The node reports that it is not fresh.
    Stale,
    /// The node cannot reach its peers, so its staleness grows.
    CutOff,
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
    pub(super) head: String,
    pub(super) body: String,
}

pub(super) struct MockNode {
    address: SocketAddr,
    script: Arc<Mutex<Script>>,
    left: Mutex<Receiver<()>>,
}

struct Script {
    clock: Arc<SetClock>,
    health: MockHealth,
    /// The boot clock time at which `health` was last set.
    since_us: u64,
    heartbeat: Duration,
    index: u64,
    listed: Vec<Value>,
    jwks: String,
    authenticates: (u16, String),
    acks_with: u16,
    asked: Vec<MockRequest>,
    streams: Vec<TcpStream>,
    /// The boot clock time of the last write to the streams.
    written_us: u64,
    left: Sender<()>,
}

impl MockNode {
    pub(super) fn new(signer: &Signer, clock: Arc<SetClock>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (leaves, left) = channel();
        let script = Arc::new(Mutex::new(Script {
            clock,
            health: MockHealth::Well,
            since_us: 0,
            heartbeat: HEARTBEAT,
            index: 10,
            listed: Vec::new(),
            jwks: jwks(&[signer]),
            authenticates: (503, "{}".to_owned()),
            acks_with: 200,
            asked: Vec::new(),
            streams: Vec::new(),
            written_us: 0,
            left: leaves,
        }));
        let shared = script.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming() {
                let (socket, script) = (socket.unwrap(), shared.clone());
                std::thread::spawn(move || serve(socket, &script));
            }
        });
        Self {
            address,
            script,
            left: Mutex::new(left),
        }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn is(&self, health: MockHealth) {
        let mut script = self.script();
        (script.health, script.since_us) = (health, script.clock.boot_us());
    }

    pub(super) fn beats_every(&self, heartbeat: Duration) {
        self.script().heartbeat = heartbeat;
    }

    pub(super) fn lists(&self, index: u64, sessions: &[u8]) {
        let mut script = self.script();
        (script.index, script.listed) = (index, script.revocations(sessions));
    }

    pub(super) fn publishes(&self, signers: &[&Signer]) {
        self.script().jwks = jwks(signers);
    }

    pub(super) fn authenticates(&self, status: u16, body: &Value) {
        self.script().authenticates = (status, body.to_string());
    }

    pub(super) fn acks_with(&self, status: u16) {
        self.script().acks_with = status;
    }

    pub(super) fn revocation(&self, index: u64, sessions: &[u8]) -> String {
        let revocations = self.script().revocations(sessions);
        format!(
            "id: 7f3ac210.{index}\nevent: revocation\ndata: {}\n\n",
            json!({"index": index, "revocations": revocations})
        )
    }

    pub(super) fn revoke(&self, index: u64, sessions: &[u8]) {
        let text = self.revocation(index, sessions);
        self.script().index = index;
        self.write(&text);
    }

    /// Writes to every open stream.
    pub(super) fn write(&self, text: &str) {
        self.script().write(text);
    }

    /// Writes a heartbeat to every open stream, if one is due.
    pub(super) fn send_due_heartbeat(&self) {
        let mut script = self.script();
        let quiet = Duration::from_micros(script.clock.boot_us() - script.written_us);
        if quiet >= script.heartbeat {
            let heartbeat = beat(&script);
            script.write(&heartbeat);
        }
    }

    /// Closes every stream and rejects new ones.
    pub(super) fn close(&self) {
        let mut script = self.script();
        script.health = MockHealth::Status(503);
        script
            .streams
            .drain(..)
            .for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
    }

    /// Returns the recorded requests whose target starts with `path`.
    pub(super) fn asked(&self, path: &str) -> Vec<MockRequest> {
        let target = |request: &MockRequest| {
            request
                .line
                .split(' ')
                .nth(1)
                .is_some_and(|target| target.starts_with(path))
        };
        self.script()
            .asked
            .iter()
            .filter(|request| target(request))
            .cloned()
            .collect()
    }

    /// Returns whether the API key appeared in a request line or in a request to a public endpoint.
    pub(super) fn leaks_key(&self) -> bool {
        let public = |request: &MockRequest| request.line.contains("/.well-known/");
        self.script().asked.iter().any(|request| {
            request.line.contains("cfk_") || public(request) && request.head.contains("cfk_")
        })
    }

    /// Waits until a subscriber has closed its stream.
    pub(super) fn wait_left(&self) {
        self.left
            .lock()
            .unwrap()
            .recv_timeout(HANG_TIMEOUT)
            .expect("the subscriber goes");
    }

    fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().unwrap()
    }
}

fn ended(byte: u8, now_ms: u64) -> Value {
    let now = i64::try_from(now_ms).unwrap();
    let moment = |ms| jiff::Timestamp::from_millisecond(ms).unwrap().to_string();
    let id = session(byte).to_string();
    json!({"index": 1, "scope": "session", "session_id": id, "user_id": "ada", "at": moment(now), "until": moment(now + 320_000)})
}

impl Script {
    fn revocations(&self, sessions: &[u8]) -> Vec<Value> {
        let now_ms = self.clock.wall_ms();
        sessions.iter().map(|byte| ended(*byte, now_ms)).collect()
    }

    fn write(&mut self, text: &str) {
        self.streams
            .retain_mut(|stream| stream.write_all(text.as_bytes()).is_ok());
        self.written_us = self.clock.boot_us();
    }

    fn with_freshness(&self, more: &Value) -> String {
        let now = jiff::Timestamp::from_millisecond(i64::try_from(self.clock.wall_ms()).unwrap())
            .unwrap()
            .to_string();
        let cut_off_ms = if self.health == MockHealth::CutOff {
            (self.clock.boot_us() - self.since_us) / 1000
        } else {
            0
        };
        let fresh = matches!(
            self.health,
            MockHealth::Well | MockHealth::CutOff | MockHealth::SilentStreams
        ) && cut_off_ms < 2_000;
        let mut all = json!({
            "index": self.index, "fresh": fresh, "staleness_ms": 5 + cut_off_ms, "max_staleness_ms": 2_000,
            "boot": "boot-1", "t_ms": self.clock.boot_us().div_ceil(1000), "now": now,
        });
        all.as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        all.to_string()
    }
}

fn serve(socket: TcpStream, script: &Mutex<Script>) {
    // Disable Nagle's algorithm, which would delay small writes in real time.
    let _ = socket.set_nodelay(true);
    let mut reader = BufReader::new(socket);
    while let Some(request) = read(&mut reader) {
        let target = request
            .line
            .split(' ')
            .nth(1)
            .unwrap_or_default()
            .to_owned();
        let body = request.body.clone();
        let mut script_now = script.lock().unwrap();
        script_now.asked.push(request);
        let nonce = target
            .split("nonce=")
            .nth(1)
            .map(|rest| rest.split('&').next().unwrap_or_default().to_owned());
        let (status, answer) = match (
            target.split('?').next().unwrap_or_default(),
            script_now.health,
        ) {
            ("/.well-known/jwks.json", _) => (200, script_now.jwks.clone()),
            ("/v1/sessions/authenticate", _) => script_now.authenticates.clone(),
            ("/v1/revocations/ack", _) => {
                let received: Value = serde_json::from_str(&body).unwrap();
                (
                    script_now.acks_with,
                    script_now.with_freshness(&json!({"nonce": received["nonce"]})),
                )
            }
            (_, MockHealth::Status(status)) => (status, "{}".to_owned()),
            ("/v1/revocations", _) => {
                let position = format!("7f3ac210.{}", script_now.index);
                (200, script_now.with_freshness(&json!({"revocations": script_now.listed, "position": position, "nonce": nonce, "next_cursor": null})))
            }
            ("/v1/revocations/stream", _) => {
                let left = script_now.left.clone();
                open_stream(
                    reader.get_ref(),
                    &nonce.unwrap_or_default(),
                    &mut script_now,
                );
                drop(script_now);
                // The subscriber sends nothing more, so this returns when the stream is closed.
                let _ = reader.read(&mut [0]);
                let _ = left.send(());
                return;
            }
            _ => (404, "{}".to_owned()),
        };
        drop(script_now);
        let head = format!(
            "HTTP/1.1 {status} x\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            answer.len()
        );
        if reader
            .get_mut()
            .write_all((head + &answer).as_bytes())
            .is_err()
        {
            return;
        }
    }
}

/// Sends the response head and `hello`, and adds the socket to the open streams.
fn open_stream(mut socket: &TcpStream, nonce: &str, script: &mut Script) {
    let more = json!({"subscriber": "1-abc", "cluster": "7f3ac210", "nonce": nonce, "heartbeat_ms": script.heartbeat.as_millis() as u64});
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n\
         id: 7f3ac210.{}\nevent: hello\ndata: {}\n\n",
        script.index,
        script.with_freshness(&more)
    );
    if socket.write_all(response.as_bytes()).is_ok() {
        script.streams.push(socket.try_clone().unwrap());
        script.written_us = script.clock.boot_us();
    }
}

fn beat(script: &Script) -> String {
    if matches!(
        script.health,
        MockHealth::Silent | MockHealth::SilentStreams
    ) {
        return String::new();
    }
    format!(
        "id: 7f3ac210.{}\nevent: heartbeat\ndata: {}\n\n",
        script.index,
        script.with_freshness(&json!({}))
    )
}

fn read(from: &mut BufReader<TcpStream>) -> Option<MockRequest> {
    let mut line = String::new();
    from.read_line(&mut line).ok().filter(|read| *read > 0)?;
    let (mut head, mut length) = (String::new(), 0);
    loop {
        let mut header = String::new();
        from.read_line(&mut header).ok().filter(|read| *read > 0)?;
        let Some((name, value)) = header.trim_end().split_once(':') else {
            break;
        };
        let name = name.to_ascii_lowercase();
        if name == "content-length" {
            length = value.trim().parse().ok()?;
        }
        head += &format!("{name}:{value}\n");
    }
    let mut body = vec![0; length];
    from.read_exact(&mut body).ok()?;
    Some(MockRequest {
        line: line.trim_end().to_owned(),
        head,
        body: String::from_utf8(body).ok()?,
    })
}
