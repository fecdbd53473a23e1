//! Creates, authenticates, updates, and revokes sessions.

pub mod authenticate;
pub mod browser;
mod data;
pub mod fields;
pub mod impersonation;
pub mod keyed_data;
pub mod login_field;
pub mod operation;
pub mod refresh;
pub mod revoke;
mod selection;
pub mod selector;
pub mod start;
mod stored_logins;
pub mod update;
pub mod versions;
