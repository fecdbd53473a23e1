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
    NotDataDirectory(PathBuf),
    /// A store can't be created because the directory already contains one.
    #[error("{} already contains a node's data and will not be overwritten: choose an empty directory", .0.display())]
    AlreadyExists(PathBuf),
    /// The store was written by an incompatible release.
    #[error("{} has the store format {found:?}, but this release reads formats up to {supported}: start the release that wrote it", .path.display())]
    UnknownFormat {
        /// The header file.
        path: PathBuf,
        /// The format version in the header.
        found: String,
        /// The newest format that this binary can read.
        supported: u16,
    },
    /// Data that had been durably written is missing.
    #[error(
        "{} has lost data ({reason}): remove this node from the cluster, move its data directory aside, and add it again under a new id",
        .path.display()
    )]
    DataLost { path: PathBuf, reason: String },
    /// The stored data is corrupt.
    #[error(
        "{} is damaged ({reason}): remove this node from the cluster, move its data directory aside, and add it again under a new id",
        .path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    #[error(transparent)]
    DiskFull(DiskFull),
    /// The operating system or the database returned an error.
    #[error("cannot {action} {}: {cause}", .path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        cause: io::Error,
    },
}

/// An upper bound on what startup writes: a few 512 KiB segments and each database's page table.
const STARTUP_SPACE_MB: u64 = 16;

/// The disk is full. Previously synced data is intact, so it is safe to retry startup.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "the disk is full (cannot {action} {}): free at least {STARTUP_SPACE_MB} MB, and restart curfew if it has exited; no acknowledged data is lost",
    .path.display()
)]
pub struct DiskFull {
    action: &'static str,
    path: PathBuf,
}

impl DiskFull {
    /// Returns `None` unless `cause` indicates a full disk.
    fn from_io_error(action: &'static str, path: &Path, cause: &io::Error) -> Option<Self> {
        (cause.kind() == io::ErrorKind::StorageFull).then(|| Self {
            action,
            path: path.to_owned(),
        })
    }
}

impl OpenError {
    pub(crate) fn io(action: &'static str, path: &Path, cause: io::Error) -> Self {
        DiskFull::from_io_error(action, path, &cause).map_or_else(
            || Self::Io {
                action,
                path: path.to_owned(),
                cause,
            },
            Self::DiskFull,
        )
    }

    pub(crate) fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }

    pub(crate) fn data_lost(path: &Path, reason: impl Into<String>) -> Self {
        Self::DataLost {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }
}

impl From<StoreError> for OpenError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Damaged { path, reason } => Self::Damaged { path, reason },
            StoreError::DiskFull(full) => Self::DiskFull(full),
            StoreError::Io {
                action,
                path,
                cause,
            } => Self::Io {
                action,
                path,
                cause: io::Error::new(cause.kind(), cause.to_string()),
            },
            other => Self::Io {
                action: "open",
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
    DiskFull(DiskFull),
    /// A read, write, or sync failed. A failed sync is never retried.
    #[error("cannot {action} {}: {cause}", .path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        cause: Arc<io::Error>,
    },
    /// The stored data is corrupt.
    #[error("{} is damaged: {reason}", .path.display())]
    Damaged { path: PathBuf, reason: String },
    #[error("a thread of the store panicked: {0}")]
    Panicked(&'static str),
    #[error("the store is closed")]
    Closed,
    /// The call was invalid and had no effect. The store remains usable.
    #[error("{0}")]
    Rejected(&'static str),
}

impl StoreError {
    pub(crate) fn io(action: &'static str, path: &Path, cause: io::Error) -> Self {
        let full = DiskFull::from_io_error(action, path, &cause).map(Self::DiskFull);
        full.unwrap_or_else(|| Self::Io {
            action,
            path: path.to_owned(),
            cause: Arc::new(cause),
        })
    }

    pub(crate) fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        match &error {
            StoreError::DiskFull(_) => Self::new(io::ErrorKind::StorageFull, error),
            StoreError::Io { cause, .. } => Self::new(cause.kind(), error),
            StoreError::Damaged { .. } => Self::new(io::ErrorKind::InvalidData, error),
            _ => Self::other(error),
        }
    }
}
