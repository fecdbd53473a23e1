//! The on-disk rows. A checkpoint adds a run to their database. A compaction or a snapshot replaces
//! the whole database, because sled never shrinks its file.

use super::super::database::Database;
use super::super::directory::Directory;
use super::super::disk;
use super::super::entry::LogPos;
use super::super::error::StoreError;
use super::super::health::{Health, RESERVED_BYTES, Stats};
use super::super::maintenance::free_bytes;
use super::super::row::TablesMeta;
use super::super::snapshots::SnapshotFile;
use super::backlog::Checkpoint;
use super::base::{self, EachRow};
use super::meta::Contents;
use super::runs;
use std::io;
use tokio::sync::watch;

/// The file may grow to this percentage of the total row size, plus [`FILE_SLACK_BYTES`]. Even
/// during compaction, disk usage then stays within three times the row size plus 32 MB.
const FILE_PERCENT_MAX: u64 = 175;
const FILE_GRANTED_BYTES: u64 = 24 << 20;
/// Bounds memory usage, because a reader buffers one chunk per run. At one run per minute, this
/// lasts three days.
const RUNS_MAX: u32 = 4_096;
/// The space that a copy of the tables must leave free for the log.
const COPY_LEAVES_BYTES: u64 = 32 << 20;
/// Compaction checks the free space at this interval, and aborts if less than half of its headroom
/// remains.
const COPY_STEP_BYTES: usize = 1 << 20;
/// A run must leave as much space free as it uses, clamped to this range, so that revocations can
/// still be logged.
const RUN_LEAVES_BYTES: (u64, u64) = (RESERVED_BYTES, 64 << 20);

pub(crate) struct Rows {
    db: Database,
    contents: Contents,
    /// The file's overhead right after it was last rewritten, which compaction can't reclaim.
    overhead_bytes: u64,
    durable: watch::Sender<Option<LogPos>>,
    health: Health,
    directory: Directory,
}

impl Rows {
    pub(crate) fn open(
        db: Database,
        health: Health,
        directory: Directory,
    ) -> Result<Self, StoreError> {
        let rows = Self {
            contents: Contents::read(&db)?,
            db,
            overhead_bytes: 0,
            durable: watch::Sender::new(None),
            health,
            directory,
        };
        rows.publish()?;
        Ok(rows)
    }

    /// Returns the last entry whose rows are durable.
    pub(crate) fn written(&self) -> Option<LogPos> {
        self.contents.end.last_applied
    }

    /// Subscribes to [`Self::last_applied`].
    pub(crate) fn durable(&self) -> watch::Receiver<Option<LogPos>> {
        self.durable.subscribe()
    }

    pub(crate) fn installed(&self) -> Option<LogPos> {
        self.contents.installed
    }

