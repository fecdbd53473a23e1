//! Builds the state that a restored cluster starts with.

mod log_file;
mod other_clusters;
mod restore_point;
mod revocation_replay;

pub use restore_point::{DiscardedRevocations, RestorePoint};
pub use revocation_replay::ReplaySummary;
