//! Locates a node and sends requests to it.

pub(crate) mod http;
mod pinned_certificate;
pub(crate) mod target;
pub(crate) mod trust;
