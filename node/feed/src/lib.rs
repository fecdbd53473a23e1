//! The revocation feed, which sends every revocation that this node has applied to all subscribers,
//! in order (G8).
//!
//! All streams share one bounded ring of encoded frames. A stream that falls behind the ring reads
//! the missed revocations from the replicated state, which retains them. As a result, a slow
//! subscriber uses no extra memory and delays no other subscriber, and no revocation is silently
//! skipped. If the state has already deleted a missed revocation, the stream sends `resync`.
//!
//! This crate is independent of HTTP, actors, and Raft. Callers report what was applied
//! ([`Hub::publish`], [`Hub::publish_snapshot`]) and how fresh the node is
//! ([`Hub::publish_heartbeat`]). [`Stream::try_next`] returns bytes, and [`Hub::signals`] indicates
//! when to call it. The JSON types are part of the HTTP contract, but live here because each frame
//! is encoded once for all streams.

#![forbid(unsafe_code)]

mod confirm;
mod cursor;
mod frame;
mod freshness;
mod hub;
mod leases;
mod list;
mod ring;
mod signal;
mod stream;
mod subscribers;
#[cfg(test)]
mod tests;

pub use frame::{RevocationData, RevocationView, encode_event};
pub use freshness::{FreshnessFields, FreshnessSample};
pub use hub::subscriber_node_id;
pub use hub::{FeedSettings, Hub, HubStats};
pub use leases::{
    AckReport, AckStatus, CLOSED_STREAMS_MAX, IncompleteReason, Leases, StalenessBounds,
    UnackedReason, UnackedVerifiers, lease_ms,
};
pub use list::RevocationPage;
pub use signal::{SignalReceiver, Urgency};
pub use stream::Stream;
pub use subscribers::{AckError, StaleMode, SubscribeError, Subscription};
