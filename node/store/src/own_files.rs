//! The file names that a store uses in its data directory, and the lock on them.

use super::disk;
use super::error::OpenError;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::File;
use std::path::Path;

/// Everything that an interrupted creation of a store can leave behind.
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

/// What a complete store has in addition.
pub(crate) const OWN_WHEN_MADE: [&str; 1] = ["FORMAT"];

/// The names of everything that a store makes in its directory, the header first.
pub(crate) fn own_names() -> impl Iterator<Item = &'static str> {
    OWN_WHEN_MADE.into_iter().chain(OWN)
}

/// The lock of a data directory.
pub(crate) struct DirectoryLock(File);

impl DirectoryLock {
    fn take(file: File) -> Result<Self, Errno> {
        flock(&file, FlockOperation::NonBlockingLockExclusive).map(|()| Self(file))
    }
}

impl Drop for DirectoryLock {
    /// Closing is not enough: a child process has a copy of the file until it starts its program.
    fn drop(&mut self) {
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

/// Whether a process uses this data directory.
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
