//! Reports an entry that cannot be decoded or whose command panics. Every node fails at the same
//! entry on every start, so the operator needs to know which entry it is and how to get past it.
//!
//! `dropped_entries.rs` records what the operator discards.

use super::types::Proposal;
use curfew_model::codec;
use curfew_model::command::{Command, PeriodicTask, Request};
use curfew_model::domain::{LogIndex, Stamp};
use curfew_platform::faults;
use curfew_state::{ApplyResult, State};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// An entry that this node cannot apply. The node logs it just before exiting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FailedEntry {
    pub index: LogIndex,
    cause: FailureCause,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum FailureCause {
    /// Contains the decoding error.
    Undecodable(String),
    Panicked(CommandKind),
}

/// Identifies a command without its fields, which may contain personal data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CommandKind {
    name: &'static str,
    tasks: &'static [PeriodicTask],
}

impl CommandKind {
    pub(super) fn new(command: &Command) -> Self {
        Self {
            name: command_name(command),
            tasks: command.rules().tasks,
        }
    }

    pub(super) fn into_failed_entry(self, index: LogIndex) -> FailedEntry {
        let cause = FailureCause::Panicked(self);
        FailedEntry { index, cause }
    }
}

impl FailedEntry {
    /// Returns the periodic tasks that could propose the same command again.
    pub fn tasks(&self) -> &'static [PeriodicTask] {
        match self.cause {
            FailureCause::Panicked(kind) => kind.tasks,
            FailureCause::Undecodable(_) => &[],
        }
    }
}

impl fmt::Display for FailedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let index = self.index;
        match &self.cause {
            FailureCause::Undecodable(error) => write!(
                f,
                "log entry {index} cannot be applied by this release: {error}. Start the release that wrote it. \
                 If no member can apply it"
            )?,
            FailureCause::Panicked(CommandKind { name, .. }) => write!(
                f,
                "log entry {index} ({name}) cannot be applied because of a bug. If no member can apply it"
            )?,
        }
        write!(
            f,
            ", run `curfew recover quorum --before {index}` on one node"
        )?;
        let tasks: Vec<_> = self.tasks().iter().map(|task| task.name()).collect();
        if !tasks.is_empty() {
            write!(f, ", and add {tasks:?} to node.disabled_tasks")?;
        }
        write!(f, "; read docs/run/failed-entry.md first")
    }
}

/// Decodes a log entry into its timestamp and request.
pub(super) fn decode(
    index: LogIndex,
    proposal: &Proposal,
) -> Result<(Stamp, Box<Request>), FailedEntry> {
    let undecodable = |error: &dyn fmt::Display| FailedEntry {
        index,
        cause: FailureCause::Undecodable(error.to_string()),
    };
    let (stamp, bytes) = proposal
        .split()
        .ok_or_else(|| undecodable(&"it is too short to be a proposal"))?;
    let request: Box<Request> = codec::decode(bytes).map_err(|error| undecodable(&error))?;
    if faults::enabled()
        .is_some_and(|faults| faults.should_fail_decoding(command_name(&request.command)))
    {
        return Err(undecodable(&"an injected fault"));
    }
    Ok((stamp, request))
}

/// Applies a request.
///
/// # Panics
/// Panics if [`State::apply`] does.
pub(super) fn apply(
    state: &mut State,
    index: LogIndex,
    stamp: Stamp,
    request: Request,
) -> ApplyResult {
    let kind = command_name(&request.command);
    let result = state.apply(index, state.resolve_stamp(stamp), request);
    assert!(
        !faults::enabled().is_some_and(|faults| faults.should_panic(kind)),
        "an injected fault"
    );
    result
}

/// Tells the revocation of an API key from other changes to the configuration.
fn command_name(command: &Command) -> &'static str {
    match command {
        Command::Configure(configure) if configure.is_revocation() => "RevokeApiKey",
        other => other.variant(),
    }
}

/// Decodes and applies an entry. After an error, the state may be partially modified and must not
/// be used.
pub(super) fn try_apply(
    state: &mut State,
    index: LogIndex,
    proposal: &Proposal,
) -> Result<ApplyResult, FailedEntry> {
    let (stamp, request) = decode(index, proposal)?;
    let kind = CommandKind::new(&request.command);
    catch_unwind(AssertUnwindSafe(|| apply(state, index, stamp, *request)))
        .map_err(|_| kind.into_failed_entry(index))
}
