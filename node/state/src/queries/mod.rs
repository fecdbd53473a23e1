//! Read-only queries on the state.

pub(crate) mod application_stores;
mod applications;
pub(crate) mod databases;
pub(crate) mod disk_use;
mod dropped_commands;
pub(crate) mod encrypted_values;
pub(crate) mod exclusions;
mod export;
pub(crate) mod late_saves;
mod logins;
mod old_late_saves;
pub(crate) mod operations;
mod overlaps;
mod read;
mod revoked_logins;
pub(crate) mod search;
mod stored_sessions;
