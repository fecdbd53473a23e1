//! The session service, which reads, lists, creates, stores, updates, and revokes sessions. Every
//! entry point is a thin translation layer over it: HTTP, `redis`, forward-auth, OAuth, devices,
//! the console, and the import.
//!
//! The rules that apply to all entry points are implemented here once:
//!
//! - who may act on a session: [`caller`]
//! - how up to date the state must be: [`consistency`]
//! - how long a write may take, and whether it was applied: [`write`](mod@write)
//! - what the audit log records: [`audit`]
//!
//! Anything that must be atomic is decided in `apply`. This crate uses no HTTP or Redis protocol
//! types.

#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    reason = "only the node uses this crate; a comment must say more than the name"
)]

pub mod actors;
pub mod arrival;
pub mod audit;
pub mod call;
pub mod caller;
pub mod consistency;
pub mod console;
pub mod credential;
pub mod error;
pub mod find;
pub mod identify;
pub mod json;
pub mod jwt;
pub mod node;
pub mod notes;
pub mod outbound;
pub mod own_token;
pub mod provider;
pub mod provider_keys;
pub mod refusals;
pub mod rewrap;
#[cfg(test)]
mod sample;
pub mod scope;
pub mod sessions;
pub mod stored;
pub mod webhooks;
pub mod write;
