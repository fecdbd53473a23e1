//! Creating, updating, and ending sessions.

mod activity;
mod browser;
mod byte_limit;
mod dropped_commands;
mod global_revocation;
pub(crate) mod impersonation;
mod max_age;
mod operations;
mod refresh;
mod revoke;
pub(crate) mod search;
pub(crate) mod start;
mod sweep;
pub(crate) mod update;
