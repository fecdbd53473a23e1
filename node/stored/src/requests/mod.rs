//! Follows what each request reads and closes, which is the evidence for late saves
//! (`state/src/queries/late_saves.rs`), and makes requests take turns on a key.

pub(crate) mod closed_keys;
pub(crate) mod key_locks;
pub(crate) mod recent_reads;
mod regeneration;
