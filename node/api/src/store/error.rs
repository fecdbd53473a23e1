//! The errors of the store, as a Redis client shows them: a word that the clients know, then what is
//! wrong and what to do.

use curfew_consensus::propose::{NotDone, ProposeError};
use curfew_consensus::raft::BarrierError;
use curfew_core::command::{Outcome, Refusal};
use curfew_core::domain::{SESSION_KEY_MAX_BYTES, StateLimit};
use std::borrow::Cow;

/// Why a command failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct StoreError(Cow<'static, str>);

impl StoreError {
    /// Clients know this word, and repeat the command.
    pub(super) fn no_leader() -> Self {
        Self("LOADING no leader answers; retry".into())
    }

    /// Whether the same command may work a moment later.
    pub(crate) fn is_temporary(&self) -> bool {
        self.0.starts_with("LOADING ")
    }

    /// The text without the word for Redis clients.
    pub(crate) fn said(&self) -> &str {
        self.0.split_once(' ').map_or(&self.0, |(_, said)| said)
    }

    pub(super) fn other_application() -> Self {
        Self("NOPERM the key belongs to another application".into())
    }

    pub(super) fn key_length(bytes: usize) -> Self {
        Self(
            format!(
                "ERR the key has {bytes} bytes; a session's key has 1 to {SESSION_KEY_MAX_BYTES}"
            )
            .into(),
        )
    }

    pub(super) fn too_large(bytes: usize, max: u64) -> Self {
        Self(format!("ERR the value has {bytes} bytes, and session_data_max_bytes allows {max}; store less in the session, or raise the setting").into())
    }

    pub(super) fn unexpected(outcome: &Outcome) -> Self {
        Self(format!("ERR unexpected outcome {} of the write", outcome.tag()).into())
    }
}

impl From<BarrierError> for StoreError {
    fn from(error: BarrierError) -> Self {
        match error {
            BarrierError::Stale => Self::no_leader(),
            BarrierError::Overloaded => {
                Self("LOADING too many reads wait for the leader; retry".into())
            }
            BarrierError::ClockUnconfirmed => {
                Self("LOADING the clocks are not confirmed after a long outage; see `curfew recover clock`".into())
            }
        }
    }
}

impl From<ProposeError> for StoreError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Unknown | ProposeError::NotDone(NotDone::NoLeader) => Self::no_leader(),
            ProposeError::NotDone(NotDone::DiskFull) => {
                Self("OOM the leader's disk is full; free some space there".into())
            }
            ProposeError::NotDone(NotDone::Overloaded(limit)) => {
                Self(format!("LOADING the limit {limit} is reached; retry").into())
            }
            ProposeError::NotDone(NotDone::MixedReleases) => {
                Self("ERR a member runs an earlier release, which cannot read this write; upgrade all nodes first".into())
            }
            ProposeError::NotDone(cause) => Self(format!("LOADING {cause}; ask another node").into()),
        }
    }
}

impl From<Refusal> for StoreError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::CommandTooOld(()) => Self::no_leader(),
            Refusal::Taken(()) => Self::other_application(),
            Refusal::SessionLimit(max) => Self(
                format!("ERR the user has {max} active sessions, the most that sessions_per_user_max allows").into(),
            ),
            Refusal::Overloaded(StateLimit::DataBytes) => Self(
                "OOM the data of all sessions has reached data_total_max_bytes; raise that setting of the policy".into(),
            ),
            Refusal::Overloaded(limit) => {
                Self(format!("OOM the limit {limit} of the cluster is reached").into())
            }
            other => Self(format!("ERR the cluster refused the write: {other:?}").into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_repeat_what_was_not_done() {
        for error in [
            StoreError::from(BarrierError::Stale),
            StoreError::from(ProposeError::Unknown),
            StoreError::from(Refusal::CommandTooOld(())),
        ] {
            assert!(error.to_string().starts_with("LOADING "), "{error}");
        }
        let full = StoreError::from(Refusal::Overloaded(StateLimit::DataBytes));
        assert!(full.to_string().starts_with("OOM "), "{full}");
    }
}
