//! The names of the store's files, and the data directory lock.

use super::disk;
use super::error::OpenError;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::File;
use std::path::Path;

/// All files that an incomplete store may contain.
pub(crate) const STORE_FILES: [&str; 16] = [
    "LOCK",
    "FORMAT.part",
    "marker",
    "marker.part",
    "log",
    "tables",
    "tables.part",
    "tables.old",
    "snapshots",
    "ballast",
    "cluster",
    "cluster.part",
    "history",
    "history.part",
    "fenced",
    "fenced.part",
];

/// Files that exist only in a complete store.
pub(crate) const HEADER_FILES: [&str; 1] = ["FORMAT"];

/// Returns the names of all store files, starting with the header.
pub(crate) fn store_file_names() -> impl Iterator<Item = &'static str> {
    HEADER_FILES.into_iter().chain(STORE_FILES)
}

pub(crate) struct DirectoryLock(File);

impl DirectoryLock {
    fn try_acquire(file: File) -> Result<Self, Errno> {
        flock(&file, FlockOperation::NonBlockingLockExclusive).map(|()| Self(file))
    }
}

impl Drop for DirectoryLock {
    /// Unlocks explicitly, because a forked child shares the file descriptor until it calls `exec`.
    fn drop(&mut self) {
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

/// Returns whether the data directory is locked.
pub fn is_in_use(data_dir: &Path) -> bool {
    let is_locked = |file| matches!(DirectoryLock::try_acquire(file), Err(Errno::WOULDBLOCK));
    File::open(data_dir.join("LOCK")).is_ok_and(is_locked)
}

/// Locks the directory, so that no other process can use it.
pub(crate) fn lock(path: &Path) -> Result<DirectoryLock, OpenError> {
    let lock_path = path.join("LOCK");
    let file = disk::private_options()
        .create(true)
        .truncate(false)
        .open(&lock_path)
        .map_err(|error| OpenError::io("open", &lock_path, error))?;
    match DirectoryLock::try_acquire(file) {
        Ok(lock) => Ok(lock),
        Err(Errno::WOULDBLOCK) => Err(OpenError::Locked(path.to_owned())),
        Err(error) => Err(OpenError::io("lock", &lock_path, error.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_releases_lock_despite_duplicated_descriptor() {
        let dir = tempfile::tempdir().unwrap();
        let guard = lock(dir.path()).unwrap();
        let _duplicate = guard.0.try_clone().unwrap();
        assert!(is_in_use(dir.path()));
        drop(guard);
        assert!(!is_in_use(dir.path()));
    }
}
