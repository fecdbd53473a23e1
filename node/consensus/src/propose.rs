//! The outcome of a write: applied, definitely not applied, or unknown (G7).
//!
//! This module only defines types. `raft` produces them, and the service layer translates them into
//! responses.

use curfew_model::command::Outcome;
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;

/// The timeouts for a write. Both are measured from `started_at`, so they include any time that the
/// node was stalled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteDeadline {
    /// The earliest time at which the caller could have sent the write.
    pub started_at: BootTime,
    /// A write that has not reached a leader within this time fails without being applied.
    pub submit_timeout_ms: u64,
    /// After this time, the outcome is reported as unknown.
    pub total_timeout_ms: u64,
}

impl WriteDeadline {
    /// Uses the default timeouts, which are long enough to cover a leader election.
    pub fn starting_at(started_at: BootTime) -> Self {
        Self {
            started_at,
            submit_timeout_ms: 8_000,
            total_timeout_ms: 10_000,
        }
    }
}

/// A command that has been committed and applied on this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommittedWrite {
    pub index: LogIndex,
    /// The result of applying the command, which may be a rejection.
    pub outcome: Outcome,
    /// When this node learned that the command was applied.
    pub observed_at: BootTime,
    /// The largest `max_staleness` in effect at `observed_at`. All leases granted earlier expire
    /// within this duration.
    pub lease_bound_ms: u64,
}

/// The reason a proposal failed. The messages are written for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Definitely not applied. The command can be retried under any ID.
    #[error("the command was not applied: {0}")]
    NotApplied(#[from] NotApplied),
    /// The command may have been applied. A retry can apply it twice, unless it has an idempotency
    /// key or is an audit log batch with the same ID.
    #[error("timed out; the command may or may not have been applied")]
    Unknown,
}

/// The reason a command was definitely not applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotApplied {
    #[error("no leader could be reached")]
    NoLeader,
    #[error("the cluster has not formed")]
    NotFormed,
    /// The named limit has been reached.
    #[error("the limit {0} is reached")]
    Overloaded(&'static str),
    /// The leader is low on disk space.
    #[error("the disk is full")]
    DiskFull,
    #[error("this node was removed from the cluster")]
    Removed,
    #[error(
        "a member runs an earlier release, which cannot read this command; upgrade all nodes first"
    )]
    MixedReleases,
    /// The write was delayed for so long that the caller may have sent a newer one.
    #[error("the write waited too long on this node")]
    TooOld,
    #[error("this node is shutting down")]
    Draining,
}
