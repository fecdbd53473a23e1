//! The HTTP routes. [`table`] lists all of them, and the other modules contain their handlers and
//! body types.

#[expect(missing_docs, reason = "see `types`")]
pub(crate) mod admin;
mod ca;
pub(crate) mod checkup;
pub(crate) mod console;
pub(crate) mod forward_auth;
#[expect(missing_docs, reason = "see `types`")]
pub(crate) mod health;
mod oauth;
mod openapi;
mod providers;
#[expect(missing_docs, reason = "see `types`")]
pub(crate) mod revocations;
#[expect(missing_docs, reason = "see `types`")]
pub(crate) mod sessions;
pub(crate) mod table;
