//! The replicated log on this disk.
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

/// How much may wait for the log's disk at once, in KiB. Further appends wait for room.
const QUEUE_KIB_MAX: u32 = 64 << 10;
/// How many reads may wait for the reader of the disk. Further reads wait for room.
const READS_MAX: usize = 64;

/// The log. All clones share it. Dropping the last clone waits for the queued work.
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

    /// Appends entries that follow the last one. Readers see them before this call returns. `done`
    /// is called after the sync that makes the entries durable, or when that sync fails. It is
    /// called on the writer's thread, in the order of the appends. This call waits only while too
    /// many bytes wait for the disk.
    ///
    /// # Errors
    /// Fails if the store has failed, an entry is too large, or the entries do not follow the last
    /// one. Then nothing is appended, and `done` is dropped without a call.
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

    /// Saves a vote. When this returns, the vote is durable, both in the database and in the
    /// marker.
    ///
    /// # Errors
    /// When the store fails. Then the node must not send this vote.
    pub async fn save_vote(&self, vote: Vote) -> Result<(), StoreError> {
        self.ask_and_wait(|_| Ok(Some(LogWork::Vote(vote)))).await
    }

    /// The last vote that is durable.
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.0.shared.memory().vote
    }

    /// Remembers the committed position. It is written with the next batch and causes no sync. The
    /// marker follows within a second.
    pub fn save_committed(&self, committed: Option<LogPos>) {
        let mut memory = self.0.shared.memory();
        memory.committed_unwritten |= memory.committed != committed;
        memory.committed = committed;
    }

    /// The last committed position that was saved.
    #[must_use]
    pub fn committed(&self) -> Option<LogPos> {
        self.0.shared.memory().committed
    }

    /// The last position that this disk has promised to keep, because it was committed.
    #[must_use]
    pub fn promised(&self) -> Option<LogPos> {
        self.0.shared.marker.promise().committed
    }

    /// Removes every entry after `after`, or all entries for `None`. The removal is durable when
    /// this returns. A log that ends at or before `after` stays as it is.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn truncate_after(&self, after: Option<LogPos>) -> Result<(), StoreError> {
        self.ask_and_wait(|memory| {
            let cut = memory.truncate_after(after);
            Ok(cut.then_some(LogWork::TruncateAfter(memory.bounds.last)))
        })
        .await
    }

    /// Purges every entry up to `upto`. Readers lose the entries at once. The disk loses them
    /// later, in chunks, and only when the tables are durable up to `upto`. If the log ends before
    /// `upto`, a snapshot has replaced it, and the purge does not wait for the tables.
    ///
    /// # Errors
    /// When the store has failed.
    pub async fn purge(&self, upto: LogPos) -> Result<(), StoreError> {
        self.ask(0, Box::new(|_| ()), |memory| {
            Ok(memory.purge(upto).then_some(LogWork::Purge(upto)))
        })
        .await
    }

    /// Gives a store of format 3 the newest format: the log continues in segments, and the tables may
    /// use blocks. After this, releases that read only format 3 refuse the store.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn upgrade_format(&self) -> Result<(), StoreError> {
        self.ask_and_wait(|_| Ok(Some(LogWork::UpgradeFormat)))
            .await
    }

    /// Where the log begins and ends, including entries that are not yet durable.
    #[must_use]
    pub fn state(&self) -> LogBounds {
        self.0.shared.memory().bounds
    }

    /// The existing entries in `range`, without a gap. Entries of the range are absent only where
    /// the log begins or ends.
    ///
    /// # Errors
    /// When the store has failed, or when an entry is damaged, which ends the store.
    pub async fn read(&self, range: Range<u64>) -> Result<Vec<LogEntry>, StoreError> {
        self.read_some(range, usize::MAX).await
    }

    /// As [`Self::read`], but stops when the entries have `bytes_max` bytes. Returns at least one
    /// entry if the log has one in `range`.
    ///
    /// # Errors
    /// As [`Self::read`].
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

    /// As [`Self::read_some`], on the thread of the caller.
    pub fn read_blocking(
        &self,
        range: &Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        self.0.shared.read(range, bytes_max)
    }

    /// As [`Self::read_some`], but without waiting. Returns `None` if an entry of `range` must be
    /// read from the disk.
    ///
    /// # Errors
    /// When the store has failed.
    pub(crate) fn read_memory(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Option<Vec<LogEntry>>, StoreError> {
        self.0.shared.health.check()?;
        let plan = self.0.shared.memory().plan(range, bytes_max);
        Ok(plan.on_disk.is_empty().then_some(plan.tail))
    }

    /// How many bytes the entries after an index have, to about a megabyte.
    #[must_use]
    pub fn bytes_after(&self, index: u64) -> u64 {
        self.0.shared.memory().sizes.bytes_after(index)
    }

    /// The index from which on the entries have at most `bytes`, to about a megabyte.
    #[must_use]
    pub fn last_within(&self, bytes: u64) -> u64 {
        self.0.shared.memory().sizes.last_within(bytes)
    }

    /// Watches the end of the durable log.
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

    /// Changes memory and queues the same change for the disk. Both get all changes in the same
    /// order. If `change` returns no work, `answer` gets a success at once.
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
        // If the writer has already ended, there is nothing to close.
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
