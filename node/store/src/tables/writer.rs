//! The background thread that checkpoints and compacts the tables.

use super::super::entry::LogPos;
use super::super::error::StoreError;
use super::super::health::{Health, Stats};
use super::super::log::LogWatcher;
use super::super::snapshots::SnapshotFile;
use super::backlog::{Backlog, Checkpoint, QueuedRows};
use super::row_store::RowStore;
use curfew_platform::clock::wait::{self, Deadline};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tracing::{info, warn};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(60);
const COMPACTION_RETRY_DELAY: Duration = Duration::from_secs(30);
/// A checkpoint is forced once it needs a quarter of the free space, so that it is written while it
/// still fits.
const FREE_SPACE_DIVISOR: u64 = 4;

/// Reports the position up to which the tables are durable.
pub(super) type ResponseSender = oneshot::Sender<Result<Option<LogPos>, StoreError>>;

/// A request to the writer.
pub(super) enum TableJob {
    Sync(ResponseSender),
    /// Includes the obsolete changes, which can be too large to drop on a runtime thread.
    Replace(SnapshotFile, Box<(Checkpoint, Backlog)>, ResponseSender),
    Close,
}

/// State shared between the `Tables` handle and the writer thread. Take the locks in the order of
/// their fields.
pub(super) struct TableState {
    pub(super) row_store: Mutex<RowStore>,
    /// The next checkpoint. It has its own lock so that merging does not block new changes.
    pub(super) ready: Mutex<Checkpoint>,
    pub(super) backlog: Mutex<Backlog>,
    pub(super) backlog_drained: Notify,
    /// Cancels any running compaction and prevents new ones.
    pub(super) is_stopping: AtomicBool,
    /// Cancels compaction while a snapshot is waiting to be installed. Set while holding the
    /// `ready` lock.
    pub(super) is_replacing: AtomicBool,
    pub(super) log: LogWatcher,
    pub(super) health: Health,
}

impl TableState {
    fn is_compaction_allowed(&self) -> bool {
        !self.is_stopping.load(Ordering::Relaxed) && !self.is_replacing.load(Ordering::Relaxed)
    }

    pub(super) fn row_store(&self) -> MutexGuard<'_, RowStore> {
        self.row_store.lock()
    }

    /// Locks the backlog and advances it to the log's synced position.
    pub(super) fn backlog(&self) -> MutexGuard<'_, Backlog> {
        let mut backlog = self.backlog.lock();
        let synced = *self.log.synced.borrow();
        if let Some(synced) = synced {
            backlog.advance(synced);
        }
        backlog
    }

    /// Locks the next checkpoint and merges every synced change into it.
    pub(super) fn ready(&self) -> MutexGuard<'_, Checkpoint> {
        self.merge(Backlog::take_unmerged)
    }

    /// Locks the next checkpoint and merges the changes that `take` removes from the backlog.
    pub(super) fn merge(
        &self,
        take: impl FnOnce(&mut Backlog) -> Vec<QueuedRows>,
    ) -> MutexGuard<'_, Checkpoint> {
        let mut ready = self.ready.lock();
        let batches = take(&mut self.backlog());
        ready.merge(batches);
        ready
    }

    /// Removes every synced change, so that the caller can write it.
    pub(super) fn take_checkpoint(&self) -> Checkpoint {
        let mut ready = self.ready();
        self.backlog().subtract(&ready);
        self.backlog_drained.notify_waiters();
        std::mem::take(&mut ready)
    }
}

pub(super) struct TableWriter {
    state: Arc<TableState>,
    next_checkpoint: Deadline,
    next_compaction: Deadline,
    /// Whether the last checkpoint was skipped for lack of space.
    is_out_of_space: bool,
}

impl TableWriter {
    pub(super) fn new(state: Arc<TableState>) -> Self {
        Self {
            state,
            next_checkpoint: Deadline::after(CHECKPOINT_INTERVAL_MAX),
            next_compaction: Deadline::after(Duration::ZERO),
            is_out_of_space: false,
        }
    }

