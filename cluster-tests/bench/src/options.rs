//! Command-line options for `scripts/bench`.

use clap::{Parser, ValueEnum, value_parser};
use serde::Serialize;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// The rows, in the order of the run and of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Benchmark {
    Steady,
    Authenticate,
    Restart,
    Memory,
    Refresh,
    Strict,
    Login,
    Revocation,
    Watch,
    Verifiers,
    Provider,
    Tag,
    Store,
    Archive,
    Restore,
    Express,
    Pages,
    Actix,
    ForwardAuth,
    Failover,
    Regions,
    VerifierFailover,
    Scale,
}

/// Compares Curfew with similar programs. `scripts/bench --help` explains the options.
#[derive(Debug, Parser)]
#[command(name = "scripts/bench", bin_name = "scripts/bench")]
#[command(override_usage = "scripts/bench [OPTIONS]")]
pub struct BenchOptions {
    #[arg(long, value_delimiter = ',', value_name = "ROWS")]
    only: Vec<Benchmark>,
    #[arg(long)]
    pub(crate) quick: bool,
    #[arg(long, value_parser = value_parser!(u64).range(1..=100))]
    rounds: Option<u64>,
    #[arg(long, value_parser = value_parser!(u64).range(1_000..=4_000_000))]
    sessions: Option<u64>,
    #[arg(long, value_parser = value_parser!(u64).range(4..=30_000))]
    pub(crate) verifiers: Option<u64>,
    /// The file for the results as JSON; `-` is standard output.
    #[arg(long, value_name = "FILE|-")]
    pub json: Option<PathBuf>,
    /// The binary to measure.
    #[arg(long, value_name = "FILE", overrides_with = "node")]
    #[arg(value_parser = |path: &str| std::path::absolute(path))]
    pub node: PathBuf,
    /// The directory for all data and logs.
    #[arg(long, hide = true)]
    pub dir: PathBuf,
    /// The commit of the driver.
    #[arg(long, hide = true, default_value = "unknown")]
    pub(crate) commit: String,
}

impl BenchOptions {
    pub fn timeout(&self) -> Duration {
        let scale_seconds = if self.only.contains(&Benchmark::Scale) {
            self.scale_sessions() / 500
        } else {
            0
        };
        Duration::from_secs(900 + self.rounds() * 680 + self.sessions() / 1_000 + scale_seconds)
    }

    pub(crate) fn benchmarks(&self) -> Vec<Benchmark> {
        let is_selected = |benchmark: &Benchmark| {
            (self.only.is_empty() && *benchmark != Benchmark::Scale)
                || self.only.contains(benchmark)
        };
        let all = Benchmark::value_variants().iter().copied();
        all.filter(is_selected).collect()
    }

    pub(crate) fn rounds(&self) -> u64 {
        self.rounds.unwrap_or(self.size(5, 2))
    }

    pub(crate) fn sessions(&self) -> u64 {
        self.sessions.unwrap_or(self.size(1_000_000, 20_000))
    }

    /// Returns the smaller of the two sizes that the `scale` row measures.
    pub(crate) fn scale_sessions(&self) -> u64 {
        self.sessions.unwrap_or(self.size(1_000_000, 1_000))
    }

    /// Selects a workload size depending on `--quick`.
    pub(crate) fn size(&self, full: u64, quick: u64) -> u64 {
        if self.quick { quick } else { full }
    }
}

impl fmt::Display for Benchmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no row is hidden");
        f.write_str(value.get_name())
    }
}

#[cfg(test)]
impl BenchOptions {
    pub(crate) fn from_args(arguments: &[&str]) -> Result<Self, clap::Error> {
        let script_args = ["bench", "--dir", "/data", "--node", "/built/curfew"];
        Self::try_parse_from(script_args.iter().chain(arguments))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selected_benchmarks_are_sorted_and_deduplicated() {
        let benchmarks = |arguments| BenchOptions::from_args(arguments).unwrap().benchmarks();
        assert_eq!(
            [benchmarks(&[]), vec![Benchmark::Scale]].concat(),
            Benchmark::value_variants()
        );
        assert_eq!(
            benchmarks(&["--only", "verifier-failover,login,login"]),
            [Benchmark::Login, Benchmark::VerifierFailover]
        );
    }

    #[test]
    fn explicit_options_override_defaults() {
        let options =
            BenchOptions::from_args(&["--quick", "--rounds", "7", "--node", "/other"]).unwrap();
        assert_eq!((options.rounds(), options.sessions()), (7, 20_000));
        assert_eq!(options.node, PathBuf::from("/other"));
    }

    #[test]
    fn invalid_values_are_rejected() {
        for arguments in [["--only", "all"], ["--rounds", "0"], ["--sessions", "9"]] {
            assert!(
                BenchOptions::from_args(&arguments).is_err(),
                "{arguments:?}"
            );
        }
    }
}
