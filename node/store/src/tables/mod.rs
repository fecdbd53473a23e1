//! The on-disk rows of the state, written asynchronously behind the in-memory state.
//!
//! Changes accumulate in a backlog. At each checkpoint, a separate thread adds the latest value of
//! each changed row to the database as a run. When the file has grown too large, that thread copies
//! the rows into a new database. After a crash, the log is replayed from the last checkpoint, so it
//! is never purged beyond that point.
//!
//! `consensus/src/raft/engine/recovery.rs` loads the state at startup.

mod backlog;
mod base;
mod blocks;
mod bulk_loader;
mod meta;
mod row_store;
mod sorted_runs;
mod writer;

pub(crate) use row_store::RowStore;

use super::entry::LogPos;
use super::error::StoreError;
use super::health::{Health, Stats, Thread};
use super::log::LogWatcher;
use super::row::{MEMBERSHIP_BYTES_MAX, TablesMeta, check_sizes, stored_size};
use super::snapshots::SnapshotFile;
use backlog::{AppliedRows, Backlog};
use bytes::Bytes;
use curfew_state::Row;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel, sync_channel};
use std::{mem, thread};
use tokio::sync::{Notify, oneshot};
use writer::{ResponseSender, TableJob, TableState, TableWriter};

/// The approximate size of each batch of rows read at startup.
const READ_BATCH_BYTES: usize = 128 << 10;
const READ_AHEAD_BATCHES_MAX: usize = 8;

/// A shared handle to the tables. Dropping the last clone waits for a final checkpoint.
#[derive(Clone)]
pub struct Tables(Arc<TablesInner>);

struct TablesInner {
    state: Arc<TableState>,
    queued_rows_max: usize,
    job_tx: Sender<TableJob>,
    thread: Thread,
}

impl Tables {
    pub(crate) fn start(
        row_store: RowStore,
        health: Health,
        queued_rows_max: usize,
        log: LogWatcher,
    ) -> Result<Self, StoreError> {
        let state = Arc::new(TableState {
            backlog: Mutex::new(Backlog::new(row_store.last_applied(), None)),
            row_store: Mutex::new(row_store),
            ready: Mutex::default(),
            backlog_drained: Notify::new(),
            is_stopping: AtomicBool::new(false),
            is_replacing: AtomicBool::new(false),
            log,
            health,
        });
        let (job_tx, job_rx) = channel();
        let writer = TableWriter::new(Arc::clone(&state));
        let thread = state
            .health
            .spawn("table-writer", move || writer.run(&job_rx))?;
        Ok(Self(Arc::new(TablesInner {
            state,
            queued_rows_max: queued_rows_max.max(1),
            job_tx,
            thread,
        })))
    }

    /// Like [`Self::queue`], but first waits if the backlog is full.
    pub async fn write(
        &self,
        applied: LogPos,
        membership: Option<(LogPos, Bytes)>,
        rows: Vec<Row>,
    ) -> Result<(), StoreError> {
        self.wait_while(|backlog| backlog.is_full(self.0.queued_rows_max))
            .await?;
        self.queue(applied, membership, rows)
    }

    /// Queues the changes from the log entries up to `applied`.
    ///
    /// # Errors
    /// Fails without queuing anything if the store has failed, `applied` does not advance, or a
    /// key, value, or membership is too large.
    pub fn queue(
        &self,
        applied: LogPos,
        membership: Option<(LogPos, Bytes)>,
        rows: Vec<Row>,
    ) -> Result<(), StoreError> {
        rows.iter()
            .try_for_each(|row| check_sizes(&row.key, row.value.as_deref().unwrap_or_default()))?;
        if membership
            .as_ref()
            .is_some_and(|(_, bytes)| bytes.len() > MEMBERSHIP_BYTES_MAX)
        {
            return Err(StoreError::Rejected("a membership is larger than 32 KiB"));
        }
        self.0.state.health.check()?;
        let mut backlog = self.0.state.backlog();
        if backlog.last.is_some_and(|last| last.index >= applied.index) {
            return Err(StoreError::Rejected(
                "the tables already have these entries",
            ));
        }
        backlog.push(AppliedRows {
            applied,
            membership,
            rows,
        });
        Stats::set(
            &self.0.state.health.stats().rows_bytes,
            backlog.rows_bytes.unwrap_or(0),
        );
        if backlog.is_merge_overdue() {
            drop(backlog);
            drop(self.0.state.merge(Backlog::take_overdue));
        }
        Ok(())
    }

    /// Persists the queued changes once the log has synced their entries, and returns the last
    /// durable position. Changes stay queued if their entries are not in the log or the disk is too
    /// full.
    pub async fn sync(&self) -> Result<Option<LogPos>, StoreError> {
        let last_queued = self.0.state.backlog().last;
        let has_reached = |end: Option<LogPos>, index| end.is_some_and(|end| end.index >= index);
        let is_sync_pending = |index| {
            has_reached(last_queued, index) && has_reached(self.0.state.log.last_pos(), index)
        };
        self.wait_while(|backlog| backlog.next_unsynced_index().is_some_and(is_sync_pending))
            .await?;
        self.submit_and_wait(TableJob::Sync).await
    }

    /// Returns the disk space that the next [`Self::sync`] needs.
    pub fn queued_bytes(&self) -> u64 {
        self.0.state.ready().bytes
    }

