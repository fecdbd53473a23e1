//! The state of one connection: its API key, protocol version, and transaction.

use super::auth::RedisLogin;
use super::availability::Availability;
use super::commands::call::{
    BATCH_KEYS_MAX, CommandCall, CommandReply, ConnectionContext, UnsentReplies,
};
use super::commands::table::{RedisCommand, is_unsupported_command};
use super::error::{CommandError, CommandResult};
use super::limits::RequestLimits;
use super::pipeline::PendingCommand;
use super::reply::{ProtocolVersion, Reply};
use super::request::{Args, LimitExceeded};
use super::session_lock::SessionLock;
use super::socket::PeerInfo;
use super::transaction::QueuedTransaction;
use bytes::Bytes;
use curfew_model::domain::RejectionKind;
use curfew_platform::clock::Clock;
use curfew_service::arrival::Arrival;
use curfew_service::audit::AuditContext;
use curfew_service::call::ServiceCall;
use curfew_service::caller::Caller;
use curfew_service::error::problems;
use curfew_service::service::Service;
use curfew_stored::{RecentReads, Store, StoredSessions, WatchedKeys};
use futures::future::join_all;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

const COMMAND_NAME_MAX_BYTES: usize = 24;
/// Commands that clients and monitors probe for but don't require.
const OPTIONAL_COMMANDS: [&str; 4] = ["COMMANDLOG", "DELEX", "DELIFEQ", "SENTINEL"];

/// The parts of a started node that commands use.
pub(crate) struct Node {
    pub(crate) service: Arc<Service>,
    pub(crate) store: Arc<Store>,
}

impl Deref for Node {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.service
    }
}

pub(crate) struct ClientState {
    pub(crate) peer: PeerInfo,
    pub(crate) context: ConnectionContext,
    pub(crate) name: Bytes,
    pub(crate) version: ProtocolVersion,
    pub(crate) login: Option<RedisLogin>,
    pub(crate) has_sent_password: bool,
    pub(crate) lock: SessionLock,
    recent_reads: RefCell<RecentReads>,
    pub(crate) arrival: Arrival,
    transaction: Option<QueuedTransaction>,
    watched: WatchedKeys,
    pub(crate) has_quit: bool,
}

pub(crate) struct CompletedCommand {
    /// The uppercase command name, or `other`.
    pub(crate) command: &'static str,
    pub(crate) reply: CommandReply,
    pub(crate) elapsed_us: u64,
    pub(crate) audit: AuditContext,
}

impl CompletedCommand {
    pub(crate) fn lacks_memory(&self) -> bool {
        (self.reply.as_ref()).is_err_and(|error| *error == problems::low_memory().into())
    }

    pub(crate) fn is_outcome_unknown(&self) -> bool {
        self.reply
            .as_ref()
            .is_err_and(CommandError::is_outcome_unknown)
    }
}

