//! Tests with paused, partitioned, or distant nodes.

mod five_node_cluster;
mod minority_partition;
mod partial_partition;
mod paused_node;
mod paused_streams;
