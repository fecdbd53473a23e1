//! Turns the messages of a node into calls on the core. Uses no socket, no timer, and no clock but
//! the core's.
//!
//! The protocol rules of a verifier are here, whatever transport carries the bytes. [`Tracker`]
//! says what to request, and processes the responses. The test vectors of the protocol run on it.

mod position;
// For Curfew's command line, which reads the same stream.
#[doc(hidden)]
pub mod sse;
mod told;
mod tracker;

pub use tracker::Tracker;
pub(crate) use tracker::jwks;

#[doc(hidden)]
pub use position::Position;
#[doc(hidden)]
pub use sse::EVENT_MAX_BYTES;
#[doc(hidden)]
pub use tracker::{AckDue, Acknowledgement, Due, FeedError, LIST_BODY_MAX_BYTES, ListPage, News};

#[cfg(test)]
mod tests;
