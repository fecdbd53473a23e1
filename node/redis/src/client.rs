//! The state of one connection: its API key, protocol version, and transaction.

use super::availability::Availability;
use super::commands::call::{CommandCall, CommandReply, ConnectionFacts, TOGETHER_MAX};
use super::commands::table::{RedisCommand, is_for_others};
use super::error::{CommandError, CommandResult};
use super::limits::RequestLimits;
use super::login::RedisLogin;
use super::reply::{ProtocolVersion, Reply};
use super::request::{TooLarge, Words};
use super::socket::AcceptedClient;
use super::together::WaitingCommand;
use super::transaction::QueuedTransaction;
use bytes::Bytes;
use curfew_model::domain::RefusalKind;
use curfew_platform::clock::Clock;
use curfew_service::arrival::Arrival;
use curfew_service::audit::AuditNote;
use curfew_service::call::ServiceCall;
use curfew_service::caller::Caller;
use curfew_service::node::Service;
use curfew_service::stored::{KeysRead, StoredSessions, WatchedKeys};
use futures::future::join_all;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

const NAME_MAX_BYTES: usize = 24;
/// Commands that clients and monitors probe for but don't require.
const ONLY_TRIED: [&str; 4] = ["COMMANDLOG", "DELEX", "DELIFEQ", "SENTINEL"];

pub(crate) struct ClientState {
    pub(crate) accepted: AcceptedClient,
    pub(crate) facts: ConnectionFacts,
    pub(crate) name: Bytes,
    pub(crate) version: ProtocolVersion,
    pub(crate) login: Option<RedisLogin>,
    read: RefCell<KeysRead>,
    pub(crate) arrival: Arrival,
    transaction: Option<QueuedTransaction>,
    watched: WatchedKeys,
    pub(crate) has_quit: bool,
}

pub(crate) struct AnsweredCommand {
    /// The uppercase command name, or `other`.
    pub(crate) command: &'static str,
    pub(crate) reply: CommandReply,
    pub(crate) elapsed_us: u64,
    pub(crate) audit: AuditNote,
}

impl AnsweredCommand {
    pub(crate) fn is_unknown(&self) -> bool {
        self.reply.as_ref().is_err_and(CommandError::is_unknown)
    }
}

