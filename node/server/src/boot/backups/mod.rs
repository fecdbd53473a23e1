//! What a node stores automatically if `backup.directory` is set: scheduled backups, and a
//! revocation log of what has ended since. Both are encrypted with the cluster secret.

mod blocking;
pub(super) mod directory;
mod drafts;
pub(super) mod files;
pub(super) mod parts;
pub(super) mod schedule;
mod writer;
