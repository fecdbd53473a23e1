//! Ensures that each write is applied or rejected at most once, no matter how many of its retries
//! reach the log (G7).
//!
//! A *proposer* is a process that numbers its writes. One row per proposer records which numbers
//! are *closed* (used or abandoned). The row does not store outcomes, because the proposer applies
//! the log itself and so sees the outcome of the first attempt.
//!
//! The proposer's side is in `consensus/src/raft/engine/pending_writes.rs`.

use super::table::Record;
use super::{Row, State};
use curfew_model::command::WriteSequenceId;
use curfew_model::domain::LogIndex;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The maximum number of tracked proposers. At the limit, the least recently active one is evicted.
/// This is safe unless this many processes start within 30 seconds, the time for which a command
/// can be retried.
pub(crate) const PROPOSERS_MAX: usize = 1_024;
/// The maximum number of ranges of skipped sequence numbers per proposer. At the limit, the oldest
/// range becomes unusable, and the proposer retries the affected writes with new numbers.
pub(crate) const GAPS_MAX: usize = 64;

// Key space 35: each proposer's unused sequence numbers, keyed by proposer ID.

/// The sequence numbers that a proposer can still use.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct ProposerWindow {
    id: u64,
    /// The last entry that contained a new write from this proposer.
    last_index: LogIndex,
    /// This sequence number and all higher ones are unused.
    next: u64,
    /// The sequence numbers below `next` that can still be used, in order.
    gaps: Vec<Range<u64>>,
}

impl Record for ProposerWindow {
    const TAG: u8 = 35;
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }
}

impl ProposerWindow {
    /// Marks this sequence number as unusable, along with any that the proposer has abandoned.
    /// Returns `false` if the number was already unusable.
    fn close(&mut self, sequence_id: WriteSequenceId) -> bool {
        let number = sequence_id.number;
        let after = sequence_id.number.saturating_add(1);
        if number >= self.next {
            self.gaps
                .extend((number > self.next).then_some(self.next..number));
            self.next = after;
        } else if let Some(position) = self.gaps.iter().position(|gap| gap.contains(&number)) {
            let end = std::mem::replace(&mut self.gaps[position].end, number);
            self.gaps.insert(position + 1, after..end);
        } else {
            return false;
        }
        self.gaps.retain_mut(|gap| {
            gap.start = gap.start.max(sequence_id.oldest_pending);
            gap.start < gap.end
        });
        self.gaps.drain(..self.gaps.len().saturating_sub(GAPS_MAX));
        true
    }
}

/// Reduces a batch's changes to each proposer's row to one. Almost every entry changes such a row,
/// and only its last value needs to be stored.
pub fn coalesce_proposer_rows(rows: &mut Vec<Row>) {
    let mut latest: Vec<Row> = Vec::new();
    for row in rows.extract_if(.., |row| row.key.starts_with(&[ProposerWindow::TAG])) {
        match latest.iter_mut().find(|earlier| earlier.key == row.key) {
            Some(earlier) => earlier.value = row.value,
            None => latest.push(row),
        }
    }
    rows.append(&mut latest);
}

impl State {
    /// Marks a sequence ID as used by the entry at `index`. Returns `false` if the ID was already
    /// used or abandoned.
    pub(crate) fn consume_sequence_id(
        &mut self,
        index: LogIndex,
        sequence_id: WriteSequenceId,
    ) -> bool {
        let proposers = &mut self.tables.proposers;
        let existing = proposers.get(sequence_id.proposer);
        let mut window = ProposerWindow {
            id: sequence_id.proposer,
            last_index: index,
            ..existing.map_or_else(ProposerWindow::default, |window| {
                ProposerWindow::clone(window)
            })
        };
        if !window.close(sequence_id) {
            return false;
        }
        proposers.put(window, &mut self.ledger);
        if proposers.len() > PROPOSERS_MAX
            && let Some(least_recent) = proposers
                .values()
                .min_by_key(|window| window.last_index)
                .map(|window| window.id)
        {
            proposers.remove(least_recent, &mut self.ledger);
        }
        true
    }
}
