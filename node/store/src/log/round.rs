//! A batch of log changes that are synced together. Entries go to the segments, or to the database
//! in a format 3 store.

use super::super::database::{Batch, Database};
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use super::super::fields;
use super::layout::{self, RunBuilder};
use super::segments::SegmentWriter;

/// The approximate number of keys that a truncation removes per database batch.
const TRUNCATE_CHUNK: usize = 1_000;
/// The maximum size of unsynced entries in the database, unless a single entry is larger. Beyond
/// this, a power failure can corrupt the database (see tables/sorted_runs.rs).
pub(super) const BATCH_BYTES_MAX: usize = 256 * 1024;

#[derive(Clone, Copy, Default)]
pub(super) struct AppendedEntries {
    pub(super) entries: usize,
    /// The number of extra database keys used by large entries.
    pub(super) more_keys: usize,
    pub(super) bytes: usize,
}

pub(super) struct RoundChanges<'a> {
    db: &'a Database,
    segments: Option<&'a mut SegmentWriter>,
    batch: Batch,
    run: RunBuilder,
    is_unsynced: bool,
    has_synced: bool,
    pub(super) vote: Option<Vote>,
    pub(super) appended: AppendedEntries,
    /// The size of the entries in `batch` and `run`.
    unwritten: usize,
}

impl<'a> RoundChanges<'a> {
    pub(super) fn new(db: &'a Database, segments: Option<&'a mut SegmentWriter>) -> Self {
        Self {
            db,
            segments,
            batch: Batch::default(),
            run: RunBuilder::default(),
            is_unsynced: false,
            has_synced: false,
            vote: None,
            appended: AppendedEntries::default(),
            unwritten: 0,
        }
    }

    pub(super) fn append(&mut self, entry: &LogEntry) -> Result<(), StoreError> {
        self.appended.entries += 1;
        self.appended.bytes += entry.payload.len();
        if let Some(segments) = &mut self.segments {
            return segments.append(entry);
        }
        let len = entry.encoded_len();
        if self.unwritten > 0 && self.unwritten + len > BATCH_BYTES_MAX {
            self.sync_database()?;
        }
        self.run.push(entry, &mut self.batch);
        self.appended.more_keys += fields::continuations(len) as usize;
        self.unwritten += len;
        Ok(())
    }

    pub(super) fn put_vote(&mut self, vote: Vote) {
        layout::put_vote(&mut self.batch, vote);
        self.vote = Some(vote);
    }

    /// Writes the purged position and syncs it immediately. Otherwise, recovery could find a gap
    /// before a later entry.
    pub(super) fn put_purged(&mut self, upto: LogPos) -> Result<(), StoreError> {
        layout::put_purged(&mut self.batch, upto);
        self.sync_database()
    }

    pub(super) fn put_committed(&mut self, committed: Option<LogPos>) {
        match &mut self.segments {
            Some(segments) => segments.set_committed(committed),
            None => layout::put_committed(&mut self.batch, committed),
        }
    }

    /// Removes all entries at or after `from`.
    pub(super) fn truncate(&mut self, from: u64) -> Result<(), StoreError> {
        if let Some(segments) = &mut self.segments {
            return segments.truncate(from);
        }
        self.spill()?;
        // Remove the newest entries first, so that a crash can't leave a gap.
        loop {
            self.batch = layout::remove_last(self.db, from, TRUNCATE_CHUNK)?;
            if self.batch.len() == 0 {
                return Ok(());
            }
            self.spill()?;
        }
    }

    /// Makes all changes durable, and returns whether there were any.
    pub(super) fn sync(&mut self) -> Result<bool, StoreError> {
        self.sync_database()?;
        if let Some(segments) = &mut self.segments {
            self.has_synced |= segments.sync()?;
        }
        Ok(self.has_synced)
    }

    fn sync_database(&mut self) -> Result<(), StoreError> {
        self.spill()?;
        if std::mem::take(&mut self.is_unsynced) {
            self.db.sync()?;
            self.has_synced = true;
        }
        Ok(())
    }

    fn spill(&mut self) -> Result<(), StoreError> {
        self.run.put(&mut self.batch);
        self.unwritten = 0;
        if self.batch.len() > 0 {
            self.is_unsynced = true;
            self.db.apply(std::mem::take(&mut self.batch))?;
        }
        Ok(())
    }
}
