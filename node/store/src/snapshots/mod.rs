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
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tracing::warn;

const LOG_TARGET: &str = "curfew_consensus::store::snapshots";

const ENDING: &str = "snap";
/// The maximum size of a received snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 256 << 30;
/// The free space that installing a snapshot must leave for the log and sled's overhead.
const INSTALL_MARGIN_BYTES: u64 = 16 << 20;

/// A shared handle to the store's snapshots.
#[derive(Clone)]
pub struct Snapshots(Arc<SnapshotParts>);

struct SnapshotParts {
    directory: Directory,
    health: Health,
    kept: usize,
    /// The verified snapshots, oldest first.
    files: Mutex<Vec<SnapshotFile>>,
    /// The last purged log entry as of startup.
    purged: Option<LogPos>,
    drafts: AtomicU64,
}

impl Snapshots {
    pub fn start(
        directory: Directory,
        health: Health,
        kept: usize,
        found: FoundSnapshots,
        purged: Option<LogPos>,
    ) -> Self {
        let files = Mutex::new(found.into_files());
        Self(Arc::new(SnapshotParts {
            directory,
            health,
            kept: kept.max(1),
            files,
            purged,
            drafts: AtomicU64::new(0),
        }))
    }

    /// Returns the newest verified snapshot, or `None` if there is a gap between it and the log,
    /// which can happen if a newer snapshot was corrupt.
    #[must_use]
    pub fn newest(&self) -> Option<SnapshotFile> {
        self.files()
            .last()
            .filter(|file| file.reaches(self.0.purged))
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
        let draft = self.draft("made")?;
        file::write(
            draft
                .file
                .try_clone()
                .map_err(|error| draft.failed(error))?,
            &draft.path,
            meta,
            rows,
        )?;
        self.keep(draft)
    }

    /// Starts receiving a snapshot into a temporary file whose name includes `name_hint`.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn receive(&self, name_hint: &str) -> Result<Receiving, StoreError> {
        Ok(Receiving {
            draft: self.draft(name_hint)?,
            received: 0,
            snapshots: self.clone(),
        })
    }

    /// Returns how many bytes must be freed to receive the rest of a snapshot and install it.
    #[must_use]
    pub fn missing_space(&self, total_bytes: u64, received_bytes: u64) -> u64 {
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
            remove(files.remove(0).path());
        }
    }

    fn draft(&self, hint: &str) -> Result<SnapshotDraft, StoreError> {
        let hint: String = hint
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(40)
            .collect();
        let number = self.0.drafts.fetch_add(1, Ordering::Relaxed);
        let path = self
            .0
            .directory
            .snapshots()
            .join(format!("{hint}-{number}.{}", disk::PART));
        let file = disk::private().create(true).truncate(true).open(&path);
        Ok(SnapshotDraft {
            file: file.map_err(|error| StoreError::failed("create", &path, error))?,
            path,
        })
    }

    /// Verifies a synced temporary file and renames it into place. Then removes older snapshots
    /// that exceed the retention limit or are much larger than the new one.
    fn keep(&self, draft: SnapshotDraft) -> Result<SnapshotFile, StoreError> {
        let file = SnapshotFile::open(&draft.path)?;
        file.verify_checksum()?;
        let path = self
            .0
            .directory
            .snapshots()
            .join(format!("{:020}.{ENDING}", file.meta().index()));
        let mut files = self.files();
        disk::rename(&draft.path, &path).map_err(|error| draft.failed(error))?;
        let file = file.named(path);
        files.retain(|other| other.path() != file.path());
        files.push(file.clone());
        files.sort_by_key(|file| file.meta().index());
        while files.len() > self.0.kept
            || files[0].meta().index() < file.meta().index() && files[0].is_oversized(file.len())
        {
            remove(files.remove(0).path());
        }
        Stats::add(&self.0.health.stats().snapshots, 1);
        Ok(file)
    }

    fn files(&self) -> MutexGuard<'_, Vec<SnapshotFile>> {
        self.0.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes an incoming snapshot to disk. Dropping it before `finish` deletes the partial file.
pub struct Receiving {
    draft: SnapshotDraft,
    received: u64,
    snapshots: Snapshots,
}

