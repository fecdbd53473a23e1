//! Nodes are paused, cut off or far apart.

mod far_apart;
mod five_machines;
mod minority;
pub(crate) mod paused_node;
mod paused_streams;
