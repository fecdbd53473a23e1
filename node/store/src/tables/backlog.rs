//! Changes that have not been written to the on-disk tables yet, and when to write them. They can
//! wait because the log has made them durable. As a result, a hot row is written once for many
//! changes, and a short-lived row is never written.

use super::super::entry::LogPos;
use super::super::row::stored_size;
use bytes::Bytes;
use curfew_platform::memory;
use curfew_state::Row;
use smallvec::SmallVec;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The fixed cost of replaying one change, expressed as an equivalent number of row bytes.
const REPLAY_OVERHEAD_BYTES: u64 = 700;
/// A checkpoint is due when the replay cost reaches this value or the total row size, whichever is
/// larger.
const CHECKPOINT_THRESHOLD_BYTES_MIN: usize = 256 << 20;
/// Writes block at this multiple of the checkpoint threshold, which bounds replay time after a
/// crash.
const BACKPRESSURE_FACTOR: u64 = 4;
/// Each KiB of row data counts as one extra row toward the limit on unsynced rows.
const ROW_WEIGHT_BYTES: usize = 1_024;

/// The changes from one batch of applied log entries.
pub(super) struct AppliedRows {
    pub(super) applied: LogPos,
    pub(super) membership: Option<(LogPos, Bytes)>,
    pub(super) rows: Vec<Row>,
}

impl AppliedRows {
    fn weight(&self) -> usize {
        let values = self.rows.iter().filter_map(|row| row.value.as_deref());
        self.rows.len().max(1) + values.map(<[u8]>::len).sum::<usize>() / ROW_WEIGHT_BYTES
    }
}

/// A row's key and its new value, or `None` if the row was deleted.
pub(super) type RowChange<'a> = (&'a [u8], Option<&'a [u8]>);

/// Row keys are short, and storing them inline saves a cache miss on each lookup.
type InlineKey = SmallVec<[u8; 16]>;

/// A row's latest value. The bytes are shared with the in-memory state.
struct PendingValue {
    value: Option<Arc<[u8]>>,
    /// Whether the row did not exist before these changes.
    is_new: bool,
}

/// The latest change to each row, from entries that the log has synced.
#[derive(Default)]
pub(super) struct Checkpoint {
    /// The last entry included, or `None` if the checkpoint is empty.
    pub(super) applied: Option<LogPos>,
    pub(super) membership: Option<(LogPos, Bytes)>,
    /// A hash map would pause the Raft thread each time it grows.
    rows: BTreeMap<InlineKey, PendingValue>,
    /// The disk space that these changes need.
    pub(super) bytes: u64,
    replay_bytes: u64,
}

impl Checkpoint {
    fn add(&mut self, changes: AppliedRows) {
        self.applied = Some(changes.applied);
        self.membership = changes.membership.or(self.membership.take());
        for Row {
            key,
            value,
            old_len,
        } in changes.rows
        {
            let key_bytes = stored_size(&key, 0);
            let row_size = |value: &Option<Arc<[u8]>>| {
                key_bytes + value.as_ref().map_or(0, |value| value.len() as u64)
            };
            self.replay_bytes += row_size(&value) + REPLAY_OVERHEAD_BYTES;
            self.bytes += row_size(&value);
            match self.rows.entry(InlineKey::from_slice(&key)) {
                Entry::Vacant(entry) => {
                    entry.insert(PendingValue {
                        value,
                        is_new: old_len.is_none(),
                    });
                }
                Entry::Occupied(entry) if entry.get().is_new && value.is_none() => {
                    self.bytes -= row_size(&entry.remove().value) + key_bytes;
                }
                Entry::Occupied(mut entry) => {
                    self.bytes -= row_size(&std::mem::replace(&mut entry.get_mut().value, value));
                }
            }
        }
    }

    /// Returns the changes in key order.
    pub(super) fn sorted_changes(&self) -> impl ExactSizeIterator<Item = RowChange<'_>> {
        (self.rows.iter()).map(|(key, pending)| (&key[..], pending.value.as_deref()))
    }
}

/// The changes waiting for the table writer.
#[derive(Default)]
pub(super) struct Backlog {
    /// The last entry that was queued or written.
    pub(super) last: Option<LogPos>,
    /// The total size of all rows as of `last`, or `None` until the tables are loaded.
    pub(super) rows_bytes: Option<u64>,
    /// The changes that may be written.
    pub(super) ready: Checkpoint,
    /// Changes whose log entries have not been synced yet.
    unsynced: VecDeque<AppliedRows>,
    unsynced_weight: usize,
}

