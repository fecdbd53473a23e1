//! A test harness that runs real node processes. It kills, pauses, disconnects and restarts them,
//! and lets new nodes join.
//!
//! The harness uses only Curfew's binary, configuration file and HTTP API. It shares no code with
//! the node, so a bug in the node cannot be masked by the same bug in its tests.
//!
//! - [`cluster`] starts node processes and injects faults. [`proxy`] injects network faults between
//!   nodes.
//! - [`http`] sends requests, and [`client`] also records them in the [`history`]. [`feed`]
//!   subscribes to the revocation feed. [`load`] generates background load.
//! - [`conditions`] waits for conditions. [`check`] validates the history. [`secrets`] scans logs
//!   and data directories for leaked secrets.
//! - [`redis_client`] speaks the Redis protocol. [`stored_sessions`] uses it like a web framework
//!   and records the results in the history.
//! - [`browser`] tests pages in a real browser.
//! - [`machines`] creates network namespaces, for tests that need more than one machine.
//! - [`mock`] provides a mock identity provider and webhook receiver.

#![forbid(unsafe_code)]

pub mod acking_subscriber;
pub mod binary;
pub mod browser;
pub mod check;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod conditions;
pub mod feed;
pub mod history;
pub mod http;
pub mod load;
pub mod machines;
pub mod mock;
pub mod proxy;
pub mod redis_client;
pub mod rng;
pub mod scheduling_latency;
pub mod secrets;
pub mod service;
mod sse;
pub mod stored_sessions;
pub mod verifier;
