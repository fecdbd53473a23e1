//! Session actors, their registries, and the maintenance actor (G5, G7; see the invariants in
//! ARCHITECTURE.md).
//!
//! Session actors run on several threads, each with its own registry. The session ID determines the
//! thread.
//!
//! A session actor exists while its session is in use on this node. It owns the session's current
//! JWT, signs it once for all waiting callers, and serializes this node's updates to the session.
//! Readers don't send the actor a message; they read the JWT from a slot that the actor fills. The
//! maintenance actor batches the last-seen times of all sessions into one log entry per second. On
//! the leader, it also expires sessions and deletes old records.
//!
//! No guarantee depends on an actor, because Raft orders the writes and an operation that cannot
//! get an actor runs without one. This module is independent of HTTP. Mailboxes are bounded, and
//! the caller gets an error if a mailbox is full. `do_send` is banned because it ignores the bound.

mod api_key_usage;
mod audit;
mod context;
mod error;
mod handle;
mod job;
mod jwt_counter;
mod keys;
mod maintenance;
mod mint;
mod proposer;
mod registry;
mod session;
mod slots;
mod stats;
#[cfg(test)]
mod tests;
mod timer;
mod update;

pub use audit::AuditKind;
pub use context::ActorSettings;
pub(crate) use error::ActorError;
pub use handle::Actors;
pub use keys::NextSigningKey;
pub use stats::ActorStatsView;
pub(crate) use update::PatchError;
