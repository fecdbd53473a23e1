//! A batch of log changes that are synced together. Entries go to the segments, or to the database
//! in a format 3 store.

use super::super::codec;
use super::super::database::{Batch, Database};
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use super::layout::{self, RunBuilder};
use super::segments::SegmentWriter;

/// The approximate number of keys that a truncation removes per database batch.
const TRUNCATE_BATCH_KEYS: usize = 1_000;
/// The maximum size of unsynced entries in the database, unless a single entry is larger. Beyond
/// this, a power failure can corrupt the database (see tables/sorted_runs.rs).
pub(super) const BATCH_BYTES_MAX: usize = 256 * 1024;

#[derive(Clone, Copy, Default)]
pub(super) struct AppendStats {
    pub(super) entries: usize,
    /// The number of extra database keys used by large entries.
    pub(super) continuation_keys: usize,
    pub(super) payload_bytes: usize,
}

pub(super) struct WriteBatch<'a> {
    db: &'a Database,
    segments: Option<&'a mut SegmentWriter>,
    batch: Batch,
    run: RunBuilder,
    db_needs_sync: bool,
    has_synced: bool,
    pub(super) vote: Option<Vote>,
    pub(super) append_stats: AppendStats,
    /// The size of the entries in `batch` and `run`.
    buffered_bytes: usize,
}

impl<'a> WriteBatch<'a> {
    pub(super) fn new(db: &'a Database, segments: Option<&'a mut SegmentWriter>) -> Self {
        Self {
            db,
            segments,
            batch: Batch::default(),
            run: RunBuilder::default(),
            db_needs_sync: false,
            has_synced: false,
            vote: None,
            append_stats: AppendStats::default(),
            buffered_bytes: 0,
        }
    }

    pub(super) fn append(&mut self, entry: &LogEntry) -> Result<(), StoreError> {
        self.append_stats.entries += 1;
        self.append_stats.payload_bytes += entry.payload.len();
        if let Some(segments) = &mut self.segments {
            return segments.append(entry);
        }
        let len = entry.encoded_len();
        if self.buffered_bytes > 0 && self.buffered_bytes + len > BATCH_BYTES_MAX {
            self.sync_database()?;
        }
        self.run.push(entry, &mut self.batch);
        self.append_stats.continuation_keys += codec::continuation_count(len) as usize;
        self.buffered_bytes += len;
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
        self.flush()?;
        // Remove the newest entries first, so that a crash can't leave a gap.
        loop {
            self.batch = layout::build_truncate_batch(self.db, from, TRUNCATE_BATCH_KEYS)?;
            if self.batch.len() == 0 {
                return Ok(());
            }
            self.flush()?;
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
        self.flush()?;
        if std::mem::take(&mut self.db_needs_sync) {
            self.db.sync()?;
            self.has_synced = true;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        self.run.flush(&mut self.batch);
        self.buffered_bytes = 0;
        if self.batch.len() > 0 {
            self.db_needs_sync = true;
            self.db.apply(std::mem::take(&mut self.batch))?;
        }
        Ok(())
    }
}
