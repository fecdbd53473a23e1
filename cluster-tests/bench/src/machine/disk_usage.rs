//! Measures the disk usage of a running node's data directory.

use cluster_tests::cluster::metric_value;
use std::collections::BTreeMap;
use std::fs::{DirEntry, read_dir};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// The last two exist only during a compaction.
const TABLE_DIRS: [&str; 3] = ["tables", "tables.part", "tables.old"];

/// Returns the disk usage of the tables, including compaction copies.
pub(crate) fn tables_bytes(data_dir: &Path) -> u64 {
    measure_dirs(TABLE_DIRS.map(|name| data_dir.join(name)).into()).1
}

/// Reads the total row size from the node's metrics. For releases without that gauge, uses the
/// larger of the newest snapshot's size and `stored_bytes`.
pub(crate) fn rows_bytes(metrics: &str, data_dir: &Path, stored_bytes: u64) -> u64 {
    let gauge = |line| metric_value(line, "curfew_store_rows_bytes");
    if let Some(bytes) = metrics.lines().find_map(gauge) {
        return bytes as u64;
    }
    let newest = entries(data_dir.join("snapshots"))
        .filter(|entry| {
            entry
                .path()
                .extension()
                .is_none_or(|extension| extension != "part")
        })
        .filter_map(|entry| entry.metadata().ok())
        .max_by_key(|metadata| metadata.modified().ok());
    newest
        .map_or(0, |metadata| metadata.len())
        .max(stored_bytes)
}

/// Returns the file count and disk usage of `dirs`, recursively.
pub(crate) fn measure_dirs(mut dirs: Vec<PathBuf>) -> (usize, u64) {
    // Deduplicate by inode, because the node may rename a file during the scan.
    let mut by_inode = BTreeMap::new();
    while let Some(dir) = dirs.pop() {
        for entry in entries(dir) {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => dirs.push(entry.path()),
                Ok(metadata) => {
                    _ = by_inode.insert(metadata.ino(), metadata.blocks() * BLOCK_BYTES)
                }
                Err(_) => {}
            }
        }
    }
    (by_inode.len(), by_inode.values().sum())
}

fn entries(dir: PathBuf) -> impl Iterator<Item = DirEntry> {
    read_dir(dir).into_iter().flatten().flatten()
}
