//! The log. A change is visible to readers immediately, and is durable after the next sync.

use super::{Disk, index};
use crate::rng;
use bytes::Bytes;
use curfew_store::{LogEntry, LogPos, Payload, StoreError, Vote};
use std::collections::{VecDeque, vec_deque};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Notify, oneshot, watch};

type WriteCallback = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

#[derive(Clone)]
enum LogChange {
    Append(Vec<LogEntry>),
    Vote(Vote),
    TruncateAfter(Option<LogPos>),
    Purge(LogPos),
}

/// A change to a log that matters for Raft's durability rules.
pub enum LogEvent {
    /// The node appended this encoded membership.
    MembershipAppended(LogPos, Bytes),
    /// The node began to write this vote.
    VoteWritten(Vote),
    /// The vote became durable.
    VoteSynced(Vote),
}

#[derive(Default, Clone)]
struct LogContent {
    purged: Option<LogPos>,
    entries: VecDeque<LogEntry>,
    vote: Option<Vote>,
    committed: Option<LogPos>,
}

impl LogContent {
    fn last(&self) -> Option<LogPos> {
        self.entries.back().map(|entry| entry.pos).or(self.purged)
    }

    fn apply(&mut self, change: LogChange) {
        match change {
            LogChange::Append(entries) => {
                for entry in entries {
                    let next = self.last().map_or(0, |last| last.index + 1);
                    assert_eq!(entry.pos.index, next, "log entries must be contiguous");
                    self.entries.push_back(entry);
                }
            }
            LogChange::Vote(vote) => self.vote = Some(vote),
            LogChange::TruncateAfter(last) => {
                self.entries
                    .retain(|entry| Some(entry.pos.index) <= index(last));
            }
            LogChange::Purge(upto) if Some(upto.index) > index(self.purged) => {
                self.entries.retain(|entry| entry.pos.index > upto.index);
                self.purged = Some(upto);
            }
            LogChange::Purge(_) => {}
        }
    }

    fn range(&self, range: &Range<u64>) -> vec_deque::Iter<'_, LogEntry> {
        let first = self.entries.front().map_or(0, |entry| entry.pos.index);
        let offset = |index: u64| index.saturating_sub(first).min(self.entries.len() as u64);
        let start = offset(range.start) as usize;
        let end = offset(range.end) as usize;
        self.entries.range(start..end.max(start))
    }
}

#[derive(Default)]
pub(super) struct LogFile {
    visible: LogContent,
    durable: LogContent,
    unsynced: VecDeque<(LogChange, WriteCallback)>,
    durable_committed: Option<LogPos>,
    pub(super) events: Vec<LogEvent>,
}

impl LogFile {
    pub(super) fn copy_durable(&self) -> Self {
        Self {
            durable: self.durable.clone(),
            durable_committed: self.durable_committed,
            ..Self::default()
        }
    }

    pub(super) fn has_synced(&self, position: LogPos) -> bool {
        let mut entries = self.durable.range(&(position.index..u64::MAX));
        entries.next().is_some_and(|entry| entry.pos == position)
    }

    pub(super) fn bounds(&self) -> LogBounds {
        LogBounds {
            last_purged: self.visible.purged,
            last: self.visible.last(),
        }
    }

    pub(super) fn last_purged(&self) -> Option<LogPos> {
        self.durable.purged
    }

    /// Simulates a crash, in which a random prefix of the unsynced changes survives.
    pub(super) fn crash(&mut self) {
        let surviving_count = rng::below(2) * rng::uniform(0..=self.unsynced.len() as u64);
        self.write(surviving_count as usize, None);
        self.unsynced.clear();
    }

    /// Checks the log against the tables at startup and skips ahead if they are newer, as
    /// `curfew-store` does.
    pub(super) fn reconcile_with_tables(&mut self, applied: Option<LogPos>) {
        if let Some(applied) = applied {
            let next = self.durable.range(&(applied.index..u64::MAX)).next();
            match next.map(|entry| entry.pos) {
                Some(log_pos) if log_pos.index == applied.index => {
                    assert_eq!(log_pos, applied, "the log and the tables differ");
                }
                Some(_) => {}
                None => self.durable.apply(LogChange::Purge(applied)),
            }
        }
        self.visible = self.durable.clone();
    }

    /// Persists the oldest `count` changes. `applied` is the last entry that is durable in the
    /// tables.
    fn write(&mut self, count: usize, applied: Option<LogPos>) -> Vec<WriteCallback> {
        let mut callbacks = Vec::new();
        for (change, callback) in self.unsynced.drain(..count) {
            let is_purge_deferred = matches!(change, LogChange::Purge(upto)
                if (index(applied).map_or(0, |applied_index| applied_index + 1)..=index(self.durable.last()).unwrap_or(0))
                    .contains(&upto.index));
            if let LogChange::Vote(vote) = change {
                self.events.push(LogEvent::VoteSynced(vote));
            }
            if !is_purge_deferred {
                self.durable.apply(change);
            }
            callbacks.push(callback);
        }
        callbacks
    }

