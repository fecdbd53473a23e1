//! The commands between `MULTI` and `EXEC`.
//!
//! They run sequentially, and other clients' commands may be interleaved with them. After `WATCH`,
//! they are applied atomically.

use super::commands::call::{CommandCall, CommandReply, ConnectionFacts};
use super::commands::lifetime::TimeUnit;
use super::commands::table::RedisCommand;
use super::commands::values;
use super::error::{CommandError, CommandResult};
use super::reply::Reply;
use super::request::{KeptWords, Words};
use curfew_model::domain::Timestamp;
use curfew_service::stored::{Lifetime, StoredSessions, WatchedKeys};

/// How much memory a transaction's commands may use in addition to one value.
const QUEUE_MAX_BYTES: usize = 1024 * 1024;
const QUEUE_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct QueuedTransaction {
    commands: Vec<QueuedCommand>,
    bytes: usize,
    /// Set once a command is rejected, which makes `EXEC` fail.
    pub(crate) is_broken: bool,
}

struct QueuedCommand {
    command: &'static RedisCommand,
    words: KeptWords,
}

impl QueuedTransaction {
    pub(crate) fn add(
        &mut self,
        command: &'static RedisCommand,
        words: Words<'_>,
        value_max_bytes: usize,
    ) -> CommandResult<()> {
        let words = words.keep();
        self.bytes += words.size();
        if self.commands.len() == QUEUE_MAX || self.bytes > QUEUE_MAX_BYTES + value_max_bytes {
            return Err(CommandError::new(
                "ERR the transaction is too large; send its commands without MULTI",
            ));
        }
        self.commands.push(QueuedCommand { command, words });
        Ok(())
    }

    /// `EXEC`
    pub(crate) async fn run(
        &self,
        store: StoredSessions<'_>,
        connection: &ConnectionFacts,
        watched: &WatchedKeys,
    ) -> CommandReply {
        if watched.is_empty() {
            return self.run_each(store, connection, false).await;
        }
        // Roll back any `SELECT` unless the transaction commits.
        let database = connection.database.get();
        let replies = store.if_unchanged(watched, async |store| {
            connection.database.set(database);
            self.run_each(store, connection, true).await
        });
        let replies = replies.await;
        if !matches!(replies, Ok(Some(_))) {
            connection.database.set(database);
        }
        Ok(replies?.unwrap_or(Reply::NilArray))
    }

    async fn run_each(
        &self,
        store: StoredSessions<'_>,
        connection: &ConnectionFacts,
        is_atomic: bool,
    ) -> CommandReply {
        let clock = &store.call.service.clock;
        let (mut replies, mut rest) = (Vec::new(), self.commands.as_slice());
        while let [first, others @ ..] = rest {
            let (started, words) = (clock.boot(), first.words.words());
            let call = CommandCall::new(store, connection, words);
            let lifetime = others
                .first()
                .and_then(|second| lifetime_of_both(first, second, call.now()));
            let reply = match lifetime {
                None => first.command.run(call).await,
                Some(lifetime) => values::store_with(call, lifetime).await,
            };
            let is_done = reply.is_ok();
            replies.push(match reply {
                Err(error) if error.is_unknown() || is_atomic && error.is_temporary() => {
                    return Err(error);
                }
                reply => reply.unwrap_or_else(Reply::Error),
            });
            // The reply to the second command. If the first one failed, the key does not exist.
            replies.extend(lifetime.map(|_| Reply::from(is_done)));
            rest = &others[usize::from(lifetime.is_some())..];
            // Don't let commands that complete without waiting starve other connections.
            tokio::task::coop::consume_budget().await;
            if !is_atomic {
                store.call.arrival.note_progress(started, clock.boot());
            }
        }
        Ok(Reply::Array(replies))
    }
}

/// Returns the lifetime if the commands are a `SET` and an `EXPIRE` on the same key, which can be
/// merged into one write. One Go session store sends this pair on every page load.
fn lifetime_of_both(
    first: &QueuedCommand,
    second: &QueuedCommand,
    now: Timestamp,
) -> Option<Lifetime> {
    let (set, expiry) = (first.words.words(), second.words.words());
    let is_plain = first.command.name == "SET" && set.len() == 3 && expiry.len() == 3;
    if !is_plain || set.get(1) != expiry.get(1) {
        return None;
    }
    let unit = TimeUnit::of_command(second.command.name)?;
    unit.read(expiry.get(2)?, now, second.command.name)
        .ok()?
        .lifetime()
}
