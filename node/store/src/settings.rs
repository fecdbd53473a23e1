//! The settings of the store.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The data directory of the store, and its limits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DataSettings {
    /// The data directory. The caller sets it; it is not among the serialised settings.
    #[serde(skip)]
    pub data_dir: PathBuf,
    /// The page cache of the log's database, in bytes.
    pub log_cache_bytes: u64,
    /// The page cache of the tables' database, in bytes.
    pub tables_cache_bytes: u64,
    /// The size of the ballast file, which is deleted when the disk is full; 0 for none.
    pub ballast_bytes: u64,
    /// Below this many free bytes, `Health::writable` is false.
    pub free_space_floor_bytes: u64,
    /// How many of the newest log entries stay in memory for readers. Entries that are not yet
    /// durable always stay.
    pub log_tail_entries: usize,
    /// How many changed rows may wait for the sync of their log entries. Then `Tables::write` waits.
    pub queued_rows_max: usize,
    /// How many snapshots are kept; at least 1.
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
