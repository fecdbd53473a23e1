//! The log's in-memory state: its bounds and most recent entries.

use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use super::sizes::LogSizes;
use std::collections::VecDeque;
use std::ops::Range;

/// Above this size, entries are evicted from memory as soon as they are durable.
const TAIL_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogBounds {
    pub last_purged: Option<LogPos>,
    /// The last entry, or `last_purged` when there is none.
    pub last: Option<LogPos>,
}

/// The readers' view of the log. Changes are applied here before they reach the disk.
#[derive(Default)]
pub(super) struct LogMemory {
    pub(super) bounds: LogBounds,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogPos>,
    /// Whether `committed` still has to be written.
    pub(super) is_committed_dirty: bool,
    /// Incremented whenever entries are removed, so that concurrent disk reads know to retry.
    pub(super) epoch: u64,
    first_index: u64,
    pub(super) sizes: LogSizes,
    tail: TailCache,
}

/// The number of bytes that a read may still return.
pub(super) struct ReadBudget(pub(super) usize);

impl ReadBudget {
    /// Charges `entry` to the budget. Returns false if the budget was already exhausted.
    pub(super) fn try_consume(&mut self, entry: &LogEntry) -> bool {
        let has_budget = self.0 > 0;
        self.0 = self.0.saturating_sub(entry.memory_size());
        has_budget
    }
}

/// A read, split into a range to fetch from disk and the cached entries that follow it.
pub(super) struct ReadPlan {
    pub(super) on_disk: Range<u64>,
    pub(super) tail: Vec<LogEntry>,
    pub(super) epoch: u64,
}

impl LogMemory {
    pub(super) fn new(
        bounds: LogBounds,
        first_index: u64,
        vote: Option<Vote>,
        committed: Option<LogPos>,
        sizes: LogSizes,
    ) -> Self {
        Self {
            bounds,
            first_index,
            vote,
            committed,
            sizes,
            ..Self::default()
        }
    }

    /// Appends entries, which must be contiguous with the log.
    pub(super) fn push(&mut self, entries: &[LogEntry]) -> Result<(), StoreError> {
        let Some(first_entry) = entries.first() else {
            return Ok(());
        };
        let next_index = self
            .bounds
            .last
            .map_or(first_entry.pos.index, |last| last.index.saturating_add(1));
        if !entries
            .iter()
            .zip(next_index..)
            .all(|(entry, index)| entry.pos.index == index)
        {
            return Err(StoreError::Rejected(
                "the entries do not follow the last entry of the log",
            ));
        }
        if self.bounds.last.is_none() {
            self.first_index = first_entry.pos.index;
        }
        self.bounds.last = entries.last().map(|entry| entry.pos);
        for entry in entries {
            self.sizes.push(entry);
            self.tail.push(entry.clone());
        }
        Ok(())
    }

    /// Removes all entries after `after`, and returns whether any were removed.
    pub(super) fn truncate_after(&mut self, after: Option<LogPos>) -> bool {
        let last_purged = self.bounds.last_purged;
        let after = if after.map(|pos| pos.index) < last_purged.map(|pos| pos.index) {
            last_purged
        } else {
            after
        };
        if after.map(|pos| pos.index) >= self.bounds.last.map(|pos| pos.index) {
            return false;
        }
        self.epoch += 1;
        self.bounds.last = after;
        let from = after.map_or(0, |pos| pos.index.saturating_add(1));
        self.sizes.truncate(from);
        self.tail.truncate(from);
        true
    }

    /// Removes every entry up to `upto`. Returns false if a purge has already reached `upto`.
    pub(super) fn purge(&mut self, upto: LogPos) -> bool {
        if self
            .bounds
            .last_purged
            .is_some_and(|purged| purged.index >= upto.index)
        {
            return false;
        }
        self.epoch += 1;
        self.bounds.last_purged = Some(upto);
        if self.bounds.last.is_none_or(|last| last.index < upto.index) {
            self.bounds.last = Some(upto);
        }
        self.first_index = self.first_index.max(upto.index.saturating_add(1));
        self.sizes.purge(self.first_index);
        self.tail.purge(self.first_index);
        true
    }

    /// Asserts that the bounds and the entries in memory agree.
    pub(super) fn assert_bounds(&self) {
        let index = |pos: Option<LogPos>| pos.map(|pos| pos.index);
        let purged = index(self.bounds.last_purged);
        let last = index(self.bounds.last);
        assert!(purged <= last, "the log ends before it begins");
        if let Some(first) = self.tail.first_index() {
            assert!(purged < Some(first), "a purged entry is in memory");
            let newest = first + (self.tail.entries.len() as u64 - 1);
            assert_eq!(Some(newest), last, "the entries in memory have a gap");
        }
    }

    /// Evicts the oldest durable entries until at most `entries_max` remain.
    pub(super) fn prune(&mut self, synced: LogPos, entries_max: usize) {
        self.tail.prune(synced.index, entries_max);
    }

