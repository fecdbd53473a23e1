//! Measures the disk usage of a running node's data directory.

use cluster_tests::cluster::metric_value;
use std::collections::BTreeMap;
use std::fs::{DirEntry, read_dir};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// The last two exist only during a compaction.
const TABLES: [&str; 3] = ["tables", "tables.part", "tables.old"];

/// Returns the disk usage of the tables, including compaction copies.
pub(crate) fn tables_bytes(data_dir: &Path) -> u64 {
    disk_use(TABLES.map(|name| data_dir.join(name)).into()).1
}

/// Reads the total row size from the node's metrics. For releases without that gauge, uses the
/// larger of the newest snapshot's size and `stored_bytes`.
pub(crate) fn rows_bytes(metrics: &str, data_dir: &Path, stored_bytes: u64) -> u64 {
    let gauge = |line| metric_value(line, "curfew_store_rows_bytes");
    if let Some(bytes) = metrics.lines().find_map(gauge) {
        return bytes as u64;
    }
    let newest = entries(data_dir.join("snapshots"))
        .filter(|it| it.path().extension().is_none_or(|end| end != "part"))
        .filter_map(|it| it.metadata().ok())
        .max_by_key(|it| it.modified().ok());
    newest.map_or(0, |it| it.len()).max(stored_bytes)
}

/// Returns the file count and disk usage of `dirs`, recursively.
pub(crate) fn disk_use(mut folders: Vec<PathBuf>) -> (usize, u64) {
    // Deduplicate by inode, because the node may rename a file during the scan.
    let mut by_inode = BTreeMap::new();
    while let Some(folder) = folders.pop() {
        for entry in entries(folder) {
            match entry.metadata() {
                Ok(it) if it.is_dir() => folders.push(entry.path()),
                Ok(it) => _ = by_inode.insert(it.ino(), it.blocks() * BLOCK_BYTES),
                Err(_) => {}
            }
        }
    }
    (by_inode.len(), by_inode.values().sum())
}

fn entries(folder: PathBuf) -> impl Iterator<Item = DirEntry> {
    read_dir(folder).into_iter().flatten().flatten()
}
