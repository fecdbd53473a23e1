//! Acknowledged writes survive crashes and lost or damaged disks.

mod archive;
mod archive_rollback;
mod backup_under_load;
mod catch_up;
mod damaged_directory;
mod disk_rollback;
mod divergence;
mod failed_entry;
mod fsync;
mod full_disk;
mod join_by_snapshot;
mod quorum_loss;
mod wiped_disk;
