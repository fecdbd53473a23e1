//! Runs pipelined commands concurrently.
//!
//! Many clients send the commands of all their users over one connection. If the commands ran
//! sequentially, each would wait for the log entries of those before it.

use super::commands::table::RedisCommand;
use super::request::{Args, OwnedArgs};
use curfew_platform::budget::{Charge, Purpose};

const BATCH_MAX: usize = 256;
/// The memory of a command while it runs, apart from its arguments and its reply.
const RUNNING_COMMAND_BYTES: usize = 12 << 10;

pub(crate) struct PendingCommand {
    pub(crate) command: &'static RedisCommand,
    pub(crate) args: OwnedArgs,
}

/// Commands that can run in any order.
#[derive(Default)]
pub(crate) struct CommandBatch(Vec<PendingCommand>, Charge);

impl CommandBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the batch must run before `command`, because it is full, the memory budget has no
    /// room for more, or it uses the same key. Two reads don't conflict, nor do identical renewals, which Express sends on every page load.
    pub(crate) fn must_run_before(&mut self, command: &RedisCommand, args: Args<'_>) -> bool {
        let is_renewal = is_renewal(command, args);
        let conflicts = |pending: &PendingCommand| {
            pending.args.as_args().get(1) == args.get(1)
                && !(pending.command.is_read_only() && command.is_read_only())
                && !(is_renewal
                    && pending.command.name == command.name
                    && pending.args.as_args().iter_from(2).eq(args.iter_from(2)))
        };
        let bytes = (self.0.len() + 1) * RUNNING_COMMAND_BYTES;
        self.0.len() == BATCH_MAX
            || self.0.iter().any(conflicts)
            || !self.1.try_raise(bytes, Purpose::Bulk)
    }

    pub(crate) fn add(&mut self, command: &'static RedisCommand, args: Args<'_>) {
        let args = args.copy_to_owned();
        self.0.push(PendingCommand { command, args });
    }

    pub(crate) fn take(&mut self) -> (Vec<PendingCommand>, Charge) {
        (std::mem::take(&mut self.0), std::mem::take(&mut self.1))
    }
}

/// Whether the command only sets a positive TTL on a session. If so, its reply does not depend on
/// other such commands.
fn is_renewal(command: &RedisCommand, args: Args<'_>) -> bool {
    matches!(command.name, "EXPIRE" | "PEXPIRE")
        && args.len() == 3
        && matches!(args.get(2), Some([b'1'..=b'9', ..]))
}
