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

/// What the handle and the threads share.
pub(crate) struct LogState {
    pub(super) files: LogFiles,
    pub(super) marker: Marker,
    pub(super) health: Health,
    pub(super) memory: Arc<Mutex<LogMemory>>,
    pub(super) synced: watch::Sender<Option<LogPos>>,
    pub(super) tail_entries: usize,
    /// What the writer continues with. It takes the value when it starts.
    pub(super) found_segments: Mutex<Option<FoundSegments>>,
}

/// The parts of the log that the tables watch.
pub(crate) struct WatchedLog {
    /// The end of the durable log.
    pub(crate) synced: watch::Receiver<Option<LogPos>>,
    pub(super) memory: Arc<Mutex<LogMemory>>,
}

impl WatchedLog {
    /// The end of the log, including entries that are not yet durable.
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

    /// The size of all entries, to about a megabyte.
    pub(crate) fn bytes(&self) -> u64 {
        self.memory().sizes.bytes_after(0)
    }

    /// The parts of the log that the tables watch.
    pub(crate) fn watched(&self) -> WatchedLog {
        WatchedLog {
            synced: self.synced(),
            memory: Arc::clone(&self.memory),
        }
    }

    /// Writes the newest position that is both committed and durable here to the marker.
    pub(crate) fn promise_committed(&self) -> Result<(), StoreError> {
        let committed = self.memory().committed;
        let synced = *self.synced.borrow();
        match (committed, synced) {
            (Some(committed), Some(synced)) if committed.index <= synced.index => {
                self.marker.promise_committed(committed)
            }
            // An entry of another term may be one that a snapshot is about to replace.
            (Some(committed), Some(synced)) if committed.term == synced.term => {
                self.marker.promise_committed(synced)
            }
            _ => Ok(()),
        }
    }

    /// Reads entries from memory and, if necessary, from the disk, until they have `bytes_max` bytes.
    /// Reads again if a purge or a truncation happened meanwhile.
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
