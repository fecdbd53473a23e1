//! What a node stores by itself if `backup.directory` is set: backups on a schedule, and parts with
//! what has ended since. The cluster secret encrypts both.

mod blocking;
pub(super) mod directory;
mod drafts;
pub(super) mod files;
pub(super) mod parts;
pub(super) mod schedule;
mod writer;
