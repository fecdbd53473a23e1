//! Commands that create, update, and end sessions.

pub(crate) mod acting;
pub(crate) mod ending;
mod refresh;
mod revoke;
pub(crate) mod room;
pub(crate) mod session;
mod sweep;
