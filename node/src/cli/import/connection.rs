//! A connection to a Redis server or Sentinel. The import sends only read-only commands.
//!
//! The `redis` crate encodes the commands and parses the replies. It is given a stream, because its
//! own connections can't check a certificate against the host in the URL when a server announces an
//! IP address.
//!
//! [`CliError::Rejected`] indicates an error that retrying can't fix.

use super::super::error::CliError;
use super::address::{Endpoint, RedisCredentials};
use super::tls::TlsConnector;
use crate::cli::terminal::render::escape_text;
use redis::{FromRedisValue, InfoDict, Parser, Pipeline, ServerError, Value};
use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

/// Error codes from a server that is starting, busy, or failing over.
const TRANSIENT_ERRORS: [&str; 5] = ["LOADING", "BUSY", "CLUSTERDOWN", "MASTERDOWN", "TRYAGAIN"];

trait Transport: Read + Write {}
impl<T: Read + Write> Transport for T {}

pub(in crate::cli) struct RedisConnection {
    stream: Box<dyn Transport>,
    parser: Parser,
    endpoint: Endpoint,
}

pub(super) struct RedisRole {
    /// `standalone`, `cluster` or `sentinel`.
    pub(super) mode: String,
    pub(super) is_master: bool,
}

impl RedisConnection {
    /// `timeout` applies to connecting and to each read. The server's certificate must be valid for
    /// the endpoint's host or for `hostname`.
    pub(super) fn connect(
        endpoint: &Endpoint,
        hostname: Option<&str>,
        tls: Option<&TlsConnector>,
        timeout: Duration,
    ) -> Result<Self, CliError> {
        let open = || connect_tcp(endpoint, timeout);
        let stream: io::Result<Box<dyn Transport>> = match tls {
            Some(tls) => tls
                .connect(&endpoint.host, hostname, open)
                .map(|stream| Box::new(stream) as _),
            None => open().map(|stream| Box::new(stream) as _),
        };
        // A read timeout is reported as `WouldBlock`, and only the TLS handshake has read so far.
        let stream = stream.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => CliError::NotSent(format!(
                "{endpoint} did not respond to the TLS handshake; if it doesn't use TLS, use redis:// instead of rediss://"
            )),
            _ => CliError::NotSent(format!("{endpoint} cannot be reached: {error}")),
        })?;
        Ok(Self::from_stream(stream, endpoint))
    }

    /// Like [`Self::connect`], but accepts only a certificate for the endpoint's host and returns
    /// the raw I/O error.
    pub(in crate::cli) fn connect_to_host(
        endpoint: &Endpoint,
        tls: Option<&TlsConnector>,
        timeout: Duration,
    ) -> io::Result<Self> {
        let stream = connect_tcp(endpoint, timeout)?;
        let stream: Box<dyn Transport> = match tls {
            Some(tls) => Box::new(tls.handshake(stream, &endpoint.host)?),
            None => Box::new(stream),
        };
        Ok(Self::from_stream(stream, endpoint))
    }

    fn from_stream(stream: Box<dyn Transport>, endpoint: &Endpoint) -> Self {
        Self {
            stream,
            parser: Parser::new(),
            endpoint: endpoint.clone(),
        }
    }

    pub(super) fn log_in(&mut self, login: &RedisCredentials) -> Result<(), CliError> {
        let password = login.password.as_deref();
        match (login.user.as_deref(), password) {
            (Some(user), _) => self.query("AUTH", &[user, password.unwrap_or_default()]),
            (None, Some(password)) => self.query("AUTH", &[password]),
            (None, None) => Ok(()),
        }
    }

    /// Prefers `HELLO`, which needs no ACL permission. Falls back to `INFO` before Redis 6, which
    /// has neither `HELLO` nor ACLs.
    pub(super) fn role(&mut self) -> Result<RedisRole, CliError> {
        match self.query::<HashMap<String, Value>>("HELLO", &["2"]) {
            Ok(hello) => {
                let field = |name: &str| String::from_redis_value_ref(hello.get(name)?).ok();
                Ok(RedisRole {
                    mode: field("mode").unwrap_or_default(),
                    is_master: field("role").as_deref() != Some("replica"),
                })
            }
            Err(CliError::Rejected(_)) => {
                let info: InfoDict = self.query("INFO", &[])?;
                let mode = ["redis_mode", "server_mode"]
                    .into_iter()
                    .find_map(|name| info.get(name));
                Ok(RedisRole {
                    mode: mode.unwrap_or_default(),
                    is_master: info.get::<String>("role").as_deref() != Some("slave"),
                })
            }
            Err(error) => Err(error),
        }
    }

    /// Sends one command. Error messages never include the arguments.
    pub(super) fn query<T: FromRedisValue>(
        &mut self,
        command: &str,
        arguments: &[&str],
    ) -> Result<T, CliError> {
        let words: Vec<_> = command.split(' ').collect();
        match self
            .pipeline(redis::pipe().cmd(words[0]).arg(&words[1..]).arg(arguments))?
            .remove(0)
        {
            Value::ServerError(error) => Err(command_error(&self.endpoint, command, &error)),
            reply => {
                T::from_redis_value(reply).map_err(|_| unexpected_reply(&self.endpoint, command))
            }
        }
    }

    /// Pipelines several commands. Individual replies may be errors.
    pub(super) fn pipeline(&mut self, commands: &Pipeline) -> Result<Vec<Value>, CliError> {
        self.exchange(commands).map_err(|error| {
            CliError::Failed(format!(
                "the connection to {} failed: {error}",
                self.endpoint
            ))
        })
    }

    /// Returns one reply for each command.
    pub(in crate::cli) fn exchange(&mut self, commands: &Pipeline) -> io::Result<Vec<Value>> {
        self.stream.write_all(&commands.get_packed_pipeline())?;
        self.stream.flush()?;
        (0..commands.len())
            .map(|_| {
                self.parser
                    .parse_value(&mut self.stream)
                    .map_err(to_io_error)
            })
            .collect()
    }
}

