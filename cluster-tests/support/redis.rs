//! A Redis protocol client.
//!
//! Fault tests use the methods that return `io::Result` and parsed replies. Protocol tests use
//! methods such as [`RedisClient::call`], which panic on a broken connection and return the raw
//! reply.

use crate::{connect, wait_until};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

/// How long fault tests wait for a paused or partitioned node. A running node replies within two
/// seconds.
const FAULT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RedisReply {
    /// A simple string, such as `OK`.
    Word(String),
    /// An error, without the minus sign.
    Error(String),
    Number(i64),
    /// A bulk string, or `None` for nil.
    Value(Option<Vec<u8>>),
    /// An array or a flattened map, or `None` for a transaction that did not run.
    List(Option<Vec<RedisReply>>),
}

impl RedisReply {
    /// Returns the content without framing. Array items are separated by spaces, and nil is empty.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            Self::Word(text) | Self::Error(text) => text.clone(),
            Self::Number(number) => number.to_string(),
            Self::Value(value) => String::from_utf8_lossy(value.as_deref().unwrap_or(b"")).into(),
            Self::List(items) => {
                let items: Vec<_> = items.iter().flatten().map(Self::text).collect();
                items.join(" ")
            }
        }
    }
}

#[derive(Debug)]
pub struct RedisClient(BufReader<TcpStream>);

impl RedisClient {
    /// Connects without logging in.
    #[must_use]
    #[track_caller]
    pub fn open(at: SocketAddr) -> Self {
        Self(BufReader::new(connect(at).expect("the server listens")))
    }

    /// Connects and logs in with an API key, which must be accepted.
    #[must_use]
    #[track_caller]
    pub fn log_in(at: SocketAddr, key: &str) -> Self {
        let mut client = Self::open(at);
        assert_eq!(client.call(&["AUTH", key]), "+OK\r\n");
        client
    }

    /// Connects and logs in to a node that may be down. Each read times out after ten seconds.
    pub fn connect(at: SocketAddr, key: &str) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&at, FAULT_TIMEOUT)?;
        stream.set_read_timeout(Some(FAULT_TIMEOUT))?;
        stream.set_nodelay(true)?;
        let mut client = Self(BufReader::new(stream));
        match client.ask(&["AUTH", key])? {
            RedisReply::Word(word) if word == "OK" => Ok(client),
            other => Err(io::Error::other(format!("AUTH: {other:?}"))),
        }
    }

    /// Sends a command and reads its reply.
    pub fn ask(&mut self, words: &[&str]) -> io::Result<RedisReply> {
        self.send(words)?;
        self.answer()
    }

    /// Like [`Self::request`], but retries while the node reports that the command was not applied.
    #[track_caller]
    pub fn ask_until_applied(&mut self, words: &[&str]) -> RedisReply {
        self.ask_with_retry(words).0
    }

    /// Sends a command without waiting for its reply.
    pub fn send(&mut self, words: &[&str]) -> io::Result<()> {
        self.0.get_mut().write_all(&encode(words))
    }

    pub fn answer(&mut self) -> io::Result<RedisReply> {
        self.read_reply(&mut Vec::new())
    }

    /// Returns the value of a key. An error reply becomes an `Err`.
    pub fn get(&mut self, key: &str) -> io::Result<Option<String>> {
        match self.ask(&["GET", key])? {
            RedisReply::Value(None) => Ok(None),
            value @ RedisReply::Value(_) => Ok(Some(value.text())),
            other => Err(io::Error::other(format!("GET: {other:?}"))),
        }
    }

    /// Like [`Self::request_with_retry`], but returns the raw reply.
    #[track_caller]
    pub fn call(&mut self, words: &[&str]) -> String {
        self.ask_with_retry(words).1
    }

    /// Like [`Self::call`], but splits `command` into arguments at spaces.
    #[track_caller]
    pub fn say(&mut self, command: &str) -> String {
        self.call(&command.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    pub fn send_raw(&mut self, bytes: &[u8]) {
        let sent = self.0.get_mut().write_all(bytes);
        sent.expect("the connection is open");
    }

    /// Reads the next reply in wire format.
    #[track_caller]
    pub fn read_raw(&mut self) -> String {
        self.read_both().1
    }

    /// Reads until the server closes the connection.
    #[track_caller]
    pub fn read_to_end(&mut self) -> String {
        io::read_to_string(&mut self.0).expect("the server closes the connection")
    }

    /// Closes the sending side of the connection. Replies can still be read.
    pub fn stop_sending(&self) -> io::Result<()> {
        self.0.get_ref().shutdown(Shutdown::Write)
    }

    /// Returns whether the server has closed this idle connection, without blocking.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        let flags = RecvFlags::PEEK | RecvFlags::DONTWAIT;
        let peeked = recv(self.0.get_ref(), &mut [0_u8], flags);
        matches!(peeked, Ok((0, _)) | Err(Errno::CONNRESET))
    }

    #[track_caller]
    fn ask_with_retry(&mut self, words: &[&str]) -> (RedisReply, String) {
        wait_until(&format!("the node accepts {}", words[0]), || {
            self.send_raw(&encode(words));
            match self.read_both() {
                // A failed `EXEC` discards the transaction, so it cannot be retried on its own.
                (_, raw) if raw.starts_with("-LOADING") && words[0] != "EXEC" => Err(raw),
                reply => Ok(reply),
            }
        })
    }

    #[track_caller]
    fn read_both(&mut self) -> (RedisReply, String) {
        let mut raw = Vec::new();
        let reply = self.read_reply(&mut raw).expect("a reply");
        (reply, String::from_utf8_lossy(&raw).into_owned())
    }

    /// Parses the next reply, and appends its bytes to `raw`.
    fn read_reply(&mut self, raw: &mut Vec<u8>) -> io::Result<RedisReply> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        raw.extend_from_slice(line.as_bytes());
        let (kind, rest) = line.trim_end().split_at_checked(1).unwrap_or_default();
        Ok(match (kind, rest.parse::<usize>()) {
            ("+", _) => RedisReply::Word(rest.to_owned()),
            ("-", _) => RedisReply::Error(rest.to_owned()),
            (":", _) => RedisReply::Number(rest.parse().map_err(io::Error::other)?),
            ("$", Ok(length)) => {
                let mut value = vec![0; length + 2];
                self.0.read_exact(&mut value)?;
                raw.extend_from_slice(&value);
                value.truncate(length);
                RedisReply::Value(Some(value))
            }
            ("*" | "%", Ok(length)) => {
                let count = if kind == "%" { 2 * length } else { length };
                let items: io::Result<_> = (0..count).map(|_| self.read_reply(raw)).collect();
                RedisReply::List(Some(items?))
            }
            ("_", _) => RedisReply::Value(None),
            ("$", _) if rest == "-1" => RedisReply::Value(None),
            ("*", _) if rest == "-1" => RedisReply::List(None),
            _ => return Err(io::Error::other(format!("unknown reply {line:?}"))),
        })
    }
}

/// Encodes a command.
#[must_use]
pub fn encode(words: &[&str]) -> Vec<u8> {
    let items: String = words.iter().map(|word| bulk(word)).collect();
    format!("*{}\r\n{items}", words.len()).into_bytes()
}

/// Encodes a bulk string.
#[must_use]
pub fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}
