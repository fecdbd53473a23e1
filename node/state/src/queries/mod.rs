//! Read-only queries on the state.

mod applications;
mod dropped;
pub(crate) mod encrypted;
pub(crate) mod exclusions;
mod export;
pub(crate) mod growth;
pub(crate) mod keys_read;
mod read;
mod room;
pub(crate) mod search;
pub(crate) mod stores;
