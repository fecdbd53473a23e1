//! The feed: sends every revocation that this node has applied, in order, to all subscribers (G8).
//!
//! All streams share one bounded ring of encoded frames. A stream that falls behind the ring reads
//! the missed revocations from the replicated state, which retains them. So a slow subscriber costs
//! no memory and delays no other subscriber, and no revocation is skipped silently. If the state
//! has already deleted a missed revocation, the stream sends `resync`.
//!
//! This module does not know HTTP, actors or Raft. Its callers report what was applied
//! ([`Hub::publish`], [`Hub::installed`]) and how fresh the node is ([`Hub::beat`]);
//! [`Stream::try_next`] returns bytes, and [`Hub::signals`] says when to call it. The JSON types are
//! part of the HTTP contract. They are here because each frame is encoded once for all streams.

mod confirm;
mod cursor;
mod frame;
mod hub;
mod leases;
mod list;
mod pulse;
mod ring;
mod signal;
mod stream;
mod subscribers;
#[cfg(test)]
mod tests;

pub use frame::{ListedRevocation, RevocationData, RevocationShape, event};
pub(crate) use hub::node_of_subscriber;
pub use hub::{FeedLimits, Hub, HubStats};
pub use leases::{
    AckStatus, GONE_MAX, LeaseCountUnknown, Leases, Report, StalenessBounds, WaitingVerifiers, Why,
    lease_ms,
};
pub use list::RevocationPage;
pub use pulse::{HeartbeatFacts, Pulse};
pub use signal::{Signals, Urgency};
pub use stream::Stream;
pub use subscribers::{AckError, StaleMode, SubscribeError, Subscription};
