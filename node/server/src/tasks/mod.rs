//! Work that continues while a node runs.

pub(crate) mod certificate_issuer;
pub(crate) mod event_listener;
#[cfg(target_os = "linux")]
pub(crate) mod huge_pages;
pub(crate) mod memory;
pub(crate) mod metrics;
pub(crate) mod production_readiness;
pub(crate) mod voters_file;
