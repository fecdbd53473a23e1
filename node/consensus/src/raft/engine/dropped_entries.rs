//! The log suffix that an operator discards because its first entry cannot be applied.

use super::failed_entry::{FailedEntry, decode, try_apply};
use super::types::{BATCH_BYTES_MAX, InvalidMembership, Proposal};
use curfew_model::domain::{LogIndex, Timestamp};
use curfew_state::{LoadError, State};
use curfew_store::{Log, LogEntry, Payload, StoreError};
use std::ops::Range;

/// Why a node's state cannot be loaded, completely or up to a given log entry.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The tables or a snapshot already contain the entry.
    #[error(
        "this node has applied entry {index}: its tables or its snapshot extend to entry \
         {applied}. If this command has already completed on this node, start the node. \
         Otherwise, acknowledged writes would be lost: use the index from the last log line of a \
         node that failed"
    )]
    AlreadyApplied { index: LogIndex, applied: LogIndex },
    #[error(
        "this node's log has no entry {index}: it ends at entry {last}. Use a node whose last log line reports that entry"
    )]
    NotInLog { index: LogIndex, last: LogIndex },
    #[error(
        "this node does not know that entry {index} is committed, so its log may lack \
         acknowledged writes. Use a node whose last log line reports that entry on every start"
    )]
    NotCommitted { index: LogIndex },
    #[error(
        "this release can apply entry {index}, so a member may have acknowledged it. Start the \
         nodes with this release, or use the index from the last log line of a node that failed"
    )]
    EntryIsValid { index: LogIndex },
    #[error("the log is empty")]
    EmptyLog,
    #[error("the log has no entry {0}")]
    MissingEntry(LogIndex),
    #[error("tables/ in the data directory is damaged: {0}")]
    DamagedTables(#[from] LoadError),
    #[error("{0}")]
    FailedEntry(FailedEntry),
    #[error(transparent)]
    Membership(#[from] InvalidMembership),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A log entry that is discarded during recovery.
pub struct DroppedEntry {
    index: LogIndex,
    /// `None` for blank and membership entries.
    proposal: Option<Proposal>,
}

impl DroppedEntry {
    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// Checks that the entry fails on a copy of the preceding state. The tables lag behind the
    /// applied entries, so this is the only way to be sure that the entry was never acknowledged.
    pub fn reproduce_failure(&self, state: &State) -> Result<FailedEntry, RecoveryError> {
        let index = self.index;
        let proposal = self.proposal.as_ref();
        let failure =
            proposal.and_then(|proposal| try_apply(&mut state.clone(), index, proposal).err());
        failure.ok_or(RecoveryError::EntryIsValid { index })
    }

    /// See [`State::describe_revocations`].
    pub fn describe_revocations(&self, state: &State) -> Vec<String> {
        match self
            .proposal
            .as_ref()
            .map(|proposal| decode(self.index, proposal))
        {
            None => Vec::new(),
            Some(Ok((_, request))) => state.describe_revocations(&request.command),
            Some(Err(_)) => vec!["unknown, because this release cannot decode it".to_owned()],
        }
    }

    /// Returns the cluster time at which the leader wrote the entry.
    pub fn time(&self, state: &State) -> Option<Timestamp> {
        let (stamp, _) = self.proposal.as_ref()?.split()?;
        Some(state.resolve_stamp(stamp))
    }
}

/// Reads all entries in the range. Blocks on disk I/O.
pub(super) fn read(
    log: &Log,
    mut range: Range<LogIndex>,
) -> Result<Vec<DroppedEntry>, RecoveryError> {
    let mut dropped = Vec::new();
    while !range.is_empty() {
        let entries = log.read_blocking(&range, BATCH_BYTES_MAX)?;
        if entries
            .first()
            .is_none_or(|entry| entry.pos.index != range.start)
        {
            return Err(RecoveryError::MissingEntry(range.start));
        }
        range.start += entries.len() as u64;
        dropped.extend(entries.into_iter().map(|LogEntry { pos, payload }| {
            let proposal = match payload {
                Payload::Command(bytes) => Some(Proposal::from_log(bytes)),
                Payload::Blank | Payload::Membership(_) => None,
            };
            let index = pos.index;
            DroppedEntry { index, proposal }
        }));
    }
    Ok(dropped)
}
