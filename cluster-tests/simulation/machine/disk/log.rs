//! The log. A change is visible to readers immediately, and is durable after the next sync.

use super::{Disk, index};
use crate::chance;
use bytes::Bytes;
use curfew_store::{LogEntry, LogPos, Payload, StoreError, Vote};
use std::collections::{VecDeque, vec_deque};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Notify, oneshot, watch};

type OnSynced = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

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
        self.entries.back().map(|entry| entry.at).or(self.purged)
    }

    fn change(&mut self, change: LogChange) {
        match change {
            LogChange::Append(entries) => {
                for entry in entries {
                    let next = self.last().map_or(0, |last| last.index + 1);
                    assert_eq!(entry.at.index, next, "the log gets a gap");
                    self.entries.push_back(entry);
                }
            }
            LogChange::Vote(vote) => self.vote = Some(vote),
            LogChange::TruncateAfter(last) => {
                self.entries.retain(|it| Some(it.at.index) <= index(last));
            }
            LogChange::Purge(upto) if Some(upto.index) > index(self.purged) => {
                self.entries.retain(|it| it.at.index > upto.index);
                self.purged = Some(upto);
            }
            LogChange::Purge(_) => {}
        }
    }

    fn range(&self, range: &Range<u64>) -> vec_deque::Iter<'_, LogEntry> {
        let first = self.entries.front().map_or(0, |entry| entry.at.index);
        let place = |index: u64| index.saturating_sub(first).min(self.entries.len() as u64);
        let (start, end) = (place(range.start) as usize, place(range.end) as usize);
        self.entries.range(start..end.max(start))
    }
}

#[derive(Default)]
pub(super) struct LogFile {
    visible: LogContent,
    durable: LogContent,
    unsynced: VecDeque<(LogChange, OnSynced)>,
    promised: Option<LogPos>,
    pub(super) events: Vec<LogEvent>,
}

impl LogFile {
    pub(super) fn has_synced(&self, position: LogPos) -> bool {
        let mut entries = self.durable.range(&(position.index..u64::MAX));
        entries.next().is_some_and(|entry| entry.at == position)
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
        let kept = chance::below(2) * chance::within(0..=self.unsynced.len() as u64);
        self.write(kept as usize, None);
        self.unsynced.clear();
    }

    /// Checks the log against the tables at startup and skips ahead if they are newer, as
    /// `curfew-store` does.
    pub(super) fn join(&mut self, tables: Option<LogPos>) {
        if let Some(tables) = tables {
            let next = self.durable.range(&(tables.index..u64::MAX)).next();
            match next.map(|entry| entry.at) {
                Some(own) if own.index == tables.index => {
                    assert_eq!(own, tables, "the log and the tables differ");
                }
                Some(_) => {}
                None => self.durable.change(LogChange::Purge(tables)),
            }
        }
        self.visible = self.durable.clone();
    }

    /// Persists the oldest `count` changes. `applied` is the last entry that is durable in the
    /// tables.
    fn write(&mut self, count: usize, tables: Option<LogPos>) -> Vec<OnSynced> {
        let mut waiting = Vec::new();
        for (change, on_synced) in self.unsynced.drain(..count) {
            let needs_tables = matches!(change, LogChange::Purge(upto)
                if (index(tables).map_or(0, |it| it + 1)..=index(self.durable.last()).unwrap_or(0))
                    .contains(&upto.index));
            if let LogChange::Vote(vote) = change {
                self.events.push(LogEvent::VoteSynced(vote));
            }
            if !needs_tables {
                self.durable.change(change);
            }
            waiting.push(on_synced);
        }
        waiting
    }

