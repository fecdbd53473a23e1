//! A listener's connection layer, below HTTP: sockets, TLS, and idle timeouts.

#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    reason = "only the node uses this crate; a comment must say more than the name"
)]

pub mod awake;
pub mod certificate;
pub mod connections;
pub mod refusal;
pub mod server;
pub mod shown;
pub mod tls;
