//! The log's files. The database stores the vote and the purged position, and the segments store
//! the entries.
//!
//! In a format 3 store, the database also stores the entries. Such a store keeps its format until
//! no member can be downgraded to an earlier release. The log then continues in segments, and the
//! entries in the database remain there until they are purged.

use super::super::database::Database;
use super::super::directory::Directory;
use super::super::disk::Syncer;
use super::super::entry::LogEntry;
use super::super::error::{OpenError, StoreError};
use super::layout;
use super::segments::Segments;
use curfew_model::domain::StoreUuid;
use std::ops::Range;
use std::sync::Arc;

pub(crate) struct LogFiles {
    pub(crate) db: Database,
    pub(super) segments: Segments,
    pub(super) directory: Directory,
    pub(super) store_id: StoreUuid,
    pub(super) syncer: Arc<dyn Syncer>,
}

impl LogFiles {
    pub(crate) fn open(
        directory: Directory,
        cache_bytes: u64,
        store_id: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<Self, OpenError> {
        Ok(Self {
            db: Database::open(
                &directory.log_dir(),
                cache_bytes,
                store_id,
                Arc::clone(&syncer),
            )?,
            segments: Segments::empty(directory.segments_dir()),
            directory,
            store_id,
            syncer,
        })
    }

    /// Reads and verifies the stored entries in `range`.
    pub(super) fn entries(
        &self,
        range: Range<u64>,
    ) -> Result<impl Iterator<Item = Result<LogEntry, StoreError>> + '_, StoreError> {
        let database_range = range.start
            ..range
                .end
                .min(self.segments.first_index().unwrap_or(u64::MAX));
        let database_entries = (!database_range.is_empty())
            .then(|| layout::read_entries(&self.db, database_range))
            .transpose()?;
        let segment_entries = self.segments.entries(range);
        Ok(database_entries
            .into_iter()
            .flatten()
            .chain(segment_entries))
    }
}
