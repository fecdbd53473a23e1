//! Tracks the log's size in bytes from any given index. Entries range from 50 bytes to a megabyte,
//! so their count does not predict disk usage.

use super::super::entry::LogEntry;
use std::collections::VecDeque;

/// The approximate distance between samples, which determines the accuracy.
const STEP_BYTES: u64 = 1 << 20;

/// A sparse map from log indexes to cumulative byte offsets.
#[derive(Default)]
pub(super) struct LogSizes {
    /// `(index, byte offset)` pairs in ascending order.
    marks: VecDeque<(u64, u64)>,
    counted: u64,
}

impl LogSizes {
    pub(super) fn push(&mut self, entry: &LogEntry) {
        let is_due = self
            .marks
            .back()
            .is_none_or(|(_, before)| self.counted - before >= STEP_BYTES);
        if is_due {
            self.marks.push_back((entry.at.index, self.counted));
        }
        self.counted += entry.encoded_len() as u64;
    }

    /// Removes the samples at or after `from`.
    pub(super) fn truncate(&mut self, from: u64) {
        while let Some((_, before)) = self.marks.pop_back_if(|(index, _)| *index >= from) {
            self.counted = before;
        }
    }

    /// Removes the samples that cover only entries before `below`.
    pub(super) fn purge(&mut self, below: u64) {
        while self.marks.get(1).is_some_and(|(index, _)| *index <= below) {
            self.marks.pop_front();
        }
    }

    /// Returns the approximate size of the entries after `index`.
    pub(super) fn bytes_after(&self, index: u64) -> u64 {
        let later = self.marks.partition_point(|(mark, _)| *mark <= index);
        let (_, before) = self
            .marks
            .get(later.saturating_sub(1))
            .copied()
            .unwrap_or_default();
        self.counted.saturating_sub(before)
    }

    /// Returns the approximate index at which the last `bytes` bytes of the log start.
    pub(super) fn last_within(&self, bytes: u64) -> u64 {
        let over = self
            .marks
            .partition_point(|(_, before)| self.counted - before > bytes);
        self.marks
            .get(over)
            .or(self.marks.back())
            .map_or(0, |(index, _)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::entries;
    use super::*;

    #[test]
    fn sizes_follow_the_log() {
        let mut sizes = LogSizes::default();
        assert_eq!((sizes.bytes_after(0), sizes.last_within(0)), (0, 0));
        // About 64 MiB, in entries of 64 KiB.
        for entry in entries(0..1_024, 64 << 10) {
            sizes.push(&entry);
        }
        let is_about = |bytes: u64, mib: u64| bytes.abs_diff(mib << 20) <= 2 * STEP_BYTES;
        assert!(is_about(sizes.bytes_after(0), 64) && is_about(sizes.bytes_after(767), 16));
        assert!(sizes.last_within(16 << 20).abs_diff(768) <= 32);
        assert_eq!(sizes.last_within(u64::MAX), 0);
        sizes.purge(512);
        assert!(is_about(sizes.bytes_after(767), 16) && sizes.marks.len() < 40);
        sizes.truncate(768);
        assert!(is_about(sizes.bytes_after(511), 16));
        assert!(sizes.last_within(0) <= 768);
    }
}