    /// Persists the committed position if its entry is durable, and occasionally updates the
    /// marker.
    fn write_committed(&mut self) {
        if index(self.visible.committed) <= index(self.durable.last()) {
            self.durable.committed = self.visible.committed;
        }
        if chance::one_in(20) {
            self.promised = self.promised.max(self.durable.committed);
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

#[expect(missing_docs, reason = "`curfew-store` describes them")]
impl Log {
    pub(super) fn start(disk: Disk) -> Self {
        let synced = watch::Sender::new(disk.content().log.durable.last());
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
            let count = self.disk.content().log.unsynced.len();
            self.disk.wait_for_sync().await;
            let mut content = self.disk.content();
            let tables = content.tables.applied();
            let waiting = content.log.write(count, tables);
            content.log.write_committed();
            let last = content.log.durable.last();
            if chance::one_in(100) {
                content.tables.checkpoint(last);
            }
            drop(content);
            self.synced.send_replace(last);
            waiting.into_iter().for_each(|on_synced| on_synced(Ok(())));
        }
    }

    fn change(&self, change: LogChange, on_synced: OnSynced) {
        let log = &mut self.disk.content().log;
        match &change {
            LogChange::Vote(vote) => log.events.push(LogEvent::VoteWritten(*vote)),
            LogChange::Append(entries) => {
                for entry in entries {
                    if let Payload::Membership(bytes) = &entry.payload {
                        log.events
                            .push(LogEvent::MembershipAppended(entry.at, bytes.clone()));
                    }
                }
            }
            LogChange::TruncateAfter(_) | LogChange::Purge(_) => {}
        }
        log.visible.change(change.clone());
        log.unsynced.push_back((change, on_synced));
        self.changed.notify_one();
    }

    async fn change_durably(&self, change: LogChange) -> Result<(), StoreError> {
        let (done, synced) = oneshot::channel();
        self.change(change, Box::new(|result| drop(done.send(result))));
        synced.await.unwrap_or(Err(StoreError::Closed))
    }

    pub async fn append(
        &self,
        entries: Vec<LogEntry>,
        done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) -> Result<(), StoreError> {
        self.change(LogChange::Append(entries), Box::new(done));
        Ok(())
    }

    pub async fn save_vote(&self, vote: Vote) -> Result<(), StoreError> {
        self.change_durably(LogChange::Vote(vote)).await
    }

    pub async fn truncate_after(&self, last: Option<LogPos>) -> Result<(), StoreError> {
        self.change_durably(LogChange::TruncateAfter(last)).await
    }

    pub async fn purge(&self, upto: LogPos) -> Result<(), StoreError> {
        self.change(LogChange::Purge(upto), Box::new(drop));
        Ok(())
    }

    pub async fn upgrade_format(&self) -> Result<(), StoreError> {
        Ok(())
    }

    pub fn vote(&self) -> Option<Vote> {
        self.disk.content().log.durable.vote
    }

    pub fn save_committed(&self, committed: Option<LogPos>) {
        self.disk.content().log.visible.committed = committed;
    }

    pub fn committed(&self) -> Option<LogPos> {
        self.disk.content().log.visible.committed
    }

    pub fn promised(&self) -> Option<LogPos> {
        self.disk.content().log.promised
    }

    pub fn state(&self) -> LogBounds {
        self.disk.content().log.bounds()
    }

    pub fn synced(&self) -> watch::Receiver<Option<LogPos>> {
        self.synced.subscribe()
    }

    pub async fn read(&self, range: Range<u64>) -> Result<Vec<LogEntry>, StoreError> {
        self.read_blocking(&range, usize::MAX)
    }

    /// Randomly returns fewer entries than requested, to simulate large entries.
    pub async fn read_some(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        let count = chance::magnitude(1..=1 << 20);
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
        let content = self.disk.content();
        let mut bytes = 0;
        let entries = content.log.visible.range(range).take_while(|entry| {
            let has_room = bytes < bytes_max;
            bytes += entry.payload.len();
            has_room
        });
        Ok(entries.cloned().collect())
    }

    /// Returns 0, because simulated logs never approach a size limit.
    pub fn bytes_after(&self, _: u64) -> u64 {
        0
    }

    pub fn last_within(&self, _: u64) -> u64 {
        0
    }
}
