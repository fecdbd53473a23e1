//! The names of the store's files, and the data directory lock.

use super::disk;
use super::error::OpenError;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::File;
use std::path::Path;

/// All files that an incomplete store may contain.
pub(crate) const OWN: [&str; 14] = [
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
];

/// Files that exist only in a complete store.
pub(crate) const OWN_WHEN_MADE: [&str; 1] = ["FORMAT"];

/// Returns the names of all store files, starting with the header.
pub(crate) fn own_names() -> impl Iterator<Item = &'static str> {
    OWN_WHEN_MADE.into_iter().chain(OWN)
}

pub(crate) struct DirectoryLock(File);

impl DirectoryLock {
    fn take(file: File) -> Result<Self, Errno> {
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
#[must_use]
pub fn is_in_use(data_dir: &Path) -> bool {
    let held = |file| matches!(DirectoryLock::take(file), Err(Errno::WOULDBLOCK));
    File::open(data_dir.join("LOCK")).is_ok_and(held)
}

/// Locks the directory, so that no other process can use it.
pub(crate) fn lock(path: &Path) -> Result<DirectoryLock, OpenError> {
    let name = path.join("LOCK");
    let file = disk::private()
        .create(true)
        .truncate(false)
        .open(&name)
        .map_err(|error| OpenError::failed("open", &name, error))?;
    match DirectoryLock::take(file) {
        Ok(lock) => Ok(lock),
        Err(Errno::WOULDBLOCK) => Err(OpenError::Locked(path.to_owned())),
        Err(error) => Err(OpenError::failed("lock", &name, error.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_of_the_file_keeps_no_lock() {
        let folder = tempfile::tempdir().unwrap();
        let held = lock(folder.path()).unwrap();
        let _of_a_child = held.0.try_clone().unwrap();
        assert!(is_in_use(folder.path()));
        drop(held);
        assert!(!is_in_use(folder.path()));
    }
}
