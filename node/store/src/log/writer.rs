//! The log writer thread. It groups queued jobs into size-limited batches, syncs each batch once,
//! and then acknowledges its jobs.

use super::super::database::Batch;
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use super::super::health::Stats;
use super::LogState;
use super::layout;
use super::recovery::next_index;
use super::segments::{SegmentScan, SegmentWriter};
use super::write_batch::{AppendStats, BATCH_BYTES_MAX, WriteBatch};
use futures::executor::block_on;
use std::sync::{Arc, PoisonError};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{OwnedSemaphorePermit, watch};

/// The maximum number of keys that a purge step removes while the log is idle. Appends run between
/// steps.
const PURGE_STEP_KEYS_MAX: usize = 1_000;
/// Guarantees that a purge makes progress under any load.
const PURGE_STEP_KEYS_MIN: usize = 2;

pub(super) type WriteCallback = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// A request to the writer. The permit holds queue capacity until the job completes.
pub(super) enum LogJob {
    Write {
        operation: LogOperation,
        callback: WriteCallback,
        _permit: OwnedSemaphorePermit,
    },
    Close,
}

impl LogJob {
    fn append_size(&self) -> usize {
        match self {
            Self::Write {
                operation: LogOperation::Append(entries),
                ..
            } => entries.iter().map(LogEntry::encoded_len).sum(),
            _ => 0,
        }
    }
}

pub(super) enum LogOperation {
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
    purge: PurgeState,
    /// `None` in a format 3 store.
    segments: Option<SegmentWriter>,
    sync_entries: metrics::Histogram,
}

/// The progress of a purge. It is `pending` until the tables are durable, and becomes `active` once
/// its position is written. It completes when `next_index` passes that position and no more
/// segments can be deleted.
#[derive(Default)]
struct PurgeState {
    pending: Option<LogPos>,
    active: Option<LogPos>,
    /// The index at which the next step resumes removing database keys.
    next_index: u64,
    is_deleting_segments: bool,
    keys_per_step: usize,
}

impl PurgeState {
    fn is_in_progress(&self) -> bool {
        self.is_removing_keys() || self.is_deleting_segments
    }

    fn is_removing_keys(&self) -> bool {
        self.active
            .is_some_and(|upto| self.next_index <= upto.index)
    }

    fn activate(&mut self, upto: LogPos) {
        self.active = Some(upto);
        self.is_deleting_segments = true;
        self.pending = self.pending.filter(|target| target.index > upto.index);
    }

    /// Sizes the next step so that it doesn't delay appends for long. After a batch, a step removes
    /// up to twice as much as was appended, so the purge outpaces log growth. While the log is
    /// idle, the step size doubles, so an append waits about as long as the idle period at most.
    fn adjust_step_size(&mut self, append_stats: Option<AppendStats>) {
        let keys = match append_stats {
            Some(AppendStats {
                entries,
                continuation_keys,
                ..
            }) => (2 * entries).min(PURGE_STEP_KEYS_MAX) + 2 * continuation_keys,
            None => (2 * self.keys_per_step).min(PURGE_STEP_KEYS_MAX),
        };
        self.keys_per_step = keys.max(PURGE_STEP_KEYS_MIN);
    }
}

impl LogWriter {
    pub(super) fn new(
        shared: Arc<LogState>,
        tables_durable: watch::Receiver<Option<LogPos>>,
    ) -> Result<Self, StoreError> {
        let bounds = shared.memory().bounds;
        let scan = (shared
            .segment_scan
            .lock()
            .unwrap_or_else(PoisonError::into_inner))
        .take();
        let mut writer = Self {
            shared,
            tables_durable,
            last: bounds.last,
            purge: PurgeState::default(),
            segments: None,
            sync_entries: metrics::histogram!(curfew_telemetry::names::STORE_SYNC_ENTRIES),
        };
        if let Some(scan) = scan {
            writer.resume_segments(scan)?;
        }
        // Resume any interrupted purge.
        if let Some(upto) = bounds.last_purged {
            writer.purge.activate(upto);
        }
        Ok(writer)
    }

