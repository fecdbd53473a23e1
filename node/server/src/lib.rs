//! Runs a node or a sidecar: reads its settings, starts its parts, and stops them.

#![forbid(unsafe_code)]

pub mod boot;
pub mod bucket;
pub mod config;
pub mod sidecar;

/// The version of the binary, and the commit from which it was built.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("CURFEW_COMMIT"), ")");
