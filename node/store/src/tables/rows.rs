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

/// The file may have this share of its rows, and these bytes more. Together with the copy that a
/// compaction makes, it then stays within three times the rows plus 32 MB.
const FILE_PERCENT_MAX: u64 = 175;
const FILE_GRANTED_BYTES: u64 = 24 << 20;
/// A reader has a piece of each run in memory. At one run a minute, these are three days.
const RUNS_MAX: u32 = 4_096;
/// The space that a copy of the tables must leave free for the log, bytes.
const COPY_LEAVES_BYTES: u64 = 32 << 20;
/// A copy looks at the free space after each such step, and gives up at half of that reserve.
const COPY_STEP_BYTES: usize = 1 << 20;
/// A run leaves as much space as it takes, within these limits. So revocations keep their room in the log.
const RUN_LEAVES_BYTES: (u64, u64) = (RESERVED_BYTES, 64 << 20);

pub(crate) struct Rows {
    db: Database,
    contents: Contents,
    /// How much larger than its rows the last new file was. No compaction frees that.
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

    /// The last entry whose rows are durable.
    pub(crate) fn written(&self) -> Option<LogPos> {
        self.contents.end.last_applied
    }

    /// Watches [`Self::written`].
    pub(crate) fn durable(&self) -> watch::Receiver<Option<LogPos>> {
        self.durable.subscribe()
    }

    /// The last snapshot that replaced the rows.
    pub(crate) fn installed(&self) -> Option<LogPos> {
        self.contents.installed
    }

    /// Whether a snapshot was replacing the rows when the process ended.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.contents.is_incomplete
    }

    pub(crate) fn db(&self) -> &Database {
        &self.db
    }

    pub(super) fn meta(&self) -> TablesMeta {
        self.contents.end.clone()
    }

    /// Calls `each` for every row in key order. The CRC of each row is checked.
    pub(super) fn each_row(&self, each: &mut EachRow<'_>) -> Result<(), StoreError> {
        runs::each_row(&self.db, self.contents.runs, &[], each)
    }

    /// Whether the file would be too large for its rows after adding a run of `added` bytes.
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

    /// If the free space is unknown, the write itself shows whether there is room.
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

    /// Copies the rows with these changes into a new database. Ends with [`StoreError::Closed`] when
    /// the copy is no longer wanted.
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

    /// Replaces all rows with those of a snapshot. Without room for both, the old rows go first. If the
    /// process ends then, the next start repeats the replacement.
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

    /// Deletes all rows, and then writes these, which contain the changes.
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
            // After damage, sled forgets the end of its file. The rest must not pass as a whole base.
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

/// A complete and durable database, which is not in use yet.
pub(super) struct NewTables {
    db: Database,
    contents: Contents,
    rows_bytes: u64,
}

/// How much disk sled needs for rows of this size.
fn with_overhead(bytes: u64) -> u64 {
    bytes + bytes / 8
}
