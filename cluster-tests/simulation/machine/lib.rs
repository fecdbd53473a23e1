//! A node's disk and network in the simulator.
//!
//! With `--cfg curfew_simulation`, `curfew-consensus` uses this crate instead of `curfew-store`,
//! and [`process`] instead of its `machine` module. A simulation runs on one thread, which owns its
//! network and RNG.

#![forbid(unsafe_code)]

mod disk;
pub mod network;
pub mod process;
mod raft_runtime;
pub mod rng;
mod socket;

pub use curfew_store::{
    LogEntry, LogPos, MEMBERSHIP_BYTES_MAX, Payload, RESERVED_BYTES, SnapshotMeta, Stats,
    StoreError, Vote,
};
pub use disk::log::{Log, LogBounds, LogEvent};
pub use disk::snapshots::{SnapshotFile, Snapshots};
pub use disk::tables::Tables;
pub use disk::{Disk, Health, HistoryFile, OpenStore};