    /// Cancels any running compaction and prevents new ones, so that the node can shut down
    /// quickly.
    pub fn stop_compacting(&self) {
        self.0.state.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Visits every row in key order and returns the metadata. Call this at startup, before queuing
    /// any changes. Blocking.
    ///
    /// # Errors
    /// Fails if a row is corrupt or `visit` returns an error. Both are fatal.
    #[allow(clippy::type_complexity)]
    pub fn load(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), String>,
    ) -> Result<TablesMeta, StoreError> {
        let state = &self.0.state;
        let row_store = state.row_store();
        let mut bytes = 0;
        state
            .health
            .fail_on_error(visit_with_read_ahead(&row_store, |key, value| {
                Stats::add(&state.health.stats().loaded_rows, 1);
                bytes += stored_size(key, value.len());
                visit(key, value).map_err(|reason| row_store.db().corruption_error(reason))
            }))?;
        state.backlog().rows_bytes.get_or_insert(bytes);
        Stats::set(&state.health.stats().rows_bytes, bytes);
        Ok(row_store.meta())
    }

    /// Durably replaces all rows with a verified snapshot, which must be the newest one. The caller
    /// must not queue changes until this returns.
    ///
    /// # Errors
    /// An I/O error or an unreadable row is fatal. A snapshot older than the queued changes is
    /// rejected without effect.
    pub async fn replace(&self, snapshot: SnapshotFile) -> Result<(), StoreError> {
        let obsolete = {
            let mut ready = self.0.state.ready();
            let mut backlog = self.0.state.backlog();
            let last = snapshot.meta().last;
            if backlog.last.map(|queued| queued.index) > last.map(|last| last.index) {
                return Err(StoreError::Rejected(
                    "the snapshot is older than the tables",
                ));
            }
            Stats::set(&self.0.state.health.stats().rows_bytes, snapshot.len());
            self.0.state.is_replacing.store(true, Ordering::Relaxed);
            let empty = Backlog::new(last, Some(snapshot.len()));
            (mem::take(&mut *ready), mem::replace(&mut *backlog, empty))
        };
        self.submit_and_wait(|response_tx| {
            TableJob::Replace(snapshot, Box::new(obsolete), response_tx)
        })
        .await
        .map(drop)
    }

    /// See [`super::OpenStore::shrink_tables`].
    pub(crate) fn rewrite_if_needed(
        &self,
        rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(), StoreError> {
        let state = &self.0.state;
        let mut row_store = state.row_store();
        let needs_rewrite =
            |bytes| row_store.is_oversized(bytes, 0) && !row_store.has_space_for_copy(bytes);
        if !state.backlog().rows_bytes.is_some_and(needs_rewrite) {
            return Ok(());
        }
        assert_eq!(
            state.backlog().next_unsynced_index(),
            None,
            "the tables are ahead of the log"
        );
        tracing::warn!(
            "there is not enough disk space to compact the tables; the node is rewriting them from memory"
        );
        state
            .health
            .fail_on_error(row_store.rewrite(&state.take_checkpoint(), rows))
    }

    /// Waits until `condition` is false or the log is closed.
    async fn wait_while(&self, condition: impl Fn(&Backlog) -> bool) -> Result<(), StoreError> {
        let state = &self.0.state;
        let mut synced = state.log.synced.clone();
        loop {
            let backlog_drained = state.backlog_drained.notified();
            if !condition(&state.backlog()) {
                return Ok(());
            }
            tokio::select! {
                () = backlog_drained => {}
                change = synced.changed() => if change.is_err() { return Ok(()) },
                error = state.health.wait_for_failure() => return Err(error),
            }
        }
    }

    async fn submit_and_wait(
        &self,
        build_job: impl FnOnce(ResponseSender) -> TableJob,
    ) -> Result<Option<LogPos>, StoreError> {
        let shutdown_error = || {
            self.0
                .state
                .health
                .check()
                .err()
                .unwrap_or(StoreError::Closed)
        };
        let (response_tx, response_rx) = oneshot::channel();
        self.0
            .job_tx
            .send(build_job(response_tx))
            .map_err(|_| shutdown_error())?;
        response_rx.await.unwrap_or_else(|_| Err(shutdown_error()))
    }
}

/// Visits every row in key order. A second thread reads ahead, because reading takes about as long
/// as `visit`.
fn visit_with_read_ahead(
    row_store: &RowStore,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    thread::scope(|scope| {
        let (batch_tx, batch_rx) = sync_channel(READ_AHEAD_BATCHES_MAX);
        let reader = scope.spawn(move || {
            // A batch consists of one buffer plus the lengths of its keys and values.
            let mut bytes = Vec::new();
            let mut lengths = Vec::new();
            let send = |batch| batch_tx.send(batch).map_err(|_| StoreError::Closed);
            row_store.for_each_row(&mut |key, value| {
                bytes.extend_from_slice(key);
                bytes.extend_from_slice(value);
                lengths.push((key.len(), value.len()));
                if bytes.len() < READ_BATCH_BYTES {
                    return Ok(());
                }
                let next_buffer = Vec::with_capacity(2 * READ_BATCH_BYTES);
                send((
                    mem::replace(&mut bytes, next_buffer),
                    mem::take(&mut lengths),
                ))
            })?;
            send((bytes, lengths))
        });
        let result = batch_rx.into_iter().try_for_each(|(bytes, lengths)| {
            let mut start = 0;
            lengths.into_iter().try_for_each(|(key_len, value_len)| {
                let (key, value) = bytes[start..][..key_len + value_len].split_at(key_len);
                start += key_len + value_len;
                visit(key, value)
            })
        });
        // Prefer the visitor's error, because the reader then fails only with a closed channel.
        result.and(
            reader
                .join()
                .unwrap_or(Err(StoreError::Panicked("reader of the tables"))),
        )
    })
}

impl Drop for TablesInner {
    fn drop(&mut self) {
        self.state.is_stopping.store(true, Ordering::Relaxed);
        // Sending fails if the writer has already exited.
        let _ = self.job_tx.send(TableJob::Close);
        self.thread.join();
    }
}
