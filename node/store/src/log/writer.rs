//! The log writer thread. It groups queued jobs into size-limited batches, syncs each batch once,
//! and then acknowledges its jobs.

use super::super::database::Batch;
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use super::super::health::Stats;
use super::LogState;
use super::layout;
use super::recover::after;
use super::round::{AppendedEntries, BATCH_BYTES_MAX, RoundChanges};
use super::segments::{FoundSegments, SegmentWriter};
use futures::executor::block_on;
use std::sync::{Arc, PoisonError};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{OwnedSemaphorePermit, watch};

const LOG_TARGET: &str = "curfew_consensus::store::log::writer";

/// The maximum number of keys that a purge step removes while the log is idle. Appends run between
/// steps.
const PURGE_CHUNK: usize = 1_000;
/// Guarantees that a purge makes progress under any load.
const PURGE_CHUNK_MIN: usize = 2;

pub(super) type OnWritten = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// A request to the writer. The permit holds queue capacity until the job completes.
pub(super) enum LogJob {
    Write {
        work: LogWork,
        answer: OnWritten,
        _room: OwnedSemaphorePermit,
    },
    Close,
}

impl LogJob {
    fn bytes(&self) -> usize {
        match self {
            Self::Write {
                work: LogWork::Append(entries),
                ..
            } => entries.iter().map(LogEntry::encoded_len).sum(),
            _ => 0,
        }
    }
}

pub(super) enum LogWork {
    Append(Vec<LogEntry>),
    Vote(Vote),
    TruncateAfter(Option<LogPos>),
    Purge(LogPos),
    UpgradeFormat,
}

pub(super) struct LogWriter {
    shared: Arc<LogState>,
    /// The last entry that is durable in the tables. The log is never purged past it.
    tables_durable: watch::Receiver<Option<LogPos>>,
    /// The last entry written, including the current batch.
    last: Option<LogPos>,
    purge: Purge,
    /// `None` in a format 3 store.
    segments: Option<SegmentWriter>,
}

/// The progress of a purge. It is `pending` until the tables are durable, and becomes `active` once
/// its position is written. It completes when `next_index` passes that position and no more
/// segments can be deleted.
#[derive(Default)]
struct Purge {
    wanted: Option<LogPos>,
    granted: Option<LogPos>,
    /// The index at which the next step resumes removing database keys.
    next: u64,
    deletes_segments: bool,
    chunk: usize,
}

impl Purge {
    fn is_removing(&self) -> bool {
        self.is_removing_keys() || self.deletes_segments
    }

    fn is_removing_keys(&self) -> bool {
        self.granted.is_some_and(|upto| self.next <= upto.index)
    }

    fn grant(&mut self, upto: LogPos) {
        (self.granted, self.deletes_segments) = (Some(upto), true);
        self.wanted = self.wanted.filter(|wanted| wanted.index > upto.index);
    }

    /// Sizes the next step so that it doesn't delay appends for long. After a batch, a step removes
    /// up to twice as much as was appended, so the purge outpaces log growth. While the log is
    /// idle, the step size doubles, so an append waits about as long as the idle period at most.
    fn pace(&mut self, appended: Option<AppendedEntries>) {
        let chunk = match appended {
            Some(AppendedEntries {
                entries, more_keys, ..
            }) => (2 * entries).min(PURGE_CHUNK) + 2 * more_keys,
            None => (2 * self.chunk).min(PURGE_CHUNK),
        };
        self.chunk = chunk.max(PURGE_CHUNK_MIN);
    }
}

impl LogWriter {
    pub(super) fn new(
        shared: Arc<LogState>,
        tables_durable: watch::Receiver<Option<LogPos>>,
    ) -> Result<Self, StoreError> {
        let bounds = shared.memory().bounds;
        let found = (shared
            .found_segments
            .lock()
            .unwrap_or_else(PoisonError::into_inner))
        .take();
        let mut writer = Self {
            shared,
            tables_durable,
            last: bounds.last,
            purge: Purge::default(),
            segments: None,
        };
        if let Some(found) = found {
            writer.resume_segments(found)?;
        }
        // Resume any interrupted purge.
        if let Some(upto) = bounds.last_purged {
            writer.purge.grant(upto);
        }
        Ok(writer)
    }

