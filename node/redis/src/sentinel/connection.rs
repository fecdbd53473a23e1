//! Serves one connection to a Sentinel: its commands, and the events that it has subscribed to.

use super::members::{Sentinel, SentinelEvent};
use crate::client::sanitize_name;
use crate::commands::call::{CommandReply, is_option};
use crate::commands::server::REDIS_VERSION;
use crate::error::CommandError;
use crate::limits::RequestLimits;
use crate::reply::{ProtocolVersion, Reply};
use crate::request::{Args, RequestReader};
use crate::socket::{PeerInfo, RespService};
use bytes::{Bytes, BytesMut};
use curfew_connection::connections::RequestGuard;
use curfew_connection::rejection::reject_connection;
use curfew_model::domain::matches_pattern;
use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Maximum channels and patterns per connection.
const SUBSCRIPTIONS_MAX: usize = 64;
const LIMITS: RequestLimits = RequestLimits {
    args_max: SUBSCRIPTIONS_MAX + 1,
    ..RequestLimits::UNAUTHENTICATED
};

impl RespService for Sentinel {
    const NAME: &'static str = "sentinel";

    async fn serve(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        peer: PeerInfo,
        stopped: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let mut stopped = pin!(stopped);
        let mut events = self.events.subscribe();
        let mut requests = RequestReader::default();
        let mut client = SentinelClient::default();
        while !client.has_quit {
            tokio::select! {
                biased;
                event = events.recv() => match event {
                    Ok(event) => client.deliver(&event),
                    // The client has missed events, so make it reconnect and query again.
                    Err(_) => break,
                },
                read = stream.read_buf(requests.read_buffer()) => if read? == 0 {
                    break;
                },
                () = &mut stopped => break,
            }
            while !client.has_quit {
                match requests.next(&LIMITS) {
                    Ok(Some(args)) => client.execute(self, peer.id, args),
                    Ok(None) => break,
                    Err(error) => {
                        return reject_connection(stream, &client.out, &error.to_reply()).await;
                    }
                }
            }
            stream.write_all(&client.out.split()).await?;
            stream.flush().await?;
        }
        stream.shutdown().await
    }
}

#[derive(Default)]
struct SentinelClient {
    version: ProtocolVersion,
    /// Pairs of `(is_pattern, name)`.
    subscriptions: BTreeSet<(bool, Bytes)>,
    out: BytesMut,
    has_quit: bool,
    /// Whether the client identified itself as `redis_exporter`.
    is_monitor: bool,
}

impl SentinelClient {
    fn execute(&mut self, sentinel: &Sentinel, id: i64, args: Args<'_>) {
        // Mark the connection as used, so that it is not closed as idle.
        drop(RequestGuard::begin());
        let reply = match &*args.name().to_ascii_uppercase() {
            _ if args.exceeded_limit().is_some() => Err(CommandError::new(
                "ERR the command is too large for a Sentinel",
            )),
            b"SUBSCRIBE" if args.len() > 1 => return self.subscribe("subscribe", args),
            b"PSUBSCRIBE" if args.len() > 1 => return self.subscribe("psubscribe", args),
            b"UNSUBSCRIBE" => return self.unsubscribe("unsubscribe", args),
            b"PUNSUBSCRIBE" => return self.unsubscribe("punsubscribe", args),
            b"SENTINEL" => sentinel.execute(args, self.is_monitor),
            b"HELLO" => self.hello(id, args),
            b"PING" => Ok(self.pong(args.get(1))),
            // A Sentinel reveals only addresses, so it does not check passwords.
            b"AUTH" | b"SELECT" => Ok(Reply::OK),
            b"CLIENT" => {
                self.is_monitor |= args.get(2) == Some(b"redis_exporter");
                client_command(id, args.get(1).unwrap_or_default())
            }
            b"ROLE" => {
                let names = sentinel.names.iter().map(Reply::text).collect();
                Ok(Reply::Array(vec![
                    Reply::text("sentinel"),
                    Reply::Array(names),
                ]))
            }
            b"INFO" => Ok(sentinel.info()),
            b"QUIT" => {
                self.has_quit = true;
                Ok(Reply::OK)
            }
            _ => Err(CommandError::new(format!(
                "ERR unknown command '{}'. This port is a Sentinel; the sessions are at the address in redis.listen",
                sanitize_name(args.name())
            ))),
        };
        self.send(&reply.unwrap_or_else(Reply::Error));
    }

