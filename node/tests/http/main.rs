//! Tests the HTTP API over raw sockets against an in-process node with a real log and store.
#![allow(clippy::unwrap_used)]

mod admin;
mod admission;
mod api_docs;
mod client;
mod client_quirks;
mod compatibility;
mod confirm;
mod feed;
mod forward_auth;
mod hints;
mod log_scanner;
mod node;
mod oauth;
mod operations;
mod public_routes;
mod redis;
mod reverse_proxy;
mod scopes;
mod sessions;
mod shutdown;
mod side_effects;
mod sidecar;
