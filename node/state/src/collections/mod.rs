//! Compact collections for the tables and indexes of the state.

pub(crate) mod application_sessions;
pub(crate) mod chunked_map;
pub(crate) mod eviction_order;
pub(crate) mod prefix_index;
pub(crate) mod random_key_map;
pub(crate) mod session_bitmap;
