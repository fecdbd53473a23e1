//! The on-disk Raft log.
//!
//! Entries are readable as soon as `append` has accepted them, and are acknowledged after a sync.
//! One thread writes the log, and another reads the entries that are not in memory, so an async
//! caller never blocks on the disk.

mod files;
mod layout;
mod memory;
mod recover;
mod round;
mod segments;
mod shared;
mod sizes;
mod writer;

pub(crate) use files::LogFiles;
pub use memory::LogBounds;
pub(crate) use recover::RecoveredLog;
pub(crate) use shared::{LogState, WatchedLog};

use super::entry::{ENTRY_BYTES_MAX, LogEntry, LogPos, Vote};
use super::error::StoreError;
use super::health::Thread;
use super::maintenance::MaintenanceThread;
use memory::LogMemory;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use writer::{LogJob, LogWork, LogWriter, OnWritten};

const LOG_TARGET: &str = "curfew_consensus::store::log";

/// Appends wait once this many KiB are queued for writing.
const QUEUE_KIB_MAX: u32 = 64 << 10;
/// Reads wait once this many are queued for the reader thread.
const READS_MAX: usize = 64;

/// A shared handle to the log. Dropping the last clone waits for queued writes to finish.
#[derive(Clone)]
pub struct Log(Arc<LogParts>);

struct LogParts {
    shared: Arc<LogState>,
    room: Arc<Semaphore>,
    jobs: mpsc::UnboundedSender<LogJob>,
    reads: Option<mpsc::Sender<Read>>,
    threads: [Thread; 2],
    maintenance: Option<MaintenanceThread>,
}

struct Read {
    range: Range<u64>,
    bytes_max: usize,
    answer: oneshot::Sender<Result<Vec<LogEntry>, StoreError>>,
}

