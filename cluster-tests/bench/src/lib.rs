//! The driver of `scripts/bench`. It compares Curfew with a peer: another program on the same
//! machine, measured in the same run. `examples/bench.rs` has its `main`.
//!
//! - `rows` has the measurements. `rounds` lets Curfew and the peer take turns. `report` makes the
//!   table.
//! - `nodes` starts Curfew, and `peers` the other programs.
//! - `wrk`, `session_store` and `crowd` send requests.
//! - [`revocations`] runs `curfew bench revocation`. [`fleet`] runs verifiers that lose their node.
//! - `program` starts and ends programs. [`machine`] reads what the system reports.
//!
//! [`soak`] is the driver of `scripts/soak`.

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
pub use rows::measure;

use serde::Serialize;
use std::fmt;

/// Why a row has no figure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NoFigure {
    /// The peer, or a tool, is not installed.
    Skipped(String),
    /// The measurement failed.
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
