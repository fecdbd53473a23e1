//! A connection to a Redis server or Sentinel. The import sends only read-only commands.
//!
//! [`CliError::Rejected`] indicates an error that retrying can't fix.

use super::super::error::CliError;
use super::address::{Endpoint, RedisCredentials};
use super::reply::Reply;
use super::tls::TlsConnector;
use crate::cli::terminal::render::escape_text;
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

/// Error codes from a server that is starting, busy, or failing over.
const TRANSIENT_ERRORS: [&str; 5] = ["LOADING", "BUSY", "CLUSTERDOWN", "MASTERDOWN", "TRYAGAIN"];

trait Transport: Read + Write {}
impl<T: Read + Write> Transport for T {}

pub(in crate::cli) struct RedisConnection {
    stream: BufReader<Box<dyn Transport>>,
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
        let stream = stream
            .map_err(|error| CliError::NotSent(format!("{endpoint} cannot be reached: {error}")))?;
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
            stream: BufReader::with_capacity(64 * 1024, stream),
            endpoint: endpoint.clone(),
        }
    }

    pub(super) fn log_in(&mut self, login: &RedisCredentials) -> Result<(), CliError> {
        let password = login.password.as_deref();
        match (login.user.as_deref(), password) {
            (Some(user), _) => self
                .query("AUTH", &[user, password.unwrap_or_default()])
                .map(drop),
            (None, Some(password)) => self.query("AUTH", &[password]).map(drop),
            (None, None) => Ok(()),
        }
    }

    /// Prefers `HELLO`, which needs no ACL permission. Falls back to `INFO` before Redis 6, which
    /// has neither `HELLO` nor ACLs.
    pub(super) fn role(&mut self) -> Result<RedisRole, CliError> {
        match self.query("HELLO", &["2"]) {
            Ok(hello) => Ok(RedisRole {
                mode: hello.field("mode").unwrap_or_default().to_owned(),
                is_master: hello.field("role") != Some("replica"),
            }),
            Err(CliError::Rejected(_)) => {
                let info = self.query("INFO", &[])?;
                let mode = info_field(&info, "redis_mode").or(info_field(&info, "server_mode"));
                Ok(RedisRole {
                    mode: mode.unwrap_or_default().to_owned(),
                    is_master: info_field(&info, "role") != Some("slave"),
                })
            }
            Err(error) => Err(error),
        }
    }

    /// Sends one command. Error messages never include the arguments.
    ///
    /// # Errors
    /// If the connection fails or the reply is an error.
    pub(super) fn query(&mut self, command: &str, arguments: &[&str]) -> Result<Reply, CliError> {
        let parts = command.split(' ').chain(arguments.iter().copied());
        match self.pipeline(&[parts.map(str::as_bytes).collect()])?.pop() {
            Some(Reply::Error(message)) => Err(command_error(&self.endpoint, command, &message)),
            reply => Ok(reply.unwrap_or(Reply::Nil)),
        }
    }

    /// Pipelines several commands. Individual replies may be errors.
    ///
    /// # Errors
    /// If the connection fails.
    pub(super) fn pipeline(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Reply>, CliError> {
        self.exchange(commands).map_err(|error| {
            CliError::Failed(format!(
                "the connection to {} failed: {error}",
                self.endpoint
            ))
        })
    }

    pub(in crate::cli) fn exchange(&mut self, commands: &[Vec<&[u8]>]) -> io::Result<Vec<Reply>> {
        let mut request = Vec::new();
        for parts in commands {
            write!(request, "*{}\r\n", parts.len())?;
            for part in parts {
                write!(request, "${}\r\n", part.len())?;
                request.extend_from_slice(part);
                request.extend_from_slice(b"\r\n");
            }
        }
        let stream = self.stream.get_mut();
        stream.write_all(&request)?;
        stream.flush()?;
        commands
            .iter()
            .map(|_| Reply::read(&mut self.stream))
            .collect()
    }
}

pub(super) fn command_error(endpoint: &Endpoint, command: &str, message: &str) -> CliError {
    let message = strip_arguments(message);
    let code = message.split(' ').next().unwrap_or_default();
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
    let text = format!("{endpoint} rejected {command}: {message}{advice}");
    if TRANSIENT_ERRORS.contains(&code) {
        CliError::Failed(text)
    } else {
        CliError::Rejected(text)
    }
}

/// Redis echoes the arguments of an unknown command, which may include a password or session key.
pub(in crate::cli) fn strip_arguments(error: &str) -> String {
    escape_text(error.split(", with args").next().unwrap_or_default())
}

pub(super) fn unexpected_reply(endpoint: &Endpoint, command: &str) -> CliError {
    CliError::Rejected(format!(
        "{endpoint} does not respond to {command} like a Redis server; check the address"
    ))
}

/// Extracts a field from an `INFO` reply.
pub(in crate::cli) fn info_field<'a>(info: &'a Reply, name: &str) -> Option<&'a str> {
    let mut lines = info.text()?.lines();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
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

    #[test]
    fn command_error_omits_arguments() {
        let endpoint = Endpoint {
            host: "old".to_owned(),
            port: 1,
        };
        let message = "ERR unknown command 'AUTH', with args beginning with: 'hush'";
        assert_eq!(
            command_error(&endpoint, "AUTH", message).to_string(),
            "old:1 rejected AUTH: ERR unknown command 'AUTH'"
        );
    }
}
