//! Serves one connection to a Sentinel: its commands, and the events that it has subscribed to.

use super::members::{Sentinel, SentinelEvent};
use crate::client::shown;
use crate::commands::call::{CommandReply, is_option};
use crate::commands::server::REDIS_VERSION;
use crate::error::CommandError;
use crate::limits::RequestLimits;
use crate::reply::{ProtocolVersion, Reply};
use crate::request::{RequestReader, Words};
use crate::socket::{AcceptedClient, RespService};
use bytes::{Bytes, BytesMut};
use curfew_connection::connections::InRequest;
use curfew_connection::refusal::refuse;
use curfew_model::domain::matches_pattern;
use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Maximum channels and patterns per connection.
const SUBSCRIPTIONS_MAX: usize = 64;
const LIMITS: RequestLimits = RequestLimits {
    words_max: SUBSCRIPTIONS_MAX + 1,
    ..RequestLimits::WITHOUT_KEY
};

impl RespService for Sentinel {
    const NAME: &'static str = "sentinel";

    async fn serve(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        accepted: AcceptedClient,
        stopped: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let (mut stopped, mut events) = (pin!(stopped), self.events.subscribe());
        let (mut requests, mut client) = (RequestReader::default(), SentinelClient::default());
        while !client.has_quit {
            tokio::select! {
                biased;
                event = events.recv() => match event {
                    Ok(event) => client.deliver(&event),
                    // The client has missed events, so make it reconnect and query again.
                    Err(_) => break,
                },
                read = stream.read_buf(requests.space()) => if read? == 0 {
                    break;
                },
                () = &mut stopped => break,
            }
            while !client.has_quit {
                match requests.next(&LIMITS) {
                    Ok(Some(words)) => client.answer(self, accepted.id, words),
                    Ok(None) => break,
                    Err(error) => return refuse(stream, &client.out, &error.last_answer()).await,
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
    fn answer(&mut self, sentinel: &Sentinel, id: i64, words: Words<'_>) {
        // Mark the connection as used, so that it is not closed as idle.
        drop(InRequest::begin());
        let reply = match &*words.name().to_ascii_uppercase() {
            _ if words.refused().is_some() => Err(CommandError::new(
                "ERR the command is too large for a Sentinel",
            )),
            b"SUBSCRIBE" if words.len() > 1 => return self.subscribe("subscribe", words),
            b"PSUBSCRIBE" if words.len() > 1 => return self.subscribe("psubscribe", words),
            b"UNSUBSCRIBE" => return self.unsubscribe("unsubscribe", words),
            b"PUNSUBSCRIBE" => return self.unsubscribe("punsubscribe", words),
            b"SENTINEL" => sentinel.answer(words, self.is_monitor),
            b"HELLO" => self.hello(id, words),
            b"PING" => Ok(self.pong(words.get(1))),
            // A Sentinel reveals only addresses, so it does not check passwords.
            b"AUTH" | b"SELECT" => Ok(Reply::OK),
            b"CLIENT" => {
                self.is_monitor |= words.get(2) == Some(b"redis_exporter");
                client(id, words.get(1).unwrap_or_default())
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
                shown(words.name())
            ))),
        };
        self.send(&reply.unwrap_or_else(Reply::Error));
    }

    fn send(&mut self, reply: &Reply) {
        reply.write(self.version, &mut self.out);
    }

    fn hello(&mut self, id: i64, words: Words<'_>) -> CommandReply {
        self.version = self.version.asked(words.get(1))?;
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

    fn subscribe(&mut self, command: &str, words: Words<'_>) {
        for name in words.from(1).map(Bytes::copy_from_slice) {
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

    fn unsubscribe(&mut self, command: &str, words: Words<'_>) {
        let is_pattern = command.starts_with('p');
        let mut names: Vec<_> = words.from(1).map(Bytes::copy_from_slice).collect();
        if names.is_empty() {
            let all = self.subscriptions.iter().filter(|it| it.0 == is_pattern);
            names.extend(all.map(|(_, name)| name.clone()));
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
            Reply::value(name),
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
            message.extend([Reply::text(event.channel), Reply::text(&event.text)]);
            Reply::Push(message).write(self.version, &mut self.out);
        }
    }
}

/// `CLIENT subcommand`. Unknown subcommands must fail, because some clients would expect push
/// messages after `OK`.
fn client(id: i64, subcommand: &[u8]) -> CommandReply {
    if is_option(subcommand, "SETNAME") || is_option(subcommand, "SETINFO") {
        Ok(Reply::OK)
    } else if is_option(subcommand, "ID") {
        Ok(Reply::Integer(id))
    } else {
        Err(CommandError::new(format!(
            "ERR unknown subcommand '{}'",
            shown(subcommand)
        )))
    }
}
