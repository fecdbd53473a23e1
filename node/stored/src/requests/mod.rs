//! Follows what each request reads and closes, which is the evidence for late saves
//! (`state/src/queries/late_saves.rs`).

pub(crate) mod closed_keys;
pub(crate) mod recent_reads;
mod regeneration;
