//! A test harness that runs real node processes. It kills, pauses, disconnects and restarts them,
//! and lets new nodes join.
//!
//! The harness uses only Curfew's binary, configuration file and HTTP API. It shares no code with
//! the node, so that a mistake in the node is not repeated in its tests.
//!
//! - [`cluster`] starts node processes and injects faults. [`proxy`] forwards each link between two
//!   nodes, and can disturb it.
//! - [`http`] sends requests. [`client`] also records the results in the [`history`]. [`feed`] follows the
//!   revocation feed. [`load`] keeps sending requests.
//! - [`facts`] waits for conditions. [`check`] judges the history. [`secrets`] searches logs and
//!   data directories for secrets.
//! - [`redis_client`] reads and writes sessions as a web framework does. [`stored`] records that in
//!   the history.
//! - [`browser`] drives a real browser, and checks its pages.
//! - [`machines`] creates network namespaces, for tests that need more than one machine.
//! - [`mock`] has a login provider and a receiver of webhooks, which the nodes call.

#![forbid(unsafe_code)]

pub mod acking;
pub mod binary;
pub mod browser;
pub mod check;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod facts;
pub mod feed;
pub mod history;
pub mod http;
pub mod lateness;
pub mod load;
pub mod machines;
pub mod mock;
pub mod proxy;
pub mod redis_client;
pub mod rng;
pub mod secrets;
pub mod service;
mod sse;
pub mod stored;
pub mod verifier;
