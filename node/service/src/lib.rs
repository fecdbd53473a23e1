//! The session service, which reads, lists, creates, stores, updates, and revokes sessions. Every
//! entry point is a thin translation layer over it: HTTP, `redis`, forward-auth, OAuth, devices,
//! the console, and the import.
//!
//! The rules that apply to all entry points are implemented here once:
//!
//! - who may send a command: [`Command::rules`](curfew_model::command::Command::rules)
//! - who may act on a session: [`caller`]
//! - how up to date the state must be: [`consistency`]
//! - how long a write may take, and whether it was applied: [`write`](mod@write)
//! - what the audit log records: [`audit`]
//!
//! Anything that must be atomic is decided in `apply`. This crate uses no HTTP or Redis protocol
//! types.

#![forbid(unsafe_code)]

pub mod actors;
pub mod admin;
pub mod arrival;
pub mod audit;
pub mod auth;
pub mod call;
pub mod caller;
pub mod configuration;
pub mod confirmation;
pub mod consistency;
pub mod console;
pub mod credential;
pub mod custom_token;
pub mod error;
pub mod fairness;
pub mod json;
pub mod jwt;
pub mod lookup;
pub mod outbound;
mod permission;
pub mod provider;
pub mod provider_keys;
pub mod rejections;
pub mod rewrap;
pub mod service;
pub mod sessions;
#[cfg(test)]
mod test_fixtures;
pub mod webhooks;
pub mod write;

pub use curfew_model::scope;