impl ClientState {
    pub(crate) fn new(peer: PeerInfo, availability: Arc<Availability>) -> Self {
        Self {
            peer,
            context: ConnectionContext {
                database: Cell::new(0),
                has_used_keys: Cell::new(false),
                availability,
                replies: RefCell::new(UnsentReplies::new()),
            },
            name: Bytes::new(),
            version: ProtocolVersion::default(),
            login: None,
            has_sent_password: false,
            lock: SessionLock::default(),
            recent_reads: RefCell::default(),
            arrival: Arrival::new(peer.connected_at),
            transaction: None,
            watched: WatchedKeys::default(),
            has_quit: false,
        }
    }

    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.peer.address.map(|address| address.ip().to_canonical())
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.login.is_some()
    }

    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.login.as_ref().map(|login| &login.caller)
    }

    pub(crate) fn limits(&self) -> RequestLimits {
        self.login
            .as_ref()
            .map_or(RequestLimits::UNAUTHENTICATED, RedisLogin::limits)
    }

    /// Call this after every socket read, so that a revoked or expired API key stops working
    /// immediately.
    pub(crate) fn revalidate_api_key(&mut self, node: &Service) {
        self.login = self.login.take().and_then(|login| login.revalidate(node));
    }

    /// Returns the request's command if it can run concurrently with commands on other keys.
    pub(crate) fn batchable_command(&self, args: Args<'_>) -> Option<&'static RedisCommand> {
        let is_ready = self.is_authenticated()
            && self.transaction.is_none()
            && args.exceeded_limit().is_none();
        let mut uppercase = [0; COMMAND_NAME_MAX_BYTES];
        RedisCommand::find(to_uppercase(args.name(), &mut uppercase))
            .filter(|command| is_ready && command.is_single_key(args))
    }

    /// Runs independent commands concurrently.
    pub(crate) async fn execute_batch(
        &mut self,
        node: &Node,
        batch: &[PendingCommand],
    ) -> Vec<CompletedCommand> {
        let started = node.clock.boot();
        let tasks = batch.iter().map(async |pending| {
            let audit = AuditContext::default();
            let run = async {
                let mut store = self.store(node, &audit)?;
                let caller = store.call.caller;
                node.fairness.wait_for_turn(caller, started).await;
                // Read order is meaningless on a connection that many users share.
                store.recent_reads.take_if(|_| batch.len() > 1);
                let args = pending.args.as_args();
                pending
                    .command
                    .run(CommandCall::new(store, &self.context, args))
                    .await
            };
            CompletedCommand {
                command: pending.command.name,
                reply: run.await,
                elapsed_us: node.clock.boot().us_since(started),
                audit,
            }
        });
        let completed = join_all(tasks).await;
        for (pending, completed) in batch.iter().zip(&completed) {
            self.track_lock(completed.command, pending.args.as_args(), &completed.reply);
        }
        self.arrival.record_progress(started, node.clock.boot());
        completed
    }

    pub(crate) async fn execute(
        &mut self,
        node: Option<&Node>,
        clock: &Clock,
        args: Args<'_>,
    ) -> CompletedCommand {
        let started = clock.boot();
        let audit = AuditContext::default();
        let mut uppercase = [0; COMMAND_NAME_MAX_BYTES];
        let name = to_uppercase(args.name(), &mut uppercase);
        let (command, reply) = match name {
            _ if let Some(exceeded) = args.exceeded_limit() => {
                let command = RedisCommand::find(name).map_or("other", |command| command.name);
                (
                    command,
                    Err(self.reject_oversized(node.is_some(), name, exceeded)),
                )
            }
            "EXEC" if args.len() > 1 => {
                self.transaction = None;
                self.watched = WatchedKeys::default();
                let error = "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command";
                ("EXEC", Err(CommandError::new(error)))
            }
            "RESET" | "MULTI" | "DISCARD" if args.len() > 1 => {
                ("other", Err(self.reject(CommandError::wrong_arity(name))))
            }
            "QUIT" => ("QUIT", self.quit()),
            "AUTH" => ("AUTH", self.auth(node.map(Deref::deref), args).await),
            "HELLO" => ("HELLO", self.hello(node.map(Deref::deref), args).await),
            "RESET" => ("RESET", self.reset()),
            "MULTI" => ("MULTI", self.multi()),
            "DISCARD" => ("DISCARD", self.discard()),
            // Box the transaction's large future to keep the future of every command small.
            "EXEC" => ("EXEC", Box::pin(self.exec(node, &audit)).await),
            "WATCH" => ("WATCH", self.watch(node, &audit, args).await),
            "UNWATCH" if self.transaction.is_none() => ("UNWATCH", self.unwatch()),
            "CLIENT" => ("CLIENT", self.client(clock, args)),
            _ => {
                let command = RedisCommand::find(name);
                let reply = self.run_or_queue(node, &audit, command, name, args).await;
                (command.map_or("other", |command| command.name), reply)
            }
        };
        self.track_lock(command, args, &reply);
        let now = clock.boot();
        self.arrival.record_progress(started, now);
        CompletedCommand {
            command,
            reply,
            elapsed_us: now.us_since(started),
            audit,
        }
    }

    fn track_lock(&mut self, command: &str, args: Args<'_>, reply: &CommandReply) {
        match reply {
            Ok(reply) => (self.lock).observe(command, args, reply, &self.context.availability),
            Err(error) if error.is_late_save() => self.lock.observe_late_save(),
            Err(_) => {}
        }
    }

    /// Releases the lock on an ended session, which would keep its browser from the login page. Call this
    /// once the client has disconnected.
    pub(crate) async fn release_abandoned_lock(&self, node: &Node) -> CommandResult<()> {
        if let Some((key, value)) = self.lock.abandoned() {
            let audit = AuditContext::default();
            self.store(node, &audit)?.release_lock(key, value).await?;
        }
        Ok(())
    }

    async fn run_or_queue(
        &mut self,
        node: Option<&Node>,
        audit: &AuditContext,
        command: Option<&'static RedisCommand>,
        name: &str,
        args: Args<'_>,
    ) -> CommandReply {
        let node = node.ok_or(CommandError::STARTING)?;
        let login = self.login.as_ref().ok_or(CommandError::NO_AUTH)?;
        let value_max_bytes = login.value_max_bytes;
        let validated = match command {
            None => Err(unknown_command_error(name, args)),
            Some(command) if !command.accepts_arg_count(args.len()) => {
                Err(CommandError::wrong_arity(name))
            }
            Some(command) => Ok(command),
        };
        let Some(transaction) = &mut self.transaction else {
            let store = self.store(node, audit)?;
            let now = node.clock.boot();
            node.fairness.wait_for_turn(store.call.caller, now).await;
            return validated?
                .run(CommandCall::new(store, &self.context, args))
                .await;
        };
        let queued =
            validated.and_then(|command| transaction.enqueue(command, args, value_max_bytes));
        transaction.is_aborted |= queued.is_err();
        queued.map(|()| Reply::Status("QUEUED"))
    }

    fn reject_oversized(
        &mut self,
        has_started: bool,
        name: &str,
        exceeded: LimitExceeded,
    ) -> CommandError {
        match &self.login {
            Some(login) => self.reject(CommandError::too_large(exceeded, login.value_max_bytes)),
            None if matches!(name, "" | "AUTH" | "HELLO") => CommandError::new(
                "ERR the command is too large for a client that has not sent its API key",
            ),
            None if has_started => CommandError::NO_AUTH,
            None => CommandError::STARTING,
        }
    }

    /// Rejecting a command also aborts the current transaction.
    fn reject(&mut self, error: CommandError) -> CommandError {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_aborted = true;
        }
        error
    }

    fn store<'a>(
        &'a self,
        node: &'a Node,
        audit: &'a AuditContext,
    ) -> CommandResult<StoredSessions<'a>> {
        let call = ServiceCall {
            service: &node.service,
            caller: self.caller().ok_or(CommandError::NO_AUTH)?,
            arrival: &self.arrival,
            idempotency: None,
            audit,
        };
        let mut store = StoredSessions::new(call, &node.store, Some(&self.recent_reads));
        store.database = self.context.database.get();
        Ok(store)
    }

    fn quit(&mut self) -> CommandReply {
        self.has_quit = true;
        Ok(Reply::OK)
    }

    /// `RESET`: restores the connection's initial state.
    fn reset(&mut self) -> CommandReply {
        let since = self.arrival.since();
        *self = Self::new(self.peer, self.context.availability.clone());
        self.arrival.advance_to(since);
        Ok(Reply::Status("RESET"))
    }

    fn multi(&mut self) -> CommandReply {
        if !self.is_authenticated() {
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

    async fn exec(&mut self, node: Option<&Node>, audit: &AuditContext) -> CommandReply {
        let node = node.ok_or(CommandError::STARTING)?;
        let transaction = self
            .transaction
            .take()
            .ok_or(CommandError::new("ERR EXEC without MULTI"))?;
        let watched = std::mem::take(&mut self.watched);
        if transaction.is_aborted {
            return Err(CommandError::new(
                "EXECABORT Transaction discarded because of previous errors.",
            ));
        }
        transaction
            .run(self.store(node, audit)?, &self.context, &watched)
            .await
    }

    /// `WATCH key ..`: the next transaction runs only if these sessions have not changed.
    async fn watch(
        &mut self,
        node: Option<&Node>,
        audit: &AuditContext,
        args: Args<'_>,
    ) -> CommandReply {
        let store = self.store(node.ok_or(CommandError::STARTING)?, audit)?;
        if self.transaction.is_some() {
            return Err(CommandError::new("ERR WATCH inside MULTI is not allowed"));
        }
        if args.len() < 2 {
            return Err(CommandError::wrong_arity("watch"));
        }
        if self.watched.len() + args.len() > BATCH_KEYS_MAX {
            return Err(CommandError::new(format!(
                "ERR WATCH requires fewer than {BATCH_KEYS_MAX} session keys"
            )));
        }
        let keys: Vec<_> = args.iter_from(1).collect();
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
fn to_uppercase<'a>(name: &[u8], buffer: &'a mut [u8; COMMAND_NAME_MAX_BYTES]) -> &'a str {
    let Some(uppercase) = buffer.get_mut(..name.len()) else {
        return "";
    };
    uppercase.copy_from_slice(name);
    uppercase.make_ascii_uppercase();
    std::str::from_utf8(uppercase).unwrap_or_default()
}

fn unknown_command_error(name: &str, args: Args<'_>) -> CommandError {
    let is_event =
        |channel: &[u8]| channel.starts_with(b"__key") || channel.starts_with(b"spring:session");
    if name.ends_with("SUBSCRIBE") && args.iter_from(1).any(is_event) {
        CommandError::keyspace_events_unsupported()
    } else if is_unsupported_command(name) {
        CommandError::rejection(
            RejectionKind::Command,
            format!(
                "ERR {name} is not supported. Curfew has only the commands that session stores need, and no lists, sets, queues, or channels: use a separate Redis server for those"
            ),
        )
    } else {
        let text = format!("ERR unknown command '{}'", sanitize_name(args.name()));
        // Report only input that looks like a command name, because anything else may be a secret.
        let is_name = !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_uppercase() || byte == b'.');
        if is_name && !OPTIONAL_COMMANDS.contains(&name) {
            CommandError::rejection(RejectionKind::Command, text)
        } else {
            CommandError::new(text)
        }
    }
}

/// Truncates a client-supplied name and removes unprintable bytes.
pub(crate) fn sanitize_name(name: &[u8]) -> String {
    let visible = name.iter().take(64).filter(|byte| byte.is_ascii_graphic());
    visible.map(|byte| char::from(*byte)).collect()
}