    fn resume_segments(&mut self, found: FoundSegments) -> Result<(), StoreError> {
        let files = &self.shared.files;
        let committed = self.shared.memory().committed;
        self.segments = Some(SegmentWriter::resume(
            files.segments.clone(),
            found,
            files.store,
            Arc::clone(&files.syncer),
            after(self.last),
            committed.filter(|committed| covers(self.last, *committed)),
        )?);
        Ok(())
    }

    /// Runs until the store is closed.
    pub(super) fn run(mut self, mut jobs: UnboundedReceiver<LogJob>) {
        loop {
            let first = if self.purge.is_removing() {
                None
            } else {
                block_on(self.next(&mut jobs))
            };
            let waiting = jobs_of_next_round(first, &mut jobs);
            let closing = waiting.iter().any(|job| matches!(job, LogJob::Close))
                || jobs.is_closed() && jobs.is_empty();
            let appended = (!waiting.is_empty()).then(|| self.round(waiting));
            if closing {
                break;
            }
            self.purge.pace(appended);
            let step = self.shared.health.check().and_then(|()| self.purge_step());
            if self.shared.health.watched(step).is_err() {
                self.purge = Purge::default();
            }
        }
        self.round(Vec::new());
    }

    /// Waits for the next job, or returns `None` once a pending purge can proceed.
    async fn next(&mut self, jobs: &mut UnboundedReceiver<LogJob>) -> Option<LogJob> {
        let Some(wanted) = self.purge.wanted else {
            return jobs.recv().await;
        };
        tokio::select! {
            biased;
            job = jobs.recv() => job,
            durable = self.tables_durable.wait_for(|durable| covers(*durable, wanted)) => {
                if durable.is_err() {
                    // The tables are closed, so they will never be durable up to that position.
                    self.purge.wanted = None;
                }
                None
            }
        }
    }

    /// Writes and syncs the jobs, then passes the same result to every callback.
    fn round(&mut self, jobs: Vec<LogJob>) -> AppendedEntries {
        let (mut works, mut reported) = (Vec::new(), Vec::new());
        for job in jobs {
            if let LogJob::Write {
                work,
                answer,
                _room,
            } = job
            {
                works.push(work);
                reported.push((answer, _room));
            }
        }
        let written = self.shared.health.check().and_then(|()| self.write(works));
        let ending = self.shared.health.watched(written);
        for (answer, _room) in reported {
            answer(ending.as_ref().map(|_| ()).map_err(Clone::clone));
        }
        ending.unwrap_or_default()
    }

    fn write(&mut self, works: Vec<LogWork>) -> Result<AppendedEntries, StoreError> {
        let shared = Arc::clone(&self.shared);
        let mut changes = RoundChanges::new(&shared.files.db, self.segments.as_mut());
        let mut wants_upgrade = false;
        for work in works {
            match work {
                LogWork::Append(entries) => {
                    for entry in &entries {
                        let next = self.last.map_or(entry.at.index, |last| after(Some(last)));
                        assert_eq!(entry.at.index, next, "the log gets a gap");
                        changes.append(entry)?;
                        self.last = Some(entry.at);
                    }
                }
                LogWork::Vote(vote) => changes.put_vote(vote),
                LogWork::TruncateAfter(last) => {
                    assert!(index(last) < index(self.last), "a truncation adds entries");
                    assert!(
                        index(last) >= index(self.purge.granted),
                        "a truncation reaches purged entries"
                    );
                    changes.truncate(after(last))?;
                    self.last = last;
                }
                LogWork::Purge(upto) if !covers(self.last, upto) => {
                    // A snapshot extends past the end of the log and the next entries will follow
                    // it, so this purge can't be deferred.
                    shared.promise_committed()?;
                    changes.put_purged(upto)?;
                    self.last = Some(upto);
                    self.purge.grant(upto);
                }
                LogWork::Purge(upto) => self.purge.wanted = Some(upto),
                LogWork::UpgradeFormat => wants_upgrade = true,
            }
        }
        if let Some(committed) = committed_to_write(&shared, self.last) {
            changes.put_committed(committed);
        }
        let (has_synced, vote, appended) = (changes.sync()?, changes.vote, changes.appended);
        if let Some(vote) = vote {
            shared.marker.promise_vote(vote)?;
            shared.memory().vote = Some(vote);
        }
        if has_synced {
            self.publish(appended);
        }
        if wants_upgrade && self.segments.is_none() {
            // Purge steps may have left unsynced changes.
            shared.files.db.sync()?;
            shared.files.directory.upgrade_format(shared.files.store)?;
            self.resume_segments(FoundSegments::none())?;
            tracing::info!(target: LOG_TARGET, "the data directory was upgraded to the newest format");
        }
        Ok(appended)
    }

