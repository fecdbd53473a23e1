//! The rows on the disk. They are written in batches that each name their `last_applied`, or a
//! snapshot replaces them all.

use super::super::database::{Batch, Database};
use super::super::directory::Directory;
use super::super::entry::LogPos;
use super::super::error::StoreError;
use super::super::health::{Health, Stats};
use super::super::row::SnapshotMeta;
use super::super::snapshots::SnapshotFile;
use super::layout;
use super::placement::{Placement, RowChange};
use bytes::Bytes;
use curfew_core::state::Row;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, watch};

/// Rows written or removed in one batch while a snapshot replaces the tables.
const REPLACE_CHUNK: usize = 1_000;
/// For this many removed rows, sled moves that many pages. With fewer pages, the file grows.
const REMOVED_PER_CLEANING: usize = 256;
const PAGES_PER_CLEANING: usize = 32;

pub(in crate::store) struct Rows {
    pub(super) db: Arc<Database>,
    placement: Placement,
    /// The last entry whose rows are written.
    pub(super) written: Option<LogPos>,
    /// The rows that were removed since the last cleaning.
    removed: usize,
    durable: watch::Sender<Option<LogPos>>,
    health: Health,
    directory: Directory,
}

impl Rows {
    pub(in crate::store) fn open(
        db: Database,
        health: Health,
        directory: Directory,
    ) -> Result<Self, StoreError> {
        let (placement, written) = (Placement::read(&db)?, layout::meta(&db)?.last_applied);
        Ok(Self {
            db: Arc::new(db),
            placement,
            written,
            removed: 0,
            durable: watch::Sender::new(written),
            health,
            directory,
        })
    }

    pub(in crate::store) fn written(&self) -> Option<LogPos> {
        self.written
    }

    /// How far the rows are durable.
    pub(in crate::store) fn durable(&self) -> watch::Receiver<Option<LogPos>> {
        self.durable.subscribe()
    }

    /// The last snapshot that replaced the rows.
    pub(in crate::store) fn installed(&self) -> Result<Option<LogPos>, StoreError> {
        layout::installed(&self.db)
    }

    /// The snapshot that was replacing the rows when the process ended.
    pub(in crate::store) fn loading(&self) -> Result<Option<SnapshotMeta>, StoreError> {
        layout::loading(&self.db)
    }

    pub(in crate::store) fn db(&self) -> &Database {
        &self.db
    }

    pub(super) fn is_durable(&self) -> bool {
        *self.durable.borrow() == self.written
    }

    /// Writes the queued changes in one batch. If a key changed more than once, only its last value
    /// is written.
    pub(super) fn write(&mut self, writes: &[Write]) -> Result<(), StoreError> {
        let Some(last) = writes.last() else {
            return Ok(());
        };
        let applied = self
            .written
            .iter()
            .chain(writes.iter().map(|write| &write.applied));
        assert!(
            applied.is_sorted_by(|one, next| one.index < next.index),
            "the tables go back to an earlier entry"
        );
        assert!(self.is_durable(), "the batch before this one is not synced");
        let rows = writes.iter().flat_map(|write| &write.rows).rev();
        let mut newest: Vec<_> = rows
            .map(|row| (&row.key[..], row.value.as_deref()))
            .collect();
        // The sort is stable, so the last change of a key comes first.
        newest.sort_by_key(|(key, _)| *key);
        newest.dedup_by_key(|(key, _)| *key);
        let mut batch = self.batch(&newest)?;
        let bytes = newest
            .iter()
            .map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len))
            .sum();
        if let Some((at, membership)) = writes
            .iter()
            .rev()
            .find_map(|write| write.membership.as_ref())
        {
            layout::put_membership(&mut batch, Some(*at), membership);
        }
        layout::put_applied(&mut batch, last.applied);
        self.db.apply(batch)?;
        self.removed += newest.iter().filter(|(_, value)| value.is_none()).count();
        self.written = Some(last.applied);
        let stats = self.health.stats();
        Stats::add(&stats.table_batches, 1);
        Stats::add(&stats.table_rows, newest.len());
        Stats::add(&stats.table_bytes, bytes);
        Ok(())
    }

    fn batch(&mut self, changes: &[RowChange<'_>]) -> Result<Batch, StoreError> {
        let may_use_blocks = self.directory.has_newest_format();
        self.placement.batch(&self.db, changes, may_use_blocks)
    }

    /// Makes everything durable that is written.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        if !self.is_durable() {
            self.db.sync()?;
            Stats::add(&self.health.stats().table_syncs, 1);
            self.durable.send_replace(self.written);
        }
        Ok(())
    }

    /// Reclaims the space of removed rows. It syncs often, to keep the unsynced part small (writer.rs).
    pub(super) fn clean(&mut self) -> Result<(), StoreError> {
        while let Some(left) = self.removed.checked_sub(REMOVED_PER_CLEANING) {
            self.removed = left;
            self.db.clean(PAGES_PER_CLEANING)?;
            self.db.sync()?;
        }
        Ok(())
    }

    /// Replaces all rows with those of a snapshot. If this is interrupted, a flag on the disk makes
    /// the next start repeat it.
    pub(in crate::store) fn replace(&mut self, file: &SnapshotFile) -> Result<(), StoreError> {
        let snapshot = file.meta();
        let mut flag = Batch::default();
        layout::put_loading(&mut flag, snapshot);
        self.db.apply(flag)?;
        self.db.sync()?;
        self.clear()?;
        self.fill(file)?;
        self.db.sync()?;
        let mut done = Batch::default();
        layout::put_installed(&mut done, snapshot);
        self.db.apply(done)?;
        self.db.sync()?;
        self.written = snapshot.last;
        self.durable.send_replace(self.written);
        Ok(())
    }

    fn clear(&mut self) -> Result<(), StoreError> {
        self.placement = Placement::default();
        loop {
            let batch = layout::remove_some(&self.db, REPLACE_CHUNK)?;
            if batch.len() == 0 {
                return Ok(());
            }
            self.db.apply(batch)?;
        }
    }

    fn fill(&mut self, file: &SnapshotFile) -> Result<(), StoreError> {
        let mut pairs = file.rows();
        loop {
            let rows: Vec<_> = pairs
                .by_ref()
                .take(REPLACE_CHUNK)
                .collect::<Result<_, _>>()?;
            if rows.is_empty() {
                return Ok(());
            }
            let mut changes: Vec<_> = rows
                .iter()
                .map(|(key, value)| (&key[..], Some(&value[..])))
                .collect();
            changes.sort_by_key(|(key, _)| *key);
            let batch = self.batch(&changes)?;
            self.db.apply(batch)?;
        }
    }
}

/// The changes of log entries that were applied together.
pub(super) struct Write {
    pub(super) applied: LogPos,
    pub(super) membership: Option<(LogPos, Bytes)>,
    pub(super) rows: Vec<Row>,
    pub(super) _room: OwnedSemaphorePermit,
}
