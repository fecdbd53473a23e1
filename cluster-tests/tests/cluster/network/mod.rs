//! Nodes are paused, cut off or far apart.

mod five_machines;
mod minority;
mod paused_node;
mod paused_streams;
