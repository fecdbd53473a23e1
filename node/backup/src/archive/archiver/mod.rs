//! Decides what a node writes to the archive.
//!
//! A node may change the archive only if it has applied everything in the archive. The `head` file
//! names one such node as the writer. The others are standbys, which buffer unarchived changes and
//! take over if `head` stops changing. If several take over at once, the last to write `head` wins.
//!
//! A node repeatedly calls [`Archiver::read_head`], waits for a read barrier, and calls
//! [`Archiver::write_changes`]. It runs [`Archiver::maintain`] and [`Archiver::renew_head`]
//! concurrently, so that a long upload delays neither segments nor `head`.
//!
//! `state/src/changes.rs` tracks the changed rows, and `backup/src/tasks/` runs the archiver.

mod maintenance;
mod progress;
mod writer;

pub use progress::ArchiveStatus;
pub(crate) use writer::TAKEOVER_TIMEOUT_MS;
pub use writer::{Archiver, ArchiverSettings};
