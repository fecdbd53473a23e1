//! The outcome of a write: applied, definitely not applied, or unknown (G7).
//!
//! This module only defines types. `raft` produces them, and the service layer translates them into
//! responses.

use curfew_model::command::Outcome;
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;

/// How long a write may take. Both limits count from `since`, so the time in which a node was stalled
/// counts too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteDeadline {
    /// The caller has not sent the write before this time.
    pub since: BootTime,
    /// After this many milliseconds, a write that has not reached a leader is not done.
    pub begin_ms: u64,
    /// After this many milliseconds, the outcome is unknown.
    pub end_ms: u64,
}

impl WriteDeadline {
    /// The limits for a write that outlasts an election.
    #[must_use]
    pub fn usual(since: BootTime) -> Self {
        Self {
            since,
            begin_ms: 8_000,
            end_ms: 10_000,
        }
    }
}

/// The command is committed, and applied on this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Done {
    /// The index of its log entry.
    pub index: LogIndex,
    /// The result of applying the command. [`Outcome::Refused`] is a certain result too.
    pub outcome: Outcome,
    /// When this node learned that the command was applied, by its boot clock.
    pub known: BootTime,
    /// The largest `max_staleness` that counted at that time, milliseconds. Every lease that was
    /// given before has expired after this time.
    pub lease_bound_ms: u64,
}

/// The reason a proposal did not return [`Done`]. The messages are written for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Definitely not applied. The command can be retried under any ID.
    #[error("the command was not applied: {0}")]
    NotDone(#[from] NotDone),
    /// Perhaps done. If the command is proposed again, it may be done twice, unless it has an
    /// idempotency key, or is a batch of the audit log under the same id.
    #[error("timed out; the command may or may not have been applied")]
    Unknown,
}

/// The reason a command was definitely not applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotDone {
    /// There was no leader, or it could not be reached, within the deadline.
    #[error("no leader could be reached")]
    NoLeader,
    /// The cluster has not formed yet.
    #[error("the cluster has not formed")]
    NotFormed,
    /// A limit is reached. Holds its name.
    #[error("the limit {0} is reached")]
    Overloaded(&'static str),
    /// The leader's disk has too little free space.
    #[error("the disk is full")]
    DiskFull,
    /// This node is no longer a member.
    #[error("this node was removed from the cluster")]
    Removed,
    /// A member runs an earlier release, which cannot read the command.
    #[error(
        "a member runs an earlier release, which cannot read this command; upgrade all nodes first"
    )]
    MixedReleases,
    /// The write has waited for so long that its caller may have sent a newer one.
    #[error("the write waited too long on this node")]
    TooOld,
    /// This node is about to stop.
    #[error("this node is shutting down")]
    Draining,
}
