//! Changes that have not been written to the on-disk tables yet, and when to write them. They can
//! wait because the log has made them durable. As a result, a hot row is written once for many
//! changes, and a short-lived row is never written.
//!
//! The Raft thread appends batches of changes to the [`Backlog`]. Once the log has synced their
//! entries, the table writer merges them into the next [`Checkpoint`].

use super::super::entry::LogPos;
use super::super::row::stored_size;
use bytes::Bytes;
use curfew_platform::memory;
use curfew_state::Row;
use smallvec::SmallVec;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The fixed cost of replaying one entry or one change, expressed as an equivalent number of row
/// bytes.
const REPLAY_OVERHEAD_BYTES: u64 = 700;
/// A checkpoint is due when the replay cost reaches this value or the total row size, whichever is
/// larger.
const CHECKPOINT_THRESHOLD_BYTES_MIN: usize = 256 << 20;
/// Writes block at this multiple of the checkpoint threshold, which bounds replay time after a
/// crash.
const BACKPRESSURE_FACTOR: u64 = 4;
/// Each KiB of row data counts as one extra row toward the limit on unsynced rows.
const ROW_WEIGHT_BYTES: usize = 1_024;
/// The largest replay cost of the synced changes that wait to be merged. Until they are merged, they
/// keep every old value of a row in memory.
const UNMERGED_BYTES_MAX: usize = 32 << 20;

/// The changes from one batch of applied log entries.
pub(super) struct AppliedRows {
    pub(super) applied: LogPos,
    pub(super) membership: Option<(LogPos, Bytes)>,
    pub(super) rows: Vec<Row>,
}

/// A batch of changes in the backlog.
pub(super) struct QueuedRows {
    changes: AppliedRows,
    /// How much the batch counts toward the limit on unsynced rows.
    weight: usize,
    replay_bytes: u64,
}

/// A row's key and its new value, or `None` if the row was deleted.
pub(super) type RowChange<'a> = (&'a [u8], Option<&'a [u8]>);

/// Row keys are short, and storing them inline saves a cache miss on each lookup.
type InlineKey = SmallVec<u8, 16>;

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
    /// A hash map would block new changes each time it grows.
    rows: BTreeMap<InlineKey, PendingValue>,
    /// The disk space that these changes need.
    pub(super) bytes: u64,
    replay_bytes: u64,
}

impl Checkpoint {
    /// Merges batches that are newer than every change in the checkpoint.
    pub(super) fn merge(&mut self, batches: Vec<QueuedRows>) {
        for batch in batches {
            self.replay_bytes += batch.replay_bytes;
            self.add(batch.changes);
        }
    }

    /// Merges older changes that could not be written. Newer changes take precedence over them.
    pub(super) fn requeue(&mut self, older: Self) {
        let newer = std::mem::replace(self, older);
        let Some(applied) = newer.applied else { return };
        let to_row = |(key, PendingValue { value, is_new }): (InlineKey, _)| Row {
            key: key.into_vec(),
            value,
            old_len: (!is_new).then_some(0),
        };
        self.replay_bytes += newer.replay_bytes;
        self.add(AppliedRows {
            applied,
            membership: newer.membership,
            rows: newer.rows.into_iter().map(to_row).collect(),
        });
    }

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
            self.bytes += row_size(&value);
            match self.rows.entry(InlineKey::from(&key[..])) {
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
    /// Changes whose log entries have not been synced yet.
    unsynced: VecDeque<QueuedRows>,
    unsynced_weight: usize,
    /// Synced changes that are not in the next checkpoint yet.
    unmerged: VecDeque<QueuedRows>,
    /// The replay cost of `unmerged`.
    unmerged_bytes: u64,
    /// The replay cost of `unmerged` and of the next checkpoint.
    replay_bytes: u64,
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
        let entries = (self.last).map_or(1, |last| changes.applied.index - last.index);
        let mut replay_bytes = entries * REPLAY_OVERHEAD_BYTES;
        let mut value_bytes = 0;
        for row in &changes.rows {
            let new_len = row.value.as_deref().map(<[u8]>::len);
            value_bytes += new_len.unwrap_or(0);
            replay_bytes += stored_size(&row.key, new_len.unwrap_or(0)) + REPLAY_OVERHEAD_BYTES;
            if let Some(total) = &mut self.rows_bytes {
                let row_size = |len: Option<usize>| len.map_or(0, |len| stored_size(&row.key, len));
                *total = (*total + row_size(new_len)).saturating_sub(row_size(row.old_len));
            }
        }
        let weight = changes.rows.len().max(1) + value_bytes / ROW_WEIGHT_BYTES;
        self.last = Some(changes.applied);
        self.unsynced_weight += weight;
        self.unsynced.push_back(QueuedRows {
            changes,
            weight,
            replay_bytes,
        });
    }

