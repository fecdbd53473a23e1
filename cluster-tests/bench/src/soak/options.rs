//! Command-line options for the soak test.

use clap::{Parser, value_parser};
use serde::Serialize;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const SECOND_US: u64 = 1_000_000;
/// From six seconds to a week.
const MINUTES: RangeInclusive<f64> = 0.1..=10_080.0;
const SAMPLES_MAX: u64 = 1_440;
const SETUP_AND_TEARDOWN_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Runs three nodes under a steady load, and says whether anything grows. Start it with
/// scripts/test soak, which builds the programs and stops them at the end.
#[derive(Debug, Clone, Parser, Serialize)]
#[command(name = "soak", args_override_self = true)]
pub struct SoakOptions {
    /// How long the load runs
    #[arg(long, default_value_t = 120.0, value_parser = minutes)]
    pub minutes: f64,
    /// Requests a second; the number of sessions follows from it
    #[arg(long, default_value_t = 2_000, value_parser = value_parser!(u64).range(10..=300_000))]
    pub requests: u64,
    /// Starts of sessions a second, in addition to those requests
    #[arg(long, value_parser = value_parser!(u64).range(10..=300_000))]
    pub rate: Option<u64>,
    /// The time between two rotations of the signing key
    // A retired key is retained for about 130 s, and a cluster has at most 64 keys.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u64).range(3..=1_000_000))]
    pub rotate_every: u64,
    /// The time between two kills of a node
    #[arg(long, value_name = "SECONDS", default_value_t = 300, value_parser = value_parser!(u64).range(3..=1_000_000))]
    pub kill_every: u64,
    /// The slopes begin after this time
    #[arg(long, value_name = "SECONDS", default_value_t = 3_720, value_parser = value_parser!(u64).range(0..=1_000_000))]
    pub warm_up: u64,
    /// The number of verifiers that follow the feed
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u64).range(1..=150))]
    pub verifiers: u64,
    /// Also write the results and all samples to this file as JSON, after each sample
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// The node program
    #[arg(long, value_name = "PROGRAM")]
    pub node: PathBuf,
    /// An empty directory for all data. It must be on a disk, not in memory
    #[arg(long, hide = true)]
    pub dir: PathBuf,
    /// The commit from which the programs were built
    #[arg(long, hide = true, default_value = "unknown")]
    pub commit: String,
}

impl SoakOptions {
    /// The time limit for the whole run.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.duration_seconds()) + SETUP_AND_TEARDOWN_TIMEOUT
    }

    pub(super) fn duration_seconds(&self) -> u64 {
        (self.minutes * 60.0).round() as u64
    }

    /// Returns the target requests per second, including extra logins.
    pub(super) fn total_rate(&self) -> u64 {
        self.requests + self.rate.unwrap_or(0)
    }

    pub(super) fn sample_interval_seconds(&self) -> u64 {
        self.duration_seconds().div_ceil(SAMPLES_MAX)
    }

    /// Returns the times, in seconds, of an event that repeats every `period` seconds.
    pub(super) fn schedule(&self, period: u64) -> impl Iterator<Item = u64> + use<> {
        (1..self.duration_seconds().div_ceil(period)).map(move |index| index * period)
    }
}

fn minutes(text: &str) -> Result<f64, String> {
    text.parse()
        .ok()
        .filter(|minutes| MINUTES.contains(minutes))
        .ok_or_else(|| format!("expected {} to {}", MINUTES.start(), MINUTES.end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &[&str]) -> Result<SoakOptions, clap::Error> {
        SoakOptions::try_parse_from(
            ["soak", "--dir", "/d", "--node", "/n"]
                .iter()
                .chain(arguments),
        )
    }

    #[test]
    fn default_run_has_119_rotations_and_23_kills() {
        let options = parse(&[]).unwrap();
        assert_eq!(options.schedule(options.rotate_every).count(), 119);
        assert_eq!(options.schedule(options.kill_every).count(), 23);
        assert_eq!(options.schedule(options.kill_every).last(), Some(6_900));
        assert_eq!(
            (options.requests, options.sample_interval_seconds()),
            (2_000, 5)
        );
    }

    #[test]
    fn last_node_argument_wins() {
        assert_eq!(
            parse(&["--node", "/other"]).unwrap().node,
            PathBuf::from("/other")
        );
    }

    #[test]
    fn out_of_range_values_are_usage_errors() {
        for arguments in [
            ["--minutes", "0"],
            ["--minutes", "NaN"],
            ["--rate", "0"],
            ["--rotate-every", "1"],
            ["--kill-every", "0"],
        ] {
            assert_eq!(
                parse(&arguments).unwrap_err().exit_code(),
                2,
                "{arguments:?}"
            );
        }
    }
}
