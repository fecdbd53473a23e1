//! Tests of the HTTP API against a real node in this process: raw sockets, the real log, the real
//! store.
#![allow(missing_docs, clippy::unwrap_used)]

mod admin;
mod client;
mod confirm;
mod documented;
mod doors;
mod feed;
mod forward_auth;
mod fronts;
mod node;
mod oauth;
mod odd_clients;
mod public;
mod redis;
mod released;
mod scopes;
mod sessions;
mod sidecar;
mod stopping;
mod watch;