    /// Runs until the store is closed.
    pub(super) fn run(mut self, jobs: &Receiver<TableJob>) {
        let state = Arc::clone(&self.state);
        loop {
            let mut job = match wait::recv_timeout(jobs, POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => None,
                job => Some(job.unwrap_or(TableJob::Close)),
            };
            let mut row_store = state.row_store();
            let result = state.health.check().and_then(|()| match &mut job {
                Some(TableJob::Replace(snapshot, obsolete, _)) => {
                    **obsolete = Default::default();
                    state.is_replacing.store(false, Ordering::Relaxed);
                    row_store.replace(snapshot)
                }
                job => self.checkpoint(&mut row_store, job.is_some()),
            });
            let durable = state
                .health
                .fail_on_error(result)
                .map(|()| row_store.last_applied());
            match job {
                // Sending fails if the caller has stopped waiting.
                Some(TableJob::Sync(response_tx) | TableJob::Replace(.., response_tx)) => {
                    drop(response_tx.send(durable))
                }
                Some(TableJob::Close) => return,
                None => {}
            }
        }
    }

    /// Writes the backlog if a checkpoint is requested or due, or if the file needs compaction.
    fn checkpoint(
        &mut self,
        row_store: &mut RowStore,
        is_requested: bool,
    ) -> Result<(), StoreError> {
        let bytes = self.state.ready().bytes;
        let (rows_bytes, is_backlog_large) = {
            let backlog = self.state.backlog();
            (backlog.rows_bytes, backlog.is_checkpoint_due())
        };
        let is_due = is_requested
            || is_backlog_large
            || self.next_checkpoint.has_passed()
            || bytes > self.state.health.free_space() / FREE_SPACE_DIVISOR;
        let added_bytes = if is_due { bytes } else { 0 };
        if rows_bytes.is_some_and(|total| {
            row_store.is_oversized(total, added_bytes) && self.can_compact(row_store, total)
        }) && self.compact(row_store)?
        {
            return Ok(());
        }
        if is_due && self.can_append(row_store) {
            row_store.append(&self.take_changes())?;
        }
        Ok(())
    }

    fn take_changes(&mut self) -> Checkpoint {
        self.next_checkpoint = Deadline::after(CHECKPOINT_INTERVAL_MAX);
        self.state.take_checkpoint()
    }

    fn can_append(&mut self, row_store: &RowStore) -> bool {
        let bytes = self.state.ready().bytes;
        let was_out_of_space = std::mem::replace(
            &mut self.is_out_of_space,
            !row_store.has_space_for_run(bytes),
        );
        if self.is_out_of_space && !was_out_of_space {
            warn!(
                bytes,
                "there is not enough disk space to update the tables, so the changes stay in the log; free some space"
            );
        }
        !self.is_out_of_space
    }

    fn can_compact(&mut self, row_store: &RowStore, rows_bytes: u64) -> bool {
        if !self.state.is_compaction_allowed() || !self.next_compaction.has_passed() {
            return false;
        }
        let has_space = row_store.has_space_for_copy(rows_bytes);
        if !has_space {
            self.next_compaction = Deadline::after(COMPACTION_RETRY_DELAY);
            warn!(
                rows_bytes,
                free = self.state.health.free_space(),
                "there is not enough disk space to compact the tables, so they keep growing; free some space, or restart the node"
            );
        }
        has_space
    }

    /// Compacts the tables and returns whether that succeeded. Failing to write the copy is not
    /// fatal, because no acknowledged write depends on it.
    fn compact(&mut self, row_store: &mut RowStore) -> Result<bool, StoreError> {
        let changes = self.take_changes();
        let file_bytes = || Stats::get(&self.state.health.stats().tables_bytes);
        match row_store.write_compacted_copy(&changes, || self.state.is_compaction_allowed()) {
            Ok(new_tables) => {
                let bytes_before = file_bytes();
                row_store.switch_to(new_tables)?;
                info!(bytes_before, bytes = file_bytes(), "compacted the tables");
                return Ok(true);
            }
            Err(error @ StoreError::Damaged { .. }) => return Err(error),
            Err(StoreError::Closed) => {}
            Err(error) => {
                warn!(%error, "the node could not compact the tables, so they keep growing; it will retry")
            }
        }
        self.next_compaction = Deadline::after(COMPACTION_RETRY_DELAY);
        let mut ready = self.state.ready();
        if !self.state.is_replacing.load(Ordering::Relaxed) {
            self.state.backlog().add_back(&changes);
            ready.requeue(changes);
        }
        Ok(false)
    }
}
