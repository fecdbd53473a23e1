//! Resolves credentials to users.

mod activity;
mod cache;
pub(crate) mod checker;
mod in_flight;
pub(crate) mod jwt;
pub(crate) mod schedule;
pub(crate) mod user;
