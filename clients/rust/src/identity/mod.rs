//! Resolves credentials to users.

mod cache;
pub(crate) mod checker;
pub(crate) mod jwt;
pub(crate) mod user;
