//! Store settings.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The store's location and limits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DataSettings {
    /// Set by the caller instead of being deserialized.
    #[serde(skip)]
    pub data_dir: PathBuf,
    /// The size of the log database's page cache.
    pub log_cache_bytes: u64,
    /// The size of the table database's page cache.
    pub tables_cache_bytes: u64,
    /// The size of the ballast file, which is deleted when the disk is full. 0 disables it.
    pub ballast_bytes: u64,
    /// Below this many free bytes, `Health::is_writable` returns false.
    pub free_space_floor_bytes: u64,
    /// The number of recent log entries to cache in memory. Unsynced entries are always cached.
    pub log_tail_entries: usize,
    /// `Tables::write` blocks once this many changed rows are waiting for a log sync.
    pub queued_rows_max: usize,
    /// The number of snapshots to retain, at least 1.
    pub snapshots_kept: usize,
}

impl Default for DataSettings {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("curfew-data"),
            log_cache_bytes: 64 << 20,
            tables_cache_bytes: 4 << 20,
            ballast_bytes: 16 << 20,
            free_space_floor_bytes: 64 << 20,
            log_tail_entries: 4_000,
            queued_rows_max: 50_000,
            snapshots_kept: 2,
        }
    }
}
