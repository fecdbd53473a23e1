//! Settings that a node persists across restarts.

pub(super) mod cluster_metadata;
pub(super) mod flags;
pub(super) mod member_file;
