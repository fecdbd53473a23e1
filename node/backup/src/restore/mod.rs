//! Builds the state that a restored cluster starts with.

mod old_revocation_log;
mod restore_point;
mod revocation_replay;

pub use restore_point::{DiscardedRevocations, RestorePoint};
pub use revocation_replay::ReplaySummary;
