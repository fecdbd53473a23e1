//! Runs pipelined commands concurrently.
//!
//! Many clients send the commands of all their users over one connection. If the commands ran
//! sequentially, each would wait for the log entries of those before it.

use super::commands::table::RedisCommand;
use super::request::{KeptWords, Words};

const TOGETHER_MAX: usize = 256;

pub(crate) struct WaitingCommand {
    pub(crate) command: &'static RedisCommand,
    pub(crate) words: KeptWords,
}

/// Commands that can run in any order.
#[derive(Default)]
pub(crate) struct CommandBatch(Vec<WaitingCommand>);

impl CommandBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the batch must run before `command`, because it is full or uses the same key. Two
    /// reads don't conflict, nor do identical renewals, which Express sends on every page load.
    pub(crate) fn must_run_before(&self, command: &RedisCommand, words: Words<'_>) -> bool {
        let is_renewal = is_renewal(command, words);
        let conflicts = |waiting: &WaitingCommand| {
            waiting.words.words().get(1) == words.get(1)
                && !(waiting.command.only_reads() && command.only_reads())
                && !(is_renewal
                    && waiting.command.name == command.name
                    && waiting.words.words().from(2).eq(words.from(2)))
        };
        self.0.len() == TOGETHER_MAX || self.0.iter().any(conflicts)
    }

    pub(crate) fn add(&mut self, command: &'static RedisCommand, words: Words<'_>) {
        let words = words.keep();
        self.0.push(WaitingCommand { command, words });
    }

    pub(crate) fn take(&mut self) -> Vec<WaitingCommand> {
        std::mem::take(&mut self.0)
    }
}

/// Whether the command only sets a positive TTL on a session. If so, its reply does not depend on
/// other such commands.
fn is_renewal(command: &RedisCommand, words: Words<'_>) -> bool {
    matches!(command.name, "EXPIRE" | "PEXPIRE")
        && words.len() == 3
        && matches!(words.get(2), Some([b'1'..=b'9', ..]))
}
