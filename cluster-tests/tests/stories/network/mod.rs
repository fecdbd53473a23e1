//! Nodes are paused, cut off or far apart.

mod far_apart;
mod five_machines;
mod late_responses;
mod minority;
pub(crate) mod paused_follower;
mod paused_leader;
mod paused_streams;
