//! What a node does if `backup.directory` is set: it archives changes continuously, creates
//! scheduled backups, and watches the destination for other clusters.

mod archiving;
mod blocking;
pub(super) mod directory;
pub(super) mod files;
pub(super) mod inventory;
pub(super) mod parts;
mod schedule;
mod storage;
pub(super) mod tasks;
mod watch;
