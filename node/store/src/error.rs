//! Store errors. [`OpenError`] is written for the operator. [`StoreError`] comes from an open
//! store, and most of its variants terminate the process.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why a store does not open. Each text also says what to do.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process uses the directory.
    #[error("{} is in use by another process: stop that process, or give this node a separate data directory", .0.display())]
    Locked(PathBuf),
    /// The directory belongs to another user. The node runs as that user.
    #[error("{} belongs to another user, the one that runs the node: run this command as that user by prefixing it with `sudo -u '#{owner}'`", .path.display())]
    NotOwner {
        /// The directory.
        path: PathBuf,
        /// The id of that user.
        owner: u32,
    },
    /// The directory is not empty and holds no store. It is never overwritten.
    #[error("{} is not empty and not a curfew data directory: choose an empty directory, or for `curfew serve` an existing data directory", .0.display())]
    Foreign(PathBuf),
    /// The directory holds a store, but the caller wants to create one.
    #[error("{} already contains a node's data and will not be overwritten: choose an empty directory", .0.display())]
    Taken(PathBuf),
    /// Another version of curfew wrote the store, in a format that this version cannot read.
    #[error("{} has the store format {found:?}, but this release reads formats up to {known}: start the release that wrote it", .path.display())]
    UnknownFormat {
        /// The header file.
        path: PathBuf,
        /// The format that it names.
        found: String,
        /// The newest format that this binary can read.
        known: u16,
    },
    /// Data is missing that this disk had promised to keep.
    #[error(
        "{} has lost data ({what}): remove this node from the cluster, move its data directory aside, and add it again under a new id",
        .path.display()
    )]
    Forgot {
        /// The part of the data directory from which data is missing.
        path: PathBuf,
        /// What is missing.
        what: String,
    },
    /// The disk returned other bytes than were written.
    #[error(
        "{} is damaged ({what}): remove this node from the cluster, move its data directory aside, and add it again under a new id",
        .path.display()
    )]
    Damaged {
        /// The damaged part.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// The disk is too full for a start.
    #[error(transparent)]
    Full(DiskFull),
    /// The operating system or the database returned an error.
    #[error("cannot {doing} {}: {cause}", .path.display())]
    Failed {
        /// What was tried, as a verb.
        doing: &'static str,
        /// The file or directory that was used.
        path: PathBuf,
        /// The error that came back.
        cause: io::Error,
    },
}

/// More than a start writes: a few segments of 512 KiB and the page table of each database.
const ROOM_TO_START_MB: u64 = 16;

/// The disk is full. Data that was durable before is intact, and the start can be repeated any
/// number of times.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "the disk is full (cannot {doing} {}): free at least {ROOM_TO_START_MB} MB, and restart curfew if it has exited; no acknowledged data is lost",
    .path.display()
)]
pub struct DiskFull {
    /// What was tried, as a verb.
    doing: &'static str,
    /// The file or directory that was used.
    path: PathBuf,
}

impl DiskFull {
    /// Returns the error if the operation failed because the disk is full.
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

/// Why an open store could not do its work.
///
/// `Full`, `Failed`, `Damaged` and `Panicked` end the store: every later call returns the same
/// error, and the process must exit. `Refused` concerns only this call, and nothing has changed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The disk has no room left.
    #[error(transparent)]
    Full(DiskFull),
    /// A write, a sync or a read failed. A failed sync is never tried again.
    #[error("cannot {doing} {}: {cause}", .path.display())]
    Failed {
        /// What was tried, as a verb.
        doing: &'static str,
        /// The file or directory that was used.
        path: PathBuf,
        /// The error of the operating system or of the database.
        cause: Arc<io::Error>,
    },
    /// The disk returned other bytes than were written.
    #[error("{} is damaged: {what}", .path.display())]
    Damaged {
        /// The damaged file or database.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// A thread of the store panicked.
    #[error("a thread of the store panicked: {0}")]
    Panicked(&'static str),
    /// The store is being closed.
    #[error("the store is closed")]
    Closed,
    /// The store does not accept this call, and nothing has changed.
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