    fn resume_segments(&mut self, scan: SegmentScan) -> Result<(), StoreError> {
        let files = &self.shared.files;
        let committed = self.shared.memory().committed;
        self.segments = Some(SegmentWriter::resume(
            files.segments.clone(),
            scan,
            files.store_id,
            Arc::clone(&files.syncer),
            next_index(self.last),
            committed.filter(|committed| has_reached(self.last, *committed)),
        )?);
        Ok(())
    }

    /// Runs until the store is closed.
    pub(super) fn run(mut self, mut jobs: UnboundedReceiver<LogJob>) {
        loop {
            let first = if self.purge.is_in_progress() {
                None
            } else {
                block_on(self.next_job(&mut jobs))
            };
            let batch = collect_batch(first, &mut jobs);
            let is_closing = batch.iter().any(|job| matches!(job, LogJob::Close))
                || jobs.is_closed() && jobs.is_empty();
            let append_stats = (!batch.is_empty()).then(|| self.process_batch(batch));
            if is_closing {
                break;
            }
            self.purge.adjust_step_size(append_stats);
            let result = self.shared.health.check().and_then(|()| self.purge_step());
            if self.shared.health.fail_on_error(result).is_err() {
                self.purge = PurgeState::default();
            }
        }
        self.process_batch(Vec::new());
    }

    /// Waits for the next job, or returns `None` once a pending purge can proceed.
    async fn next_job(&mut self, jobs: &mut UnboundedReceiver<LogJob>) -> Option<LogJob> {
        let Some(target) = self.purge.pending else {
            return jobs.recv().await;
        };
        tokio::select! {
            biased;
            job = jobs.recv() => job,
            durable = self.tables_durable.wait_for(|durable| has_reached(*durable, target)) => {
                if durable.is_err() {
                    // The tables are closed, so they will never be durable up to that position.
                    self.purge.pending = None;
                }
                None
            }
        }
    }

    /// Writes and syncs the jobs, then passes the same result to every callback.
    fn process_batch(&mut self, jobs: Vec<LogJob>) -> AppendStats {
        let mut operations = Vec::new();
        let mut callbacks = Vec::new();
        for job in jobs {
            if let LogJob::Write {
                operation,
                callback,
                _permit,
            } = job
            {
                operations.push(operation);
                callbacks.push((callback, _permit));
            }
        }
        let result = self
            .shared
            .health
            .check()
            .and_then(|()| self.write(operations));
        let result = self.shared.health.fail_on_error(result);
        for (callback, _permit) in callbacks {
            callback(result.as_ref().map(|_| ()).map_err(Clone::clone));
        }
        result.unwrap_or_default()
    }

    fn write(&mut self, operations: Vec<LogOperation>) -> Result<AppendStats, StoreError> {
        let shared = Arc::clone(&self.shared);
        let mut batch = WriteBatch::new(&shared.files.db, self.segments.as_mut());
        let mut should_upgrade = false;
        for operation in operations {
            match operation {
                LogOperation::Append(entries) => {
                    for entry in &entries {
                        let expected_index = self
                            .last
                            .map_or(entry.pos.index, |last| next_index(Some(last)));
                        assert_eq!(
                            entry.pos.index, expected_index,
                            "log entries must be contiguous"
                        );
                        batch.append(entry)?;
                        self.last = Some(entry.pos);
                    }
                }
                LogOperation::Vote(vote) => batch.put_vote(vote),
                LogOperation::TruncateAfter(last) => {
                    assert!(
                        index(last) < index(self.last),
                        "truncation must shorten the log"
                    );
                    assert!(
                        index(last) >= index(self.purge.active),
                        "cannot truncate purged entries"
                    );
                    batch.truncate(next_index(last))?;
                    self.last = last;
                }
                LogOperation::Purge(upto) if !has_reached(self.last, upto) => {
                    // A snapshot extends past the end of the log and the next entries will follow
                    // it, so this purge can't be deferred.
                    shared.update_marker()?;
                    batch.put_purged(upto)?;
                    self.last = Some(upto);
                    self.purge.activate(upto);
                }
                LogOperation::Purge(upto) => self.purge.pending = Some(upto),
                LogOperation::UpgradeFormat => should_upgrade = true,
            }
        }
        if let Some(committed) = take_dirty_committed(&shared, self.last) {
            batch.put_committed(committed);
        }
        let has_synced = batch.sync()?;
        let vote = batch.vote;
        let append_stats = batch.append_stats;
        if let Some(vote) = vote {
            shared.marker.save_vote(vote)?;
            shared.memory().vote = Some(vote);
        }
        if has_synced {
            self.publish_sync(append_stats);
        }
        if should_upgrade && self.segments.is_none() {
            // Purge steps may have left unsynced changes.
            shared.files.db.sync()?;
            shared
                .files
                .directory
                .upgrade_format(shared.files.store_id)?;
            self.resume_segments(SegmentScan::empty())?;
            tracing::info!("the data directory was upgraded to the newest format");
        }
        Ok(append_stats)
    }

