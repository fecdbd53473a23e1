//! The driver for `scripts/bench`. It compares Curfew with a peer: other software measured on the
//! same machine in the same run. The entry point is `examples/bench.rs`.
//!
//! - `benchmarks` contains the measurements, `rounds` alternates between Curfew and the peer, and
//!   `report` builds the table.
//! - `cluster` starts Curfew, and `peers` starts the other software.
//! - `wrk`, `session_store`, and `parallel` send requests.
//! - [`revocations`] runs `curfew bench revocation`. [`fleet`] runs verifiers for the failover
//!   benchmark.
//! - `child_process` manages processes. [`machine`] reads system statistics.
//!
//! [`soak`] is the driver for `scripts/soak`.

#![forbid(unsafe_code)]

mod crowd;
pub mod fleet;
mod full_node;
mod line;
pub mod machine;
pub(crate) mod nodes;
mod options;
mod peers;
mod program;
pub(crate) mod progress;
mod readable;
mod report;
pub(crate) mod requests;
pub mod revocations;
mod rounds;
mod rows;
mod session_store;
pub mod soak;
pub(crate) mod spread;
pub mod watchdog;
mod wrk;

pub use options::BenchOptions;
pub use report::BenchReport;
pub use requests::backdated;
pub use rows::measure;

use serde::Serialize;
use std::fmt;

/// The reason that a benchmark produced no result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NoFigure {
    /// A required program is not installed.
    Skipped(String),
    Failed(String),
}

impl NoFigure {
    fn because(why: impl Into<String>) -> Self {
        Self::Failed(why.into())
    }
}

impl fmt::Display for NoFigure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Skipped(why) => write!(f, "skipped: {why}"),
            Self::Failed(why) => write!(f, "failed: {why}"),
        }
    }
}

impl From<std::io::Error> for NoFigure {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<serde_json::Error> for NoFigure {
    fn from(error: serde_json::Error) -> Self {
        Self::Failed(format!("unexpected JSON: {error}"))
    }
}
