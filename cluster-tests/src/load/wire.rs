//! Sends pre-encoded requests over a keep-alive connection to minimize client overhead in
//! measurements.

use std::io::{BufRead as _, BufReader, Error, ErrorKind, Read as _, Result, Write as _};
use std::net::{SocketAddr, TcpStream};
use test_support::DEADLINE;

const ANSWER_BYTES_MAX: usize = 1 << 20;

#[must_use]
pub fn post(to: SocketAddr, path: &str, key: Option<&str>, body: &str) -> Vec<u8> {
    request("POST", to, path, key, body)
}

pub fn request(method: &str, to: SocketAddr, path: &str, key: Option<&str>, body: &str) -> Vec<u8> {
    let key = key.map_or_else(String::new, |it| format!("Authorization: Bearer {it}\r\n"));
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {to}\r\n{key}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    (head + body).into_bytes()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WireReply {
    pub status: u16,
    /// The status line and the headers as received, without the empty line.
    pub head: String,
    pub body: String,
}

impl WireReply {
    /// Returns the full response as it was received.
    #[must_use]
    pub fn on_the_wire(&self) -> String {
        format!("{}\r\n\r\n{}", self.head, self.body)
    }
}

/// A keep-alive HTTP connection.
#[derive(Debug)]
pub struct Wire {
    socket: BufReader<TcpStream>,
}

impl Wire {
    pub fn open(to: SocketAddr) -> Result<Self> {
        let socket = TcpStream::connect_timeout(&to, DEADLINE)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(DEADLINE))?;
        socket.set_write_timeout(Some(DEADLINE))?;
        Ok(Self {
            socket: BufReader::new(socket),
        })
    }

    /// Sends a request and reads its response.
    ///
    /// # Errors
    /// If the connection breaks or the response has no `Content-Length`.
    pub fn ask(&mut self, request: &[u8]) -> Result<WireReply> {
        self.socket.get_mut().write_all(request)?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.socket.read_line(&mut head)? == 0 || head.len() > ANSWER_BYTES_MAX {
                return Err(Error::new(
                    ErrorKind::UnexpectedEof,
                    "the connection ended before an answer",
                ));
            }
        }
        head.truncate(head.len() - 4);
        let no_answer = || {
            Error::new(
                ErrorKind::InvalidData,
                format!("this is no answer with a length: {head}"),
            )
        };
        let (status, length) = read_head(&head).ok_or_else(no_answer)?;
        let mut body = vec![0; length];
        self.socket.read_exact(&mut body)?;
        let body = String::from_utf8(body).map_err(|_| no_answer())?;
        Ok(WireReply { status, head, body })
    }
}

/// Parses the status code and content length.
fn read_head(head: &str) -> Option<(u16, usize)> {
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
    (length <= ANSWER_BYTES_MAX).then_some((status, length))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_request_says_how_long_it_is() {
        let to = "127.0.0.1:7400".parse().expect("an address");
        let text =
            String::from_utf8(post(to, "/v1/sessions", Some("secret"), "{\"a\":1}")).expect("text");
        assert_eq!(
            text,
            "POST /v1/sessions HTTP/1.1\r\nHost: 127.0.0.1:7400\r\nAuthorization: Bearer secret\r\nContent-Type: application/json\r\n\
             Content-Length: 7\r\n\r\n{\"a\":1}"
        );
        assert!(
            !String::from_utf8(post(to, "/", None, ""))
                .expect("text")
                .contains("Authorization")
        );
    }

    #[test]
    fn two_answers_of_one_connection_are_told_apart() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
        let to = listener.local_addr().expect("an address");
        let server = std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().expect("a connection");
            let mut asked = [0; 8];
            for answer in [
                "HTTP/1.1 200 OK\r\ncontent-length: 2\r\nX: y\r\n\r\nok",
                "HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n",
            ] {
                socket.read_exact(&mut asked[..4]).expect("a request");
                socket.write_all(answer.as_bytes()).expect("an answer");
            }
        });
        let mut wire = Wire::open(to).expect("it listens");
        let first = wire.ask(b"ask1").expect("an answer");
        assert_eq!((first.status, first.body.as_str()), (200, "ok"));
        assert_eq!(
            first.on_the_wire(),
            "HTTP/1.1 200 OK\r\ncontent-length: 2\r\nX: y\r\n\r\nok"
        );
        assert_eq!(wire.ask(b"ask2").expect("an answer").status, 503);
        server.join().expect("the server ends");
        assert!(wire.ask(b"ask3").is_err(), "nobody is there any more");
    }

    #[test]
    fn what_is_no_answer_is_refused() {
        assert_eq!(
            read_head("HTTP/1.1 200 OK\r\ncontent-length: 12"),
            Some((200, 12))
        );
        assert_eq!(
            read_head("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked"),
            None
        );
        assert_eq!(
            read_head("HTTP/1.1 200 OK\r\ncontent-length: 99999999999"),
            None
        );
        assert_eq!(read_head("SSH-2.0"), None);
    }
}
