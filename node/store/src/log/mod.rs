//! The on-disk Raft log.
//!
//! Entries are readable as soon as `append` has accepted them, and are acknowledged after a sync.
//! One thread writes the log, and another reads the entries that are not in memory, so an async
//! caller never blocks on the disk.

mod files;
mod layout;
mod memory;
pub(crate) mod old_formats;
mod recovery;
mod segments;
mod sizes;
mod state;
mod writer;

pub(crate) use files::LogFiles;
pub use memory::LogBounds;
pub(crate) use recovery::RecoveredLog;
pub(crate) use state::{LogState, LogWatcher};

use super::entry::{ENTRY_BYTES_MAX, LogEntry, LogPos, Vote};
use super::error::StoreError;
use super::health::Thread;
use super::maintenance::MaintenanceThread;
use memory::LogMemory;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use writer::{LogJob, LogOperation, LogWriter, WriteCallback};

/// Appends wait once this many KiB are queued for writing, on a node with ample memory.
const QUEUE_KIB_MAX: usize = 64 << 10;
/// Reads wait once this many are queued for the reader thread.
const QUEUED_READS_MAX: usize = 64;

/// A shared handle to the log. Dropping the last clone waits for queued writes to finish.
#[derive(Clone)]
pub struct Log(Arc<LogInner>);

struct LogInner {
    shared: Arc<LogState>,
    queue_capacity: Arc<Semaphore>,
    job_tx: mpsc::UnboundedSender<LogJob>,
    read_tx: Option<mpsc::Sender<ReadRequest>>,
    threads: [Thread; 2],
    maintenance: Option<MaintenanceThread>,
}

struct ReadRequest {
    range: Range<u64>,
    bytes_max: usize,
    response_tx: oneshot::Sender<Result<Vec<LogEntry>, StoreError>>,
}

impl Log {
    pub(crate) fn start(
        shared: Arc<LogState>,
        tables_durable: watch::Receiver<Option<LogPos>>,
        maintenance: MaintenanceThread,
    ) -> Result<Self, StoreError> {
        let (job_tx, job_rx) = mpsc::unbounded_channel();
        let (read_tx, mut read_rx) = mpsc::channel::<ReadRequest>(QUEUED_READS_MAX);
        let writer = LogWriter::new(Arc::clone(&shared), tables_durable)?;
        let reader = Arc::clone(&shared);
        let threads = [
            shared
                .health
                .spawn("log-writer", move || writer.run(job_rx))?,
            shared.health.spawn("log-reader", move || {
                while let Some(request) = read_rx.blocking_recv() {
                    // Sending fails if the caller has stopped waiting.
                    let _ = request
                        .response_tx
                        .send(reader.read(&request.range, request.bytes_max));
                }
            })?,
        ];
        let queue_capacity = Arc::new(Semaphore::new(curfew_platform::memory::scale(
            QUEUE_KIB_MAX,
        )));
        Ok(Self(Arc::new(LogInner {
            shared,
            queue_capacity,
            job_tx,
            read_tx: Some(read_tx),
            threads,
            maintenance: Some(maintenance),
        })))
    }

    /// Appends entries, which become readable before this call returns. Once they are synced or the
    /// sync fails, `callback` runs on the writer thread, in append order. This call waits only if
    /// the write queue is full.
    ///
    /// # Errors
    /// Fails if the store has failed, an entry is too large, or the entries are not contiguous with
    /// the log. In that case, nothing is appended and `callback` is never called.
    pub async fn append(
        &self,
        entries: Vec<LogEntry>,
        callback: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) -> Result<(), StoreError> {
        if entries
            .iter()
            .any(|entry| entry.payload.len() > ENTRY_BYTES_MAX)
        {
            return Err(StoreError::Rejected("a log entry is larger than 16 MiB"));
        }
        let bytes: usize = entries.iter().map(LogEntry::memory_size).sum();
        self.submit(bytes, Box::new(callback), |memory| {
            memory.push(&entries)?;
            Ok(Some(LogOperation::Append(entries)))
        })
        .await
    }

    /// Durably saves a vote to both the database and the marker.
    ///
    /// # Errors
    /// Fails if the store fails, in which case the node must not send this vote.
    pub async fn save_vote(&self, vote: Vote) -> Result<(), StoreError> {
        self.submit_and_wait(|_| Ok(Some(LogOperation::Vote(vote))))
            .await
    }

    /// Returns the last durable vote.
    pub fn vote(&self) -> Option<Vote> {
        self.0.shared.memory().vote
    }

    /// Records the committed position without forcing a sync. It is written with the next batch,
    /// and to the marker within a second.
    pub fn save_committed(&self, committed: Option<LogPos>) {
        let mut memory = self.0.shared.memory();
        memory.is_committed_dirty |= memory.committed != committed;
        memory.committed = committed;
    }

    pub fn committed(&self) -> Option<LogPos> {
        self.0.shared.memory().committed
    }

    /// Returns the committed position in the marker, which is guaranteed to survive a crash.
    pub fn durable_committed(&self) -> Option<LogPos> {
        self.0.shared.marker.data().committed
    }

    /// Durably removes all entries after `after`, or all entries if it is `None`.
    pub async fn truncate_after(&self, after: Option<LogPos>) -> Result<(), StoreError> {
        self.submit_and_wait(|memory| {
            let was_truncated = memory.truncate_after(after);
            Ok(was_truncated.then_some(LogOperation::TruncateAfter(memory.bounds.last)))
        })
        .await
    }

