//! Read-only queries on the state.

mod applications;
mod dropped;
pub(crate) mod encrypted;
pub(crate) mod exclusions;
mod export;
pub(crate) mod growth;
mod keys_read;
pub(crate) mod late_saves;
mod read;
mod room;
pub(crate) mod search;
pub(crate) mod stores;
