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
use super::base::{self, RowVisitor};
use super::meta::Manifest;
use super::sorted_runs;
use std::io;
use tokio::sync::watch;

/// The file may grow to this percentage of the total row size, plus [`FILE_SLACK_BYTES`]. Even
/// during compaction, disk usage then stays within three times the row size plus 32 MB.
const FILE_PERCENT_MAX: u64 = 175;
const FILE_SLACK_BYTES: u64 = 24 << 20;
/// Bounds memory usage, because a reader buffers one chunk per run. At one run per minute, this
/// lasts three days.
const RUNS_MAX: u32 = 4_096;
/// The space that a copy of the tables must leave free for the log.
const COPY_HEADROOM_BYTES: u64 = 32 << 20;
/// Compaction checks the free space at this interval, and aborts if less than half of its headroom
/// remains.
const SPACE_CHECK_INTERVAL_BYTES: usize = 1 << 20;
/// A run must leave as much space free as it uses, clamped to this range, so that revocations can
/// still be logged.
const RUN_HEADROOM_BYTES: (u64, u64) = (RESERVED_BYTES, 64 << 20);

pub(crate) struct RowStore {
    db: Database,
    manifest: Manifest,
    /// The file's overhead right after it was last rewritten, which compaction can't reclaim.
    overhead_bytes: u64,
    durable: watch::Sender<Option<LogPos>>,
    health: Health,
    directory: Directory,
}

impl RowStore {
    pub(crate) fn open(
        db: Database,
        health: Health,
        directory: Directory,
    ) -> Result<Self, StoreError> {
        let row_store = Self {
            manifest: Manifest::read(&db)?,
            db,
            overhead_bytes: 0,
            durable: watch::Sender::new(None),
            health,
            directory,
        };
        row_store.publish()?;
        Ok(row_store)
    }

    /// Returns the last entry whose rows are durable.
    pub(crate) fn last_applied(&self) -> Option<LogPos> {
        self.manifest.meta.last_applied
    }

    /// Subscribes to [`Self::last_applied`].
    pub(crate) fn watch_durable(&self) -> watch::Receiver<Option<LogPos>> {
        self.durable.subscribe()
    }

    pub(crate) fn installed_snapshot(&self) -> Option<LogPos> {
        self.manifest.installed_snapshot
    }

