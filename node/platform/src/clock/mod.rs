//! The only module that reads clocks.
//!
//! There are three kinds of time, and they are never mixed. [`BootTime`] measures elapsed time: it
//! keeps counting during suspension and cannot be set. The wall clock is the machine's date and
//! time, and may be wrong. Cluster time ([`ClusterClock`]) determines what has expired, and ensures
//! that expired sessions stay expired (guarantee G5).
//!
//! All sleeps and timeouts go through [`wait`]. This module does not depend on sessions, Raft, or
//! HTTP.

mod cluster;
mod fake;
mod fence;
mod local;
mod system;
#[cfg(test)]
mod tests;
pub mod wait;

pub use cluster::{ClusterClock, LeaderTime, Outage};
pub use fake::ManualClock;
pub use fence::{
    ACCEPT_COMMAND, ClockRejection, SET_BACK_COMMAND, STEP_MS, WALL_FLOOR_MS, lower_median,
};
pub use local::{Clock, ClockReading};
pub use system::{BootTime, DRIFT_PPM};
