//! The HTTP routes. [`table`] lists all of them, and the other modules contain their handlers and
//! body types.

pub(crate) mod admin;
mod batch;
mod ca;
pub(crate) mod checkup;
pub(crate) mod console;
pub(crate) mod forward_auth;
pub(crate) mod health;
mod oauth;
mod openapi;
mod providers;
pub(crate) mod revocations;
mod scrape;
pub(crate) mod sessions;
pub(crate) mod table;
mod user_check;
