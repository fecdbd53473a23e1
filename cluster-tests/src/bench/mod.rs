//! Benchmarks that compare Curfew with a peer: another program on the same machine, measured in the
//! same run.
//!
//! `scripts/bench` builds and starts this; `examples/bench.rs` has its `main`. Most figures are
//! ratios, because absolute figures change with the speed of the machine. Curfew and the peer are
//! measured alternately for several rounds, and the table shows the medians and the spread. The
//! released program is measured with its default settings; only ids, ports and directories are set.
//! This is not a test: `cargo test` asserts no time.
//!
//! - [`rows`] has the measurements.
//! - [`figure`] computes medians and ratios. [`report`] makes the table. [`growth`] has the figures
//!   of `--growth`, and [`picture`] draws them.
//! - [`wire`], [`crowd`], [`swarm`] and [`wrk`] send requests.
//! - [`revocations`] and [`followers`] run verifiers.
//! - [`process`] starts and ends programs. [`cost`] computes what a request cost them.
//! - [`disk`], [`setting`] and [`noise`] describe the machine.
//! - [`etcd`], [`redis`], [`bare`] and [`sockets`] are the peers. [`ours`] is Curfew's side.

pub mod bare;
pub mod cost;
pub mod crowd;
pub mod disk;
pub mod etcd;
pub mod figure;
pub mod fleet;
pub mod followers;
pub mod growth;
pub mod noise;
pub mod options;
pub mod ours;
pub mod picture;
pub mod process;
pub mod progress;
pub mod redis;
pub mod report;
pub mod revocations;
pub mod rows;
pub mod setting;
pub mod sockets;
pub mod swarm;
pub mod watchdog;
pub mod wire;
pub mod wrk;

use std::fmt;

/// Why a row has no figure. The table shows this text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoFigure {
    /// The peer, or a tool, is not installed.
    Missing(String),
    /// The measurement failed.
    Failed(String),
}

impl NoFigure {
    /// The measurement failed for this reason.
    #[must_use]
    pub fn because(why: impl Into<String>) -> Self {
        Self::Failed(why.into())
    }

    /// The program is not installed. This Debian package contains it.
    #[must_use]
    pub fn not_installed(program: &str, package: &str) -> Self {
        Self::Missing(format!(
            "{program} is not installed: apt-get install {package}"
        ))
    }
}

impl fmt::Display for NoFigure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(why) | Self::Failed(why) => f.write_str(why),
        }
    }
}

impl From<std::io::Error> for NoFigure {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}
