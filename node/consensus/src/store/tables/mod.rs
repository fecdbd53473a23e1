//! The rows of the state on this disk, written behind the state in memory.
//!
//! Changes of the state are queued here and gather for a moment. Then a separate thread writes them
//! in batches. A row that changed several times is written once. Each batch names the last entry
//! that it contains, and is synced (writer.rs says why). After a crash the log is replayed from
//! `last_applied`, so the log is not purged beyond what is durable here.

mod blocks;
mod layout;
mod placement;
mod rows;
mod writer;

pub(super) use rows::Rows;

use super::database::Database;
use super::entry::LogPos;
use super::error::StoreError;
use super::health::{Health, Stats, Thread};
use super::log::WatchedLog;
use super::row::{MEMBERSHIP_BYTES_MAX, TablesMeta, check_sizes};
use super::snapshots::SnapshotFile;
use bytes::Bytes;
use curfew_core::state::Row;
use rows::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{mem, thread};
use tokio::sync::{Semaphore, mpsc, oneshot};
use writer::{Job, TableWriter, weight};

/// When this many bytes of keys and values are queued, the writer does not wait for more. This is a
/// quarter of the limit of a batch, because sled writes each row more than once.
const ENOUGH_BYTES: usize = 64 * 1024;
/// A queued row counts as one more for each of these bytes that it has.
const ROW_SHARE_BYTES: usize = 1_024;
/// At a start, the reader hands over this many rows at once, or fewer with this many bytes.
const READ_ROWS: usize = 1_000;
const READ_BYTES: usize = 1 << 20;
/// How many such batches the reader may be ahead.
const READ_BATCHES_MAX: usize = 8;

/// The tables. All clones share them. Dropping the last clone waits until everything that may be
/// written is durable.
#[derive(Clone)]
pub(crate) struct Tables(Arc<TableParts>);

struct TableParts {
    db: Arc<Database>,
    health: Health,
    room: Arc<Semaphore>,
    room_max: u32,
    /// The last entry whose rows were queued. The lock is held while a job is queued, so that jobs
    /// are queued in the order of the log.
    queued: Mutex<Option<LogPos>>,
    jobs: mpsc::UnboundedSender<Job>,
    /// Wakes the writer, which otherwise lets rows gather.
    bell: SyncSender<()>,
    /// How many bytes were queued since they last caused the bell to ring.
    gathered: AtomicUsize,
    thread: Thread,
}

impl Tables {
    pub(super) fn start(
        rows: Rows,
        health: Health,
        queued_rows_max: usize,
        log: WatchedLog,
    ) -> Result<Self, StoreError> {
        let room_max = u32::try_from(queued_rows_max)
            .unwrap_or(u32::MAX >> 4)
            .clamp(1, u32::MAX >> 4);
        let (jobs, queue) = mpsc::unbounded_channel();
        let (db, queued) = (Arc::clone(&rows.db), Mutex::new(rows.written()));
        // Several rings before the writer reacts count as one.
        let (bell, called) = sync_channel(1);
        let writer = TableWriter::new(rows, health.clone(), log, called);
        let thread = health.spawn("table-writer", move || writer.run(queue))?;
        let room = Arc::new(Semaphore::new(room_max as usize));
        Ok(Self(Arc::new(TableParts {
            db,
            health,
            room,
            room_max,
            queued,
            jobs,
            bell,
            gathered: AtomicUsize::new(0),
            thread,
        })))
    }

    /// Queues the changes that the log entries up to `applied` have made. The writer lets them
    /// gather for a moment. This call waits only while too many rows are queued.
    ///
    /// # Errors
    /// Fails if the store has failed, if `applied` does not advance, or if a key, a row or the
    /// membership is too large. Then nothing is queued.
    pub(crate) async fn write(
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
        let inner = &*self.0;
        let bytes = weight(&rows);
        let share = u32::try_from(rows.len() + bytes / ROW_SHARE_BYTES)
            .unwrap_or(u32::MAX)
            .clamp(1, inner.room_max);
        if inner.room.available_permits() < share as usize {
            inner.ring();
        }
        let room = Arc::clone(&inner.room)
            .acquire_many_owned(share)
            .await
            .map_err(|_| self.over())?;
        inner.health.check()?;
        let mut queued = self.queued();
        if queued.is_some_and(|queued| queued.index >= applied.index) {
            return Err(StoreError::Refused("the tables already have these entries"));
        }
        inner
            .jobs
            .send(Job::Write(Write {
                applied,
                membership,
                rows,
                _room: room,
            }))
            .map_err(|_| self.over())?;
        *queued = Some(applied);
        drop(queued);
        if inner.gathered.fetch_add(bytes, Ordering::Relaxed) + bytes >= ENOUGH_BYTES {
            inner.gathered.store(0, Ordering::Relaxed);
            inner.ring();
        }
        Ok(())
    }