    /// Persists the committed position if its entry is durable, and occasionally updates the
    /// marker.
    fn write_committed(&mut self) {
        if index(self.visible.committed) <= index(self.durable.last()) {
            self.durable.committed = self.visible.committed;
        }
        if rng::one_in(20) {
            self.durable_committed = self.durable_committed.max(self.durable.committed);
        }
    }
}

pub struct LogBounds {
    pub last_purged: Option<LogPos>,
    /// The last entry, which may have been purged.
    pub last: Option<LogPos>,
}

/// A process's handle to the simulated log.
#[derive(Clone)]
pub struct Log {
    disk: Disk,
    changed: Arc<Notify>,
    synced: watch::Sender<Option<LogPos>>,
}

impl Log {
    pub(super) fn start(disk: Disk) -> Self {
        let synced = watch::Sender::new(disk.state().log.durable.last());
        let log = Self {
            disk,
            changed: Arc::default(),
            synced,
        };
        tokio::spawn(log.clone().sync_changes());
        log
    }

    async fn sync_changes(self) {
        loop {
            self.changed.notified().await;
            let count = self.disk.state().log.unsynced.len();
            self.disk.wait_for_sync().await;
            let mut state = self.disk.state();
            let applied = state.tables.applied();
            let callbacks = state.log.write(count, applied);
            state.log.write_committed();
            let last = state.log.durable.last();
            if rng::one_in(100) {
                state.tables.checkpoint(last);
            }
            drop(state);
            self.synced.send_replace(last);
            callbacks.into_iter().for_each(|callback| callback(Ok(())));
        }
    }

    fn submit(&self, change: LogChange, callback: WriteCallback) {
        let log = &mut self.disk.state().log;
        match &change {
            LogChange::Vote(vote) => log.events.push(LogEvent::VoteWritten(*vote)),
            LogChange::Append(entries) => {
                for entry in entries {
                    if let Payload::Membership(bytes) = &entry.payload {
                        log.events
                            .push(LogEvent::MembershipAppended(entry.pos, bytes.clone()));
                    }
                }
            }
            LogChange::TruncateAfter(_) | LogChange::Purge(_) => {}
        }
        log.visible.apply(change.clone());
        log.unsynced.push_back((change, callback));
        self.changed.notify_one();
    }

    async fn submit_and_wait(&self, change: LogChange) -> Result<(), StoreError> {
        let (tx, rx) = oneshot::channel();
        self.submit(change, Box::new(|result| drop(tx.send(result))));
        rx.await.unwrap_or(Err(StoreError::Closed))
    }

    pub async fn append(
        &self,
        entries: Vec<LogEntry>,
        callback: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) -> Result<(), StoreError> {
        self.submit(LogChange::Append(entries), Box::new(callback));
        Ok(())
    }

    pub async fn save_vote(&self, vote: Vote) -> Result<(), StoreError> {
        self.submit_and_wait(LogChange::Vote(vote)).await
    }

    pub async fn truncate_after(&self, last: Option<LogPos>) -> Result<(), StoreError> {
        self.submit_and_wait(LogChange::TruncateAfter(last)).await
    }

    pub async fn purge(&self, upto: LogPos) -> Result<(), StoreError> {
        self.submit(LogChange::Purge(upto), Box::new(drop));
        Ok(())
    }

    pub fn vote(&self) -> Option<Vote> {
        self.disk.state().log.durable.vote
    }

    pub fn save_committed(&self, committed: Option<LogPos>) {
        self.disk.state().log.visible.committed = committed;
    }

    pub fn committed(&self) -> Option<LogPos> {
        self.disk.state().log.visible.committed
    }

    pub fn durable_committed(&self) -> Option<LogPos> {
        self.disk.state().log.durable_committed
    }

    pub fn bounds(&self) -> LogBounds {
        self.disk.state().log.bounds()
    }

    pub fn watch_synced(&self) -> watch::Receiver<Option<LogPos>> {
        self.synced.subscribe()
    }

    pub async fn read(&self, range: Range<u64>) -> Result<Vec<LogEntry>, StoreError> {
        self.read_blocking(&range, usize::MAX)
    }

    /// Randomly returns fewer entries than requested, to simulate large entries.
    pub async fn read_limited(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        let count = rng::log_uniform(1..=1 << 20);
        self.read_blocking(
            &(range.start..range.end.min(range.start + count)),
            bytes_max,
        )
    }

    pub fn read_blocking(
        &self,
        range: &Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        let state = self.disk.state();
        let mut bytes = 0;
        let entries = state.log.visible.range(range).take_while(|entry| {
            let has_budget = bytes < bytes_max;
            bytes += entry.payload.len();
            has_budget
        });
        Ok(entries.cloned().collect())
    }

    /// Returns 0, because simulated logs never approach a size limit.
    pub fn bytes_after(&self, _: u64) -> u64 {
        0
    }

    pub fn tail_start_index(&self, _: u64) -> u64 {
        0
    }
}
