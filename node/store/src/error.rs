//! Store errors. [`OpenError`] is written for the operator. [`StoreError`] comes from an open
//! store, and most of its variants terminate the process.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// An error opening a store. The messages tell the operator how to fix the problem.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{} is in use by another process: stop that process, or give this node a separate data directory", .0.display())]
    Locked(PathBuf),
    #[error("{} belongs to another user, the one that runs the node: run this command as that user by prefixing it with `sudo -u '#{owner}'`", .path.display())]
    NotOwner {
        path: PathBuf,
        /// The owner's user ID.
        owner: u32,
    },
    /// The directory contains unrelated files and no store.
    #[error("{} is not empty and not a curfew data directory: choose an empty directory, or for `curfew serve` an existing data directory", .0.display())]
    Foreign(PathBuf),
    /// A store can't be created because the directory already contains one.
    #[error("{} already contains a node's data and will not be overwritten: choose an empty directory", .0.display())]
    Taken(PathBuf),
    /// The store was written by an incompatible release.
    #[error("{} has the store format {found:?}, but this release reads formats up to {known}: start the release that wrote it", .path.display())]
    UnknownFormat {
        /// The header file.
        path: PathBuf,
        /// The format version in the header.
        found: String,
        /// The newest format that this binary can read.
        known: u16,
    },
    /// Data that had been durably written is missing.
    #[error(
        "{} has lost data ({what}): remove this node from the cluster, move its data directory aside, and add it again under a new id",
        .path.display()
    )]
    Forgot { path: PathBuf, what: String },
    /// The stored data is corrupt.
    #[error(
        "{} is damaged ({what}): remove this node from the cluster, move its data directory aside, and add it again under a new id",
        .path.display()
    )]
    Damaged { path: PathBuf, what: String },
    #[error(transparent)]
    Full(DiskFull),
    /// The operating system or the database returned an error.
    #[error("cannot {doing} {}: {cause}", .path.display())]
    Failed {
        doing: &'static str,
        path: PathBuf,
        cause: io::Error,
    },
}

/// An upper bound on what startup writes: a few 512 KiB segments and each database's page table.
const ROOM_TO_START_MB: u64 = 16;

/// The disk is full. Previously synced data is intact, so it is safe to retry startup.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "the disk is full (cannot {doing} {}): free at least {ROOM_TO_START_MB} MB, and restart curfew if it has exited; no acknowledged data is lost",
    .path.display()
)]
pub struct DiskFull {
    doing: &'static str,
    path: PathBuf,
}

impl DiskFull {
    /// Returns `None` unless `cause` indicates a full disk.
    fn from_cause(doing: &'static str, path: &Path, cause: &io::Error) -> Option<Self> {
        (cause.kind() == io::ErrorKind::StorageFull).then(|| Self {
            doing,
            path: path.to_owned(),
        })
    }
}

impl OpenError {
    pub(crate) fn failed(doing: &'static str, path: &Path, cause: io::Error) -> Self {
        DiskFull::from_cause(doing, path, &cause).map_or_else(
            || Self::Failed {
                doing,
                path: path.to_owned(),
                cause,
            },
            Self::Full,
        )
    }

    pub(crate) fn damaged(path: &Path, what: impl Into<String>) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            what: what.into(),
        }
    }

    pub(crate) fn forgot(path: &Path, what: impl Into<String>) -> Self {
        Self::Forgot {
            path: path.to_owned(),
            what: what.into(),
        }
    }
}

impl From<StoreError> for OpenError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Damaged { path, what } => Self::Damaged { path, what },
            StoreError::Full(full) => Self::Full(full),
            StoreError::Failed { doing, path, cause } => Self::Failed {
                doing,
                path,
                cause: io::Error::new(cause.kind(), cause.to_string()),
            },
            other => Self::Failed {
                doing: "open",
                path: PathBuf::new(),
                cause: io::Error::other(other.to_string()),
            },
        }
    }
}

/// An error from an open store.
///
/// `DiskFull`, `Io`, `Damaged`, and `Panicked` are fatal: every later call returns the same error,
/// and the process must exit.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Full(DiskFull),
    /// A read, write, or sync failed. A failed sync is never retried.
    #[error("cannot {doing} {}: {cause}", .path.display())]
    Failed {
        doing: &'static str,
        path: PathBuf,
        cause: Arc<io::Error>,
    },
    /// The stored data is corrupt.
    #[error("{} is damaged: {what}", .path.display())]
    Damaged { path: PathBuf, what: String },
    #[error("a thread of the store panicked: {0}")]
    Panicked(&'static str),
    #[error("the store is closed")]
    Closed,
    /// The call was invalid and had no effect. The store remains usable.
    #[error("{0}")]
    Refused(&'static str),
}

impl StoreError {
    pub(crate) fn failed(doing: &'static str, path: &Path, cause: io::Error) -> Self {
        let full = DiskFull::from_cause(doing, path, &cause).map(Self::Full);
        full.unwrap_or_else(|| Self::Failed {
            doing,
            path: path.to_owned(),
            cause: Arc::new(cause),
        })
    }

    pub(crate) fn damaged(path: &Path, what: impl Into<String>) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            what: what.into(),
        }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        match &error {
            StoreError::Full(_) => Self::new(io::ErrorKind::StorageFull, error),
            StoreError::Failed { cause, .. } => Self::new(cause.kind(), error),
            StoreError::Damaged { .. } => Self::new(io::ErrorKind::InvalidData, error),
            _ => Self::other(error),
        }
    }
}
