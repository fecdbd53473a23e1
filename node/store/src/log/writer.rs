//! The log writer thread. It groups queued jobs into size-limited batches, syncs each batch once,
//! and then acknowledges its jobs.

use super::super::database::Batch;
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use super::super::health::Stats;
use super::LogState;
use super::layout;
use super::recovery::next_index;
use super::segments::SegmentWriter;
use curfew_platform::clock::Clock;
use futures::executor::block_on;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{OwnedSemaphorePermit, watch};

/// The size at which a batch stops collecting jobs.
const BATCH_BYTES_MAX: usize = 256 * 1024;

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
}

pub(super) struct LogWriter {
    shared: Arc<LogState>,
    /// The last entry that is durable in the tables. The log is never purged past it.
    tables_durable: watch::Receiver<Option<LogPos>>,
    /// The last entry written, including the current batch.
    last: Option<LogPos>,
    purge: PurgeState,
    segments: SegmentWriter,
    sync_entries: metrics::Histogram,
    sync_seconds: metrics::Histogram,
    clock: Clock,
}

/// The progress of a purge. It is `pending` until the tables are durable, and becomes `active` once
/// its position is written. It completes when no more segments can be deleted.
#[derive(Default)]
struct PurgeState {
    pending: Option<LogPos>,
    active: Option<LogPos>,
    is_deleting_segments: bool,
}

impl PurgeState {
    fn activate(&mut self, upto: LogPos) {
        self.active = Some(upto);
        self.is_deleting_segments = true;
        self.pending = self.pending.filter(|target| target.index > upto.index);
    }
}

#[derive(Clone, Copy, Default)]
struct AppendStats {
    entries: usize,
    payload_bytes: usize,
}

impl LogWriter {
    pub(super) fn new(
        shared: Arc<LogState>,
        tables_durable: watch::Receiver<Option<LogPos>>,
    ) -> Result<Self, StoreError> {
        let bounds = shared.memory().bounds;
        let committed = shared.memory().committed;
        let scan = (shared.segment_scan.lock()).take();
        let segments = SegmentWriter::resume(
            shared.files.segments.clone(),
            scan.expect("a log has only one writer"),
            shared.files.store_id,
            Arc::clone(&shared.files.syncer),
            next_index(bounds.last),
            committed.filter(|committed| has_reached(bounds.last, *committed)),
        )?;
        let mut purge = PurgeState::default();
        // Resume any interrupted purge.
        if let Some(upto) = bounds.last_purged {
            purge.activate(upto);
        }
        Ok(Self {
            shared,
            tables_durable,
            last: bounds.last,
            purge,
            segments,
            sync_entries: metrics::histogram!(curfew_telemetry::names::STORE_SYNC_ENTRIES),
            sync_seconds: metrics::histogram!(curfew_telemetry::names::STORE_SYNC_SECONDS),
            clock: Clock::system(),
        })
    }

    /// Runs until the store is closed.
    pub(super) fn run(mut self, mut jobs: UnboundedReceiver<LogJob>) {
        loop {
            let first = if self.purge.is_deleting_segments {
                None
            } else {
                block_on(self.next_job(&mut jobs))
            };
            let batch = collect_batch(first, &mut jobs);
            let is_closing = batch.iter().any(|job| matches!(job, LogJob::Close))
                || jobs.is_closed() && jobs.is_empty();
            if !batch.is_empty() {
                self.process_batch(batch);
            }
            if is_closing {
                break;
            }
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
    fn process_batch(&mut self, jobs: Vec<LogJob>) {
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
            callback(result.clone());
        }
    }

    fn write(&mut self, operations: Vec<LogOperation>) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        let started = self.clock.boot();
        let mut vote = None;
        let mut append_stats = AppendStats::default();
        let mut has_synced = false;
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
                        self.segments.append(entry)?;
                        append_stats.entries += 1;
                        append_stats.payload_bytes += entry.payload.len();
                        self.last = Some(entry.pos);
                    }
                }
                LogOperation::Vote(new_vote) => vote = Some(new_vote),
                LogOperation::TruncateAfter(last) => {
                    assert!(
                        index(last) < index(self.last),
                        "truncation must shorten the log"
                    );
                    assert!(
                        index(last) >= index(self.purge.active),
                        "cannot truncate purged entries"
                    );
                    self.segments.truncate(next_index(last))?;
                    self.last = last;
                }
                LogOperation::Purge(upto) if !has_reached(self.last, upto) => {
                    // A snapshot extends past the end of the log and the next entries will follow
                    // it, so this purge can't be deferred.
                    self.begin_purge(upto)?;
                    self.last = Some(upto);
                    has_synced = true;
                }
                LogOperation::Purge(upto) => self.purge.pending = Some(upto),
            }
        }
        if let Some(committed) = take_dirty_committed(&shared, self.last) {
            self.segments.set_committed(committed);
        }
        if let Some(vote) = vote {
            self.write_database(|batch| layout::put_vote(batch, vote))?;
            has_synced = true;
        }
        has_synced |= self.segments.sync()?;
        if let Some(vote) = vote {
            shared.marker.save_vote(vote)?;
            shared.memory().vote = Some(vote);
        }
        if has_synced {
            let elapsed_us = self.clock.boot().us_since(started);
            self.sync_seconds.record(Duration::from_micros(elapsed_us));
            self.publish_sync(append_stats);
        }
        Ok(())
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

    /// Advances a purge by writing its position once the tables are durable, and then deleting
    /// one segment.
    fn purge_step(&mut self) -> Result<(), StoreError> {
        let durable = *self.tables_durable.borrow();
        if let Some(upto) = self
            .purge
            .pending
            .filter(|target| has_reached(durable, *target))
        {
            self.begin_purge(upto)?;
            self.segments.close_segment();
        }
        let Some(upto) = self.purge.active else {
            return Ok(());
        };
        assert!(
            has_reached(self.last, upto),
            "cannot purge past the end of the log"
        );
        if self.purge.is_deleting_segments {
            let deleted = self.segments.delete_oldest(upto.index)?;
            self.purge.is_deleting_segments = deleted.is_some();
            let entries = usize::try_from(deleted.unwrap_or(0)).unwrap_or(usize::MAX);
            Stats::add(&self.shared.health.stats().purged_entries, entries);
        }
        Ok(())
    }

    /// Syncs the purged position first. Otherwise, recovery could find a gap before a later entry.
    fn begin_purge(&mut self, upto: LogPos) -> Result<(), StoreError> {
        self.shared.update_marker()?;
        self.write_database(|batch| layout::put_purged(batch, upto))?;
        self.purge.activate(upto);
        Ok(())
    }

    fn write_database(&self, change: impl FnOnce(&mut Batch)) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        change(&mut batch);
        self.shared.files.db.apply(batch)?;
        self.shared.files.db.sync()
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
