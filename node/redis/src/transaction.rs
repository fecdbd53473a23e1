//! The commands between `MULTI` and `EXEC`.
//!
//! They run sequentially, and other clients' commands may be interleaved with them. After `WATCH`,
//! they are applied atomically.

use super::commands::call::{CommandCall, CommandReply, ConnectionContext};
use super::commands::lifetime::TimeUnit;
use super::commands::strings;
use super::commands::table::RedisCommand;
use super::error::{CommandError, CommandResult};
use super::reply::Reply;
use super::request::{Args, OwnedArgs};
use curfew_connection::connections;
use curfew_model::domain::Timestamp;
use curfew_platform::budget::{Charge, Purpose};
use curfew_service::error::problems;
use curfew_stored::{Lifetime, StoredSessions, WatchedKeys};

/// How much memory a transaction's commands may use in addition to one value.
const QUEUE_MAX_BYTES: usize = 1024 * 1024;
const QUEUE_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct QueuedTransaction {
    commands: Vec<QueuedCommand>,
    bytes: usize,
    charge: Charge,
    /// Set once a command is rejected, which makes `EXEC` fail.
    pub(crate) is_aborted: bool,
}

struct QueuedCommand {
    command: &'static RedisCommand,
    args: OwnedArgs,
}

impl QueuedTransaction {
    pub(crate) fn enqueue(
        &mut self,
        command: &'static RedisCommand,
        args: Args<'_>,
        value_max_bytes: usize,
    ) -> CommandResult<()> {
        let args = args.copy_to_owned();
        self.bytes += args.memory_bytes();
        if self.commands.len() == QUEUE_MAX || self.bytes > QUEUE_MAX_BYTES + value_max_bytes {
            return Err(CommandError::new(
                "ERR the transaction is too large; send its commands without MULTI",
            ));
        }
        if self.commands.is_empty() {
            self.charge = connections::charge();
        }
        if !self.charge.try_raise(self.bytes, Purpose::Request) {
            return Err(problems::low_memory().into());
        }
        self.commands.push(QueuedCommand { command, args });
        Ok(())
    }

    /// `EXEC`
    pub(crate) async fn run(
        &self,
        store: StoredSessions<'_>,
        connection: &ConnectionContext,
        watched: &WatchedKeys,
    ) -> CommandReply {
        if watched.is_empty() {
            return self.run_commands(store, connection, false).await;
        }
        // Roll back any `SELECT` unless the transaction commits.
        let database = connection.database.get();
        let replies = store.run_if_unchanged(watched, async |store| {
            connection.database.set(database);
            self.run_commands(store, connection, true).await
        });
        let replies = replies.await;
        if !matches!(replies, Ok(Some(_))) {
            connection.database.set(database);
        }
        Ok(replies?.unwrap_or(Reply::NilArray))
    }

    async fn run_commands(
        &self,
        store: StoredSessions<'_>,
        connection: &ConnectionContext,
        is_atomic: bool,
    ) -> CommandReply {
        let clock = &store.call.service.clock;
        let mut replies = Vec::new();
        let mut rest = self.commands.as_slice();
        while let [first, tail @ ..] = rest {
            let started = clock.boot();
            let args = first.args.as_args();
            let call = CommandCall::new(store, connection, args);
            let lifetime = tail
                .first()
                .and_then(|second| merged_set_lifetime(first, second, call.now()));
            let reply = match lifetime {
                None => first.command.run(call).await,
                Some(lifetime) => strings::set_with_lifetime(call, lifetime).await,
            };
            let succeeded = reply.is_ok();
            replies.push(match reply {
                Err(error) if error.is_outcome_unknown() || is_atomic && error.is_retryable() => {
                    return Err(error);
                }
                reply => reply.unwrap_or_else(Reply::Error),
            });
            // The reply to the second command. If the first one failed, the key does not exist.
            replies.extend(lifetime.map(|_| Reply::from(succeeded)));
            rest = &tail[usize::from(lifetime.is_some())..];
            // Don't let commands that complete without waiting starve other connections.
            tokio::task::coop::consume_budget().await;
            if !is_atomic {
                store.call.arrival.record_progress(started, clock.boot());
            }
        }
        Ok(Reply::Array(replies))
    }
}

/// Returns the lifetime if the commands are a `SET` and an `EXPIRE` on the same key, which can be
/// merged into one write. One Go session store sends this pair on every page load.
fn merged_set_lifetime(
    first: &QueuedCommand,
    second: &QueuedCommand,
    now: Timestamp,
) -> Option<Lifetime> {
    let set = first.args.as_args();
    let expiry = second.args.as_args();
    let is_simple_set = first.command.name == "SET" && set.len() == 3 && expiry.len() == 3;
    if !is_simple_set || set.get(1) != expiry.get(1) {
        return None;
    }
    let unit = TimeUnit::from_command(second.command.name)?;
    unit.parse(expiry.get(2)?, now, second.command.name)
        .ok()?
        .lifetime()
}
