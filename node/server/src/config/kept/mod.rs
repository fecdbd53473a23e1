//! Settings that a node persists across restarts.

pub(super) mod flags;
pub(super) mod formed;
pub(super) mod member_file;