impl Backlog {
    /// Creates an empty backlog for tables that end at `last`.
    pub(super) fn new(last: Option<LogPos>, rows_bytes: Option<u64>) -> Self {
        Self {
            last,
            rows_bytes,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, changes: AppliedRows) {
        if let Some(total) = &mut self.rows_bytes {
            for row in &changes.rows {
                let row_size = |len: Option<usize>| len.map_or(0, |len| stored_size(&row.key, len));
                *total += row_size(row.value.as_deref().map(<[u8]>::len));
                *total = total.saturating_sub(row_size(row.old_len));
            }
        }
        self.last = Some(changes.applied);
        self.unsynced_weight += changes.weight();
        self.unsynced.push_back(changes);
    }

    /// Marks the changes up to `synced` as ready to write.
    pub(super) fn advance(&mut self, synced: LogPos) {
        let is_synced = |changes: &mut AppliedRows| changes.applied.index <= synced.index;
        while let Some(changes) = self.unsynced.pop_front_if(is_synced) {
            self.unsynced_weight -= changes.weight();
            self.ready.add(changes);
        }
    }

    /// Requeues changes that could not be written. Newer changes take precedence over them.
    pub(super) fn requeue(&mut self, older: Checkpoint) {
        let newer = std::mem::replace(&mut self.ready, older);
        let Some(applied) = newer.applied else { return };
        let replay_bytes = self.ready.replay_bytes + newer.replay_bytes;
        let to_row = |(key, PendingValue { value, is_new }): (InlineKey, _)| Row {
            key: key.into_vec(),
            value,
            old_len: (!is_new).then_some(0),
        };
        let rows = newer.rows.into_iter().map(to_row).collect();
        self.ready.add(AppliedRows {
            applied,
            membership: newer.membership,
            rows,
        });
        self.ready.replay_bytes = replay_bytes;
    }

    /// Returns the index that the log must sync before more changes become ready.
    pub(super) fn next_unsynced_index(&self) -> Option<u64> {
        self.unsynced.front().map(|changes| changes.applied.index)
    }

    /// Returns whether the ready changes would take too long to replay after a crash.
    pub(super) fn is_checkpoint_due(&self) -> bool {
        self.ready.replay_bytes >= self.checkpoint_threshold()
    }

    /// Returns whether new changes must wait for the log or the table writer to catch up.
    pub(super) fn is_full(&self, unsynced_rows_max: usize) -> bool {
        self.unsynced_weight >= unsynced_rows_max
            || self.ready.replay_bytes >= BACKPRESSURE_FACTOR * self.checkpoint_threshold()
    }

    fn checkpoint_threshold(&self) -> u64 {
        self.rows_bytes
            .unwrap_or(0)
            .max(memory::scale(CHECKPOINT_THRESHOLD_BYTES_MIN) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::log_pos;

    fn push_change(
        backlog: &mut Backlog,
        key: u8,
        old_len: Option<usize>,
        value: Option<Arc<[u8]>>,
    ) {
        let applied = log_pos(backlog.last.map_or(0, |last| last.index + 1));
        let rows = vec![Row {
            key: vec![key],
            value,
            old_len,
        }];
        backlog.push(AppliedRows {
            applied,
            membership: None,
            rows,
        });
        backlog.advance(applied);
    }

    #[test]
    fn changes_to_same_row_are_coalesced() {
        let mut backlog = Backlog::new(None, Some(2 * stored_size(&[0], 1)));
        for (key, old_len, final_value) in [
            (1, Some(1), Some([9].into())),
            (2, Some(1), None),
            (3, None, None),
        ] {
            push_change(&mut backlog, key, old_len, Some([7, 7].into()));
            push_change(&mut backlog, key, Some(2), final_value);
        }
        let expected: [RowChange<'_>; 2] = [(&[1], Some(&[9])), (&[2], None)];
        assert_eq!(Vec::from_iter(backlog.ready.sorted_changes()), expected);
        assert_eq!(
            backlog.ready.bytes,
            stored_size(&[1], 1) + stored_size(&[2], 0)
        );
        assert_eq!(backlog.rows_bytes, Some(stored_size(&[1], 1)));
    }

    #[test]
    fn newer_changes_override_requeued_changes() {
        let mut backlog = Backlog::default();
        (1..=3).for_each(|key| push_change(&mut backlog, key, None, Some([1].into())));
        let checkpoint = std::mem::take(&mut backlog.ready);
        push_change(&mut backlog, 2, Some(1), Some([2].into()));
        (3..=4).for_each(|key| push_change(&mut backlog, key, Some(1), None));
        backlog.requeue(checkpoint);
        let expected: [RowChange<'_>; 3] = [(&[1], Some(&[1])), (&[2], Some(&[2])), (&[4], None)];
        assert_eq!(Vec::from_iter(backlog.ready.sorted_changes()), expected);
        assert_eq!(backlog.ready.applied, backlog.last);
    }

    #[test]
    fn repeated_row_updates_trigger_checkpoint_and_backpressure() {
        let mut backlog = Backlog::default();
        let value = Arc::from(vec![0; 1 << 20]);
        let threshold = memory::scale(256);
        for megabytes in 1..=4 * threshold {
            push_change(&mut backlog, 1, Some(1 << 20), Some(Arc::clone(&value)));
            assert_eq!(backlog.is_checkpoint_due(), megabytes >= threshold);
            assert!(!backlog.is_full(1) || megabytes > 4 * (threshold - 1));
        }
        assert!(backlog.is_full(1));
    }
}
