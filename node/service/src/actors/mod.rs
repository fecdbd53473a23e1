//! Session actors, their registries, and the keeper (G5, G7; ARCHITECTURE.md "Actors act, readers
//! read").
//!
//! The session actors run on several threads, each with a registry. The session id chooses the
//! thread.
//!
//! A session actor lives while its session is in use on this node. It owns the session's current
//! JWT, makes it once for all callers that wait, and runs this node's changes of the session one
//! after the other. Readers send no message to the actor: they read the JWT from a slot that the
//! actor fills. The keeper records when sessions were seen, with one log entry a second for all of
//! them. On the leader it also ends expired sessions and deletes old records.
//!
//! No guarantee depends on an actor: Raft orders the writes, and an operation that finds no actor
//! runs without one. This module knows nothing of HTTP. Mailboxes are bounded, and a caller learns
//! when its message does not fit. `do_send` ignores the bound, so it is banned.

mod audit;
mod error;
mod handle;
mod job;
mod keeper;
mod keys;
mod mint;
mod proposer;
mod registry;
mod rounds;
mod seen;
mod session;
mod shared;
mod signed;
mod slots;
#[cfg(test)]
mod tests;
mod turn;
mod uses;

pub use audit::Audited;
pub(crate) use error::ActError;
pub use handle::Actors;
pub use keys::Successor;
pub use seen::ActorsSeen;
pub use shared::ActorSettings;
pub(crate) use turn::PatchError;
