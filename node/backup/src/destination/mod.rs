//! Access to a backup destination, which is a directory or a bucket.

mod activity;
pub(crate) mod directory;
pub(crate) mod files;
pub(crate) mod inventory;
pub(crate) mod old_formats;
mod stall;
pub(crate) mod storage;

pub use activity::{ActivityMonitor, Impact};
pub use directory::check_backup_directory;
pub use files::{BackupFiles, PendingBackup};
pub use inventory::{Destination, Inventory, StoredCluster};
