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
    Simple(String),
    /// An error, without the minus sign.
    Error(String),
    Integer(i64),
    /// A bulk string, or `None` for nil.
    Bulk(Option<Vec<u8>>),
    /// An array or a flattened map, or `None` for a transaction that did not run.
    Array(Option<Vec<RedisReply>>),
}

impl RedisReply {
    /// Returns the content without framing. Array items are separated by spaces, and nil is empty.
    pub fn text(&self) -> String {
        match self {
            Self::Simple(text) | Self::Error(text) => text.clone(),
            Self::Integer(number) => number.to_string(),
            Self::Bulk(value) => String::from_utf8_lossy(value.as_deref().unwrap_or(b"")).into(),
            Self::Array(items) => {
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
    #[track_caller]
    pub fn open(address: SocketAddr) -> Self {
        Self(BufReader::new(
            connect(address).expect("the server listens"),
        ))
    }

    /// Connects and logs in with an API key, which must be accepted.
    #[track_caller]
    pub fn log_in(address: SocketAddr, key: &str) -> Self {
        let mut client = Self::open(address);
        assert_eq!(client.call(&["AUTH", key]), "+OK\r\n");
        client
    }

    /// Connects and logs in to a node that may be down. Each read times out after ten seconds.
    pub fn connect(address: SocketAddr, key: &str) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, FAULT_TIMEOUT)?;
        stream.set_read_timeout(Some(FAULT_TIMEOUT))?;
        stream.set_nodelay(true)?;
        let mut client = Self(BufReader::new(stream));
        match client.request(&["AUTH", key])? {
            RedisReply::Simple(status) if status == "OK" => Ok(client),
            other => Err(io::Error::other(format!("AUTH: {other:?}"))),
        }
    }

    /// Sends a command and reads its reply.
    pub fn request(&mut self, args: &[&str]) -> io::Result<RedisReply> {
        self.send(args)?;
        self.receive()
    }

    /// Like [`Self::request`], but retries while the node reports that the command was not applied.
    #[track_caller]
    pub fn request_with_retry(&mut self, args: &[&str]) -> RedisReply {
        self.retry_while_loading(args).0
    }

    /// Sends a command without waiting for its reply.
    pub fn send(&mut self, args: &[&str]) -> io::Result<()> {
        self.0.get_mut().write_all(&encode(args))
    }

    pub fn receive(&mut self) -> io::Result<RedisReply> {
        self.read_reply(&mut Vec::new())
    }

    /// Returns the value of a key. An error reply becomes an `Err`.
    pub fn get(&mut self, key: &str) -> io::Result<Option<String>> {
        match self.request(&["GET", key])? {
            RedisReply::Bulk(None) => Ok(None),
            value @ RedisReply::Bulk(_) => Ok(Some(value.text())),
            other => Err(io::Error::other(format!("GET: {other:?}"))),
        }
    }

    /// Like [`Self::request_with_retry`], but returns the raw reply.
    #[track_caller]
    pub fn call(&mut self, args: &[&str]) -> String {
        self.retry_while_loading(args).1
    }

    /// Like [`Self::call`], but splits `command` into arguments at spaces.
    #[track_caller]
    pub fn run(&mut self, command: &str) -> String {
        self.call(&command.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    pub fn send_raw(&mut self, bytes: &[u8]) {
        let result = self.0.get_mut().write_all(bytes);
        result.expect("the connection is open");
    }

    /// Reads the next reply in wire format.
    #[track_caller]
    pub fn read_raw(&mut self) -> String {
        self.read_parsed_and_raw().1
    }

    /// Reads until the server closes the connection.
    #[track_caller]
    pub fn read_to_end(&mut self) -> String {
        io::read_to_string(&mut self.0).expect("the server closes the connection")
    }

    /// Closes the sending side of the connection. Replies can still be read.
    pub fn shutdown_write(&self) -> io::Result<()> {
        self.0.get_ref().shutdown(Shutdown::Write)
    }

    /// Returns whether the server has closed this idle connection, without blocking.
    pub fn is_closed(&self) -> bool {
        let flags = RecvFlags::PEEK | RecvFlags::DONTWAIT;
        let peeked = recv(self.0.get_ref(), &mut [0_u8], flags);
        matches!(peeked, Ok((0, _)) | Err(Errno::CONNRESET))
    }

    #[track_caller]
    fn retry_while_loading(&mut self, args: &[&str]) -> (RedisReply, String) {
        wait_until(&format!("the node accepts {}", args[0]), || {
            self.send_raw(&encode(args));
            match self.read_parsed_and_raw() {
                // A failed `EXEC` discards the transaction, so it cannot be retried on its own.
                (_, raw) if raw.starts_with("-LOADING") && args[0] != "EXEC" => Err(raw),
                reply => Ok(reply),
            }
        })
    }

    #[track_caller]
    fn read_parsed_and_raw(&mut self) -> (RedisReply, String) {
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
            ("+", _) => RedisReply::Simple(rest.to_owned()),
            ("-", _) => RedisReply::Error(rest.to_owned()),
            (":", _) => RedisReply::Integer(rest.parse().map_err(io::Error::other)?),
            ("$", Ok(length)) => {
                let mut value = vec![0; length + 2];
                self.0.read_exact(&mut value)?;
                raw.extend_from_slice(&value);
                value.truncate(length);
                RedisReply::Bulk(Some(value))
            }
            ("*" | "%", Ok(length)) => {
                let count = if kind == "%" { 2 * length } else { length };
                let items: io::Result<_> = (0..count).map(|_| self.read_reply(raw)).collect();
                RedisReply::Array(Some(items?))
            }
            ("_", _) => RedisReply::Bulk(None),
            ("$", _) if rest == "-1" => RedisReply::Bulk(None),
            ("*", _) if rest == "-1" => RedisReply::Array(None),
            _ => return Err(io::Error::other(format!("unknown reply {line:?}"))),
        })
    }
}

/// Encodes a command.
pub fn encode(args: &[&str]) -> Vec<u8> {
    let items: String = args.iter().map(|arg| bulk(arg)).collect();
    format!("*{}\r\n{items}", args.len()).into_bytes()
}

/// Encodes a bulk string.
pub fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}
