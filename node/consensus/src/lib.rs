//! The consensus layer. It replicates each change with Raft, persists it, applies it to the state,
//! and publishes it to the revocation feed.
//!
//! The layers above propose commands and read the state through [`raft::Cluster`]. They learn of
//! changes through [`raft::Listener`] and [`feed::Hub`].

#![forbid(unsafe_code)]

#[cfg(test)]
extern crate self as curfew_consensus;
#[cfg(curfew_simulation)]
extern crate simulated_machine as curfew_store;
#[cfg(curfew_simulation)]
use simulated_machine::process as machine;

pub use curfew_feed as feed;

#[cfg(not(curfew_simulation))]
mod machine;
pub mod propose;
pub mod raft;
#[cfg(test)]
#[path = "../../store/src/testing.rs"]
#[expect(dead_code, reason = "only the store's tests use every helper")]
mod test_store;