    /// Returns whether the process exited while installing a snapshot.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.contents.is_incomplete
    }

    pub(crate) fn db(&self) -> &Database {
        &self.db
    }

    pub(super) fn meta(&self) -> TablesMeta {
        self.contents.end.clone()
    }

    /// Verifies and visits every row in key order.
    pub(super) fn each_row(&self, each: &mut EachRow<'_>) -> Result<(), StoreError> {
        runs::each_row(&self.db, self.contents.runs, &[], each)
    }

    /// Returns whether the file would need compaction after adding a run of `added_bytes`.
    pub(super) fn is_oversized(&self, rows_bytes: u64, added: u64) -> bool {
        let file = Stats::get(&self.health.stats().tables_bytes) + with_overhead(added);
        let max = (rows_bytes / 100 * FILE_PERCENT_MAX + FILE_GRANTED_BYTES)
            .max(rows_bytes + self.overhead_bytes / 4 * 5);
        file > max || self.contents.runs >= RUNS_MAX
    }

    pub(super) fn has_room_for_copy(&self, rows_bytes: u64) -> bool {
        self.has_room(with_overhead(rows_bytes) + COPY_LEAVES_BYTES)
    }

    pub(super) fn has_room_for_run(&self, bytes: u64) -> bool {
        self.has_room(with_overhead(bytes) + bytes.clamp(RUN_LEAVES_BYTES.0, RUN_LEAVES_BYTES.1))
    }

    /// Assumes that there is enough space if it can't be measured.
    fn has_room(&self, bytes: u64) -> bool {
        !free_bytes(self.directory.path()).is_ok_and(|free| free < bytes)
    }

    /// Adds the changes as a run, and makes them durable.
    pub(super) fn append(&mut self, changes: &Checkpoint) -> Result<(), StoreError> {
        if changes.applied.is_none() {
            return Ok(());
        }
        let sorted = changes.sorted();
        runs::write(&self.db, self.contents.runs, &sorted)?;
        self.db.sync()?;
        self.contents.end = self.end_after(changes);
        self.contents.runs += 1;
        self.contents.write_runs(&self.db)?;
        self.db.sync()?;
        Stats::add(&self.health.stats().table_batches, 1);
        Stats::add(&self.health.stats().table_rows, sorted.len());
        self.publish()
    }

    /// Merges the rows and `changes` into a new database. Aborts with [`StoreError::Closed`] if
    /// `should_continue` returns false.
    pub(super) fn compacted(
        &self,
        changes: &Checkpoint,
        is_wanted: impl Fn() -> bool,
    ) -> Result<NewTables, StoreError> {
        let contents = Contents::of_base(self.end_after(changes), self.installed());
        let mut step_bytes = 0;
        let mut must_go_on = |bytes| {
            step_bytes += bytes;
            if step_bytes < COPY_STEP_BYTES {
                return Ok(());
            }
            step_bytes = 0;
            if !self.has_room(COPY_LEAVES_BYTES / 2) {
                return Err(StoreError::failed(
                    "compact",
                    self.db.dir(),
                    io::ErrorKind::StorageFull.into(),
                ));
            }
            is_wanted().then_some(()).ok_or(StoreError::Closed)
        };
        self.write_new(contents, |each| {
            let mut copy = |key: &[u8], value: &[u8]| {
                must_go_on(key.len() + value.len())?;
                each(key, value)
            };
            runs::each_row(&self.db, self.contents.runs, &changes.sorted(), &mut copy)
        })
    }

    /// Replaces all rows with a snapshot. If both don't fit on disk, the old rows are deleted
    /// first, and after a crash the next startup repeats the installation.
    pub(crate) fn replace(&mut self, file: &SnapshotFile) -> Result<(), StoreError> {
        if !self.has_room_for_copy(file.len()) {
            self.switch_to(self.write_new(Contents::incomplete(), |_| Ok(()))?)?;
        }
        let meta = file.meta();
        let has_membership = !meta.membership.is_empty() || meta.membership_at.is_some();
        let end = TablesMeta {
            last_applied: meta.last,
            membership: has_membership.then(|| (meta.membership_at, meta.membership.clone())),
        };
        let new = self.write_new(Contents::of_base(end, meta.last), |each| {
            (file.rows()).try_for_each(|row| row.and_then(|(key, value)| each(&key, &value)))
        })?;
        self.switch_to(new)
    }

    /// Deletes all stored rows and then writes `rows`, which must already include `changes`.
    pub(super) fn rewrite(
        &mut self,
        changes: &Checkpoint,
        mut rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(), StoreError> {
        let contents = Contents::of_base(self.end_after(changes), self.installed());
        self.switch_to(self.write_new(Contents::default(), |_| Ok(()))?)?;
        let new = self.write_new(contents, |each| {
            rows.try_for_each(|(key, value)| each(&key, &value))
        })?;
        self.switch_to(new)
    }

    /// Replaces the current tables with new ones, and deletes the old ones.
    pub(super) fn switch_to(&mut self, new: NewTables) -> Result<(), StoreError> {
        let tables = self.directory.tables();
        let failed = |error| StoreError::failed("replace", &tables, error);
        disk::replace_dir(&tables).map_err(failed)?;
        self.overhead_bytes = new.db.file_bytes()?.saturating_sub(new.rows_bytes);
        (self.db, self.contents) = (new.db.moved_to(&tables), new.contents);
        disk::settle_dir(&tables).map_err(failed)?;
        self.publish()
    }

    /// Writes a new database alongside the current one. A failure leaves nothing behind.
    fn write_new(
        &self,
        contents: Contents,
        rows: impl FnOnce(&mut EachRow<'_>) -> Result<(), StoreError>,
    ) -> Result<NewTables, StoreError> {
        let part = disk::part_of(&self.directory.tables());
        let written = self.db.create_another(&part).and_then(|db| {
            // sled discards the end of a corrupt file. Mark the base as incomplete first, so that
            // such a loss is detected.
            Contents::incomplete().write_base(&db)?;
            let (count, rows_bytes) = base::write(&db, self.directory.has_newest_format(), rows)?;
            contents.write_base(&db)?;
            db.sync()?;
            Stats::add(&self.health.stats().table_batches, 1);
            Stats::add(&self.health.stats().table_rows, count);
            Ok(NewTables {
                db,
                contents,
                rows_bytes,
            })
        });
        if written.is_err() {
            disk::remove(&part).map_err(|error| StoreError::failed("delete", &part, error))?;
        }
        written
    }

    fn end_after(&self, changes: &Checkpoint) -> TablesMeta {
        let mut end = self.meta();
        if let Some(applied) = changes.applied {
            let before = end.last_applied.replace(applied);
            assert!(
                before.is_none_or(|before| before.index < applied.index),
                "the tables go back to an earlier entry"
            );
        }
        if let Some((at, membership)) = &changes.membership {
            end.membership = Some((Some(*at), membership.clone()));
        }
        end
    }

    fn publish(&self) -> Result<(), StoreError> {
        Stats::set(&self.health.stats().tables_bytes, self.db.file_bytes()?);
        self.durable.send_replace(self.written());
        Ok(())
    }
}

/// A complete, synced database that is not in use yet.
pub(super) struct NewTables {
    db: Database,
    contents: Contents,
    rows_bytes: u64,
}

/// Estimates the disk space that sled needs for `bytes` of rows.
fn with_overhead(bytes: u64) -> u64 {
    bytes + bytes / 8
}
