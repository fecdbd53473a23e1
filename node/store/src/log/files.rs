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
    pub(super) store: StoreUuid,
    pub(super) syncer: Arc<dyn Syncer>,
}

impl LogFiles {
    pub(crate) fn open(
        directory: Directory,
        cache_bytes: u64,
        store: StoreUuid,
        syncer: Arc<dyn Syncer>,
    ) -> Result<Self, OpenError> {
        Ok(Self {
            db: Database::open(&directory.log(), cache_bytes, store, Arc::clone(&syncer))?,
            segments: Segments::empty(directory.segments()),
            directory,
            store,
            syncer,
        })
    }

    /// Reads and verifies the stored entries in `range`.
    pub(super) fn entries(
        &self,
        wanted: Range<u64>,
    ) -> Result<impl Iterator<Item = Result<LogEntry, StoreError>> + '_, StoreError> {
        let earlier = wanted.start..wanted.end.min(self.segments.begin().unwrap_or(u64::MAX));
        let in_database = (!earlier.is_empty())
            .then(|| layout::entries(&self.db, earlier))
            .transpose()?;
        let in_segments = self.segments.entries(wanted);
        Ok(in_database.into_iter().flatten().chain(in_segments))
    }
}
