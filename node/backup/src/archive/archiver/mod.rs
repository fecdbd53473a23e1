//! Decides what a node writes to the archive.
//!
//! A node changes the archive only if its history contains the archive's latest state. Among such
//! nodes, the one named in `head` is the writer. The others are standbys, which keep the changes
//! that `head` doesn't cover yet and take over if it stops changing. If several nodes take over at
//! once, the last one to write `head` wins.
//!
//! A node repeatedly calls [`Archiver::read_head`], waits for a read barrier, and calls
//! [`Archiver::write_changes`]. It runs [`Archiver::maintain`] and [`Archiver::renew_head`]
//! concurrently, so that a long upload delays neither segments nor `head`.

mod maintenance;
mod progress;
mod writer;

pub use progress::ArchiveStatus;
pub use writer::{Archiver, ArchiverSettings};
