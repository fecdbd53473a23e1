//! The session service: read, list, start, store, change, end. Every way in calls it, and only
//! translates: HTTP, `redis`, forward-auth, OAuth, devices, the console and the import.
//!
//! Each rule that holds for all of them is here once:
//!
//! - who may act on a session: [`caller`]
//! - how recent the state must be: [`consistency`]
//! - how long a write may take, and whether it is done, not done or unknown: [`write`](mod@write)
//! - what the audit log gets: [`audit`]
//!
//! What must be atomic is decided in `apply`. This crate uses no type of HTTP or of the Redis
//! protocol.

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
