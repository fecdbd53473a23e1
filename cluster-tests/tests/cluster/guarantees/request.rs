//! A minimal HTTP client. Sending and receiving are separate so that tests can write to a paused
//! node.

use cluster_tests::http::HttpAnswer;
use serde_json::Value;
use std::io;
use std::net::TcpStream;
use test_support::DEADLINE;
use test_support::http::HttpConnection;

#[derive(Clone)]
pub(super) struct Request {
    to: String,
    head: String,
    body: String,
}

impl Request {
    pub(super) fn new(to: String, method: &str, path: &str) -> Self {
        let head = format!("{method} {path} HTTP/1.1\r\nHost: {to}\r\n");
        Self {
            to,
            head,
            body: String::new(),
        }
    }

    pub(super) fn header(mut self, name: &str, value: &str) -> Self {
        self.head += &format!("{name}: {value}\r\n");
        self
    }

    pub(super) fn bearer(self, credential: &str) -> Self {
        self.header("Authorization", &format!("Bearer {credential}"))
    }

    pub(super) fn json(mut self, body: &Value) -> Self {
        self.body = body.to_string();
        self.header("Content-Type", "application/json")
    }

    /// Sets a form body. `token` is not percent-encoded.
    pub(super) fn form(mut self, field: &str, token: &str) -> Self {
        self.body = format!("{field}={token}");
        self.header("Content-Type", "application/x-www-form-urlencoded")
    }

    pub(super) fn connect(&self) -> io::Result<Connection> {
        let stream = TcpStream::connect(&self.to)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        Ok(Connection(HttpConnection::new(stream)))
    }

    /// Sends the request on a new connection.
    #[track_caller]
    pub(super) fn ask(&self) -> HttpAnswer {
        let mut connection = self.connect().expect("a connection");
        connection.send(self).expect("the request is sent");
        connection.answer().expect("an answer")
    }

    /// Sends the request, retrying on 503 and 504.
    #[track_caller]
    pub(super) fn ask_until_applied(&self) -> HttpAnswer {
        cluster_tests::facts::wait_until("a final answer", || match self.ask() {
            answer if matches!(answer.status, 503 | 504) => Err(format!("{answer:?}")),
            answer => Ok(answer),
        })
    }

    /// Sends the request with retries, asserts its status, and returns the body.
    #[track_caller]
    pub(super) fn expect(&self, status: u16) -> Value {
        let answer = self.ask_until_applied();
        assert_eq!(answer.status, status, "{answer:?}");
        answer.body
    }
}

pub(super) struct Connection(HttpConnection);

impl Connection {
    pub(super) fn send(&mut self, Request { head, body, .. }: &Request) -> io::Result<()> {
        let text = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        self.0.send_raw(text.as_bytes())
    }

    /// Returns whether the connection is open with no response data yet.
    pub(super) fn is_waiting(&self) -> bool {
        let stream = self.0.stream();
        stream.set_nonblocking(true).expect("a socket");
        let peeked = stream.peek(&mut [0]);
        stream.set_nonblocking(false).expect("a socket");
        peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    pub(super) fn answer(&mut self) -> io::Result<HttpAnswer> {
        self.0.receive()
    }
}
