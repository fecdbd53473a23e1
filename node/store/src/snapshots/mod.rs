//! Creates, receives, and verifies snapshots, and retains the newest few.
//!
//! A failure here does not stop the store, because no acknowledged write depends on a snapshot.

mod file;

pub use file::SnapshotFile;
pub use file::{SnapshotRows, read_snapshot};

use super::directory::Directory;
use super::disk;
use super::entry::LogPos;
use super::error::{OpenError, StoreError};
use super::health::{Health, Stats};
use super::maintenance::free_bytes;
use super::row::SnapshotMeta;
use parking_lot::{Mutex, MutexGuard};
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tracing::warn;

const EXTENSION: &str = "snap";
/// The maximum size of a received snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 256 << 30;
/// The free space that installing a snapshot must leave for the log and sled's overhead.
const INSTALL_MARGIN_BYTES: u64 = 16 << 20;
/// How often an incoming snapshot is synced, so that no sync is long enough to stall the log.
const RECEIVE_SYNC_INTERVAL_BYTES: u64 = 4 << 20;

/// A shared handle to the store's snapshots.
#[derive(Clone)]
pub struct Snapshots(Arc<SnapshotsInner>);

struct SnapshotsInner {
    directory: Directory,
    health: Health,
    retained_max: usize,
    /// The verified snapshots, oldest first.
    files: Mutex<Vec<SnapshotFile>>,
    /// The last purged log entry as of startup.
    last_purged: Option<LogPos>,
    next_temp_id: AtomicU64,
}

impl Snapshots {
    pub fn new(
        directory: Directory,
        health: Health,
        retained_max: usize,
        existing: VerifiedSnapshots,
        last_purged: Option<LogPos>,
    ) -> Self {
        let files = Mutex::new(existing.into_files());
        Self(Arc::new(SnapshotsInner {
            directory,
            health,
            retained_max: retained_max.max(1),
            files,
            last_purged,
            next_temp_id: AtomicU64::new(0),
        }))
    }

    /// Returns the newest verified snapshot, or `None` if there is a gap between it and the log,
    /// which can happen if a newer snapshot was corrupt.
    pub fn newest(&self) -> Option<SnapshotFile> {
        self.files()
            .last()
            .filter(|file| file.covers(self.0.last_purged))
            .cloned()
    }

    /// Writes and verifies a snapshot. The rows must be sorted by key, and `meta.row_count` is set
    /// automatically. Blocking.
    ///
    /// # Errors
    /// Fails on an I/O error, a checksum mismatch, or an oversized row. The partial file is
    /// removed.
    pub fn create(
        &self,
        meta: SnapshotMeta,
        rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<SnapshotFile, StoreError> {
        let temp = self.create_temp_file("made")?;
        file::write(
            temp.file
                .try_clone()
                .map_err(|error| temp.write_error(error))?,
            &temp.path,
            meta,
            rows,
        )?;
        self.commit(temp)
    }

    /// Starts receiving a snapshot into a temporary file whose name includes `name_hint`.
    pub fn receive(&self, name_hint: &str) -> Result<SnapshotReceiver, StoreError> {
        Ok(SnapshotReceiver {
            temp: self.create_temp_file(name_hint)?,
            received_bytes: 0,
            snapshots: self.clone(),
        })
    }

    /// Returns how many bytes must be freed to receive the rest of a snapshot and install it.
    pub fn space_shortfall(&self, total_bytes: u64, received_bytes: u64) -> u64 {
        let health = &self.0.health;
        // If the old and the new tables don't both fit, the old ones are deleted first.
        let tables_growth = total_bytes
            .saturating_add(total_bytes / 4)
            .saturating_sub(Stats::get(&health.stats().tables_bytes));
        let free = free_bytes(self.0.directory.path()).unwrap_or_else(|_| health.free_space());
        total_bytes
            .saturating_sub(received_bytes)
            .saturating_add(tables_growth)
            .saturating_add(INSTALL_MARGIN_BYTES)
            .saturating_sub(free)
    }

    /// Removes snapshots older than `index`, but always retains the newest one.
    pub fn remove_before(&self, index: u64) {
        let mut files = self.files();
        while files.len() > 1 && files[0].meta().index() < index {
            remove_or_warn(files.remove(0).path());
        }
    }

    fn create_temp_file(&self, hint: &str) -> Result<TempSnapshot, StoreError> {
        let hint: String = hint
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(40)
            .collect();
        let number = self.0.next_temp_id.fetch_add(1, Ordering::Relaxed);
        let path = self
            .0
            .directory
            .snapshots_dir()
            .join(format!("{hint}-{number}.{}", disk::TEMP_EXTENSION));
        let file = disk::private_options()
            .create(true)
            .truncate(true)
            .open(&path);
        Ok(TempSnapshot {
            file: file.map_err(|error| StoreError::io("create", &path, error))?,
            path,
        })
    }

    /// Verifies a synced temporary file and renames it into place. Then removes older snapshots
    /// that exceed the retention limit or are much larger than the new one.
    fn commit(&self, temp: TempSnapshot) -> Result<SnapshotFile, StoreError> {
        let file = SnapshotFile::open(&temp.path)?;
        file.verify_checksum()?;
        let path = self
            .0
            .directory
            .snapshots_dir()
            .join(format!("{:020}.{EXTENSION}", file.meta().index()));
        let mut files = self.files();
        // Closing a large deleted file is slow, so keep the files open until the lock is released.
        let _previous_files = files.clone();
        disk::rename(&temp.path, &path).map_err(|error| temp.write_error(error))?;
        let file = file.with_path(path);
        files.retain(|existing| existing.path() != file.path());
        files.push(file.clone());
        files.sort_by_key(|file| file.meta().index());
        while files.len() > self.0.retained_max
            || files[0].meta().index() < file.meta().index() && files[0].is_oversized(file.len())
        {
            remove_or_warn(files.remove(0).path());
        }
        drop(files);
        Stats::add(&self.0.health.stats().snapshots, 1);
        Ok(file)
    }

    fn files(&self) -> MutexGuard<'_, Vec<SnapshotFile>> {
        self.0.files.lock()
    }
}

