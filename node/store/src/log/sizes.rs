//! Tracks the log's size in bytes from any given index. Entries range from 50 bytes to a megabyte,
//! so their count does not predict disk usage.

use super::super::entry::LogEntry;
use std::collections::VecDeque;

/// The approximate distance between samples, which determines the accuracy.
const SAMPLE_INTERVAL_BYTES: u64 = 1 << 20;

/// A sparse map from log indexes to cumulative byte offsets.
#[derive(Default)]
pub(super) struct LogSizes {
    /// `(index, byte offset)` pairs in ascending order.
    samples: VecDeque<(u64, u64)>,
    total_bytes: u64,
}

impl LogSizes {
    pub(super) fn push(&mut self, entry: &LogEntry) {
        let needs_sample = self
            .samples
            .back()
            .is_none_or(|(_, offset)| self.total_bytes - offset >= SAMPLE_INTERVAL_BYTES);
        if needs_sample {
            self.samples.push_back((entry.pos.index, self.total_bytes));
        }
        self.total_bytes += entry.encoded_len() as u64;
    }

    /// Removes the samples at or after `from`.
    pub(super) fn truncate(&mut self, from: u64) {
        while let Some((_, offset)) = self.samples.pop_back_if(|(index, _)| *index >= from) {
            self.total_bytes = offset;
        }
    }

    /// Removes the samples that cover only entries before `below`.
    pub(super) fn purge(&mut self, below: u64) {
        while self
            .samples
            .get(1)
            .is_some_and(|(index, _)| *index <= below)
        {
            self.samples.pop_front();
        }
    }

    /// Returns the approximate size of the entries after `index`.
    pub(super) fn bytes_after(&self, index: u64) -> u64 {
        let next_sample = self
            .samples
            .partition_point(|(sample_index, _)| *sample_index <= index);
        let (_, offset) = self
            .samples
            .get(next_sample.saturating_sub(1))
            .copied()
            .unwrap_or_default();
        self.total_bytes.saturating_sub(offset)
    }

    /// Returns the approximate index at which the last `bytes` bytes of the log start.
    pub(super) fn tail_start_index(&self, bytes: u64) -> u64 {
        let first_sample = self
            .samples
            .partition_point(|(_, offset)| self.total_bytes - offset > bytes);
        self.samples
            .get(first_sample)
            .or(self.samples.back())
            .map_or(0, |(index, _)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::entries;
    use super::*;

    #[test]
    fn sizes_track_appends_purges_and_truncations() {
        let mut sizes = LogSizes::default();
        assert_eq!((sizes.bytes_after(0), sizes.tail_start_index(0)), (0, 0));
        // About 64 MiB, in entries of 64 KiB.
        for entry in entries(0..1_024, 64 << 10) {
            sizes.push(&entry);
        }
        let is_close_to =
            |bytes: u64, mib: u64| bytes.abs_diff(mib << 20) <= 2 * SAMPLE_INTERVAL_BYTES;
        assert!(is_close_to(sizes.bytes_after(0), 64) && is_close_to(sizes.bytes_after(767), 16));
        assert!(sizes.tail_start_index(16 << 20).abs_diff(768) <= 32);
        assert_eq!(sizes.tail_start_index(u64::MAX), 0);
        sizes.purge(512);
        assert!(is_close_to(sizes.bytes_after(767), 16) && sizes.samples.len() < 40);
        sizes.truncate(768);
        assert!(is_close_to(sizes.bytes_after(511), 16));
        assert!(sizes.tail_start_index(0) <= 768);
    }
}
