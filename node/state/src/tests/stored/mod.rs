//! Stored sessions.

mod classes;
mod disk_use;
mod early_expiry;
mod eviction;
pub(crate) mod exclusions;
mod late_saves;
mod login_field;
mod non_session;
mod quarantine;
pub(crate) mod sessions;
pub(crate) mod transactions;