impl Receiving {
    /// Writes a chunk at its offset. A chunk may be written more than once. Blocking.
    ///
    /// # Errors
    /// Fails if the chunk would leave a gap, the snapshot exceeds 256 GiB, or the write fails.
    pub fn write_at(&mut self, offset: u64, chunk: &[u8]) -> Result<(), StoreError> {
        if offset > self.received {
            return Err(StoreError::Refused("a chunk of a snapshot is missing"));
        }
        let end = offset.saturating_add(chunk.len() as u64);
        if end > SNAPSHOT_BYTES_MAX {
            return Err(StoreError::Refused("a snapshot is larger than 256 GiB"));
        }
        self.draft
            .file
            .write_all_at(chunk, offset)
            .map_err(|error| self.draft.failed(error))?;
        self.received = self.received.max(end);
        Ok(())
    }

    /// Syncs, verifies, and stores the snapshot. Blocking.
    ///
    /// # Errors
    /// Fails and deletes the file if the snapshot is incomplete or corrupt.
    pub fn finish(self) -> Result<SnapshotFile, StoreError> {
        self.draft
            .file
            .sync_all()
            .map_err(|error| self.draft.failed(error))?;
        SnapshotFile::open(&self.draft.path)?.verify()?;
        self.snapshots.keep(self.draft)
    }
}

/// An unverified snapshot file, which is deleted on drop unless it has been renamed.
struct SnapshotDraft {
    file: File,
    path: PathBuf,
}

impl SnapshotDraft {
    fn failed(&self, error: std::io::Error) -> StoreError {
        StoreError::failed("write the snapshot", &self.path, error)
    }
}

impl Drop for SnapshotDraft {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

fn remove(path: &Path) {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            warn!(target: LOG_TARGET, %error, path = %path.display(), "cannot remove a snapshot")
        }
        _ => {}
    }
}

// Every snapshot is verified at startup. A corrupt one doesn't prevent startup, but is renamed so
// that an operator can examine it. Only the newest corrupt file is retained.

const DAMAGED: &str = "damaged";

/// The valid snapshots found at startup, oldest first.
pub struct FoundSnapshots(Vec<SnapshotFile>);

impl FoundSnapshots {
    pub fn none() -> Self {
        Self(Vec::new())
    }

    /// Verifies the snapshots in `dir`, renames damaged ones, and removes unfinished ones.
    pub fn find_and_verify(dir: &Path) -> Result<Self, OpenError> {
        let (mut files, mut damaged) = (Vec::new(), Vec::new());
        for path in paths(dir)? {
            match path.extension().and_then(|ending| ending.to_str()) {
                Some(disk::PART) => fs::remove_file(&path)
                    .map_err(|error| OpenError::failed("remove", &path, error))?,
                Some(DAMAGED) => damaged.push(path),
                Some(ENDING) => match verified(&path) {
                    Some(file) => files.push(file),
                    None => damaged.extend(set_aside(&path)),
                },
                _ => {}
            }
        }
        damaged.sort();
        damaged.pop();
        damaged.iter().for_each(|path| remove(path));
        files.sort_by_key(|file| file.meta().index());
        Ok(Self(files))
    }

    /// Returns the newest snapshot, unless there is a gap between it and the log.
    pub fn newest(&self, purged: Option<LogPos>) -> Option<&SnapshotFile> {
        self.0.last().filter(|file| file.reaches(purged))
    }

    pub(crate) fn into_files(self) -> Vec<SnapshotFile> {
        self.0
    }
}

fn paths(dir: &Path) -> Result<Vec<PathBuf>, OpenError> {
    let entries =
        fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    entries.map_err(|error| OpenError::failed("read", dir, error))
}

fn verified(path: &Path) -> Option<SnapshotFile> {
    let file = SnapshotFile::open(path).and_then(|file| file.verify_checksum().map(|()| file));
    file.inspect_err(|error| warn!(target: LOG_TARGET, %error, "a snapshot is damaged, so the node does not use it"))
        .ok()
}

/// Renames a damaged file and returns its new path, or `None` if it cannot be renamed.
fn set_aside(path: &Path) -> Option<PathBuf> {
    let aside = path.with_extension(DAMAGED);
    match fs::rename(path, &aside) {
        Ok(()) => Some(aside),
        Err(error) => {
            warn!(target: LOG_TARGET, %error, path = %path.display(), "cannot rename a damaged snapshot");
            None
        }
    }
}
