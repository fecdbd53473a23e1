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
//! What must be atomic is decided in `apply`. This module uses no type of HTTP or of the Redis
//! protocol.

pub(crate) mod acting;
pub(crate) mod arrival;
pub(crate) mod audit;
pub(crate) mod authenticate;
pub(crate) mod call;
pub(crate) mod caller;
pub(crate) mod change;
pub(crate) mod consistency;
pub(crate) mod console;
pub(crate) mod credential;
mod data;
pub(crate) mod end;
pub(crate) mod fields;
pub(crate) mod find;
pub(crate) mod identify;
pub(crate) mod jwt;
pub(crate) mod node;
pub(crate) mod own_token;
pub(crate) mod provider;
pub(crate) mod provider_keys;
pub(crate) mod scope;
pub(crate) mod search;
pub(crate) mod start;
pub(crate) mod stored;
pub(crate) mod write;
