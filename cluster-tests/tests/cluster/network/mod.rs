//! Tests with paused, partitioned, or distant nodes.

mod five_machines;
mod minority;
mod paused_node;
mod paused_streams;