impl ClientState {
    pub(crate) fn new(accepted: AcceptedClient, availability: Arc<Availability>) -> Self {
        Self {
            accepted,
            facts: ConnectionFacts {
                database: Cell::new(0),
                availability,
            },
            name: Bytes::new(),
            version: ProtocolVersion::default(),
            login: None,
            read: RefCell::default(),
            arrival: Arrival::new(accepted.since),
            transaction: None,
            watched: WatchedKeys::default(),
            has_quit: false,
        }
    }

    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.accepted.address.map(|it| it.ip().to_canonical())
    }

    pub(crate) fn is_known(&self) -> bool {
        self.login.is_some()
    }

    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.login.as_ref().map(|login| &login.caller)
    }

    pub(crate) fn limits(&self) -> RequestLimits {
        self.login
            .as_ref()
            .map_or(RequestLimits::WITHOUT_KEY, RedisLogin::limits)
    }

    /// Call this after every socket read, so that a revoked or expired API key stops working
    /// immediately.
    pub(crate) fn check_key(&mut self, node: &Service) {
        self.login = self.login.take().and_then(|login| login.again(node));
    }

    /// Returns the request's command if it can run concurrently with commands on other keys.
    pub(crate) fn independent(&self, words: Words<'_>) -> Option<&'static RedisCommand> {
        let is_ready = self.is_known() && self.transaction.is_none() && words.refused().is_none();
        let mut capitals = [0; NAME_MAX_BYTES];
        RedisCommand::find(in_capitals(words.name(), &mut capitals))
            .filter(|command| is_ready && command.is_for_one_session(words.len()))
    }

    /// Runs independent commands concurrently.
    pub(crate) async fn answer_together(
        &self,
        node: &Arc<Service>,
        waiting: &[WaitingCommand],
    ) -> Vec<AnsweredCommand> {
        let started = node.clock.boot();
        let running = waiting.iter().map(async |one| {
            let audit = AuditNote::default();
            let run = async {
                let mut store = self.store(node, &audit)?;
                // Read order is meaningless on a connection that many users share.
                store.read.take_if(|_| waiting.len() > 1);
                let words = one.words.words();
                one.command
                    .run(CommandCall::new(store, &self.facts, words))
                    .await
            };
            AnsweredCommand {
                command: one.command.name,
                reply: run.await,
                elapsed_us: node.clock.boot().us_since(started),
                audit,
            }
        });
        let answered = join_all(running).await;
        self.arrival.note_progress(started, node.clock.boot());
        answered
    }

    pub(crate) async fn answer(
        &mut self,
        node: Option<&Arc<Service>>,
        clock: &Clock,
        words: Words<'_>,
    ) -> AnsweredCommand {
        let (started, audit) = (clock.boot(), AuditNote::default());
        let mut capitals = [0; NAME_MAX_BYTES];
        let name = in_capitals(words.name(), &mut capitals);
        let (command, reply) = match name {
            _ if let Some(exceeded) = words.refused() => {
                let command = RedisCommand::find(name).map_or("other", |command| command.name);
                (command, Err(self.too_large(node.is_some(), name, exceeded)))
            }
            "EXEC" if words.len() > 1 => {
                (self.transaction, self.watched) = (None, WatchedKeys::default());
                let error = "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command";
                ("EXEC", Err(CommandError::new(error)))
            }
            "RESET" | "MULTI" | "DISCARD" if words.len() > 1 => {
                ("other", Err(self.refuse(CommandError::wrong_number(name))))
            }
            "QUIT" => ("QUIT", self.quit()),
            "AUTH" => ("AUTH", self.auth(node.map(Arc::as_ref), words).await),
            "HELLO" => ("HELLO", self.hello(node.map(Arc::as_ref), words).await),
            "RESET" => ("RESET", self.reset()),
            "MULTI" => ("MULTI", self.begin()),
            "DISCARD" => ("DISCARD", self.discard()),
            // Box the transaction's large future to keep the future of every command small.
            "EXEC" => ("EXEC", Box::pin(self.exec(node, &audit)).await),
            "WATCH" => ("WATCH", self.watch(node, &audit, words).await),
            "UNWATCH" if self.transaction.is_none() => ("UNWATCH", self.unwatch()),
            "CLIENT" => ("CLIENT", self.client(clock, words)),
            _ => {
                let command = RedisCommand::find(name);
                let reply = self.run(node, &audit, command, name, words).await;
                (command.map_or("other", |command| command.name), reply)
            }
        };
        let now = clock.boot();
        self.arrival.note_progress(started, now);
        AnsweredCommand {
            command,
            reply,
            elapsed_us: now.us_since(started),
            audit,
        }
    }

    async fn run(
        &mut self,
        node: Option<&Arc<Service>>,
        audit: &AuditNote,
        command: Option<&'static RedisCommand>,
        name: &str,
        words: Words<'_>,
    ) -> CommandReply {
        let node = node.ok_or(CommandError::STARTING)?;
        let login = self.login.as_ref().ok_or(CommandError::NO_AUTH)?;
        let value_max_bytes = login.value_max_bytes;
        let checked = match command {
            None => Err(unknown(name, words)),
            Some(command) if !command.takes(words.len()) => Err(CommandError::wrong_number(name)),
            Some(command) => Ok(command),
        };
        let Some(transaction) = &mut self.transaction else {
            let store = self.store(node, audit)?;
            return checked?
                .run(CommandCall::new(store, &self.facts, words))
                .await;
        };
        let queued = checked.and_then(|command| transaction.add(command, words, value_max_bytes));
        transaction.is_broken |= queued.is_err();
        queued.map(|()| Reply::Status("QUEUED"))
    }

    fn too_large(&mut self, has_started: bool, name: &str, exceeded: TooLarge) -> CommandError {
        match &self.login {
            Some(login) => self.refuse(CommandError::too_large(exceeded, login.value_max_bytes)),
            None if matches!(name, "" | "AUTH" | "HELLO") => CommandError::new(
                "ERR the command is too large for a client that has not sent its API key",
            ),
            None if has_started => CommandError::NO_AUTH,
            None => CommandError::STARTING,
        }
    }

    /// Rejecting a command also aborts the current transaction.
    fn refuse(&mut self, error: CommandError) -> CommandError {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_broken = true;
        }
        error
    }

    fn store<'a>(
        &'a self,
        node: &'a Arc<Service>,
        audit: &'a AuditNote,
    ) -> CommandResult<StoredSessions<'a>> {
        let call = ServiceCall {
            service: node,
            caller: self.caller().ok_or(CommandError::NO_AUTH)?,
            arrival: &self.arrival,
            idempotency: None,
            audit,
        };
        Ok(call.stored(Some(&self.read)))
    }

    fn quit(&mut self) -> CommandReply {
        self.has_quit = true;
        Ok(Reply::OK)
    }

    /// `RESET`: restores the connection's initial state.
    fn reset(&mut self) -> CommandReply {
        let since = self.arrival.since();
        *self = Self::new(self.accepted, self.facts.availability.clone());
        self.arrival.not_before(since);
        Ok(Reply::Status("RESET"))
    }

    fn begin(&mut self) -> CommandReply {
        if !self.is_known() {
            return Err(CommandError::NO_AUTH);
        }
        if self.transaction.is_some() {
            return Err(CommandError::new("ERR MULTI calls can not be nested"));
        }
        self.transaction = Some(QueuedTransaction::default());
        Ok(Reply::OK)
    }

    fn discard(&mut self) -> CommandReply {
        self.transaction
            .take()
            .ok_or(CommandError::new("ERR DISCARD without MULTI"))?;
        self.watched = WatchedKeys::default();
        Ok(Reply::OK)
    }

    async fn exec(&mut self, node: Option<&Arc<Service>>, audit: &AuditNote) -> CommandReply {
        let node = node.ok_or(CommandError::STARTING)?;
        let transaction = self
            .transaction
            .take()
            .ok_or(CommandError::new("ERR EXEC without MULTI"))?;
        let watched = std::mem::take(&mut self.watched);
        if transaction.is_broken {
            return Err(CommandError::new(
                "EXECABORT Transaction discarded because of previous errors.",
            ));
        }
        transaction
            .run(self.store(node, audit)?, &self.facts, &watched)
            .await
    }

    /// `WATCH key ..`: the next transaction runs only if these sessions have not changed.
    async fn watch(
        &mut self,
        node: Option<&Arc<Service>>,
        audit: &AuditNote,
        words: Words<'_>,
    ) -> CommandReply {
        let store = self.store(node.ok_or(CommandError::STARTING)?, audit)?;
        if self.transaction.is_some() {
            return Err(CommandError::new("ERR WATCH inside MULTI is not allowed"));
        }
        if words.len() < 2 {
            return Err(CommandError::wrong_number("watch"));
        }
        if self.watched.len() + words.len() > TOGETHER_MAX {
            return Err(CommandError::new(format!(
                "ERR WATCH requires fewer than {TOGETHER_MAX} session keys"
            )));
        }
        let keys: Vec<_> = words.from(1).collect();
        self.watched = store.watch(&keys, self.watched.clone()).await?;
        Ok(Reply::OK)
    }

    fn unwatch(&mut self) -> CommandReply {
        self.caller().ok_or(CommandError::NO_AUTH)?;
        self.watched = WatchedKeys::default();
        Ok(Reply::OK)
    }
}

