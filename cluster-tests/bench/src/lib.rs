//! The driver for `scripts/bench`. It compares Curfew with a peer: other software measured on the
//! same machine in the same run. The entry point is `examples/bench.rs`.
//!
//! - `benchmarks` contains the measurements, `rounds` alternates between Curfew and the peer, and
//!   `report` builds the table.
//! - `cluster` starts Curfew, and `peers` starts the other software.
//! - `load`, `session_store`, and `parallel` send requests. `throughput` adds the servers' CPU time.
//! - [`revocations`] runs `curfew bench revocation`. [`fleet`] runs verifiers for the failover
//!   benchmark.
//! - `child_process` manages processes. [`machine`] reads system statistics.
//!
//! [`soak`] is the driver for `scripts/test soak`.

#![forbid(unsafe_code)]

mod benchmarks;
mod child_process;
pub(crate) mod cluster;
pub mod fleet;
mod load;
pub mod machine;
mod options;
mod parallel;
mod peers;
mod poll;
mod populated_node;
pub(crate) mod progress;
mod report;
mod report_line;
pub(crate) mod requests;
pub mod revocations;
mod rounds;
mod session_store;
pub mod soak;
pub(crate) mod stats;
mod throughput;
pub mod watchdog;

pub use benchmarks::measure;
pub use options::BenchOptions;
pub use report::BenchReport;
pub use requests::backdate_token;

use serde::Serialize;
use std::fmt;

/// The reason that a benchmark produced no result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BenchError {
    /// A required program is not installed.
    Skipped(String),
    Failed(String),
}

impl BenchError {
    fn failed(reason: impl Into<String>) -> Self {
        Self::Failed(reason.into())
    }
}

impl fmt::Display for BenchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Skipped(reason) => write!(f, "skipped: {reason}"),
            Self::Failed(reason) => write!(f, "failed: {reason}"),
        }
    }
}

impl From<std::io::Error> for BenchError {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<serde_json::Error> for BenchError {
    fn from(error: serde_json::Error) -> Self {
        Self::Failed(format!("unexpected JSON: {error}"))
    }
}
