//! The commands between `MULTI` and `EXEC`.
//!
//! They are applied atomically, in one log entry. Without `WATCH`, a transaction that doesn't fit in
//! one is divided by key, and each key's commands are applied atomically.

use super::commands::call::{BATCH_KEYS_MAX, CommandCall, CommandReply, ConnectionContext};
use super::commands::lifetime::TimeUnit;
use super::commands::strings;
use super::commands::table::{KeyUse, RedisCommand};
use super::error::{CommandError, CommandResult};
use super::reply::Reply;
use super::request::{Args, OwnedArgs};
use curfew_connection::connections;
use curfew_model::domain::Timestamp;
use curfew_platform::budget::{Charge, Purpose};
use curfew_service::error::problems;
use curfew_stored::{Lifetime, StoredSessions, Unwatched, WatchedKeys};
use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};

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
        let steps = self.commands.iter().enumerate();
        let steps: Vec<_> = steps
            .map(|(position, queued)| Step {
                position,
                database: None,
                command: queued.command,
                args: Cow::Borrowed(&queued.args),
            })
            .collect();
        let runner = Runner { store, connection };
        if !watched.is_empty() {
            let replies = runner.run_in_one_entry(&steps, Some(watched)).await?;
            return Ok(replies.map_or(Reply::NilArray, Reply::Array));
        }
        let uses_all_keys = steps
            .iter()
            .any(|step| matches!(step.key_use(), KeyUse::All));
        if !uses_all_keys && let Some(replies) = runner.run_if_it_fits(&steps).await? {
            return Ok(Reply::Array(replies));
        }
        Ok(Reply::Array(runner.run_by_key(steps).await?))
    }
}

/// A queued command, or its part for one key.
#[derive(Clone)]
struct Step<'a> {
    /// The command's position in the transaction.
    position: usize,
    /// Overrides the selected database, because the step runs out of order.
    database: Option<u16>,
    command: &'static RedisCommand,
    args: Cow<'a, OwnedArgs>,
}

impl Step<'_> {
    fn key_use(&self) -> KeyUse {
        self.command.key_use(self.args.as_args())
    }
}

#[derive(Clone, Copy)]
struct Runner<'a> {
    store: StoredSessions<'a>,
    connection: &'a ConnectionContext,
}

