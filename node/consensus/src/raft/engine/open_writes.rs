//! Tracks this process's in-flight writes. Each has a write sequence ID, so only one of its
//! attempts takes effect (G7). The state machine records the outcome here, because the response to
//! that attempt may be lost.

use curfew_model::command::{Outcome, Refusal, WriteSequenceId};
use curfew_model::domain::LogIndex;
use curfew_platform::random;
use curfew_telemetry::names;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The status of a write according to the entries that this node has applied.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum SeenOutcome {
    /// No attempt has been applied yet.
    Undecided,
    /// The entry at this index determined the outcome.
    Decided(LogIndex, Outcome),
    /// A snapshot replaced entries that may have included the write.
    Skipped,
}

pub(crate) struct OpenWrites {
    proposer: u64,
    numbers: Mutex<Numbers>,
}

#[derive(Default)]
struct Numbers {
    next: u64,
    open: BTreeMap<u64, SeenOutcome>,
}

impl OpenWrites {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            proposer: u64::from_le_bytes(random::bytes()),
            numbers: Mutex::default(),
        })
    }

    /// Registers a write and assigns its sequence ID.
    pub(crate) fn open(&self) -> OpenWrite<'_> {
        let mut numbers = self.numbers();
        let number = numbers.next;
        let oldest_open = numbers.open.keys().next().copied().unwrap_or(number);
        numbers.next += 1;
        numbers.open.insert(number, SeenOutcome::Undecided);
        OpenWrite {
            sequence_id: WriteSequenceId {
                proposer: self.proposer,
                number,
                oldest_open,
            },
            all: self,
        }
    }

    pub(crate) fn note_applied(
        &self,
        sequence_id: WriteSequenceId,
        index: LogIndex,
        outcome: &Outcome,
    ) {
        if matches!(outcome, Outcome::Refused(Refusal::SequenceIdClosed(()))) {
            metrics::counter!(names::RAFT_LATE_ATTEMPTS_TOTAL).increment(1);
        } else if sequence_id.proposer == self.proposer
            && let Some(seen) = self.numbers().open.get_mut(&sequence_id.number)
        {
            debug_assert!(
                !matches!(seen, SeenOutcome::Decided(_, first) if *first != Outcome::Refused(Refusal::WrongPhase(()))),
                "entry {index} decides a write a second time (G7)"
            );
            *seen = SeenOutcome::Decided(index, outcome.clone());
        }
    }

    /// Marks all undecided writes as unknown after a snapshot is installed.
    pub(crate) fn note_snapshot(&self) {
        for seen in self.numbers().open.values_mut() {
            if *seen == SeenOutcome::Undecided {
                *seen = SeenOutcome::Skipped;
            }
        }
    }

    fn numbers(&self) -> MutexGuard<'_, Numbers> {
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard for an in-flight write. Once it is dropped, later writes close its sequence ID.
pub(crate) struct OpenWrite<'a> {
    pub(crate) sequence_id: WriteSequenceId,
    all: &'a OpenWrites,
}

impl OpenWrite<'_> {
    pub(crate) fn seen(&self) -> SeenOutcome {
        self.all.numbers().open[&self.sequence_id.number].clone()
    }
}

impl Drop for OpenWrite<'_> {
    fn drop(&mut self) {
        self.all.numbers().open.remove(&self.sequence_id.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn g7_only_the_first_own_outcome_counts() {
        let (own, other) = (OpenWrites::new(), OpenWrites::new());
        let (write, skipped) = (own.open(), own.open());
        own.note_applied(other.open().sequence_id, 4, &Outcome::Count(4));
        assert_eq!(write.seen(), SeenOutcome::Undecided);
        own.note_applied(write.sequence_id, 5, &Outcome::Count(5));
        own.note_applied(
            write.sequence_id,
            6,
            &Outcome::Refused(Refusal::SequenceIdClosed(())),
        );
        own.note_snapshot();
        assert_eq!(write.seen(), SeenOutcome::Decided(5, Outcome::Count(5)));
        assert_eq!(skipped.seen(), SeenOutcome::Skipped);
        drop(write);
        assert_eq!(
            own.open().sequence_id.oldest_open,
            skipped.sequence_id.number
        );
    }
}
