//! Commands that create, update, and end sessions.

mod browser;
pub(crate) mod eviction;
pub(crate) mod impersonation;
mod max_age;
pub(super) mod operation;
mod refresh;
mod revoke;
pub(crate) mod session;
mod sweep;
pub(crate) mod termination;
mod user_limit;
