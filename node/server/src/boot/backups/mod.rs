//! Continuous archiving, scheduled backups, and detection of other clusters at the destination.
//! Enabled by `backup.directory`.

mod archive_task;
mod blocking;
pub(super) mod directory;
pub(super) mod files;
pub(super) mod inventory;
pub(super) mod revocation_log;
mod schedule;
mod storage;
pub(super) mod tasks;
mod watcher;