impl Log {
    pub(crate) fn start(
        shared: Arc<LogState>,
        tables_durable: watch::Receiver<Option<LogPos>>,
        maintenance: MaintenanceThread,
    ) -> Result<Self, StoreError> {
        let (jobs, queue) = mpsc::unbounded_channel();
        let (reads, mut asked) = mpsc::channel::<Read>(READS_MAX);
        let writer = LogWriter::new(Arc::clone(&shared), tables_durable)?;
        let reader = Arc::clone(&shared);
        let threads = [
            shared
                .health
                .spawn("log-writer", move || writer.run(queue))?,
            shared.health.spawn("log-reader", move || {
                while let Some(asked) = asked.blocking_recv() {
                    // Sending fails if the caller has stopped waiting.
                    let _ = asked
                        .answer
                        .send(reader.read(&asked.range, asked.bytes_max));
                }
            })?,
        ];
        let room = Arc::new(Semaphore::new(QUEUE_KIB_MAX as usize));
        Ok(Self(Arc::new(LogParts {
            shared,
            room,
            jobs,
            reads: Some(reads),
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
        done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) -> Result<(), StoreError> {
        if entries
            .iter()
            .any(|entry| entry.payload.len() > ENTRY_BYTES_MAX)
        {
            return Err(StoreError::Refused("a log entry is larger than 16 MiB"));
        }
        let bytes: usize = entries.iter().map(LogEntry::weight).sum();
        self.ask(bytes, Box::new(done), |memory| {
            memory.push(&entries)?;
            Ok(Some(LogWork::Append(entries)))
        })
        .await
    }

    /// Durably saves a vote to both the database and the marker.
    ///
    /// # Errors
    /// Fails if the store fails, in which case the node must not send this vote.
    pub async fn save_vote(&self, vote: Vote) -> Result<(), StoreError> {
        self.ask_and_wait(|_| Ok(Some(LogWork::Vote(vote)))).await
    }

    /// Returns the last durable vote.
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.0.shared.memory().vote
    }

    /// Records the committed position without forcing a sync. It is written with the next batch,
    /// and to the marker within a second.
    pub fn save_committed(&self, committed: Option<LogPos>) {
        let mut memory = self.0.shared.memory();
        memory.committed_unwritten |= memory.committed != committed;
        memory.committed = committed;
    }

    #[must_use]
    pub fn committed(&self) -> Option<LogPos> {
        self.0.shared.memory().committed
    }

    /// Returns the committed position in the marker, which is guaranteed to survive a crash.
    #[must_use]
    pub fn promised(&self) -> Option<LogPos> {
        self.0.shared.marker.promise().committed
    }

    /// Durably removes all entries after `after`, or all entries if it is `None`.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn truncate_after(&self, after: Option<LogPos>) -> Result<(), StoreError> {
        self.ask_and_wait(|memory| {
            let cut = memory.truncate_after(after);
            Ok(cut.then_some(LogWork::TruncateAfter(memory.bounds.last)))
        })
        .await
    }

    /// Purges all entries up to `upto`. They become unreadable immediately, and are deleted in
    /// chunks once the tables are durable up to `upto`. If the log ends before `upto`, a snapshot
    /// has replaced it, so the purge doesn't wait for the tables.
    ///
    /// # Errors
    /// Fails if the store has failed.
    pub async fn purge(&self, upto: LogPos) -> Result<(), StoreError> {
        self.ask(0, Box::new(|_| ()), |memory| {
            Ok(memory.purge(upto).then_some(LogWork::Purge(upto)))
        })
        .await
    }

    /// Upgrades a format 3 store, which enables log segments and table blocks. Releases that
    /// support only format 3 can no longer open it.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn upgrade_format(&self) -> Result<(), StoreError> {
        self.ask_and_wait(|_| Ok(Some(LogWork::UpgradeFormat)))
            .await
    }

    /// Returns the log's bounds, including unsynced entries.
    #[must_use]
    pub fn state(&self) -> LogBounds {
        self.0.shared.memory().bounds
    }

    /// Reads the entries in `range`, clamped to the log's bounds.
    ///
    /// # Errors
    /// Fails if the store has failed or an entry is corrupt, which is fatal.
    pub async fn read(&self, range: Range<u64>) -> Result<Vec<LogEntry>, StoreError> {
        self.read_some(range, usize::MAX).await
    }

    /// Like [`Self::read`], but stops once the entries total `bytes_max` bytes. Returns at least
    /// one entry if `range` contains any.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub async fn read_some(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        if let Some(entries) = self.read_memory(range.clone(), bytes_max)? {
            return Ok(entries);
        }
        let (answer, answered) = oneshot::channel();
        let reads = self.0.reads.as_ref().ok_or(StoreError::Closed)?;
        reads
            .send(Read {
                range,
                bytes_max,
                answer,
            })
            .await
            .map_err(|_| self.over())?;
        answered.await.map_err(|_| self.over())?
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
    ///
    /// # Errors
    /// Fails if the store has failed.
    pub(crate) fn read_memory(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Option<Vec<LogEntry>>, StoreError> {
        self.0.shared.health.check()?;
        let plan = self.0.shared.memory().plan(range, bytes_max);
        Ok(plan.on_disk.is_empty().then_some(plan.tail))
    }

    /// Returns the total size of the entries after `index`, accurate to about 1 MiB.
    #[must_use]
    pub fn bytes_after(&self, index: u64) -> u64 {
        self.0.shared.memory().sizes.bytes_after(index)
    }

    /// Returns the index at which the last `bytes` bytes of the log start, accurate to about 1 MiB.
    #[must_use]
    pub fn last_within(&self, bytes: u64) -> u64 {
        self.0.shared.memory().sizes.last_within(bytes)
    }

    /// Subscribes to the position of the last synced entry.
    #[must_use]
    pub fn synced(&self) -> watch::Receiver<Option<LogPos>> {
        self.0.shared.synced()
    }

    async fn ask_and_wait(
        &self,
        change: impl FnOnce(&mut LogMemory) -> Result<Option<LogWork>, StoreError>,
    ) -> Result<(), StoreError> {
        let (reported, ending) = oneshot::channel();
        let answer = Box::new(move |result| {
            // Sending fails if the caller has stopped waiting.
            let _ = reported.send(result);
        });
        self.ask(0, answer, change).await?;
        ending.await.unwrap_or_else(|_| Err(self.over()))
    }

    /// Applies `change` in memory and queues the resulting disk operation under one lock, so that
    /// both happen in the same order. If there is nothing to write, `callback` runs immediately.
    async fn ask(
        &self,
        bytes: usize,
        answer: OnWritten,
        change: impl FnOnce(&mut LogMemory) -> Result<Option<LogWork>, StoreError>,
    ) -> Result<(), StoreError> {
        let inner = &*self.0;
        let kib = u32::try_from(bytes / 1024 + 1)
            .unwrap_or(QUEUE_KIB_MAX)
            .min(QUEUE_KIB_MAX);
        let room = Arc::clone(&inner.room)
            .acquire_many_owned(kib)
            .await
            .map_err(|_| self.over())?;
        inner.shared.health.check()?;
        let mut memory = inner.shared.memory();
        let Some(work) = change(&mut memory)? else {
            drop(memory);
            answer(Ok(()));
            return Ok(());
        };
        memory.assert_bounds();
        inner
            .jobs
            .send(LogJob::Write {
                work,
                answer,
                _room: room,
            })
            .map_err(|_| self.over())
    }

    fn over(&self) -> StoreError {
        self.0
            .shared
            .health
            .check()
            .err()
            .unwrap_or(StoreError::Closed)
    }
}

impl Drop for LogParts {
    fn drop(&mut self) {
        self.reads = None;
        // Sending fails if the writer has already exited.
        let _ = self.jobs.send(LogJob::Close);
        self.threads.iter_mut().for_each(Thread::join);
        self.maintenance = None;
        let promised = self
            .shared
            .health
            .check()
            .and_then(|()| self.shared.promise_committed());
        if let Err(error) = self.shared.health.watched(promised) {
            tracing::error!(target: LOG_TARGET, %error, "the store cannot write the marker before it closes");
        }
    }
}