    fn publish(&self, appended: AppendedEntries) {
        let stats = self.shared.health.stats();
        Stats::add(&stats.syncs, 1);
        let entries = appended.entries;
        if entries > 0 {
            let count = f64::from(u32::try_from(entries).unwrap_or(u32::MAX));
            metrics::histogram!(curfew_telemetry::names::STORE_SYNC_ENTRIES).record(count);
            Stats::add(&stats.synced_entries, entries);
            Stats::add(&stats.synced_bytes, appended.bytes);
            stats
                .last_batch_entries
                .store(entries as u64, std::sync::atomic::Ordering::Relaxed);
        }
        self.shared.synced.send_replace(self.last);
        if let Some(last) = self.last {
            self.shared.memory().prune(last, self.shared.tail_entries);
        }
    }

    /// Advances a purge by writing its position once the tables are durable, and then removing some
    /// entries.
    fn purge_step(&mut self) -> Result<(), StoreError> {
        let durable = *self.tables_durable.borrow();
        if let Some(upto) = self.purge.wanted.filter(|wanted| covers(durable, *wanted)) {
            self.shared.promise_committed()?;
            let mut batch = Batch::default();
            layout::put_purged(&mut batch, upto);
            self.apply(batch)?;
            self.purge.grant(upto);
            if let Some(segments) = &mut self.segments {
                segments.close_segment();
            }
        }
        let Some(upto) = self.purge.granted else {
            return Ok(());
        };
        assert!(covers(self.last, upto), "a purge passes the end of the log");
        let removed = if self.purge.is_removing_keys() {
            self.remove_keys(upto.index)?
        } else {
            self.delete_segment(upto.index)?
        };
        Stats::add(&self.shared.health.stats().purged_entries, removed);
        Ok(())
    }

    /// Removes some entries from the database and returns how many.
    fn remove_keys(&mut self, upto: u64) -> Result<usize, StoreError> {
        let db = &self.shared.files.db;
        let removal = layout::remove_first(db, self.purge.next, upto, self.purge.chunk)?;
        if removal.batch.len() > 0 {
            self.apply(removal.batch)?;
        }
        self.purge.next = removal.next.unwrap_or_else(|| upto.saturating_add(1));
        Ok(removal.entries)
    }

    /// Deletes the oldest segment if it is fully purged, and returns its entry count.
    fn delete_segment(&mut self, upto: u64) -> Result<usize, StoreError> {
        let deleted = match &mut self.segments {
            Some(segments) if self.purge.deletes_segments => segments.delete_oldest(upto)?,
            _ => None,
        };
        self.purge.deletes_segments = deleted.is_some();
        Ok(usize::try_from(deleted.unwrap_or(0)).unwrap_or(usize::MAX))
    }

    /// Applies a purge's changes to the database. With segments, this must sync, because later
    /// appends won't sync the database.
    fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        let db = &self.shared.files.db;
        db.apply(batch)?;
        if self.segments.is_some() {
            db.sync()?;
        }
        Ok(())
    }
}

/// Returns the committed position if it has changed and is not past `last`, and clears its dirty
/// flag.
#[allow(clippy::option_option)]
fn committed_to_write(shared: &LogState, last: Option<LogPos>) -> Option<Option<LogPos>> {
    let mut memory = shared.memory();
    let due = memory.committed_unwritten && index(memory.committed) <= index(last);
    memory.committed_unwritten &= !due;
    due.then_some(memory.committed)
}

/// Collects queued jobs up to [`BATCH_BYTES_MAX`]. The limit bounds latency, because every job
/// waits for the whole batch.
fn jobs_of_next_round(first: Option<LogJob>, jobs: &mut UnboundedReceiver<LogJob>) -> Vec<LogJob> {
    let mut waiting: Vec<_> = first.into_iter().collect();
    let mut bytes: usize = waiting.iter().map(LogJob::bytes).sum();
    while bytes < BATCH_BYTES_MAX
        && let Ok(job) = jobs.try_recv()
    {
        bytes += job.bytes();
        waiting.push(job);
    }
    waiting
}

fn index(pos: Option<LogPos>) -> Option<u64> {
    pos.map(|pos| pos.index)
}

fn covers(durable: Option<LogPos>, wanted: LogPos) -> bool {
    index(durable) >= Some(wanted.index)
}