    fn send(&mut self, reply: &Reply) {
        reply.write(self.version, &mut self.out);
    }

    fn hello(&mut self, id: i64, args: Args<'_>) -> CommandReply {
        self.version = self.version.negotiate(args.get(1))?;
        Ok(Reply::Map(vec![
            ("server", Reply::text("redis")),
            ("version", Reply::text(REDIS_VERSION)),
            ("proto", Reply::Integer(self.version.number())),
            ("id", Reply::Integer(id)),
            ("mode", Reply::text("sentinel")),
            ("modules", Reply::Array(Vec::new())),
        ]))
    }

    fn pong(&self, text: Option<&[u8]>) -> Reply {
        let text = text.map(Bytes::copy_from_slice);
        if self.version == ProtocolVersion::Resp2 && !self.subscriptions.is_empty() {
            return Reply::Array(vec![
                Reply::text("pong"),
                Reply::Bytes(text.unwrap_or_default()),
            ]);
        }
        text.map_or(Reply::Status("PONG"), Reply::Bytes)
    }

    fn subscribe(&mut self, command: &str, args: Args<'_>) {
        for name in args.iter_from(1).map(Bytes::copy_from_slice) {
            if self.subscriptions.len() == SUBSCRIPTIONS_MAX {
                let error =
                    format!("ERR a connection may have at most {SUBSCRIPTIONS_MAX} subscriptions");
                return self.send(&Reply::Error(CommandError::new(error)));
            }
            self.subscriptions
                .insert((command.starts_with('p'), name.clone()));
            self.confirm(command, Some(name));
        }
    }

    fn unsubscribe(&mut self, command: &str, args: Args<'_>) {
        let is_pattern = command.starts_with('p');
        let mut names: Vec<_> = args.iter_from(1).map(Bytes::copy_from_slice).collect();
        if names.is_empty() {
            let subscriptions = self
                .subscriptions
                .iter()
                .filter(|entry| entry.0 == is_pattern);
            names.extend(subscriptions.map(|(_, name)| name.clone()));
        }
        if names.is_empty() {
            self.confirm(command, None);
        }
        for name in names {
            self.subscriptions.remove(&(is_pattern, name.clone()));
            self.confirm(command, Some(name));
        }
    }

    fn confirm(&mut self, command: &str, name: Option<Bytes>) {
        let count = Reply::count(self.subscriptions.len());
        self.send(&Reply::Push(vec![
            Reply::text(command),
            Reply::bytes_or_nil(name),
            count,
        ]));
    }

    fn deliver(&mut self, event: &SentinelEvent) {
        let channel = event.channel.as_bytes();
        for (is_pattern, name) in &self.subscriptions {
            let mut message = match is_pattern {
                true if matches_pattern(name, channel) => {
                    vec![Reply::text("pmessage"), Reply::Bytes(name.clone())]
                }
                false if name == channel => vec![Reply::text("message")],
                _ => continue,
            };
            message.extend([Reply::text(event.channel), Reply::text(&event.payload)]);
            Reply::Push(message).write(self.version, &mut self.out);
        }
    }
}

/// `CLIENT subcommand`. Unknown subcommands must fail, because some clients would expect push
/// messages after `OK`.
fn client_command(id: i64, subcommand: &[u8]) -> CommandReply {
    if is_option(subcommand, "SETNAME") || is_option(subcommand, "SETINFO") {
        Ok(Reply::OK)
    } else if is_option(subcommand, "ID") {
        Ok(Reply::Integer(id))
    } else {
        Err(CommandError::new(format!(
            "ERR unknown subcommand '{}'",
            sanitize_name(subcommand)
        )))
    }
}
