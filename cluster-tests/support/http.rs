//! An HTTP/1.1 client that sends exactly what a test specifies, whether it is well-formed or not.

use crate::{connect, wait_until};
use serde_json::Value;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

/// The error codes with which a busy node reports that it did not apply a request.
pub const NOT_APPLIED_CODES: [&str; 3] = ["no_leader", "node_stale", "overloaded"];

/// Header names and values.
pub type Headers<'a> = &'a [(&'a str, &'a str)];

#[derive(Debug, Clone)]
pub struct HttpResponse {
    pub status: u16,
    pub text: String,
    /// The body as JSON, or null if it is not JSON.
    pub body: Value,
    /// The `Curfew-Position` header.
    pub position: Option<String>,
    /// All headers, with lowercase names.
    pub headers: Vec<(String, String)>,
}

impl HttpResponse {
    /// Assembles a response. The header names must be lowercase.
    pub fn new(status: u16, headers: Vec<(String, String)>, body: &[u8]) -> Self {
        let position = headers.iter().find(|(name, _)| name == "curfew-position");
        Self {
            status,
            text: String::from_utf8_lossy(body).into_owned(),
            body: serde_json::from_slice(body).unwrap_or_default(),
            position: position.map(|(_, value)| value.clone()),
            headers,
        }
    }

    /// Returns a header value. `name` must be lowercase.
    pub fn header(&self, name: &str) -> Option<&str> {
        let header = self.headers.iter().find(|(key, _)| key == name);
        header.map(|(_, value)| value.as_str())
    }

    /// Returns the problem document's `code`, or an empty string.
    pub fn problem_code(&self) -> &str {
        self.body["code"].as_str().unwrap_or_default()
    }

    /// Returns the problem document's `detail`, or an empty string.
    pub fn detail(&self) -> &str {
        self.body["detail"].as_str().unwrap_or_default()
    }

    /// Returns the problem document's `code`, falling back to `status_<status>`.
    pub fn code(&self) -> String {
        match self.problem_code() {
            "" => format!("status_{}", self.status),
            code => code.to_owned(),
        }
    }

    /// Formats the status and any problem code, such as `401 session_revoked` or `200`.
    pub fn verdict(&self) -> String {
        let verdict = format!("{} {}", self.status, self.problem_code());
        verdict.trim_end().to_owned()
    }

    /// Returns the log index from the `Curfew-Position` header or the body's `position` field.
    pub fn index(&self) -> Option<u64> {
        let position = self.position.as_deref();
        let position = position.or_else(|| self.body["position"].as_str())?;
        position.rsplit_once('.')?.1.parse().ok()
    }

    /// Returns the string at a JSON pointer in the body. Panics if there is none.
    #[track_caller]
    pub fn json_string(&self, pointer: &str) -> String {
        match self.body.pointer(pointer).and_then(Value::as_str) {
            Some(text) => text.to_owned(),
            None => panic!("no {pointer} in {self:?}"),
        }
    }

    /// Asserts the status and the problem code, which is empty for a success.
    #[track_caller]
    pub fn expect(self, status: u16, code: &str) -> Self {
        assert_eq!(
            (self.status, self.problem_code()),
            (status, code),
            "{self:?}"
        );
        self
    }
}

/// Sends a request on a new connection, retrying on [`NOT_APPLIED_CODES`].
#[track_caller]
pub fn send(
    address: SocketAddr,
    method: &str,
    target: &str,
    headers: Headers<'_>,
    body: &[u8],
) -> HttpResponse {
    retry_while_unavailable(|| send_once(address, method, target, headers, body))
}

/// Retries a request while it fails with one of [`NOT_APPLIED_CODES`].
#[track_caller]
pub fn retry_while_unavailable(mut request: impl FnMut() -> HttpResponse) -> HttpResponse {
    wait_until("the node accepts the request", || match request() {
        response if NOT_APPLIED_CODES.contains(&response.problem_code()) => Err(response.text),
        response => Ok(response),
    })
}

