//! Resolves credentials to users.

mod activity;
mod cache;
pub(crate) mod checker;
pub(crate) mod jwt;
mod schedule;
pub(crate) mod user;
