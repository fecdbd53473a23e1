//! The background thread that checkpoints and compacts the tables.

use super::super::entry::LogPos;
use super::super::error::StoreError;
use super::super::health::{Health, Stats};
use super::super::log::WatchedLog;
use super::super::snapshots::SnapshotFile;
use super::backlog::{Checkpoint, PendingChanges};
use super::rows::Rows;
use curfew_platform::clock::wait::{self, Deadline};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tracing::{info, warn};

const LOG_TARGET: &str = "curfew_consensus::store::tables::writer";

const LOOK_EVERY: Duration = Duration::from_millis(250);
const GATHER_MAX: Duration = Duration::from_secs(60);
const COMPACTION_RETRY: Duration = Duration::from_secs(30);
/// A checkpoint is forced once it needs a quarter of the free space, so that it is written while it
/// still fits.
const FREE_SPACE_PARTS: u64 = 4;

/// Reports the position up to which the tables are durable.
pub(super) type OnDurable = oneshot::Sender<Result<Option<LogPos>, StoreError>>;

/// A request to the writer.
pub(super) enum TableJob {
    Sync(OnDurable),
    Replace(SnapshotFile, OnDurable),
    Close,
}

/// State shared between the `Tables` handle and the writer thread.
pub(super) struct TableState {
    pub(super) rows: Mutex<Rows>,
    pub(super) backlog: Mutex<PendingChanges>,
    pub(super) taken: Notify,
    /// Cancels any running compaction and prevents new ones.
    pub(super) is_stopping: AtomicBool,
    /// Cancels compaction while a snapshot is waiting to be installed. Set while holding the
    /// backlog lock.
    pub(super) is_replacing: AtomicBool,
    pub(super) log: WatchedLog,
    pub(super) health: Health,
}

impl TableState {
    fn wants_compaction(&self) -> bool {
        !self.is_stopping.load(Ordering::Relaxed) && !self.is_replacing.load(Ordering::Relaxed)
    }

    pub(super) fn rows(&self) -> MutexGuard<'_, Rows> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the backlog and advances it to the log's synced position.
    pub(super) fn backlog(&self) -> MutexGuard<'_, PendingChanges> {
        let mut backlog = self.backlog.lock().unwrap_or_else(PoisonError::into_inner);
        let synced = *self.log.synced.borrow();
        if let Some(synced) = synced {
            backlog.advance(synced);
        }
        backlog
    }
}

pub(super) struct TableWriter {
    state: Arc<TableState>,
    next_checkpoint: Deadline,
    next_compaction: Deadline,
    /// Whether the last checkpoint was skipped for lack of space.
    lacks_room: bool,
}

impl TableWriter {
    pub(super) fn new(state: Arc<TableState>) -> Self {
        Self {
            state,
            next_checkpoint: Deadline::after(GATHER_MAX),
            next_compaction: Deadline::after(Duration::ZERO),
            lacks_room: false,
        }
    }

    /// Runs until the store is closed.
    pub(super) fn run(mut self, jobs: &Receiver<TableJob>) {
        let state = Arc::clone(&self.state);
        loop {
            let job = match wait::receive(jobs, LOOK_EVERY) {
                Err(RecvTimeoutError::Timeout) => None,
                job => Some(job.unwrap_or(TableJob::Close)),
            };
            let mut rows = state.rows();
            let worked = state.health.check().and_then(|()| match &job {
                Some(TableJob::Replace(snapshot, _)) => {
                    state.is_replacing.store(false, Ordering::Relaxed);
                    rows.replace(snapshot)
                }
                job => self.checkpoint(&mut rows, job.is_some()),
            });
            let durable = state.health.watched(worked).map(|()| rows.written());
            match job {
                // Sending fails if the caller has stopped waiting.
                Some(TableJob::Sync(answer) | TableJob::Replace(_, answer)) => {
                    drop(answer.send(durable))
                }
                Some(TableJob::Close) => return,
                None => {}
            }
        }
    }

    /// Writes the backlog if a checkpoint is requested or due, or if the file needs compaction.
    fn checkpoint(&mut self, rows: &mut Rows, is_asked: bool) -> Result<(), StoreError> {
        let (bytes, rows_bytes, is_long) = {
            let backlog = self.state.backlog();
            (backlog.ready.bytes, backlog.rows_bytes, backlog.is_due())
        };
        let is_due = is_asked
            || is_long
            || self.next_checkpoint.has_passed()
            || bytes > self.state.health.free_space() / FREE_SPACE_PARTS;
        let added = if is_due { bytes } else { 0 };
        if rows_bytes
            .is_some_and(|all| rows.is_oversized(all, added) && self.may_compact(rows, all))
            && self.compact(rows)?
        {
            return Ok(());
        }
        if is_due && self.may_append(rows) {
            rows.append(&self.take_changes())?;
        }
        Ok(())
    }

    fn take_changes(&mut self) -> Checkpoint {
        let changes = std::mem::take(&mut self.state.backlog().ready);
        self.state.taken.notify_waiters();
        self.next_checkpoint = Deadline::after(GATHER_MAX);
        changes
    }

    fn may_append(&mut self, rows: &Rows) -> bool {
        let bytes = self.state.backlog().ready.bytes;
        let lacked_room = std::mem::replace(&mut self.lacks_room, !rows.has_room_for_run(bytes));
        if self.lacks_room && !lacked_room {
            warn!(
                target: LOG_TARGET,
                bytes,
                "there is not enough disk space to update the tables, so the changes stay in the log; free some space"
            );
        }
        !self.lacks_room
    }

    fn may_compact(&mut self, rows: &Rows, rows_bytes: u64) -> bool {
        if !self.state.wants_compaction() || !self.next_compaction.has_passed() {
            return false;
        }
        let has_room = rows.has_room_for_copy(rows_bytes);
        if !has_room {
            self.next_compaction = Deadline::after(COMPACTION_RETRY);
            warn!(
                target: LOG_TARGET,
                rows_bytes,
                free = self.state.health.free_space(),
                "there is not enough disk space to compact the tables, so they keep growing; free some space, or restart the node"
            );
        }
        has_room
    }

    /// Compacts the tables and returns whether that succeeded. Failing to write the copy is not
    /// fatal, because no acknowledged write depends on it.
    fn compact(&mut self, rows: &mut Rows) -> Result<bool, StoreError> {
        let changes = self.take_changes();
        let file_bytes = || Stats::get(&self.state.health.stats().tables_bytes);
        match rows.compacted(&changes, || self.state.wants_compaction()) {
            Ok(new) => {
                let bytes_before = file_bytes();
                rows.switch_to(new)?;
                info!(target: LOG_TARGET, bytes_before, bytes = file_bytes(), "compacted the tables");
                return Ok(true);
            }
            Err(error @ StoreError::Damaged { .. }) => return Err(error),
            Err(StoreError::Closed) => {}
            Err(error) => {
                warn!(target: LOG_TARGET, %error, "the node could not compact the tables, so they keep growing; it will retry")
            }
        }
        self.next_compaction = Deadline::after(COMPACTION_RETRY);
        let mut backlog = self.state.backlog();
        if !self.state.is_replacing.load(Ordering::Relaxed) {
            backlog.put_back(changes);
        }
        Ok(false)
    }
}
