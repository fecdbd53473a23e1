//! Configuration, startup, and shutdown of a node or sidecar.

#![forbid(unsafe_code)]

pub mod boot;
pub mod config;
pub mod sidecar;
mod tasks;

/// The binary's version and commit hash.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("CURFEW_COMMIT"), ")");
