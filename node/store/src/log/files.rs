//! The log's files. The database stores the vote and the purged position, and the segments store
//! the entries.

use super::super::database::Database;
use super::super::directory::Directory;
use super::super::disk::Syncer;
use super::super::error::OpenError;
use super::segments::Segments;
use curfew_model::domain::StoreUuid;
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
}
