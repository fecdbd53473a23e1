//! One call of a script, with its keys and arguments.

use crate::commands::call::{CommandCall, parse_integer};
use crate::commands::lifetime::{TimeUnit, invalid_expiry_error};
use crate::error::{CommandError, CommandResult};

pub(super) struct ScriptCall<'a> {
    pub(super) call: CommandCall<'a>,
    /// Never empty.
    pub(super) keys: Vec<&'a [u8]>,
    arguments: Vec<&'a [u8]>,
}

impl<'a> ScriptCall<'a> {
    /// Parses `EVAL script count key .. argument ..`.
    pub(super) fn parse(call: CommandCall<'a>) -> CommandResult<Self> {
        let count = parse_integer(call.args.get(2).unwrap_or_default())?;
        let mut keys: Vec<_> = call.args.iter_from(3).collect();
        let count = usize::try_from(count).ok();
        let count = count.filter(|count| (1..=keys.len()).contains(count));
        let arguments = keys.split_off(count.ok_or(CommandError::SYNTAX)?);
        Ok(Self {
            call,
            keys,
            arguments,
        })
    }

    pub(super) fn argument(&self, index: usize) -> CommandResult<&'a [u8]> {
        self.arguments
            .get(index)
            .copied()
            .ok_or(CommandError::SYNTAX)
    }

    /// Parses an argument as a positive lifetime.
    pub(super) fn lifetime_ms(&self, index: usize, unit: TimeUnit) -> CommandResult<u64> {
        let now = self.call.now();
        let ms = unit
            .parse(self.argument(index)?, now, "eval")?
            .remaining_ms(now);
        (ms > 0)
            .then_some(ms)
            .ok_or_else(|| invalid_expiry_error("eval"))
    }
}