    /// Purges all entries up to `upto`. They become unreadable immediately, and are deleted in
    /// chunks once the tables are durable up to `upto`. If the log ends before `upto`, a snapshot
    /// has replaced it, so the purge doesn't wait for the tables.
    pub async fn purge(&self, upto: LogPos) -> Result<(), StoreError> {
        self.submit(0, Box::new(|_| ()), |memory| {
            Ok(memory.purge(upto).then_some(LogOperation::Purge(upto)))
        })
        .await
    }

    /// Returns the log's bounds, including unsynced entries.
    pub fn bounds(&self) -> LogBounds {
        self.0.shared.memory().bounds
    }

    /// Reads the entries in `range`, clamped to the log's bounds.
    ///
    /// # Errors
    /// Fails if the store has failed or an entry is corrupt, which is fatal.
    pub async fn read(&self, range: Range<u64>) -> Result<Vec<LogEntry>, StoreError> {
        self.read_limited(range, usize::MAX).await
    }

    /// Like [`Self::read`], but stops once the entries total `bytes_max` bytes. Returns at least
    /// one entry if `range` contains any.
    pub async fn read_limited(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        if let Some(entries) = self.read_cached(range.clone(), bytes_max)? {
            return Ok(entries);
        }
        let (response_tx, response_rx) = oneshot::channel();
        let read_tx = self.0.read_tx.as_ref().ok_or(StoreError::Closed)?;
        read_tx
            .send(ReadRequest {
                range,
                bytes_max,
                response_tx,
            })
            .await
            .map_err(|_| self.shutdown_error())?;
        response_rx.await.map_err(|_| self.shutdown_error())?
    }

    /// Like [`Self::read_limited`], but blocks the calling thread.
    pub fn read_blocking(
        &self,
        range: &Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        self.0.shared.read(range, bytes_max)
    }

    /// Like [`Self::read_limited`], but returns `None` instead of reading from disk.
    pub(crate) fn read_cached(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Option<Vec<LogEntry>>, StoreError> {
        self.0.shared.health.check()?;
        let plan = self.0.shared.memory().plan_read(range, bytes_max);
        Ok(plan.on_disk.is_empty().then_some(plan.tail))
    }

    /// Returns the total size of the entries after `index`, accurate to about 1 MiB.
    pub fn bytes_after(&self, index: u64) -> u64 {
        self.0.shared.memory().sizes.bytes_after(index)
    }

    /// Returns the index at which the last `bytes` bytes of the log start, accurate to about 1 MiB.
    pub fn tail_start_index(&self, bytes: u64) -> u64 {
        self.0.shared.memory().sizes.tail_start_index(bytes)
    }

    /// Subscribes to the position of the last synced entry.
    pub fn watch_synced(&self) -> watch::Receiver<Option<LogPos>> {
        self.0.shared.watch_synced()
    }

    async fn submit_and_wait(
        &self,
        change: impl FnOnce(&mut LogMemory) -> Result<Option<LogOperation>, StoreError>,
    ) -> Result<(), StoreError> {
        let (tx, rx) = oneshot::channel();
        let callback = Box::new(move |result| {
            // Sending fails if the caller has stopped waiting.
            let _ = tx.send(result);
        });
        self.submit(0, callback, change).await?;
        rx.await.unwrap_or_else(|_| Err(self.shutdown_error()))
    }

    /// Applies `change` in memory and queues the resulting disk operation under one lock, so that
    /// both happen in the same order. If there is nothing to write, `callback` runs immediately.
    async fn submit(
        &self,
        bytes: usize,
        callback: WriteCallback,
        change: impl FnOnce(&mut LogMemory) -> Result<Option<LogOperation>, StoreError>,
    ) -> Result<(), StoreError> {
        let inner = &*self.0;
        let kib = (bytes / 1024 + 1).min(curfew_platform::memory::scale(QUEUE_KIB_MAX)) as u32;
        let permit = Arc::clone(&inner.queue_capacity)
            .acquire_many_owned(kib)
            .await
            .map_err(|_| self.shutdown_error())?;
        inner.shared.health.check()?;
        let mut memory = inner.shared.memory();
        let Some(operation) = change(&mut memory)? else {
            drop(memory);
            callback(Ok(()));
            return Ok(());
        };
        memory.assert_bounds();
        inner
            .job_tx
            .send(LogJob::Write {
                operation,
                callback,
                _permit: permit,
            })
            .map_err(|_| self.shutdown_error())
    }

    fn shutdown_error(&self) -> StoreError {
        self.0
            .shared
            .health
            .check()
            .err()
            .unwrap_or(StoreError::Closed)
    }
}

impl Drop for LogInner {
    fn drop(&mut self) {
        self.read_tx = None;
        // Sending fails if the writer has already exited.
        let _ = self.job_tx.send(LogJob::Close);
        self.threads.iter_mut().for_each(Thread::join);
        self.maintenance = None;
        let result = self
            .shared
            .health
            .check()
            .and_then(|()| self.shared.update_marker());
        if let Err(error) = self.shared.health.fail_on_error(result) {
            tracing::error!(%error, "the store cannot write the marker before it closes");
        }
    }
}

/// Reads every entry in a directory of segments, as a node does at startup. For the fuzz targets.
#[doc(hidden)]
pub fn read_segments(
    dir: &std::path::Path,
    store_id: curfew_model::domain::StoreUuid,
) -> Result<Vec<LogEntry>, Box<dyn std::error::Error>> {
    let segments = segments::Segments::empty(dir.to_owned());
    segments::SegmentScan::scan(&segments, store_id)?;
    let first = segments.first_index().unwrap_or_default();
    Ok(segments
        .entries(first..u64::MAX)
        .collect::<Result<_, _>>()?)
}