    /// Returns whether the process exited while installing a snapshot.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.manifest.is_incomplete
    }

    pub(crate) fn db(&self) -> &Database {
        &self.db
    }

    pub(super) fn meta(&self) -> TablesMeta {
        self.manifest.meta.clone()
    }

    /// Verifies and visits every row in key order.
    pub(super) fn for_each_row(&self, visit: &mut RowVisitor<'_>) -> Result<(), StoreError> {
        sorted_runs::for_each_row(&self.db, self.manifest.run_count, std::iter::empty(), visit)
    }

    /// Returns whether the file would need compaction after adding a run of `added_bytes`.
    pub(super) fn is_oversized(&self, rows_bytes: u64, added_bytes: u64) -> bool {
        let file_size = Stats::get(&self.health.stats().tables_bytes) + with_overhead(added_bytes);
        let max = (rows_bytes / 100 * FILE_PERCENT_MAX + FILE_SLACK_BYTES)
            .max(rows_bytes + self.overhead_bytes / 4 * 5);
        file_size > max || self.manifest.run_count >= RUNS_MAX
    }

    pub(super) fn has_space_for_copy(&self, rows_bytes: u64) -> bool {
        self.has_space(with_overhead(rows_bytes) + COPY_HEADROOM_BYTES)
    }

    pub(super) fn has_space_for_run(&self, bytes: u64) -> bool {
        self.has_space(
            with_overhead(bytes) + bytes.clamp(RUN_HEADROOM_BYTES.0, RUN_HEADROOM_BYTES.1),
        )
    }

    /// Assumes that there is enough space if it can't be measured.
    fn has_space(&self, bytes: u64) -> bool {
        !free_bytes(self.directory.path()).is_ok_and(|free| free < bytes)
    }

    /// Adds the changes as a run, and makes them durable.
    pub(super) fn append(&mut self, changes: &Checkpoint) -> Result<(), StoreError> {
        if changes.applied.is_none() {
            return Ok(());
        }
        let sorted = changes.sorted_changes();
        let row_count = sorted.len();
        sorted_runs::write(&self.db, self.manifest.run_count, sorted)?;
        self.db.sync()?;
        self.manifest.meta = self.meta_with_changes(changes);
        self.manifest.run_count += 1;
        self.manifest.commit_runs(&self.db)?;
        self.db.sync()?;
        Stats::add(&self.health.stats().table_batches, 1);
        Stats::add(&self.health.stats().table_rows, row_count);
        self.publish()
    }

    /// Merges the rows and `changes` into a new database. Aborts with [`StoreError::Closed`] if
    /// `should_continue` returns false.
    pub(super) fn write_compacted_copy(
        &self,
        changes: &Checkpoint,
        should_continue: impl Fn() -> bool,
    ) -> Result<NewTables, StoreError> {
        let manifest =
            Manifest::for_base(self.meta_with_changes(changes), self.installed_snapshot());
        let mut bytes_since_check = 0;
        let mut check_abort = |bytes| {
            bytes_since_check += bytes;
            if bytes_since_check < SPACE_CHECK_INTERVAL_BYTES {
                return Ok(());
            }
            bytes_since_check = 0;
            if !self.has_space(COPY_HEADROOM_BYTES / 2) {
                return Err(StoreError::io(
                    "compact",
                    self.db.dir(),
                    io::ErrorKind::StorageFull.into(),
                ));
            }
            should_continue().then_some(()).ok_or(StoreError::Closed)
        };
        self.write_new_tables(manifest, |visit| {
            let mut copy = |key: &[u8], value: &[u8]| {
                check_abort(key.len() + value.len())?;
                visit(key, value)
            };
            sorted_runs::for_each_row(
                &self.db,
                self.manifest.run_count,
                changes.sorted_changes(),
                &mut copy,
            )
        })
    }

    /// Replaces all rows with a snapshot. If both don't fit on disk, the old rows are deleted
    /// first, and after a crash the next startup repeats the installation.
    pub(crate) fn replace(&mut self, file: &SnapshotFile) -> Result<(), StoreError> {
        if !self.has_space_for_copy(file.len()) {
            self.switch_to(self.write_new_tables(Manifest::incomplete(), |_| Ok(()))?)?;
        }
        let meta = file.meta();
        let has_membership = !meta.membership.is_empty() || meta.membership_pos.is_some();
        let tables_meta = TablesMeta {
            last_applied: meta.last,
            membership: has_membership.then(|| (meta.membership_pos, meta.membership.clone())),
        };
        let new_tables =
            self.write_new_tables(Manifest::for_base(tables_meta, meta.last), |visit| {
                (file.rows()).try_for_each(|row| row.and_then(|(key, value)| visit(&key, &value)))
            })?;
        self.switch_to(new_tables)
    }

    /// Deletes all stored rows and then writes `rows`, which must already include `changes`.
    pub(super) fn rewrite(
        &mut self,
        changes: &Checkpoint,
        mut rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(), StoreError> {
        let manifest =
            Manifest::for_base(self.meta_with_changes(changes), self.installed_snapshot());
        self.switch_to(self.write_new_tables(Manifest::default(), |_| Ok(()))?)?;
        let new_tables = self.write_new_tables(manifest, |visit| {
            rows.try_for_each(|(key, value)| visit(&key, &value))
        })?;
        self.switch_to(new_tables)
    }

    /// Replaces the current tables with new ones, and deletes the old ones.
    pub(super) fn switch_to(&mut self, new_tables: NewTables) -> Result<(), StoreError> {
        let tables_dir = self.directory.tables_dir();
        let to_error = |error| StoreError::io("replace", &tables_dir, error);
        disk::replace_dir(&tables_dir).map_err(to_error)?;
        self.overhead_bytes = new_tables
            .db
            .file_size()?
            .saturating_sub(new_tables.rows_bytes);
        self.db = new_tables.db.with_dir(&tables_dir);
        self.manifest = new_tables.manifest;
        disk::clean_up_replaced_dir(&tables_dir).map_err(to_error)?;
        self.publish()
    }

    /// Writes a new database alongside the current one. A failure leaves nothing behind.
    fn write_new_tables(
        &self,
        manifest: Manifest,
        produce_rows: impl FnOnce(&mut RowVisitor<'_>) -> Result<(), StoreError>,
    ) -> Result<NewTables, StoreError> {
        let temp_dir = disk::temp_path(&self.directory.tables_dir());
        let result = self.db.create_sibling(&temp_dir).and_then(|db| {
            // sled discards the end of a corrupt file. Mark the base as incomplete first, so that
            // such a loss is detected.
            Manifest::incomplete().write_base(&db)?;
            let (count, rows_bytes) = base::write(&db, produce_rows)?;
            manifest.write_base(&db)?;
            db.sync()?;
            Stats::add(&self.health.stats().table_batches, 1);
            Stats::add(&self.health.stats().table_rows, count);
            Ok(NewTables {
                db,
                manifest,
                rows_bytes,
            })
        });
        if result.is_err() {
            disk::remove(&temp_dir).map_err(|error| StoreError::io("delete", &temp_dir, error))?;
        }
        result
    }

    fn meta_with_changes(&self, changes: &Checkpoint) -> TablesMeta {
        let mut meta = self.meta();
        if let Some(applied) = changes.applied {
            let previous = meta.last_applied.replace(applied);
            assert!(
                previous.is_none_or(|previous| previous.index < applied.index),
                "the applied index must increase"
            );
        }
        if let Some((pos, membership)) = &changes.membership {
            meta.membership = Some((Some(*pos), membership.clone()));
        }
        meta
    }

    fn publish(&self) -> Result<(), StoreError> {
        Stats::set(&self.health.stats().tables_bytes, self.db.file_size()?);
        self.durable.send_replace(self.last_applied());
        Ok(())
    }
}

/// A complete, synced database that is not in use yet.
pub(super) struct NewTables {
    db: Database,
    manifest: Manifest,
    rows_bytes: u64,
}

/// Estimates the disk space that sled needs for `bytes` of rows.
fn with_overhead(bytes: u64) -> u64 {
    bytes + bytes / 8
}
