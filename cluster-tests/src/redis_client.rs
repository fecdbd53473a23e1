//! A client of the `redis` listener, for stories about requests that overtake each other. It knows
//! only the answers that sessions need.

use crate::facts;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

/// How long a command may take. The node answers within two seconds.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long a cluster on a busy machine may be without a leader.
const LEADER_WITHIN: Duration = Duration::from_secs(30);

/// An answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RedisAnswer {
    /// A word such as `OK`.
    Word(String),
    /// An error, without the minus sign.
    Error(String),
    /// A number.
    Number(i64),
    /// A value; `None` if the key has none.
    Value(Option<Vec<u8>>),
    /// Several answers; `None` for a transaction that did not run.
    List(Option<Vec<RedisAnswer>>),
}

/// One connection.
#[derive(Debug)]
pub struct RedisClient(BufReader<TcpStream>);

impl RedisClient {
    /// Connects, and logs in with an API key.
    ///
    /// # Errors
    /// When the listener cannot be reached, or refuses the key.
    pub fn connect(at: SocketAddr, key: &str) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&at, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_nodelay(true)?;
        let mut client = Self(BufReader::new(stream));
        match client.ask(&["AUTH", key])? {
            RedisAnswer::Word(word) if word == "OK" => Ok(client),
            other => Err(io::Error::other(format!("AUTH: {other:?}"))),
        }
    }

    /// Whether the node has closed this idle connection.
    pub(crate) fn is_closed(&self) -> bool {
        let flags = RecvFlags::PEEK | RecvFlags::DONTWAIT;
        let peeked = recv(self.0.get_ref(), &mut [0_u8], flags);
        matches!(peeked, Ok((0, _)) | Err(Errno::CONNRESET))
    }

    /// Sends a command and reads its answer.
    ///
    /// # Errors
    /// When the connection fails, or the answer is of another kind.
    pub fn ask(&mut self, words: &[&str]) -> io::Result<RedisAnswer> {
        self.send(words)?;
        self.answer()
    }

    /// Sends a command, and does not wait for its answer.
    ///
    /// # Errors
    /// When the connection fails.
    pub fn send(&mut self, words: &[&str]) -> io::Result<()> {
        let mut command = format!("*{}\r\n", words.len());
        for word in words {
            command.push_str(&format!("${}\r\n{word}\r\n", word.len()));
        }
        self.0.get_mut().write_all(command.as_bytes())
    }

    /// Closes the sending side of the connection. Answers can still be read.
    ///
    /// # Errors
    /// When the connection has failed.
    pub fn stop_sending(&self) -> io::Result<()> {
        self.0.get_ref().shutdown(Shutdown::Write)
    }

    /// Like [`Self::ask`], and repeats the command while the node asks for that, as clients of web
    /// frameworks do.
    ///
    /// # Panics
    /// When the cluster has no leader for too long, or the connection fails.
    pub fn ask_surely(&mut self, words: &[&str]) -> RedisAnswer {
        facts::wait_until(words[0], LEADER_WITHIN, || match self.ask(words) {
            Ok(RedisAnswer::Error(error)) if error.starts_with("LOADING") => Err(error),
            answer => Ok(answer.expect("an answer")),
        })
    }

    /// The value under a key. An error of the listener is an error here.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn get(&mut self, key: &str) -> io::Result<Option<String>> {
        match self.ask(&["GET", key])? {
            RedisAnswer::Value(value) => {
                Ok(value.map(|value| String::from_utf8_lossy(&value).into_owned()))
            }
            other => Err(io::Error::other(format!("GET: {other:?}"))),
        }
    }

    /// Reads the next answer.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn answer(&mut self) -> io::Result<RedisAnswer> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let line = line.trim_end();
        let (kind, rest) = line.split_at_checked(1).unwrap_or_default();
        let number = || rest.parse::<i64>().map_err(io::Error::other);
        match kind {
            "+" => Ok(RedisAnswer::Word(rest.to_owned())),
            "-" => Ok(RedisAnswer::Error(rest.to_owned())),
            ":" => number().map(RedisAnswer::Number),
            "$" => match usize::try_from(number()?) {
                Err(_) => Ok(RedisAnswer::Value(None)),
                Ok(length) => {
                    let mut value = vec![0; length + 2];
                    self.0.read_exact(&mut value)?;
                    value.truncate(length);
                    Ok(RedisAnswer::Value(Some(value)))
                }
            },
            "*" => match usize::try_from(number()?) {
                Err(_) => Ok(RedisAnswer::List(None)),
                Ok(length) => {
                    let answers: io::Result<_> = (0..length).map(|_| self.answer()).collect();
                    Ok(RedisAnswer::List(Some(answers?)))
                }
            },
            _ => Err(io::Error::other(format!("unknown answer {line:?}"))),
        }
    }
}
