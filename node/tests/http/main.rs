//! Tests the HTTP API over raw sockets against an in-process node with a real log and store.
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
