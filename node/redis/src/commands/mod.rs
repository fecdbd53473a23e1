//! Redis command handlers.

pub(crate) mod call;
mod counters;
mod expiry;
mod hashes;
mod info;
mod keys;
pub(crate) mod lifetime;
mod scripts;
pub(crate) mod server;
pub(crate) mod strings;
pub(crate) mod table;
