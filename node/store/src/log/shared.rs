//! State shared by the log's handle, its threads, and the tables.

use super::super::entry::{LogEntry, LogPos};
use super::super::error::StoreError;
use super::super::health::Health;
use super::super::marker::Marker;
use super::files::LogFiles;
use super::memory::{Allowance, LogMemory};
use super::recover::RecoveredLog;
use super::segments::FoundSegments;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

pub(crate) struct LogState {
    pub(super) files: LogFiles,
    pub(super) marker: Marker,
    pub(super) health: Health,
    pub(super) memory: Arc<Mutex<LogMemory>>,
    pub(super) synced: watch::Sender<Option<LogPos>>,
    pub(super) tail_entries: usize,
    /// The startup scan result, which the writer takes when it starts.
    pub(super) found_segments: Mutex<Option<FoundSegments>>,
}

/// Lets the tables observe the log's progress.
pub(crate) struct WatchedLog {
    /// The last synced entry.
    pub(crate) synced: watch::Receiver<Option<LogPos>>,
    pub(super) memory: Arc<Mutex<LogMemory>>,
}

impl WatchedLog {
    /// Returns the last entry's position, even if it is not synced yet.
    pub(crate) fn end(&self) -> Option<LogPos> {
        lock(&self.memory).bounds.last
    }
}

fn lock(memory: &Mutex<LogMemory>) -> MutexGuard<'_, LogMemory> {
    memory.lock().unwrap_or_else(PoisonError::into_inner)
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
        let (memory, found_segments) = recovered.into_parts();
        Self {
            files,
            marker,
            health,
            memory: Arc::new(Mutex::new(memory)),
            synced,
            tail_entries,
            found_segments: Mutex::new(found_segments),
        }
    }

    pub(super) fn memory(&self) -> MutexGuard<'_, LogMemory> {
        lock(&self.memory)
    }

    pub(crate) fn synced(&self) -> watch::Receiver<Option<LogPos>> {
        self.synced.subscribe()
    }

    /// Returns the size of all entries, accurate to about 1 MiB.
    pub(crate) fn bytes(&self) -> u64 {
        self.memory().sizes.bytes_after(0)
    }

    pub(crate) fn watched(&self) -> WatchedLog {
        WatchedLog {
            synced: self.synced(),
            memory: Arc::clone(&self.memory),
        }
    }

    /// Updates the marker with the latest position that is both committed and locally durable.
    pub(crate) fn promise_committed(&self) -> Result<(), StoreError> {
        let committed = self.memory().committed;
        let synced = *self.synced.borrow();
        match (committed, synced) {
            (Some(committed), Some(synced)) if committed.index <= synced.index => {
                self.marker.promise_committed(committed)
            }
            // The terms must match, because a snapshot may be about to replace entries from another
            // term.
            (Some(committed), Some(synced)) if committed.term == synced.term => {
                self.marker.promise_committed(synced)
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
            let mut allowance = Allowance(bytes_max);
            let plan = self.memory().plan(range.clone(), bytes_max);
            let read = self.read_disk(&plan.on_disk, &mut allowance);
            if self.memory().epoch == plan.epoch {
                let mut entries = self.health.watched(read)?;
                let tail = plan.tail.into_iter();
                entries.extend(tail.take_while(|entry| allowance.takes(entry)));
                let follows = |one: &LogEntry, next: &LogEntry| one.at.index + 1 == next.at.index;
                assert!(entries.is_sorted_by(follows), "a read of the log has a gap");
                return Ok(entries);
            }
        }
    }

    fn read_disk(
        &self,
        range: &Range<u64>,
        allowance: &mut Allowance,
    ) -> Result<Vec<LogEntry>, StoreError> {
        let mut entries = Vec::new();
        if range.is_empty() {
            return Ok(entries);
        }
        let mut found = self.files.entries(range.clone())?;
        for index in range.clone() {
            let entry = found.next().transpose()?;
            let Some(entry) = entry.filter(|entry| entry.at.index == index) else {
                return Err(self.files.db.damaged(format!("entry {index} is missing")));
            };
            if !allowance.takes(&entry) {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }
}
