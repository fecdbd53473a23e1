//! The keys that PHP requests have recently closed.
//!
//! `session_regenerate_id()` deletes or saves the old key, reconnects, reads the new key, and saves
//! it when the request ends. Nothing but the user and the timing connects the two keys, and the second
//! connection may reach a different node. Every node therefore learns about closed keys from the log.

mod history;
mod max_age;
mod moves;

pub(crate) use history::{ClosedKeys, Found, RECONNECT_MAX_MS, Read, SAME_LOGIN_MAX_MS};
pub(crate) use max_age::Continuation;
