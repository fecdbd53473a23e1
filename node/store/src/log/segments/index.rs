//! Maps each entry to the frame that contains it.

use std::collections::VecDeque;
use std::ops::Range;

/// Adjacent frames are read together until they reach this size.
const READ_BATCH_BYTES: u64 = 256 * 1024;

/// The location of a frame's entries, excluding any that a later frame replaced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct StoredRun {
    pub(super) entries: Range<u64>,
    pub(super) segment: u64,
    pub(super) bytes: Range<u64>,
}

/// The runs of all segments, in log order.
#[derive(Default)]
pub(super) struct RunIndex {
    runs: VecDeque<StoredRun>,
    /// The newest frame's segment number and exclusive end index.
    end: Option<(u64, u64)>,
}

impl RunIndex {
    /// Adds a run, replacing any entries at or after its first index.
    pub(super) fn push(&mut self, run: StoredRun) {
        let first = run.entries.start;
        while self
            .runs
            .pop_back_if(|last| last.entries.start >= first)
            .is_some()
        {}
        if let Some(last) = self.runs.back_mut() {
            last.entries.end = last.entries.end.min(first);
        }
        self.end = Some((run.segment, run.entries.end));
        if !run.entries.is_empty() {
            self.runs.push_back(run);
        }
    }

    /// Returns the first index covered by the segments, or `None` if they have no frames.
    pub(super) fn first_index(&self) -> Option<u64> {
        let first = self.runs.front().map(|run| run.entries.start);
        first.or(self.end.map(|(_, end)| end))
    }

    /// Returns the first runs that overlap `range` and can be fetched with a single read.
    pub(super) fn next_read_batch(&self, range: &Range<u64>) -> Vec<StoredRun> {
        let start = self
            .runs
            .partition_point(|run| run.entries.end <= range.start);
        let Some(first) = self.runs.get(start) else {
            return Vec::new();
        };
        let fits_in_batch = |run: &StoredRun| {
            run.segment == first.segment && run.bytes.start - first.bytes.start < READ_BATCH_BYTES
        };
        self.runs
            .range(start..)
            .take_while(|run| run.entries.start < range.end && fits_in_batch(run))
            .cloned()
            .collect()
    }

    /// Removes the oldest segment if it has no entries after `upto`, and returns its entry count.
    /// The newest frame's segment is never removed, because it records where the log ends.
    pub(super) fn remove_segment(&mut self, segment: u64, upto: u64) -> Option<u64> {
        let run_count = self.runs.partition_point(|run| run.segment <= segment);
        let last = run_count.checked_sub(1).map(|last| &self.runs[last]);
        let is_needed = last.is_some_and(|run| run.entries.end - 1 > upto)
            || self.end.is_none_or(|(newest, _)| newest <= segment);
        (!is_needed).then(|| {
            let runs = self.runs.drain(..run_count);
            runs.map(|run| run.entries.end - run.entries.start).sum()
        })
    }
}
