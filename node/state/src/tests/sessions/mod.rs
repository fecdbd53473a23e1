//! Creating, updating, and ending sessions.

pub(crate) mod acting;
mod activity;
pub(crate) mod change;
mod dropped;
mod refresh;
mod revoke;
pub(crate) mod search;
mod session_bytes;
pub(crate) mod start;
mod sweep;
mod wide;
