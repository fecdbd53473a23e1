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
    pub(super) fn copy_durable(&self) -> Self {
        Self {
            meta: self.meta.clone(),
            rows: self.rows.clone(),
            ..Self::default()
        }
    }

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
            membership: Some((meta.membership_pos, meta.membership.clone())),
        };
        self.rows = snapshot.rows().flatten().collect();
        self.queued.clear();
    }

    pub(super) fn checkpoint(&mut self, synced: Option<LogPos>) {
        let is_synced = |pos: &LogPos| Some(pos.index) <= index(synced);
        while let Some((pos, membership, rows)) =
            self.queued.pop_front_if(|change| is_synced(&change.0))
        {
            self.meta.last_applied = Some(pos);
            if let Some((pos, members)) = membership {
                self.meta.membership = Some((Some(pos), members));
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
        let required_index = applied.index.checked_sub(UNSYNCED_ENTRIES_MAX);
        self.wait_for_log(required_index).await;
        self.queue(applied, membership, rows)
    }

    pub fn queue(
        &self,
        applied: LogPos,
        membership: Membership,
        rows: Vec<Row>,
    ) -> Result<(), StoreError> {
        if self.last_queued() >= Some(applied.index) {
            return Err(StoreError::Rejected(
                "the tables already have these entries",
            ));
        }
        let tables = &mut self.disk.state().tables;
        tables.queued.push_back((applied, membership, rows));
        Ok(())
    }

    pub async fn sync(&self) -> Result<Option<LogPos>, StoreError> {
        self.wait_for_log(self.last_queued()).await;
        self.disk.wait_for_sync().await;
        let synced = *self.log.watch_synced().borrow();
        let tables = &mut self.disk.state().tables;
        tables.checkpoint(synced);
        Ok(tables.applied())
    }

    pub async fn replace(&self, snapshot: SnapshotFile) -> Result<(), StoreError> {
        if self.last_queued() > index(snapshot.meta().last) {
            return Err(StoreError::Rejected(
                "the snapshot is older than the tables",
            ));
        }
        self.disk.state().tables.queued.clear();
        self.disk.wait_for_sync().await;
        self.disk.state().tables.load(&snapshot);
        Ok(())
    }

    pub fn load(
        &self,
        visit: &mut impl FnMut(&[u8], &[u8]) -> Result<(), String>,
    ) -> Result<TablesMeta, StoreError> {
        let tables = &self.disk.state().tables;
        let mut rows = tables.rows.iter();
        rows.try_for_each(|(key, value)| visit(key, value))
            .map_err(|reason| StoreError::Damaged {
                path: "tables".into(),
                reason,
            })?;
        Ok(tables.meta.clone())
    }

    pub fn queued_bytes(&self) -> u64 {
        0
    }

    pub fn stop_compacting(&self) {}

    fn last_queued(&self) -> Option<u64> {
        let tables = &self.disk.state().tables;
        index(
            tables
                .queued
                .back()
                .map(|change| change.0)
                .or(tables.applied()),
        )
    }

    /// Waits until the log has synced `required_index` or its last entry, whichever is lower.
    async fn wait_for_log(&self, required_index: Option<u64>) {
        let required_index = required_index.min(index(self.log.bounds().last));
        let mut synced = self.log.watch_synced();
        let result = synced
            .wait_for(|synced| index(*synced) >= required_index)
            .await;
        result.expect("the log owns the sender");
    }
}
