//! Compact collections for the tables and indexes of the state.

pub mod chunked_map;
pub mod prefix_index;
