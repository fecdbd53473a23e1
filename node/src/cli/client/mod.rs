//! Locates a node and sends requests to it.

pub(crate) mod http;
mod own_certificate;
pub(crate) mod target;
pub(crate) mod trust;
