//! The arguments of `curfew bench`. clap turns the `///` comments on commands and flags into the
//! `--help` text.

use super::common::seconds;
use clap::builder::TypedValueParser as _;
use clap::{Args as ClapArgs, Subcommand};
use std::path::PathBuf;

pub(crate) const DEFAULT_JSON_FILE: &str = "curfew-bench-revocation.json";

pub(crate) const DEFAULT_SVG_FILE: &str = "curfew-bench-revocation.svg";

#[derive(Debug, ClapArgs)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    pub(crate) command: BenchCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure how quickly verifiers reject a revoked session
    ///
    /// Connects many verifiers to the revocation feed, revokes sessions one at a time, and checks
    /// each verifier. The benchmark creates sessions for users named curfew-bench-... and revokes
    /// them.
    #[command(
        after_help = "Exit codes: 0 every verifier rejected the revoked sessions; 1 a verifier still accepted one, or the measurement failed; 2 invalid usage."
    )]
    Revocation(RevocationArgs),
}

#[derive(Debug, Clone, ClapArgs)]
pub(crate) struct RevocationArgs {
    /// Number of verifiers, distributed across the nodes (1 to 10000)
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) subscribers: u32,
    /// Duration of the measurement in seconds (1 to 600)
    #[arg(long, value_name = "DURATION", default_value_t = 30, value_parser = seconds(1..=600).try_map(u32::try_from))]
    pub(crate) seconds: u32,
    /// URL of a node's api listener. Repeat the flag to distribute the verifiers across several
    /// nodes [default: CURFEW_URL, or the local node]
    #[arg(long, visible_alias = "url", value_name = "URL")]
    pub(crate) node: Vec<String>,
    /// File containing an API key that can create and revoke sessions and read revocations
    /// [default: CURFEW_API_KEY, CURFEW_KEY_FILE, or the
    /// local node's root API key]
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// PEM file containing the CA certificate to trust for HTTPS [default: CURFEW_CA_FILE, or the
    /// system trust store]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Configuration file of the local node, used to find its addresses [default: CURFEW_CONFIG, or
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Revocations per second (1 to 100). The actual rate is lower if the verifiers can't keep up.
    /// Every verifier acknowledges each revocation within one heartbeat, so a high rate puts load
    /// on the cluster during the measurement
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) rate: u32,
    /// Additional sessions to create per second during the measurement (up to 100000). They expire
    /// after one minute
    #[arg(long, value_name = "STARTS_PER_SECOND", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=100_000))]
    pub(crate) load: u32,
    /// Number of additional streams to open and never read (up to 1000)
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    pub(crate) stalled: u32,
    /// Output file for the results (JSON)
    #[arg(long, value_name = "FILE", default_value = DEFAULT_JSON_FILE)]
    pub(crate) json: PathBuf,
    /// Output file for the latency distribution chart (SVG)
    #[arg(long, value_name = "FILE", default_value = DEFAULT_SVG_FILE)]
    pub(crate) svg: PathBuf,
}
