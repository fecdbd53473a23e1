//! The continuous backup archive, which stores full snapshots (bases) and later changes (segments).
//!
//! Each cluster has a directory `changes/CLUSTER/` in the backup destination:
//!
//! | File | Contents |
//! |---|---|
//! | `INDEX-NODE.base` | All rows at `INDEX` |
//! | `AFTER-INDEX-NODE.segment` | The latest value or deletion of every row changed in `(AFTER, INDEX]` |
//! | `head` | The current writer, and how far the archive reaches |
//! | `replaced` | The fence marker, if a restore has replaced the cluster |
//!
//! Applying a segment to any state from `AFTER` through `INDEX` yields the state at `INDEX`.
//! Overlapping segments are therefore harmless, and correctness never depends on having a single
//! writer.
//!
//! All functions are blocking. This module never reads the clock, and performs all I/O through
//! [`Storage`].

mod archiver;
mod files;
mod layout;
mod load;
mod retention;
mod rows;
mod scrub;

pub(crate) use archiver::TAKEOVER_TIMEOUT_MS;
pub use archiver::{ArchiveStatus, Archiver, ArchiverSettings};
pub(crate) use files::none_if_lost;
pub use files::{Archive, ArchiveError, Head, Storage, Tip, WriteContent};
pub use layout::{ARCHIVE_DIRECTORY, ArchiveFile};
pub use load::{ArchivedState, GapPolicy};
