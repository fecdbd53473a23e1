//! The names that a store uses in its data directory, and the lock on them.

use super::disk;
use super::error::OpenError;
use std::fs::File;
use std::path::Path;

/// Everything that an interrupted creation of a store can leave behind.
pub(super) const OWN: [&str; 12] = [
    "LOCK",
    "FORMAT.part",
    "marker",
    "marker.part",
    "log",
    "tables",
    "snapshots",
    "ballast",
    "cluster",
    "cluster.part",
    "history",
    "history.part",
];

/// What a complete store has in addition.
pub(super) const OWN_WHEN_MADE: [&str; 1] = ["FORMAT"];

/// The names of everything that a store makes in its directory, the header first.
pub(super) fn own_names() -> impl Iterator<Item = &'static str> {
    OWN_WHEN_MADE.into_iter().chain(OWN)
}

/// Whether a process uses this data directory.
#[must_use]
pub fn is_in_use(data_dir: &Path) -> bool {
    let held = |file: File| {
        rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)
            == Err(rustix::io::Errno::WOULDBLOCK)
    };
    File::open(data_dir.join("LOCK")).is_ok_and(held)
}

/// Locks the directory, so that no other process can use it.
pub(super) fn lock(path: &Path) -> Result<File, OpenError> {
    let name = path.join("LOCK");
    let file = disk::private()
        .create(true)
        .truncate(false)
        .open(&name)
        .map_err(|error| OpenError::failed("open", &name, error))?;
    match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(OpenError::Locked(path.to_owned())),
        Err(error) => Err(OpenError::failed("lock", &name, error.into())),
    }
}