    /// Marks the changes up to `synced` as ready to write.
    pub(super) fn advance(&mut self, synced: LogPos) {
        let is_synced = |batch: &mut QueuedRows| batch.changes.applied.index <= synced.index;
        while let Some(batch) = self.unsynced.pop_front_if(is_synced) {
            self.unsynced_weight -= batch.weight;
            self.unmerged_bytes += batch.replay_bytes;
            self.replay_bytes += batch.replay_bytes;
            self.unmerged.push_back(batch);
        }
    }

    /// Removes the synced changes, which the caller must merge into the next checkpoint.
    pub(super) fn take_unmerged(&mut self) -> Vec<QueuedRows> {
        self.unmerged_bytes = 0;
        std::mem::take(&mut self.unmerged).into()
    }

    /// Returns whether too many changes wait to be merged, as when the table writer is compacting.
    pub(super) fn is_merge_overdue(&self) -> bool {
        self.unmerged_bytes > memory::scale(UNMERGED_BYTES_MAX) as u64
    }

    /// Like [`Self::take_unmerged`], but removes only the oldest changes that exceed the limit.
    pub(super) fn take_overdue(&mut self) -> Vec<QueuedRows> {
        let mut batches = Vec::new();
        while self.is_merge_overdue()
            && let Some(batch) = self.unmerged.pop_front()
        {
            self.unmerged_bytes -= batch.replay_bytes;
            batches.push(batch);
        }
        batches
    }

    /// Stops counting the changes of a checkpoint that is being written.
    pub(super) fn subtract(&mut self, checkpoint: &Checkpoint) {
        self.replay_bytes -= checkpoint.replay_bytes;
    }

    /// Counts the changes of a checkpoint again, because it could not be written.
    pub(super) fn add_back(&mut self, checkpoint: &Checkpoint) {
        self.replay_bytes += checkpoint.replay_bytes;
    }

    /// Returns the index that the log must sync before more changes become ready.
    pub(super) fn next_unsynced_index(&self) -> Option<u64> {
        (self.unsynced.front()).map(|batch| batch.changes.applied.index)
    }

    /// Returns whether the ready changes would take too long to replay after a crash.
    pub(super) fn is_checkpoint_due(&self) -> bool {
        self.replay_bytes >= self.checkpoint_threshold()
    }

    /// Returns whether new changes must wait for the log or the table writer to catch up.
    pub(super) fn is_full(&self, unsynced_rows_max: usize) -> bool {
        self.unsynced_weight >= unsynced_rows_max
            || self.replay_bytes >= BACKPRESSURE_FACTOR * self.checkpoint_threshold()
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

    fn merged(backlog: &mut Backlog) -> Checkpoint {
        let mut checkpoint = Checkpoint::default();
        checkpoint.merge(backlog.take_unmerged());
        checkpoint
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
        let checkpoint = merged(&mut backlog);
        assert_eq!(Vec::from_iter(checkpoint.sorted_changes()), expected);
        assert_eq!(
            checkpoint.bytes,
            stored_size(&[1], 1) + stored_size(&[2], 0)
        );
        assert_eq!(backlog.rows_bytes, Some(stored_size(&[1], 1)));
    }

    #[test]
    fn newer_changes_override_requeued_changes() {
        let mut backlog = Backlog::default();
        (1..=3).for_each(|key| push_change(&mut backlog, key, None, Some([1].into())));
        let failed = merged(&mut backlog);
        backlog.subtract(&failed);
        assert_eq!(backlog.replay_bytes, 0);
        push_change(&mut backlog, 2, Some(1), Some([2].into()));
        (3..=4).for_each(|key| push_change(&mut backlog, key, Some(1), None));
        let mut checkpoint = merged(&mut backlog);
        backlog.add_back(&failed);
        checkpoint.requeue(failed);
        let expected: [RowChange<'_>; 3] = [(&[1], Some(&[1])), (&[2], Some(&[2])), (&[4], None)];
        assert_eq!(Vec::from_iter(checkpoint.sorted_changes()), expected);
        assert_eq!(checkpoint.applied, backlog.last);
        assert_eq!(checkpoint.replay_bytes, backlog.replay_bytes);
    }

    #[test]
    fn entries_without_changes_trigger_checkpoint() {
        let mut backlog = Backlog::new(Some(log_pos(0)), None);
        let applied = log_pos(backlog.checkpoint_threshold() / REPLAY_OVERHEAD_BYTES + 1);
        backlog.push(AppliedRows {
            applied,
            membership: None,
            rows: Vec::new(),
        });
        assert!(!backlog.is_checkpoint_due());
        backlog.advance(applied);
        assert!(backlog.is_checkpoint_due());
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
