//! A listener's connection layer, below HTTP: sockets, TLS, and idle timeouts.

#![forbid(unsafe_code)]

pub mod arrival_time;
pub mod certificate;
pub mod certificate_tracker;
pub mod connections;
mod framing;
pub mod metered;
pub mod rejection;
pub mod server;
pub mod tls;
