//! State shared by the log's handle, its threads, and the tables.

use super::super::entry::{LogEntry, LogPos};
use super::super::error::StoreError;
use super::super::health::Health;
use super::super::marker::Marker;
use super::files::LogFiles;
use super::memory::{LogMemory, ReadBudget};
use super::recovery::RecoveredLog;
use super::segments::SegmentScan;
use parking_lot::{Mutex, MutexGuard};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::watch;

pub(crate) struct LogState {
    pub(super) files: LogFiles,
    pub(super) marker: Marker,
    pub(super) health: Health,
    pub(super) memory: Arc<Mutex<LogMemory>>,
    pub(super) synced: watch::Sender<Option<LogPos>>,
    pub(super) tail_entries: usize,
    /// The startup scan result, which the writer takes when it starts.
    pub(super) segment_scan: Mutex<Option<SegmentScan>>,
}

/// Lets the tables observe the log's progress.
pub(crate) struct LogWatcher {
    /// The last synced entry.
    pub(crate) synced: watch::Receiver<Option<LogPos>>,
    pub(super) memory: Arc<Mutex<LogMemory>>,
}

impl LogWatcher {
    /// Returns the last entry's position, even if it is not synced yet.
    pub(crate) fn last_pos(&self) -> Option<LogPos> {
        self.memory.lock().bounds.last
    }
}

impl LogState {
    pub(crate) fn new(
        files: LogFiles,
        marker: Marker,
        health: Health,
        recovered: RecoveredLog,
        tail_entries: usize,
    ) -> Self {
        let synced = watch::Sender::new(recovered.bounds.last);
        let (memory, segment_scan) = recovered.into_parts();
        Self {
            files,
            marker,
            health,
            memory: Arc::new(Mutex::new(memory)),
            synced,
            tail_entries,
            segment_scan: Mutex::new(Some(segment_scan)),
        }
    }

    pub(super) fn memory(&self) -> MutexGuard<'_, LogMemory> {
        self.memory.lock()
    }

    pub(crate) fn watch_synced(&self) -> watch::Receiver<Option<LogPos>> {
        self.synced.subscribe()
    }

    /// Returns the size of all entries, accurate to about 1 MiB.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.memory().sizes.bytes_after(0)
    }

    pub(crate) fn watcher(&self) -> LogWatcher {
        LogWatcher {
            synced: self.watch_synced(),
            memory: Arc::clone(&self.memory),
        }
    }

    /// Updates the marker with the latest position that is both committed and locally durable.
    pub(crate) fn update_marker(&self) -> Result<(), StoreError> {
        let committed = self.memory().committed;
        let synced = *self.synced.borrow();
        match (committed, synced) {
            (Some(committed), Some(synced)) if committed.index <= synced.index => {
                self.marker.save_committed(committed)
            }
            // The terms must match, because a snapshot may be about to replace entries from another
            // term.
            (Some(committed), Some(synced)) if committed.term == synced.term => {
                self.marker.save_committed(synced)
            }
            _ => Ok(()),
        }
    }

    /// Reads about `bytes_max` bytes of entries from memory and disk, retrying after a concurrent
    /// purge or truncation.
    pub(super) fn read(
        &self,
        range: &Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        loop {
            self.health.check()?;
            let mut budget = ReadBudget(bytes_max);
            let plan = self.memory().plan_read(range.clone(), bytes_max);
            let disk_result = self.read_from_disk(&plan.on_disk, &mut budget);
            if self.memory().epoch == plan.epoch {
                let mut entries = self.health.fail_on_error(disk_result)?;
                let tail = plan.tail.into_iter();
                entries.extend(tail.take_while(|entry| budget.try_consume(entry)));
                let are_consecutive =
                    |previous: &LogEntry, next: &LogEntry| previous.pos.index + 1 == next.pos.index;
                assert!(
                    entries.is_sorted_by(are_consecutive),
                    "log entries must be contiguous"
                );
                return Ok(entries);
            }
        }
    }

    fn read_from_disk(
        &self,
        range: &Range<u64>,
        budget: &mut ReadBudget,
    ) -> Result<Vec<LogEntry>, StoreError> {
        let mut entries = Vec::new();
        if range.is_empty() {
            return Ok(entries);
        }
        let mut stored_entries = self.files.segments.entries(range.clone());
        for index in range.clone() {
            let entry = stored_entries.next().transpose()?;
            let Some(entry) = entry.filter(|entry| entry.pos.index == index) else {
                return Err(self
                    .files
                    .db
                    .corruption_error(format!("entry {index} is missing")));
            };
            if !budget.try_consume(&entry) {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }
}
