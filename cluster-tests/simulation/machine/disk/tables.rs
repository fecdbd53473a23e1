//! The tables. Changes are persisted at a checkpoint, and only if the log has synced them.

use super::log::Log;
use super::snapshots::SnapshotFile;
use super::{Disk, index};
use bytes::Bytes;
use curfew_state::Row;
use curfew_store::{LogPos, StoreError};
use std::collections::{BTreeMap, VecDeque};

/// Writes block while they are this many entries ahead of the last log sync.
const UNSYNCED_ENTRIES_MAX: u64 = 50;

type Membership = Option<(LogPos, Bytes)>;

#[derive(Default, Clone)]
pub struct TablesMeta {
    pub last_applied: Option<LogPos>,
    pub membership: Option<(Option<LogPos>, Bytes)>,
}

#[derive(Default)]
pub(super) struct TablesFile {
    meta: TablesMeta,
    pub(super) rows: BTreeMap<Vec<u8>, Vec<u8>>,
    queued: VecDeque<(LogPos, Membership, Vec<Row>)>,
}

impl TablesFile {
    pub(super) fn applied(&self) -> Option<LogPos> {
        self.meta.last_applied
    }

    pub(super) fn crash(&mut self) {
        self.queued.clear();
    }

    pub(super) fn load(&mut self, snapshot: &SnapshotFile) {
        let meta = snapshot.meta();
        self.meta = TablesMeta {
            last_applied: meta.last,
            membership: Some((meta.membership_at, meta.membership.clone())),
        };
        self.rows = snapshot.rows().flatten().collect();
        self.queued.clear();
    }

    pub(super) fn checkpoint(&mut self, synced: Option<LogPos>) {
        let is_synced = |at: &LogPos| Some(at.index) <= index(synced);
        while let Some((at, membership, rows)) = self.queued.pop_front_if(|it| is_synced(&it.0)) {
            self.meta.last_applied = Some(at);
            if let Some((at, members)) = membership {
                self.meta.membership = Some((Some(at), members));
            }
            for Row { key, value, .. } in rows {
                match value {
                    Some(value) => self.rows.insert(key.to_vec(), value.to_vec()),
                    None => self.rows.remove(&*key),
                };
            }
        }
    }
}

#[derive(Clone)]
pub struct Tables {
    disk: Disk,
    log: Log,
}

#[expect(missing_docs, reason = "`curfew-store` describes them")]
impl Tables {
    pub(super) fn new(disk: Disk, log: Log) -> Self {
        Self { disk, log }
    }

    pub async fn write(
        &self,
        applied: LogPos,
        membership: Membership,
        rows: Vec<Row>,
    ) -> Result<(), StoreError> {
        let needed = applied.index.checked_sub(UNSYNCED_ENTRIES_MAX);
        self.wait_for_log(needed).await;
        self.queue(applied, membership, rows)
    }

    pub fn queue(
        &self,
        applied: LogPos,
        membership: Membership,
        rows: Vec<Row>,
    ) -> Result<(), StoreError> {
        if self.last_queued() >= Some(applied.index) {
            return Err(StoreError::Refused("the tables already have these entries"));
        }
        let tables = &mut self.disk.content().tables;
        tables.queued.push_back((applied, membership, rows));
        Ok(())
    }

    pub async fn sync(&self) -> Result<Option<LogPos>, StoreError> {
        self.wait_for_log(self.last_queued()).await;
        self.disk.wait_for_sync().await;
        let (synced, tables) = (*self.log.synced().borrow(), &mut self.disk.content().tables);
        tables.checkpoint(synced);
        Ok(tables.applied())
    }

    pub async fn replace(&self, snapshot: SnapshotFile) -> Result<(), StoreError> {
        if self.last_queued() > index(snapshot.meta().last) {
            return Err(StoreError::Refused("the snapshot is older than the tables"));
        }
        self.disk.content().tables.queued.clear();
        self.disk.wait_for_sync().await;
        self.disk.content().tables.load(&snapshot);
        Ok(())
    }

    pub fn load(
        &self,
        each: &mut impl FnMut(&[u8], &[u8]) -> Result<(), String>,
    ) -> Result<TablesMeta, String> {
        let tables = &self.disk.content().tables;
        let mut rows = tables.rows.iter();
        rows.try_for_each(|(key, value)| each(key, value))?;
        Ok(tables.meta.clone())
    }

    pub fn queued_bytes(&self) -> u64 {
        0
    }

    pub fn stop_compacting(&self) {}

    fn last_queued(&self) -> Option<u64> {
        let tables = &self.disk.content().tables;
        index(tables.queued.back().map(|it| it.0).or(tables.applied()))
    }

    /// Waits until the log has synced `required_index` or its last entry, whichever is lower.
    async fn wait_for_log(&self, needed: Option<u64>) {
        let needed = needed.min(index(self.log.state().last));
        let mut synced = self.log.synced();
        let reached = synced.wait_for(|synced| index(*synced) >= needed).await;
        reached.expect("the log has the sender");
    }
}
