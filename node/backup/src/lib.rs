//! Full backups, the continuous archive, and restores.

#![forbid(unsafe_code)]

pub mod archive;
pub mod bucket;
pub mod destination;
pub mod format;
pub mod restore;
pub mod snapshot;
pub mod tasks;

/// A message that explains to the operator why a backup can't be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RestoreError(pub String);