    fn publish_sync(&self, append_stats: AppendStats) {
        let stats = self.shared.health.stats();
        Stats::add(&stats.syncs, 1);
        let entries = append_stats.entries;
        if entries > 0 {
            let count = f64::from(u32::try_from(entries).unwrap_or(u32::MAX));
            self.sync_entries.record(count);
            Stats::add(&stats.synced_entries, entries);
            Stats::add(&stats.synced_bytes, append_stats.payload_bytes);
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
        if let Some(upto) = self
            .purge
            .pending
            .filter(|target| has_reached(durable, *target))
        {
            self.shared.update_marker()?;
            let mut batch = Batch::default();
            layout::put_purged(&mut batch, upto);
            self.apply(batch)?;
            self.purge.activate(upto);
            if let Some(segments) = &mut self.segments {
                segments.close_segment();
            }
        }
        let Some(upto) = self.purge.active else {
            return Ok(());
        };
        assert!(
            has_reached(self.last, upto),
            "cannot purge past the end of the log"
        );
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
        let step =
            layout::build_purge_step(db, self.purge.next_index, upto, self.purge.keys_per_step)?;
        if step.batch.len() > 0 {
            self.apply(step.batch)?;
        }
        self.purge.next_index = step.next_index.unwrap_or_else(|| upto.saturating_add(1));
        Ok(step.entry_count)
    }

    /// Deletes the oldest segment if it is fully purged, and returns its entry count.
    fn delete_segment(&mut self, upto: u64) -> Result<usize, StoreError> {
        let deleted = match &mut self.segments {
            Some(segments) if self.purge.is_deleting_segments => segments.delete_oldest(upto)?,
            _ => None,
        };
        self.purge.is_deleting_segments = deleted.is_some();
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
fn take_dirty_committed(shared: &LogState, last: Option<LogPos>) -> Option<Option<LogPos>> {
    let mut memory = shared.memory();
    let should_write = memory.is_committed_dirty && index(memory.committed) <= index(last);
    memory.is_committed_dirty &= !should_write;
    should_write.then_some(memory.committed)
}

/// Collects queued jobs up to [`BATCH_BYTES_MAX`]. The limit bounds latency, because every job
/// waits for the whole batch.
fn collect_batch(first: Option<LogJob>, jobs: &mut UnboundedReceiver<LogJob>) -> Vec<LogJob> {
    let mut batch: Vec<_> = first.into_iter().collect();
    let mut bytes: usize = batch.iter().map(LogJob::append_size).sum();
    while bytes < BATCH_BYTES_MAX
        && let Ok(job) = jobs.try_recv()
    {
        bytes += job.append_size();
        batch.push(job);
    }
    batch
}

fn index(pos: Option<LogPos>) -> Option<u64> {
    pos.map(|pos| pos.index)
}

fn has_reached(pos: Option<LogPos>, target: LogPos) -> bool {
    index(pos) >= Some(target.index)
}
