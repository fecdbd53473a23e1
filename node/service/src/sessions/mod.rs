//! Creates, authenticates, updates, and revokes sessions.

pub mod acting;
pub mod authenticate;
pub mod change;
mod data;
pub mod end;
pub mod fields;
pub mod refresh;
pub mod search;
pub mod start;
pub mod versions;