/// Uppercases `name` into `buffer`. Returns an empty string if the name is too long or is not
/// UTF-8.
fn in_capitals<'a>(name: &[u8], buffer: &'a mut [u8; NAME_MAX_BYTES]) -> &'a str {
    let Some(capitals) = buffer.get_mut(..name.len()) else {
        return "";
    };
    capitals.copy_from_slice(name);
    capitals.make_ascii_uppercase();
    std::str::from_utf8(capitals).unwrap_or_default()
}

fn unknown(name: &str, words: Words<'_>) -> CommandError {
    let is_event = |it: &[u8]| it.starts_with(b"__key") || it.starts_with(b"spring:session");
    if name.ends_with("SUBSCRIBE") && words.from(1).any(is_event) {
        CommandError::no_events()
    } else if is_for_others(name) {
        CommandError::refusal(
            RefusalKind::Command,
            format!(
                "ERR {name} is not supported. Curfew stores sessions and has no lists, sets, queues, or channels: use a separate Redis server for those"
            ),
        )
    } else {
        let text = format!("ERR unknown command '{}'", shown(words.name()));
        // Report only input that looks like a command name, because anything else may be a secret.
        let is_name =
            !name.is_empty() && name.bytes().all(|it| it.is_ascii_uppercase() || it == b'.');
        match is_name && !ONLY_TRIED.contains(&name) {
            true => CommandError::refusal(RefusalKind::Command, text),
            false => CommandError::new(text),
        }
    }
}

/// Truncates a client-supplied name and removes unprintable bytes.
pub(crate) fn shown(name: &[u8]) -> String {
    let visible = name.iter().take(64).filter(|byte| byte.is_ascii_graphic());
    visible.map(|byte| char::from(*byte)).collect()
}
