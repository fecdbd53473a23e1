//! The files in which a node saves settings for its next start.

pub(super) mod flags;
pub(super) mod formed;
pub(super) mod member_file;