/// Like [`send`], but does not retry.
#[track_caller]
pub fn send_once(
    address: SocketAddr,
    method: &str,
    target: &str,
    headers: Headers<'_>,
    body: &[u8],
) -> HttpResponse {
    let host = address.to_string();
    let mut all_headers = vec![("Connection", "close")];
    if !headers.iter().any(|(name, _)| *name == "Host") {
        all_headers.push(("Host", &host));
    }
    all_headers.extend(headers);
    send_raw(address, &encode(method, target, &all_headers, body))
}

/// Sends raw bytes on a new connection, and reads the response body until EOF.
#[track_caller]
pub fn send_raw(address: SocketAddr, bytes: &[u8]) -> HttpResponse {
    let mut socket = connect(address).expect("the server listens");
    // The server may respond and reset the connection before it has read the whole request.
    let _ = socket.write_all(bytes);
    let mut reader = BufReader::new(socket);
    let head = read_head(&mut reader).expect("a response head");
    let mut body = Vec::new();
    let _ = reader.read_to_end(&mut body);
    if head.header("transfer-encoding") == Some("chunked") {
        body = decode_chunked(&body);
    }
    HttpResponse::new(head.status, head.headers, &body)
}

/// Encodes a request with these headers, plus `Content-Length` if it has a body.
pub fn encode(method: &str, target: &str, headers: Headers<'_>, body: &[u8]) -> Vec<u8> {
    let mut head = format!("{method} {target} HTTP/1.1\r\n");
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    if !body.is_empty() {
        head += &format!("Content-Length: {}\r\n", body.len());
    }
    [head.as_bytes(), b"\r\n", body].concat()
}

/// Reads the status line and the headers, and leaves the body in the reader.
pub fn read_head(reader: &mut impl BufRead) -> io::Result<HttpResponse> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, head));
        }
    }
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    let status = status.ok_or(io::ErrorKind::InvalidData)?;
    let headers = head.lines().skip(1).filter_map(|line| line.split_once(':'));
    let headers = headers.map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()));
    Ok(HttpResponse::new(status, headers.collect(), b""))
}

/// A keep-alive connection that never retries requests.
#[derive(Debug)]
pub struct HttpConnection<S = TcpStream>(BufReader<S>);

impl HttpConnection {
    /// Connects as soon as the server listens.
    #[track_caller]
    pub fn open(address: SocketAddr) -> Self {
        Self::new(wait_until("the server listens", || connect(address)))
    }
}

impl<S: Read + Write> HttpConnection<S> {
    /// Uses an open stream, such as a TLS session.
    pub fn new(stream: S) -> Self {
        Self(BufReader::new(stream))
    }

    pub fn request(&mut self, method: &str, target: &str, body: &[u8]) -> io::Result<HttpResponse> {
        let request = encode(method, target, &[("Host", "x")], body);
        self.send_raw(&request)?;
        self.receive()
    }

    /// Sends an encoded request without waiting for its response.
    pub fn send_raw(&mut self, request: &[u8]) -> io::Result<()> {
        self.0.get_mut().write_all(request)
    }

    pub fn stream(&self) -> &S {
        self.0.get_ref()
    }

    /// Reads the next response, which must have a `Content-Length` unless its status is 204.
    pub fn receive(&mut self) -> io::Result<HttpResponse> {
        let head = read_head(&mut self.0)?;
        let length = head.header("content-length");
        let length = length.and_then(|length| length.parse().ok());
        let length = length.or((head.status == 204).then_some(0));
        let mut body = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
        self.0.read_exact(&mut body)?;
        Ok(HttpResponse::new(head.status, head.headers, &body))
    }

    /// Sends a `GET` request. Panics if the connection fails.
    #[track_caller]
    pub fn get(&mut self, target: &str) -> HttpResponse {
        self.request("GET", target, b"").expect("a response")
    }
}

fn decode_chunked(mut rest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(line_end) = rest.windows(2).position(|window| window == b"\r\n") {
        let size =
            usize::from_str_radix(&String::from_utf8_lossy(&rest[..line_end]), 16).unwrap_or(0);
        let start = line_end + 2;
        let end = (line_end + 2 + size).min(rest.len());
        body.extend_from_slice(&rest[start.min(end)..end]);
        rest = rest.get(end + 2..).unwrap_or(&[]);
        if size == 0 {
            break;
        }
    }
    body
}
