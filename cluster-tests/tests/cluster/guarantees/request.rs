//! A minimal HTTP client. Sending and receiving are separate so that tests can write to a paused
//! node.

use cluster_tests::http::HttpResponse;
use serde_json::Value;
use std::io;
use std::net::TcpStream;
use test_support::DEADLINE;
use test_support::http::HttpConnection;

#[derive(Clone)]
pub(super) struct Request {
    address: String,
    head: String,
    body: String,
}

impl Request {
    pub(super) fn new(address: String, method: &str, path: &str) -> Self {
        let head = format!("{method} {path} HTTP/1.1\r\nHost: {address}\r\n");
        Self {
            address,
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
        let stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        Ok(Connection(HttpConnection::new(stream)))
    }

    /// Sends the request on a new connection.
    #[track_caller]
    pub(super) fn send(&self) -> HttpResponse {
        let mut connection = self.connect().expect("a connection");
        connection.send(self).expect("the request is sent");
        connection.receive().expect("a response")
    }

    /// Sends the request, retrying on 503 and 504.
    #[track_caller]
    pub(super) fn send_with_retry(&self) -> HttpResponse {
        cluster_tests::conditions::wait_until("a final response", || match self.send() {
            response if matches!(response.status, 503 | 504) => Err(format!("{response:?}")),
            response => Ok(response),
        })
    }

    /// Sends the request with retries, asserts its status, and returns the body.
    #[track_caller]
    pub(super) fn expect_status(&self, status: u16) -> Value {
        let response = self.send_with_retry();
        assert_eq!(response.status, status, "{response:?}");
        response.body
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

    pub(super) fn receive(&mut self) -> io::Result<HttpResponse> {
        self.0.receive()
    }
}
