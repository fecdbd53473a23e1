//! Translates a node's messages into calls on the core. This module uses no sockets or timers, and
//! reads only the core's clock.
//!
//! It implements the verifier's side of the feed protocol independently of the transport.
//! [`Tracker`] determines what to request and processes the responses. The protocol's test vectors
//! run against it.

mod messages;
mod position;
#[doc(hidden)]
pub mod sse; // The Curfew CLI reads the same stream.
mod tracker;

pub use tracker::Tracker;
pub(crate) use tracker::store_jwks;

#[doc(hidden)]
pub use position::Position;
#[doc(hidden)]
pub use sse::EVENT_MAX_BYTES;
#[doc(hidden)]
pub use tracker::{
    AckDue, Acknowledgement, Due, FeedError, FeedUpdate, LIST_BODY_MAX_BYTES, ListPage,
};

#[cfg(test)]
mod tests;
