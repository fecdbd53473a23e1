//! Sends pre-encoded requests over a keep-alive connection to minimize client overhead in
//! measurements.

use std::io::{BufRead as _, BufReader, Error, ErrorKind, Read as _, Result, Write as _};
use std::net::{SocketAddr, TcpStream};
use test_support::DEADLINE;

const RESPONSE_MAX_BYTES: usize = 1 << 20;

pub fn encode_post(address: SocketAddr, path: &str, key: Option<&str>, body: &str) -> Vec<u8> {
    encode_request("POST", address, path, key, body)
}

pub fn encode_request(
    method: &str,
    address: SocketAddr,
    path: &str,
    key: Option<&str>,
    body: &str,
) -> Vec<u8> {
    let auth_header = key.map_or_else(String::new, |key| {
        format!("Authorization: Bearer {key}\r\n")
    });
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\n{auth_header}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    (head + body).into_bytes()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawResponse {
    pub status: u16,
    /// The status line and the headers as received, without the empty line.
    pub head: String,
    pub body: String,
}

impl RawResponse {
    /// Returns the full response as it was received.
    pub fn to_wire_format(&self) -> String {
        format!("{}\r\n\r\n{}", self.head, self.body)
    }
}

/// A keep-alive HTTP connection.
#[derive(Debug)]
pub struct RawConnection {
    socket: BufReader<TcpStream>,
}

impl RawConnection {
    pub fn open(address: SocketAddr) -> Result<Self> {
        let socket = TcpStream::connect_timeout(&address, DEADLINE)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(DEADLINE))?;
        socket.set_write_timeout(Some(DEADLINE))?;
        Ok(Self {
            socket: BufReader::new(socket),
        })
    }

    /// Sends a request and reads its response.
    pub fn request(&mut self, request: &[u8]) -> Result<RawResponse> {
        self.socket.get_mut().write_all(request)?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.socket.read_line(&mut head)? == 0 || head.len() > RESPONSE_MAX_BYTES {
                return Err(Error::new(
                    ErrorKind::UnexpectedEof,
                    "the connection closed before a response arrived",
                ));
            }
        }
        head.truncate(head.len() - 4);
        let invalid_response = || {
            Error::new(
                ErrorKind::InvalidData,
                format!("invalid response or missing length: {head}"),
            )
        };
        let (status, length) = parse_head(&head).ok_or_else(invalid_response)?;
        let mut body = vec![0; length];
        self.socket.read_exact(&mut body)?;
        let body = String::from_utf8(body).map_err(|_| invalid_response())?;
        Ok(RawResponse { status, head, body })
    }
}

/// Parses the status code and content length.
fn parse_head(head: &str) -> Option<(u16, usize)> {
    let status = head.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok()?;
    if status == 204 {
        return Some((status, 0));
    }
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length")
            .then(|| value.trim().parse().ok())
            .flatten()
    })?;
    (length <= RESPONSE_MAX_BYTES).then_some((status, length))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn request_includes_content_length() {
        let address = "127.0.0.1:7400".parse().expect("an address");
        let text = String::from_utf8(encode_post(
            address,
            "/v1/sessions",
            Some("secret"),
            "{\"a\":1}",
        ))
        .expect("text");
        assert_eq!(
            text,
            "POST /v1/sessions HTTP/1.1\r\nHost: 127.0.0.1:7400\r\nAuthorization: Bearer secret\r\nContent-Type: application/json\r\n\
             Content-Length: 7\r\n\r\n{\"a\":1}"
        );
        assert!(
            !String::from_utf8(encode_post(address, "/", None, ""))
                .expect("text")
                .contains("Authorization")
        );
    }

    #[test]
    fn reads_consecutive_responses_on_one_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
        let address = listener.local_addr().expect("an address");
        let server = std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().expect("a connection");
            let mut request = [0; 8];
            for response in [
                "HTTP/1.1 200 OK\r\ncontent-length: 2\r\nX: y\r\n\r\nok",
                "HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n",
            ] {
                socket.read_exact(&mut request[..4]).expect("a request");
                socket.write_all(response.as_bytes()).expect("a response");
            }
        });
        let mut connection = RawConnection::open(address).expect("the server listens");
        let first = connection.request(b"ask1").expect("a response");
        assert_eq!((first.status, first.body.as_str()), (200, "ok"));
        assert_eq!(
            first.to_wire_format(),
            "HTTP/1.1 200 OK\r\ncontent-length: 2\r\nX: y\r\n\r\nok"
        );
        assert_eq!(connection.request(b"ask2").expect("a response").status, 503);
        server.join().expect("the server exits");
        assert!(
            connection.request(b"ask3").is_err(),
            "the server has exited"
        );
    }

    #[test]
    fn rejects_malformed_or_unsupported_responses() {
        assert_eq!(
            parse_head("HTTP/1.1 200 OK\r\ncontent-length: 12"),
            Some((200, 12))
        );
        assert_eq!(
            parse_head("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked"),
            None
        );
        assert_eq!(
            parse_head("HTTP/1.1 200 OK\r\ncontent-length: 99999999999"),
            None
        );
        assert_eq!(parse_head("SSH-2.0"), None);
    }
}
