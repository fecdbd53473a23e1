//! The on-disk rows of the state, written asynchronously behind the in-memory state.
//!
//! Changes accumulate in a backlog. At each checkpoint, a separate thread adds the latest value of
//! each changed row to the database as a run. When the file has grown too large, that thread copies
//! the rows into a new database. After a crash, the log is replayed from the last checkpoint, so it
//! is never purged beyond that point.

mod backlog;
mod base;
mod blocks;
mod filler;
mod meta;
mod rows;
mod runs;
mod writer;

pub(crate) use rows::Rows;

use super::entry::LogPos;
use super::error::StoreError;
use super::health::{Health, Stats, Thread};
use super::log::WatchedLog;
use super::row::{MEMBERSHIP_BYTES_MAX, TablesMeta, check_sizes, stored_bytes};
use super::snapshots::SnapshotFile;
use backlog::{AppliedRows, PendingChanges};
use bytes::Bytes;
use curfew_state::Row;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::{mem, thread};
use tokio::sync::{Notify, oneshot};
use writer::{OnDurable, TableJob, TableState, TableWriter};

const LOG_TARGET: &str = "curfew_consensus::store::tables";

/// At startup, the reader passes on rows in batches of about this many bytes.
const READ_BYTES: usize = 128 << 10;
/// How many such batches the reader may be ahead.
const READ_BATCHES_MAX: usize = 8;

/// The tables. All clones share them. Dropping the last clone waits until everything that may be
/// written is durable.
#[derive(Clone)]
pub struct Tables(Arc<TableParts>);

struct TableParts {
    state: Arc<TableState>,
    queued_rows_max: usize,
    jobs: Sender<TableJob>,
    thread: Thread,
}

impl Tables {
    pub(crate) fn start(
        rows: Rows,
        health: Health,
        queued_rows_max: usize,
        log: WatchedLog,
    ) -> Result<Self, StoreError> {
        let state = Arc::new(TableState {
            backlog: Mutex::new(PendingChanges::after(rows.written(), None)),
            rows: Mutex::new(rows),
            taken: Notify::new(),
            is_stopping: AtomicBool::new(false),
            is_replacing: AtomicBool::new(false),
            log,
            health,
        });
        let ((jobs, queue), writer) = (channel(), TableWriter::new(Arc::clone(&state)));
        let thread = state
            .health
            .spawn("table-writer", move || writer.run(&queue))?;
        Ok(Self(Arc::new(TableParts {
            state,
            queued_rows_max: queued_rows_max.max(1),
            jobs,
            thread,
        })))
    }

    /// As [`Self::queue`], but first waits while the log or the tables are far behind.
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