impl Runner<'_> {
    /// Runs the steps atomically, or returns `None` without changing anything.
    async fn run_if_it_fits(self, steps: &[Step<'_>]) -> CommandResult<Option<Vec<Reply>>> {
        let mut key_steps = steps
            .iter()
            .filter(|step| !matches!(step.key_use(), KeyUse::None));
        let is_single_command = key_steps.nth(1).is_none()
            || matches!(steps, [set, expiry] if merged_set_lifetime(set, expiry, self.store.call.now()).is_some());
        if is_single_command {
            return self.run_in_order(steps, true).await.map(Some);
        }
        self.run_in_one_entry(steps, None).await
    }

    /// Returns `None` if a watched key has changed, or if unwatched steps don't fit.
    async fn run_in_one_entry(
        self,
        steps: &[Step<'_>],
        watched: Option<&WatchedKeys>,
    ) -> CommandResult<Option<Vec<Reply>>> {
        let connection = self.connection;
        let (database, bytes) = (
            connection.database.get(),
            connection.replies.borrow().bytes(),
        );
        let roll_back = || {
            connection.database.set(database);
            connection.replies.borrow_mut().reduce_to(bytes);
        };
        let is_first_attempt = Cell::new(watched.is_none());
        let attempt = async |store: StoredSessions<'_>| {
            roll_back();
            let runner = Runner { store, connection };
            runner.run_in_order(steps, is_first_attempt.take()).await
        };
        let replies = if let Some(watched) = watched {
            self.store.run_if_unchanged(watched, attempt).await
        } else {
            let is_rename = |step: &Step<'_>| step.command.name.starts_with("RENAME");
            let unwatched = Unwatched {
                is_write_only: steps.iter().all(|step| step.command.is_write_only()),
                has_independent_keys: !steps.iter().any(is_rename),
            };
            self.store.run_if_it_fits(unwatched, attempt).await
        };
        if !matches!(replies, Ok(Some(_))) {
            roll_back();
        }
        replies
    }

    /// With `is_progress`, each step extends the deadline of the next one.
    async fn run_in_order(
        self,
        steps: &[Step<'_>],
        is_progress: bool,
    ) -> CommandResult<Vec<Reply>> {
        let Self { store, connection } = self;
        let clock = &store.call.service.clock;
        let mut replies = Vec::new();
        let mut rest = steps;
        while let [first, tail @ ..] = rest {
            let started = clock.boot();
            let mut call = CommandCall::new(store, connection, first.args.as_args());
            call.store.database = first.database.unwrap_or(call.store.database);
            let lifetime = tail
                .first()
                .and_then(|second| merged_set_lifetime(first, second, call.now()));
            let reply = match lifetime {
                None => first.command.run(call).await,
                Some(lifetime) => strings::set_with_lifetime(call, lifetime).await,
            };
            let succeeded = reply.is_ok();
            replies.push(match reply {
                Err(error)
                    if error.is_outcome_unknown()
                        || store.is_in_transaction() && error.is_retryable() =>
                {
                    return Err(error);
                }
                reply => reply.unwrap_or_else(Reply::Error),
            });
            // The reply to the second command. If the first one failed, the key does not exist.
            replies.extend(lifetime.map(|_| Reply::from(succeeded)));
            rest = &tail[usize::from(lifetime.is_some())..];
            // Don't let commands that complete without waiting starve other connections.
            tokio::task::coop::consume_budget().await;
            if is_progress {
                store.call.arrival.record_progress(started, clock.boot());
            }
        }
        Ok(replies)
    }

    /// Runs each key's steps atomically. No step moves past a command that uses all keys.
    async fn run_by_key(self, steps: Vec<Step<'_>>) -> CommandResult<Vec<Reply>> {
        let mut replies = Vec::new();
        let mut waiting = Vec::new();
        for mut step in steps {
            step.database = Some(self.connection.database.get());
            match step.key_use() {
                KeyUse::Together(_) => waiting.push(step),
                KeyUse::Each => {
                    let args = step.args.as_args();
                    waiting.extend(args.iter_from(1).map(|key| Step {
                        args: Cow::Owned(args.with_single_key(key)),
                        ..step
                    }));
                }
                key_use @ (KeyUse::None | KeyUse::All) => {
                    if matches!(key_use, KeyUse::All) {
                        self.run_groups(std::mem::take(&mut waiting), &mut replies)
                            .await?;
                    }
                    let position = (step.position, 0);
                    let reply = self.run_in_order(&[step], true).await?;
                    replies.extend(reply.into_iter().map(|reply| (position, reply)));
                }
            }
        }
        self.run_groups(waiting, &mut replies).await?;
        Ok(combine_parts(replies))
    }

    /// Puts as many keys as possible in each log entry. Adds each reply with its step's order.
    async fn run_groups(
        self,
        steps: Vec<Step<'_>>,
        replies: &mut Vec<((usize, usize), Reply)>,
    ) -> CommandResult<()> {
        let clock = &self.store.call.service.clock;
        let groups = group_by_key(&steps);
        let mut batches: Vec<_> = groups.chunks(BATCH_KEYS_MAX).rev().collect();
        while let Some(batch) = batches.pop() {
            let started = clock.boot();
            let indexes = batch.concat();
            let batch_steps: Vec<_> = indexes.iter().map(|index| steps[*index].clone()).collect();
            let results = match self.run_if_it_fits(&batch_steps).await {
                Ok(Some(results)) => results,
                Ok(None) if batch.len() > 1 => {
                    batches.extend(batch.chunks(1).rev());
                    continue;
                }
                Ok(None) => self.run_in_order(&batch_steps, true).await?,
                Err(error) if error.is_outcome_unknown() => return Err(error),
                Err(error) => vec![Reply::Error(error); indexes.len()],
            };
            let order = indexes.iter().map(|index| (steps[*index].position, *index));
            replies.extend(order.zip(results));
            (self.store.call.arrival).record_progress(started, clock.boot());
        }
        Ok(())
    }
}

/// Groups the indexes of the steps that share a key, directly or through other steps.
fn group_by_key(steps: &[Step<'_>]) -> Vec<Vec<usize>> {
    // Each step points to an earlier step of its group, or to itself if it is the first.
    let mut earlier: Vec<_> = (0..steps.len()).collect();
    let first_of = |earlier: &[usize], mut index: usize| {
        while earlier[index] != index {
            index = earlier[index];
        }
        index
    };
    let mut first_uses = HashMap::new();
    for (index, step) in steps.iter().enumerate() {
        let keys = match step.key_use() {
            KeyUse::Together(keys) => keys,
            _ => 1..2,
        };
        for key in keys.filter_map(|position| step.args.as_args().get(position)) {
            let first_use = *first_uses.entry((step.database, key)).or_insert(index);
            let (own, other) = (first_of(&earlier, index), first_of(&earlier, first_use));
            earlier[own.max(other)] = own.min(other);
        }
    }
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for index in 0..steps.len() {
        groups
            .entry(first_of(&earlier, index))
            .or_default()
            .push(index);
    }
    groups.into_values().collect()
}

/// Restores the order of the replies, and joins those that belong to one command.
fn combine_parts(mut parts: Vec<((usize, usize), Reply)>) -> Vec<Reply> {
    parts.sort_by_key(|(order, _)| *order);
    let mut replies = Vec::new();
    for ((position, _), part) in parts {
        match (replies.get_mut(position), part) {
            (None, part) => replies.push(part),
            (Some(Reply::Integer(total)), Reply::Integer(count)) => *total += count,
            (Some(Reply::Array(all)), Reply::Array(values)) => all.extend(values),
            (Some(Reply::Error(_)), _) => {}
            (Some(reply), error) => *reply = error,
        }
    }
    replies
}

/// Returns the lifetime if the commands are a `SET` and an `EXPIRE` on the same key, which can be
/// merged into one write. One Go session store sends this pair on every page load.
fn merged_set_lifetime(first: &Step<'_>, second: &Step<'_>, now: Timestamp) -> Option<Lifetime> {
    let set = first.args.as_args();
    let expiry = second.args.as_args();
    let is_simple_set = first.command.name == "SET" && set.len() == 3 && expiry.len() == 3;
    if !is_simple_set || set.get(1) != expiry.get(1) || first.database != second.database {
        return None;
    }
    let unit = TimeUnit::from_command(second.command.name)?;
    unit.parse(expiry.get(2)?, now, second.command.name)
        .ok()?
        .lifetime()
}