    /// Splits `range` into its on-disk and cached parts, taking about `bytes_max` bytes of cached
    /// entries at most.
    pub(super) fn plan_read(&self, range: Range<u64>, bytes_max: usize) -> ReadPlan {
        let end = range.end.min(
            self.bounds
                .last
                .map_or(0, |last| last.index.saturating_add(1)),
        );
        let start = range.start.max(self.first_index).min(end);
        let tail_start = self
            .tail
            .first_index()
            .map_or(end, |first| first.clamp(start, end));
        ReadPlan {
            on_disk: start..tail_start,
            tail: self.tail.get(tail_start..end, ReadBudget(bytes_max)),
            epoch: self.epoch,
        }
    }
}

/// A contiguous cache of the most recent entries.
#[derive(Default)]
struct TailCache {
    entries: VecDeque<LogEntry>,
    bytes: usize,
}

impl TailCache {
    fn first_index(&self) -> Option<u64> {
        self.entries.front().map(|entry| entry.pos.index)
    }

    fn push(&mut self, entry: LogEntry) {
        self.bytes += entry.memory_size();
        self.entries.push_back(entry);
    }

    fn truncate(&mut self, from: u64) {
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.pos.index >= from) {
            self.bytes = self.bytes.strict_sub(entry.memory_size());
        }
    }

    fn purge(&mut self, below: u64) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.pos.index < below) {
            self.bytes = self.bytes.strict_sub(entry.memory_size());
        }
    }

    fn prune(&mut self, synced: u64, entries_max: usize) {
        while self.entries.len() > entries_max
            || self.bytes > curfew_platform::memory::scale(TAIL_BYTES_MAX)
        {
            let Some(entry) = self.entries.pop_front_if(|entry| entry.pos.index <= synced) else {
                break;
            };
            self.bytes = self.bytes.strict_sub(entry.memory_size());
        }
    }

    fn get(&self, range: Range<u64>, mut budget: ReadBudget) -> Vec<LogEntry> {
        let Some(first) = self.first_index() else {
            return Vec::new();
        };
        let skip = usize::try_from(range.start.saturating_sub(first)).unwrap_or(usize::MAX);
        let take = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
        let entries = self.entries.iter().skip(skip).take(take);
        entries
            .take_while(|entry| budget.try_consume(entry))
            .cloned()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::entry::Payload;
    use super::*;

    fn log_pos(index: u64) -> LogPos {
        LogPos { term: 1, index }
    }

    fn memory_with_entries(indexes: Range<u64>) -> LogMemory {
        let mut memory = LogMemory::default();
        let entries: Vec<_> = indexes
            .map(|index| LogEntry {
                pos: log_pos(index),
                payload: Payload::Blank,
            })
            .collect();
        memory.push(&entries).unwrap();
        memory
    }

    fn tail_indexes(plan: &ReadPlan) -> Vec<u64> {
        plan.tail.iter().map(|entry| entry.pos.index).collect()
    }

    #[test]
    fn truncation_after_the_end_changes_nothing() {
        let mut memory = memory_with_entries(0..11);
        assert!(!memory.truncate_after(Some(log_pos(11))));
        assert_eq!(memory.bounds.last, Some(log_pos(10)));
        assert!(memory.truncate_after(Some(log_pos(5))));
        assert_eq!(
            tail_indexes(&memory.plan_read(0..100, usize::MAX)),
            [0, 1, 2, 3, 4, 5]
        );
        assert!(memory.truncate_after(None));
        assert_eq!(memory.bounds, LogBounds::default());
    }

    #[test]
    fn pruned_entries_are_read_from_the_disk() {
        let mut memory = memory_with_entries(1..11);
        memory.prune(log_pos(4), 3);
        let plan = memory.plan_read(2..8, usize::MAX);
        assert_eq!(plan.on_disk, 2..5, "unsynced entries were pruned");
        assert_eq!(tail_indexes(&plan), [5, 6, 7]);
        assert_eq!(memory.plan_read(3..4, usize::MAX).on_disk, 3..4);
        assert!(memory.plan_read(11..20, usize::MAX).on_disk.is_empty());
    }

    #[test]
    fn purge_can_extend_past_end_of_log() {
        let mut memory = memory_with_entries(1..11);
        assert!(memory.purge(log_pos(4)));
        assert!(!memory.purge(log_pos(3)));
        assert_eq!(tail_indexes(&memory.plan_read(0..7, usize::MAX)), [5, 6]);
        memory.purge(log_pos(50));
        assert_eq!(
            memory.bounds,
            LogBounds {
                last_purged: Some(log_pos(50)),
                last: Some(log_pos(50))
            }
        );
        assert!(memory.plan_read(0..100, usize::MAX).on_disk.is_empty());
        assert!(
            memory
                .push(&[LogEntry {
                    pos: log_pos(60),
                    payload: Payload::Blank
                }])
                .is_err(),
            "a gap was accepted"
        );
        memory
            .push(&[LogEntry {
                pos: log_pos(51),
                payload: Payload::Blank,
            }])
            .unwrap();
        assert_eq!(tail_indexes(&memory.plan_read(0..100, usize::MAX)), [51]);
        memory.truncate_after(None);
        assert_eq!(
            memory.bounds.last,
            Some(log_pos(50)),
            "truncation went below the purged position"
        );
    }
}