    /// Makes everything durable that `write` queued before this call, and returns the last entry
    /// that the tables then contain. This call waits for entries that the log has but has not yet
    /// synced. It does not wait for entries that the log does not have; their changes stay queued.
    ///
    /// # Errors
    /// When the store fails, also while this waits.
    pub(crate) async fn sync(&self) -> Result<Option<LogPos>, StoreError> {
        self.0.health.check()?;
        let (answer, answered) = oneshot::channel();
        self.0
            .jobs
            .send(Job::Sync(answer))
            .map_err(|_| self.over())?;
        self.0.ring();
        tokio::select! {
            answer = answered => answer.unwrap_or_else(|_| Err(self.over())),
            // A log that has failed does not advance, so the answer may never come.
            error = self.0.health.fatal() => Err(error),
        }
    }

    /// Calls `each` for every row in key order, and returns the metadata of the tables. Blocking.
    /// Call this at the start, before any `write`.
    ///
    /// # Errors
    /// When a row is damaged, or `each` refuses a row and gives the reason. Both end the store.
    #[allow(clippy::type_complexity)]
    pub(crate) fn load(
        &self,
        each: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), String>,
    ) -> Result<TablesMeta, StoreError> {
        let (db, loaded_rows) = (&self.0.db, &self.0.health.stats().loaded_rows);
        let loaded = read_ahead(db, |key, value| {
            Stats::add(loaded_rows, 1);
            each(key, value).map_err(|reason| db.damaged(reason))
        });
        self.0
            .health
            .watched(loaded.and_then(|()| layout::meta(db)))
    }

    /// Replaces all rows with those of a verified snapshot. The replacement is durable when this
    /// returns. After a crash in between, the next start repeats it from the newest snapshot file,
    /// which must be this one or a later one.
    ///
    /// # Errors
    /// When the store fails. A row that cannot be read also ends the store, because the old rows
    /// are already gone. A snapshot that is older than the queued changes is refused, and nothing
    /// changes.
    pub(crate) async fn replace(&self, snapshot: SnapshotFile) -> Result<(), StoreError> {
        self.0.health.check()?;
        let (answer, answered) = oneshot::channel();
        {
            let mut queued = self.queued();
            if queued.map(|queued| queued.index) > snapshot.meta().last.map(|last| last.index) {
                return Err(StoreError::Refused("the snapshot is older than the tables"));
            }
            let last = snapshot.meta().last;
            self.0
                .jobs
                .send(Job::Replace { snapshot, answer })
                .map_err(|_| self.over())?;
            *queued = last;
        }
        self.0.ring();
        answered.await.unwrap_or_else(|_| Err(self.over()))
    }

    fn queued(&self) -> MutexGuard<'_, Option<LogPos>> {
        self.0.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn over(&self) -> StoreError {
        self.0.health.check().err().unwrap_or(StoreError::Closed)
    }
}

/// Calls `each` for every row in key order. Another thread reads the next rows meanwhile, because
/// reading takes as long as the work of `each`.
fn read_ahead(
    db: &Database,
    mut each: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    thread::scope(|scope| {
        let (rows, reading) = sync_channel(READ_BATCHES_MAX);
        let reader = scope.spawn(move || {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            let send =
                |batch: Vec<(Vec<u8>, Vec<u8>)>| rows.send(batch).map_err(|_| StoreError::Closed);
            layout::each_row(db, |key, value| {
                batch.push((key.to_vec(), value.to_vec()));
                bytes += value.len();
                if batch.len() < READ_ROWS && bytes < READ_BYTES {
                    return Ok(());
                }
                bytes = 0;
                send(mem::take(&mut batch))
            })?;
            send(batch)
        });
        let loaded = reading
            .into_iter()
            .flatten()
            .try_for_each(|(key, value)| each(&key, &value));
        // After an error of `each`, the reader only reports that nobody listens.
        loaded.and(
            reader
                .join()
                .unwrap_or(Err(StoreError::Panicked("reader of the tables"))),
        )
    })
}

impl TableParts {
    fn ring(&self) {
        // If the bell has already rung, or the writer has ended, no further ring is needed.
        let _ = self.bell.try_send(());
    }
}

impl Drop for TableParts {
    fn drop(&mut self) {
        // If the writer has already ended, there is nothing to close.
        let _ = self.jobs.send(Job::Close);
        self.ring();
        self.thread.join();
    }
}