    /// Queues the changes that the log entries up to `applied` have made.
    ///
    /// # Errors
    /// Fails if the store has failed, if `applied` does not advance, or if a key, a row or the
    /// membership is too large. Then nothing is queued.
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
            return Err(StoreError::Refused("a membership is larger than 32 KiB"));
        }
        self.0.state.health.check()?;
        let mut backlog = self.0.state.backlog();
        if backlog.last.is_some_and(|last| last.index >= applied.index) {
            return Err(StoreError::Refused("the tables already have these entries"));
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
        Ok(())
    }

    /// Makes everything durable that was queued before this call, and returns the last entry that the
    /// tables then contain. This call waits for entries that the log has but has not yet synced. Changes
    /// stay queued if the log does not have their entries, or if the disk has no room for them.
    ///
    /// # Errors
    /// When the store fails, also while this waits.
    pub async fn sync(&self) -> Result<Option<LogPos>, StoreError> {
        let queued = self.0.state.backlog().last;
        let reaches = |end: Option<LogPos>, index| end.is_some_and(|end| end.index >= index);
        let is_coming = |index| reaches(queued, index) && reaches(self.0.state.log.end(), index);
        self.wait_while(|backlog| backlog.awaited().is_some_and(is_coming))
            .await?;
        self.ask(TableJob::Sync).await
    }

    /// How much disk the next [`Self::sync`] needs.
    pub fn queued_bytes(&self) -> u64 {
        self.0.state.backlog().ready.bytes
    }

    /// Gives up a running compaction, and begins no further one. So a node can stop soon.
    pub fn stop_compacting(&self) {
        self.0.state.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Calls `each` for every row in key order, and returns the metadata of the tables. Blocking.
    /// Call this at the start, before any change is queued.
    ///
    /// # Errors
    /// When a row is damaged, or `each` refuses a row and gives the reason. Both end the store.
    #[allow(clippy::type_complexity)]
    pub fn load(
        &self,
        each: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), String>,
    ) -> Result<TablesMeta, StoreError> {
        let state = &self.0.state;
        let (rows, mut bytes) = (state.rows(), 0);
        state.health.watched(read_ahead(&rows, |key, value| {
            Stats::add(&state.health.stats().loaded_rows, 1);
            bytes += stored_bytes(key, value.len());
            each(key, value).map_err(|reason| rows.db().damaged(reason))
        }))?;
        state.backlog().rows_bytes.get_or_insert(bytes);
        Stats::set(&state.health.stats().rows_bytes, bytes);
        Ok(rows.meta())
    }

    /// Replaces all rows with those of a verified snapshot, which must be the newest one. The replacement
    /// is durable when this returns. Until then, the caller must queue no change.
    ///
    /// # Errors
    /// When the store fails; a row that cannot be read also ends it. A snapshot that is older than the
    /// queued changes is refused, and nothing changes.
    pub async fn replace(&self, snapshot: SnapshotFile) -> Result<(), StoreError> {
        {
            let (mut backlog, last) = (self.0.state.backlog(), snapshot.meta().last);
            if backlog.last.map(|queued| queued.index) > last.map(|last| last.index) {
                return Err(StoreError::Refused("the snapshot is older than the tables"));
            }
            *backlog = PendingChanges::after(last, Some(snapshot.len()));
            Stats::set(&self.0.state.health.stats().rows_bytes, snapshot.len());
            self.0.state.is_replacing.store(true, Ordering::Relaxed);
        }
        self.ask(|answer| TableJob::Replace(snapshot, answer))
            .await
            .map(drop)
    }

    /// See [`super::Opened::shrink_tables`].
    pub(crate) fn rewrite_if_stuck(
        &self,
        all: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(), StoreError> {
        let state = &self.0.state;
        let (mut rows, mut backlog) = (state.rows(), state.backlog());
        let is_stuck = |bytes| rows.is_oversized(bytes, 0) && !rows.has_room_for_copy(bytes);
        if !backlog.rows_bytes.is_some_and(is_stuck) {
            return Ok(());
        }
        assert_eq!(backlog.awaited(), None, "the tables pass the log");
        tracing::warn!(
            target: LOG_TARGET,
            "there is not enough disk space to compact the tables; the node is rewriting them from memory"
        );
        state
            .health
            .watched(rows.rewrite(&mem::take(&mut backlog.ready), all))
    }

    /// Waits as long as the backlog meets the condition, and the log is open.
    async fn wait_while(&self, holds: impl Fn(&PendingChanges) -> bool) -> Result<(), StoreError> {
        let state = &self.0.state;
        let mut synced = state.log.synced.clone();
        loop {
            let taken = state.taken.notified();
            if !holds(&state.backlog()) {
                return Ok(());
            }
            tokio::select! {
                () = taken => {}
                change = synced.changed() => if change.is_err() { return Ok(()) },
                error = state.health.fatal() => return Err(error),
            }
        }
    }

    async fn ask(
        &self,
        job: impl FnOnce(OnDurable) -> TableJob,
    ) -> Result<Option<LogPos>, StoreError> {
        let over = || {
            self.0
                .state
                .health
                .check()
                .err()
                .unwrap_or(StoreError::Closed)
        };
        let (answer, answered) = oneshot::channel();
        self.0.jobs.send(job(answer)).map_err(|_| over())?;
        answered.await.unwrap_or_else(|_| Err(over()))
    }
}

/// Calls `each` for every row in key order. Another thread reads the next rows meanwhile, because
/// reading takes as long as the work of `each`.
fn read_ahead(
    stored: &Rows,
    mut each: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    thread::scope(|scope| {
        let (rows, reading) = sync_channel(READ_BATCHES_MAX);
        let reader = scope.spawn(move || {
            // A batch is one buffer, and the lengths of the keys and values in it.
            let (mut bytes, mut lengths) = (Vec::new(), Vec::new());
            let send = |batch| rows.send(batch).map_err(|_| StoreError::Closed);
            stored.each_row(&mut |key, value| {
                bytes.extend_from_slice(key);
                bytes.extend_from_slice(value);
                lengths.push((key.len(), value.len()));
                if bytes.len() < READ_BYTES {
                    return Ok(());
                }
                let next = Vec::with_capacity(2 * READ_BYTES);
                send((mem::replace(&mut bytes, next), mem::take(&mut lengths)))
            })?;
            send((bytes, lengths))
        });
        let loaded = reading.into_iter().try_for_each(|(bytes, lengths)| {
            let mut start = 0;
            lengths.into_iter().try_for_each(|(key_len, value_len)| {
                let (key, value) = bytes[start..][..key_len + value_len].split_at(key_len);
                start += key_len + value_len;
                each(key, value)
            })
        });
        // After an error of `each`, the reader only reports that nobody listens.
        loaded.and(
            reader
                .join()
                .unwrap_or(Err(StoreError::Panicked("reader of the tables"))),
        )
    })
}

impl Drop for TableParts {
    fn drop(&mut self) {
        self.state.is_stopping.store(true, Ordering::Relaxed);
        // If the writer has already ended, there is nothing to close.
        let _ = self.jobs.send(TableJob::Close);
        self.thread.join();
    }
}