/// Drops the text of a parse error, because it quotes the reply, which may contain a session.
fn to_io_error(error: redis::RedisError) -> io::Error {
    if error.is_timeout() {
        io::ErrorKind::TimedOut.into()
    } else if error.is_io_error() {
        io::Error::other(error)
    } else {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "it does not respond like a Redis server",
        )
    }
}

pub(super) fn command_error(endpoint: &Endpoint, command: &str, error: &ServerError) -> CliError {
    let code = error.code();
    let advice = match code {
        "NOAUTH" | "WRONGPASS" => {
            "; check the username, and provide the password with --password-file, or with \
             --sentinel-password-file for a Sentinel"
        }
        "NOPERM" => {
            "; the import needs this permission: grant it with ACL SETUSER, or use a different user"
        }
        _ => "",
    };
    let text = format!(
        "{endpoint} rejected {command}: {} {}{advice}",
        escape_text(code),
        error_reason(error)
    );
    if TRANSIENT_ERRORS.contains(&code) {
        CliError::Failed(text)
    } else {
        CliError::Rejected(text)
    }
}

/// Returns the text after an error's code. It omits the arguments that Redis echoes for an unknown
/// command, which may include a password or session key.
pub(in crate::cli) fn error_reason(error: &ServerError) -> String {
    let details = error.details().unwrap_or_default();
    escape_text(details.split(", with args").next().unwrap_or_default())
}

pub(super) fn unexpected_reply(endpoint: &Endpoint, command: &str) -> CliError {
    CliError::Rejected(format!(
        "{endpoint} does not respond to {command} like a Redis server; check the address"
    ))
}

fn connect_tcp(endpoint: &Endpoint, timeout: Duration) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for address in (endpoint.host.as_str(), endpoint.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => {
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Receives the canned replies and discards the requests.
    struct CannedServer(&'static [u8]);

    impl Read for CannedServer {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(buffer)
        }
    }

    impl Write for CannedServer {
        fn write(&mut self, request: &[u8]) -> io::Result<usize> {
            Ok(request.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn errors_quote_neither_arguments_nor_replies() {
        let endpoint = Endpoint {
            host: "old".to_owned(),
            port: 1,
        };
        for (reply, expected) in [
            (
                "-ERR unknown command 'AUTH', with args beginning with: 'hush'\r\n",
                "old:1 rejected AUTH: ERR unknown command 'AUTH'",
            ),
            ("+hush\r\n", "old:1 does not respond to AUTH like a Redis"),
            ("HTTP/1.1 400 hush\r\n", "it does not respond like a Redis"),
            ("$9\r\nhush", "the connection to old:1 failed"),
            ("*9223372036854775807\r\n", "the connection to old:1 failed"),
            ("$9223372036854775807\r\n", "the connection to old:1 failed"),
        ] {
            let server = Box::new(CannedServer(reply.as_bytes()));
            let result =
                RedisConnection::from_stream(server, &endpoint).query::<u8>("AUTH", &["hush"]);
            let message = result.unwrap_err().to_string();
            assert!(
                message.contains(expected) && !message.contains("hush"),
                "{message}"
            );
        }
    }
}
