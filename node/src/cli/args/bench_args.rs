//! The arguments of `curfew bench` (clap). The `///` comments on commands and flags are the texts
//! of `--help`.

use clap::{Args as ClapArgs, Subcommand};
use std::path::PathBuf;

/// The default files for the results.
pub(crate) const JSON_FILE: &str = "curfew-bench-revocation.json";

pub(crate) const SVG_FILE: &str = "curfew-bench-revocation.svg";

#[derive(Debug, ClapArgs)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    pub(crate) verb: BenchVerb,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BenchVerb {
    /// Measure how soon every verifier refuses a revoked session. Follows the feed with many
    /// verifiers, revokes one session after the other, and asks each verifier. Starts sessions of
    /// users named curfew-bench-..., and ends them
    #[command(
        after_help = "Exit codes: 0 measured, and every verifier refused; 1 a verifier still accepted, or it could not be measured; 2 wrong usage."
    )]
    Revocation(RevocationArgs),
}

#[derive(Debug, Clone, ClapArgs)]
pub(crate) struct RevocationArgs {
    /// Number of verifiers that follow the feed, spread over the nodes, 1 to 10000
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) subscribers: u32,
    /// Duration of the measurement in seconds, 1 to 600
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=600))]
    pub(crate) seconds: u32,
    /// URL of a node's api listener; repeat the flag to spread the verifiers over several nodes
    /// [default: CURFEW_URL, else the node on this machine]
    #[arg(long, visible_alias = "url", value_name = "URL")]
    pub(crate) node: Vec<String>,
    /// File with an API key that may start and revoke sessions and read revocations [default:
    /// CURFEW_API_KEY, else the root API key of the node on this machine]
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// PEM file with the certificate of your own CA, for https [default: CURFEW_CA_FILE, else the
    /// CAs that the system trusts]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Configuration file of the node on this machine, which says where it listens [default:
    /// CURFEW_CONFIG, else
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Revocations per second, 1 to 100; fewer if the verifiers need longer. Every verifier
    /// acknowledges each revocation within a heartbeat, so at a higher rate the cluster is not idle
    /// while you measure
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) rate: u32,
    /// Additional sessions to start per second during the measurement, up to 100000; they expire
    /// after a minute
    #[arg(long, value_name = "STARTS_PER_SECOND", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=100_000))]
    pub(crate) load: u32,
    /// Number of additional streams that are opened and never read, up to 1000
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    pub(crate) stalled: u32,
    /// File for the results (JSON)
    #[arg(long, value_name = "FILE", default_value = JSON_FILE)]
    pub(crate) json: PathBuf,
    /// File for the chart of the distribution (SVG)
    #[arg(long, value_name = "FILE", default_value = SVG_FILE)]
    pub(crate) svg: PathBuf,
}