/// Writes an incoming snapshot to disk. Dropping it before `finish` deletes the partial file.
pub struct SnapshotReceiver {
    temp: TempSnapshot,
    received_bytes: u64,
    snapshots: Snapshots,
}

impl SnapshotReceiver {
    /// Writes a chunk at its offset. A chunk may be written more than once. Blocking.
    pub fn write_at(&mut self, offset: u64, chunk: &[u8]) -> Result<(), StoreError> {
        if offset > self.received_bytes {
            return Err(StoreError::Rejected("a chunk of a snapshot is missing"));
        }
        let end = offset.saturating_add(chunk.len() as u64);
        if end > SNAPSHOT_BYTES_MAX {
            return Err(StoreError::Rejected("a snapshot is larger than 256 GiB"));
        }
        self.temp
            .file
            .write_all_at(chunk, offset)
            .map_err(|error| self.temp.write_error(error))?;
        if end / RECEIVE_SYNC_INTERVAL_BYTES > offset / RECEIVE_SYNC_INTERVAL_BYTES {
            let result = self.temp.file.sync_data();
            result.map_err(|error| self.temp.write_error(error))?;
        }
        self.received_bytes = self.received_bytes.max(end);
        Ok(())
    }

    /// Syncs, verifies, and stores the snapshot. Blocking.
    ///
    /// # Errors
    /// Fails and deletes the file if the snapshot is incomplete or corrupt.
    pub fn finish(self) -> Result<SnapshotFile, StoreError> {
        self.temp
            .file
            .sync_all()
            .map_err(|error| self.temp.write_error(error))?;
        SnapshotFile::open(&self.temp.path)?.verify()?;
        self.snapshots.commit(self.temp)
    }
}

/// An unverified snapshot file, which is deleted on drop unless it has been renamed.
struct TempSnapshot {
    file: File,
    path: PathBuf,
}

impl TempSnapshot {
    fn write_error(&self, error: std::io::Error) -> StoreError {
        StoreError::io("write the snapshot", &self.path, error)
    }
}

impl Drop for TempSnapshot {
    fn drop(&mut self) {
        remove_or_warn(&self.path);
    }
}

fn remove_or_warn(path: &Path) {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            warn!(%error, path = %path.display(), "cannot remove a snapshot")
        }
        _ => {}
    }
}

// Every snapshot is verified at startup. A corrupt one doesn't prevent startup, but is renamed so
// that an operator can examine it. Only the newest corrupt file is retained.

const DAMAGED_EXTENSION: &str = "damaged";

/// The valid snapshots found at startup, oldest first.
pub struct VerifiedSnapshots(Vec<SnapshotFile>);

impl VerifiedSnapshots {
    pub fn empty() -> Self {
        Self(Vec::new())
    }

    /// Verifies the snapshots in `dir`, renames damaged ones, and removes unfinished ones.
    pub fn find_and_verify(dir: &Path) -> Result<Self, OpenError> {
        let mut files = Vec::new();
        let mut damaged = Vec::new();
        for path in list_files(dir)? {
            match path.extension().and_then(|extension| extension.to_str()) {
                Some(disk::TEMP_EXTENSION) => {
                    fs::remove_file(&path).map_err(|error| OpenError::io("remove", &path, error))?
                }
                Some(DAMAGED_EXTENSION) => damaged.push(path),
                Some(EXTENSION) => match open_and_verify(&path) {
                    Some(file) => files.push(file),
                    None => damaged.extend(quarantine(&path)),
                },
                _ => {}
            }
        }
        damaged.sort();
        damaged.pop();
        damaged.iter().for_each(|path| remove_or_warn(path));
        files.sort_by_key(|file| file.meta().index());
        Ok(Self(files))
    }

    /// Returns the newest snapshot, unless there is a gap between it and the log.
    pub fn newest(&self, purged: Option<LogPos>) -> Option<&SnapshotFile> {
        self.0.last().filter(|file| file.covers(purged))
    }

    pub(crate) fn into_files(self) -> Vec<SnapshotFile> {
        self.0
    }
}

fn list_files(dir: &Path) -> Result<Vec<PathBuf>, OpenError> {
    let entries =
        fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    entries.map_err(|error| OpenError::io("read", dir, error))
}

fn open_and_verify(path: &Path) -> Option<SnapshotFile> {
    let file = SnapshotFile::open(path).and_then(|file| file.verify_checksum().map(|()| file));
    file.inspect_err(|error| warn!(%error, "a snapshot is damaged, so the node does not use it"))
        .ok()
}

/// Renames a damaged file and returns its new path, or `None` if it cannot be renamed.
fn quarantine(path: &Path) -> Option<PathBuf> {
    let new_path = path.with_extension(DAMAGED_EXTENSION);
    match fs::rename(path, &new_path) {
        Ok(()) => Some(new_path),
        Err(error) => {
            warn!(%error, path = %path.display(), "cannot rename a damaged snapshot");
            None
        }
    }
}
