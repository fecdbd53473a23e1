//! Command-line options for `scripts/bench`.

use clap::{Parser, ValueEnum, value_parser};
use serde::Serialize;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// The rows, in the order of the run and of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Row {
    Authenticate,
    Restart,
    Memory,
    Refresh,
    Strict,
    Login,
    Revocation,
    Verifiers,
    Provider,
    Store,
    Archive,
    Restore,
    Express,
    Failover,
    Regions,
    VerifierFailover,
}

/// Compares Curfew with similar programs. `scripts/bench --help` explains the options.
#[derive(Debug, Parser)]
#[command(name = "scripts/bench", bin_name = "scripts/bench")]
#[command(override_usage = "scripts/bench [OPTIONS]")]
pub struct BenchOptions {
    #[arg(long, value_delimiter = ',', value_name = "ROWS")]
    only: Vec<Row>,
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
    #[must_use]
    pub fn bound(&self) -> Duration {
        Duration::from_secs(900 + self.rounds() * 400 + self.sessions() / 1_000)
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        let is_wanted = |row: &Row| self.only.is_empty() || self.only.contains(row);
        let all = Row::value_variants().iter().copied();
        all.filter(is_wanted).collect()
    }

    pub(crate) fn rounds(&self) -> u64 {
        self.rounds.unwrap_or(self.size(5, 2))
    }

    pub(crate) fn sessions(&self) -> u64 {
        self.sessions.unwrap_or(self.size(1_000_000, 20_000))
    }

    /// Selects a workload size depending on `--quick`.
    pub(crate) fn size(&self, full: u64, quick: u64) -> u64 {
        if self.quick { quick } else { full }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no row is hidden");
        f.write_str(value.get_name())
    }
}

#[cfg(test)]
impl BenchOptions {
    pub(crate) fn with(arguments: &[&str]) -> Result<Self, clap::Error> {
        let of_script = ["bench", "--dir", "/data", "--node", "/built/curfew"];
        Self::try_parse_from(of_script.iter().chain(arguments))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_run_once_in_the_order_of_the_table() {
        let rows = |arguments| BenchOptions::with(arguments).unwrap().rows();
        assert_eq!(rows(&[]), Row::value_variants());
        assert_eq!(
            rows(&["--only", "verifier-failover,login,login"]),
            [Row::Login, Row::VerifierFailover]
        );
    }

    #[test]
    fn given_options_override_the_defaults() {
        let options =
            BenchOptions::with(&["--quick", "--rounds", "7", "--node", "/other"]).unwrap();
        assert_eq!((options.rounds(), options.sessions()), (7, 20_000));
        assert_eq!(options.node, PathBuf::from("/other"));
    }

    #[test]
    fn wrong_values_are_wrong_usage() {
        for wrong in [["--only", "all"], ["--rounds", "0"], ["--sessions", "9"]] {
            assert!(BenchOptions::with(&wrong).is_err(), "{wrong:?}");
        }
    }
}
