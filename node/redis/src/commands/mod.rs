//! The commands for sessions.

pub(crate) mod call;
mod expiry;
mod keys;
pub(crate) mod lifetime;
pub(crate) mod pattern;
mod script;
pub(crate) mod server;
pub(crate) mod table;
pub(crate) mod values;
