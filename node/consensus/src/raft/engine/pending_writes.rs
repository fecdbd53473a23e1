//! Tracks this process's in-flight writes. Each has a write sequence ID, so only one of its
//! attempts takes effect (G7). The state machine records the outcome here, because the response to
//! that attempt may be lost.

use curfew_model::command::{Outcome, Rejection, WriteSequenceId};
use curfew_model::domain::LogIndex;
use curfew_platform::random;
use curfew_telemetry::names;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The status of a write according to the entries that this node has applied.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum WriteStatus {
    /// No attempt has been applied yet.
    Undecided,
    /// The entry at this index determined the outcome.
    Decided(LogIndex, Outcome),
    /// A snapshot replaced entries that may have included the write.
    Unknown,
}

pub(crate) struct PendingWrites {
    proposer: u64,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    next_number: u64,
    pending: BTreeMap<u64, WriteStatus>,
}

impl PendingWrites {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            proposer: u64::from_le_bytes(random::bytes()),
            inner: Mutex::default(),
        })
    }

    /// Registers a write and assigns its sequence ID.
    pub(crate) fn register(&self) -> PendingWrite<'_> {
        let mut inner = self.lock();
        let number = inner.next_number;
        let oldest_pending = inner.pending.keys().next().copied().unwrap_or(number);
        inner.next_number += 1;
        inner.pending.insert(number, WriteStatus::Undecided);
        PendingWrite {
            sequence_id: WriteSequenceId {
                proposer: self.proposer,
                number,
                oldest_pending,
            },
            registry: self,
        }
    }

    pub(crate) fn record_outcome(
        &self,
        sequence_id: WriteSequenceId,
        index: LogIndex,
        outcome: &Outcome,
    ) {
        if matches!(outcome, Outcome::Rejected(Rejection::SequenceIdClosed)) {
            metrics::counter!(names::RAFT_LATE_ATTEMPTS_TOTAL).increment(1);
        } else if sequence_id.proposer == self.proposer
            && let Some(status) = self.lock().pending.get_mut(&sequence_id.number)
        {
            debug_assert!(
                !matches!(status, WriteStatus::Decided(_, first) if *first != Outcome::Rejected(Rejection::WrongPhase)),
                "entry {index} decides a write a second time (G7)"
            );
            *status = WriteStatus::Decided(index, outcome.clone());
        }
    }

    /// Marks all undecided writes as unknown after a snapshot is installed.
    pub(crate) fn record_snapshot(&self) {
        for status in self.lock().pending.values_mut() {
            if *status == WriteStatus::Undecided {
                *status = WriteStatus::Unknown;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

/// A guard for an in-flight write. Once it is dropped, later writes close its sequence ID.
pub(crate) struct PendingWrite<'a> {
    pub(crate) sequence_id: WriteSequenceId,
    registry: &'a PendingWrites,
}

impl PendingWrite<'_> {
    pub(crate) fn status(&self) -> WriteStatus {
        self.registry.lock().pending[&self.sequence_id.number].clone()
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        self.registry
            .lock()
            .pending
            .remove(&self.sequence_id.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_and_other_proposers_do_not_change_the_outcome() {
        let local = PendingWrites::new();
        let remote = PendingWrites::new();
        let write = local.register();
        let skipped = local.register();
        local.record_outcome(remote.register().sequence_id, 4, &Outcome::Count(4));
        assert_eq!(write.status(), WriteStatus::Undecided);
        local.record_outcome(write.sequence_id, 5, &Outcome::Count(5));
        local.record_outcome(
            write.sequence_id,
            6,
            &Outcome::Rejected(Rejection::SequenceIdClosed),
        );
        local.record_snapshot();
        assert_eq!(write.status(), WriteStatus::Decided(5, Outcome::Count(5)));
        assert_eq!(skipped.status(), WriteStatus::Unknown);
        drop(write);
        assert_eq!(
            local.register().sequence_id.oldest_pending,
            skipped.sequence_id.number
        );
    }
}
