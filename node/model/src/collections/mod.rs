//! Compact collections for the tables and indexes of the state.

pub mod application_sessions;
pub mod chunked_map;
pub mod eviction_order;
pub mod prefix_index;
pub mod random_key_map;
pub mod session_bitmap;
