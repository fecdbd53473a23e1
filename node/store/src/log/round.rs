//! The changes in one round of the writer, and their destination: entries go to the segments, or to
//! the database in a format 3 store.

use super::super::database::{Batch, Database};
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use super::super::fields;
use super::layout::{self, RunBuilder};
use super::segments::SegmentWriter;

/// How many runs of entries a truncation removes from the database in one batch.
const TRUNCATE_CHUNK: usize = 1_000;
/// The most bytes of entries that go into the database without a sync, unless one entry is longer.
/// With more, a power cut can damage the database; tables/runs.rs says why.
pub(super) const BATCH_BYTES_MAX: usize = 256 * 1024;

/// What a round has appended.
#[derive(Clone, Copy, Default)]
pub(super) struct AppendedEntries {
    pub(super) entries: usize,
    /// How many more keys than one the long entries have in the database.
    pub(super) more_keys: usize,
    /// The bytes of the payloads.
    pub(super) bytes: usize,
}

/// The changes that a round has collected so far.
pub(super) struct RoundChanges<'a> {
    db: &'a Database,
    segments: Option<&'a mut SegmentWriter>,
    batch: Batch,
    run: RunBuilder,
    /// Whether the database has changes that are not synced.
    is_unsynced: bool,
    /// Whether the round has synced anything.
    has_synced: bool,
    pub(super) vote: Option<Vote>,
    pub(super) appended: AppendedEntries,
    /// How many bytes of entries are in the batch or in the run.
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

    /// The purged position is durable before any later entry: it explains the gap before that entry.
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

    /// Removes every entry from the index `from` on.
    pub(super) fn truncate(&mut self, from: u64) -> Result<(), StoreError> {
        if let Some(segments) = &mut self.segments {
            return segments.truncate(from);
        }
        self.spill()?;
        // Remove from the end backwards, so that no crash leaves a gap.
        loop {
            self.batch = layout::remove_last(self.db, from, TRUNCATE_CHUNK)?;
            if self.batch.len() == 0 {
                return Ok(());
            }
            self.spill()?;
        }
    }

    /// Makes all changes durable. Returns whether the round had any.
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
