//! The disk and the network of a node in the simulator.
//!
//! With `--cfg curfew_simulation`, `curfew-consensus` uses this crate in place of `curfew-store`, and
//! [`process`] in place of its module `machine`. A simulation has one thread, and that thread holds its
//! network and its dice.

#![forbid(unsafe_code)]

pub mod chance;
mod disk;
pub mod network;
pub mod process;
mod raft_runtime;
mod socket;

pub use curfew_store::{
    LogEntry, LogPos, MEMBERSHIP_BYTES_MAX, Payload, SnapshotMeta, Stats, StoreError, Vote,
};
pub use disk::log::Log;
pub use disk::snapshots::{SnapshotFile, Snapshots};
pub use disk::tables::Tables;
pub use disk::{Disk, Health, HistoryFile, Opened};
