//! Acknowledged writes survive crashes and lost or damaged disks.

mod archive;
mod backup_under_load;
mod catch_up;
mod damaged_directory;
mod disk_copies;
mod divergence;
mod failed_entry;
mod full_disk;
mod join_by_snapshot;
mod lost_majority;
mod sync_is_real;
mod wiped_disk;
