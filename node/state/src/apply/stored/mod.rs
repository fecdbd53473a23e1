//! The commands for sessions that an application stores under its own keys.

mod behavior;
mod capacity;
mod fields;
mod import;
mod key_migration;
mod login_field;
mod moves;
mod non_session;
mod relogin;
mod session;
pub(crate) mod transaction;
