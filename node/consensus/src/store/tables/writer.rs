//! The thread that writes the tables, behind the log.
//!
//! It writes only what the log has already synced. It lets changes gather, writes them as one
//! batch, and syncs that batch before the next one. A write after each sync of the log would double
//! the number of syncs of every node, and each sync of sled wakes seven of its own threads.
//!
//! The log could restore the rows; the sync protects the database file. sled reuses the space of a
//! page as soon as it has written that page to another place. A power cut can keep the overwritten
//! space but lose the growth of the file, and with it the page's new place. sled then panics when
//! it opens. To prevent this, the unsynced part stays smaller than one segment of sled.

use super::super::entry::LogPos;
use super::super::error::StoreError;
use super::super::health::Health;
use super::super::log::WatchedLog;
use super::super::snapshots::SnapshotFile;
use super::rows::{Rows, Write};
use curfew_base::clock::wait;
use curfew_core::state::Row;
use futures::executor::block_on;
use std::collections::VecDeque;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;

/// A batch is full after this many rows. Further rows go into the next batch.
const BATCH_ROWS_MAX: usize = 10_000;
/// The most bytes of keys and values in a batch, unless one write has more: half a segment of sled.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// The longest time for which rows gather before they are written. A caller that must wait for them
/// rings the bell. The longer this is, the more of the log a restart replays.
const GATHER: Duration = Duration::from_millis(250);

/// Receives the position up to which the tables are durable.
type Synced = oneshot::Sender<Result<Option<LogPos>, StoreError>>;

/// A request to the writer.
pub(super) enum Job {
    Write(Write),
    Sync(Synced),
    Replace {
        snapshot: SnapshotFile,
        answer: oneshot::Sender<Result<(), StoreError>>,
    },
    Close,
}

pub(super) struct TableWriter {
    rows: Rows,
    health: Health,
    pending: VecDeque<Write>,
    /// The waiting syncs, each with the index of the last entry that was queued before it.
    syncs: Vec<(Option<u64>, Synced)>,
    log: WatchedLog,
    log_is_open: bool,
    /// Receives a ring when a caller does not want to wait until enough has gathered.
    called: Receiver<()>,
}

impl TableWriter {
    pub(super) fn new(rows: Rows, health: Health, log: WatchedLog, called: Receiver<()>) -> Self {
        Self {
            rows,
            health,
            pending: VecDeque::new(),
            syncs: Vec::new(),
            log,
            log_is_open: true,
            called,
        }
    }

    /// Works until the store is closed. At the end, everything that may be written is written and
    /// durable.
    pub(super) fn run(mut self, mut jobs: UnboundedReceiver<Job>) {
        let mut open = true;
        while open {
            let first = block_on(self.next(&mut jobs));
            if self.syncs.is_empty() {
                // Wait for a ring or until the time is over. In both cases, write what is there
                // now.
                let _ = wait::receive(&self.called, GATHER);
            }
            let waiting: Vec<Job> = first
                .into_iter()
                .chain(std::iter::from_fn(|| jobs.try_recv().ok()))
                .collect();
            for job in waiting {
                open &= self.take(job);
            }
            self.work(!open);
        }
    }

    /// The next job, or `None` when the log has synced more entries and waiting rows may be
    /// written.
    async fn next(&mut self, jobs: &mut UnboundedReceiver<Job>) -> Option<Job> {
        let waiting = self.log_is_open && !self.pending.is_empty();
        tokio::select! {
            biased;
            job = jobs.recv() => Some(job.unwrap_or(Job::Close)),
            change = self.log.synced.changed(), if waiting => {
                self.log_is_open = change.is_ok();
                None
            }
        }
    }

    /// Accepts a job. Returns false if the job is to close.
    fn take(&mut self, job: Job) -> bool {
        match job {
            Job::Write(write) => self.pending.push_back(write),
            Job::Sync(answer) => self
                .syncs
                .push((self.pending.back().map(|write| write.applied.index), answer)),
            Job::Replace { snapshot, answer } => {
                // The snapshot contains all changes that still wait.
                self.pending.clear();
                let replaced = self
                    .health
                    .check()
                    .and_then(|()| self.rows.replace(&snapshot));
                // Sending fails if the caller has stopped waiting.
                let _ = answer.send(self.health.watched(replaced));
            }
            Job::Close => return false,
        }
        true
    }

    fn work(&mut self, closing: bool) {
        let worked = self.health.check().and_then(|()| self.write_and_sync());
        let ending = self.health.watched(worked);
        if ending.is_err() {
            self.pending.clear();
        }
        let awaited = if closing { None } else { self.awaited() };
        for (_, answer) in self
            .syncs
            .extract_if(.., |(upto, _)| !waits(awaited, *upto))
        {
            // Sending fails if the caller has stopped waiting.
            let _ = answer.send(ending.clone().map(|()| self.rows.written));
        }
    }

    /// The index of the first waiting write, if the log has its entry but has not yet synced it.
    fn awaited(&self) -> Option<u64> {
        let first = self.pending.front().map(|write| write.applied.index)?;
        (self.log_is_open && Some(first) <= index(self.log.end())).then_some(first)
    }

    fn write_and_sync(&mut self) -> Result<(), StoreError> {
        let synced = index(*self.log.synced.borrow_and_update());
        loop {
            let batch = self.next_batch(synced);
            if batch.is_empty() {
                return self.rows.sync();
            }
            self.rows.write(&batch)?;
            self.rows.sync()?;
            self.rows.clean()?;
        }
    }

    /// The next writes whose entries the log has already synced, up to a full batch.
    fn next_batch(&mut self, synced: Option<u64>) -> Vec<Write> {
        let mut batch = Vec::new();
        let (mut rows, mut bytes) = (0, 0);
        while rows < BATCH_ROWS_MAX
            && let Some(write) = self.pending.pop_front_if(|write| {
                let fits = bytes == 0 || bytes + weight(&write.rows) <= BATCH_BYTES_MAX;
                fits && Some(write.applied.index) <= synced
            })
        {
            rows += write.rows.len();
            bytes += weight(&write.rows);
            batch.push(write);
        }
        batch
    }
}

/// How many bytes the keys and values have.
pub(super) fn weight(rows: &[Row]) -> usize {
    rows.iter()
        .map(|row| row.key.len() + row.value.as_ref().map_or(0, Vec::len))
        .sum()
}

/// Whether a sync of everything up to `upto` must wait for the write at the index `awaited`.
fn waits(awaited: Option<u64>, upto: Option<u64>) -> bool {
    awaited.is_some() && awaited <= upto
}

fn index(pos: Option<LogPos>) -> Option<u64> {
    pos.map(|pos| pos.index)
}
