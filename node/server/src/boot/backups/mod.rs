//! Continuous archiving, scheduled backups, and detection of other clusters at the destination.
//! Enabled by `backup.directory`.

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
