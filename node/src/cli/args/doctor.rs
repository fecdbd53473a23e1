//! The arguments of `curfew doctor`. clap turns the `///` comments on flags into the `--help` text.

use clap::Args as ClapArgs;
use std::path::PathBuf;

#[derive(Debug, ClapArgs)]
pub(crate) struct DoctorArgs {
    /// File containing an application's NAME=VALUE settings, or - for standard input [default: the
    /// environment if it sets CURFEW_URL, REDIS_URL, or REDIS_SENTINELS; otherwise, check the local
    /// node]
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Option<PathBuf>,
    /// Check the node that uses this configuration file, ignoring any application settings in the
    /// environment [default: CURFEW_CONFIG, or /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE", conflicts_with = "env_file")]
    pub(crate) config: Option<PathBuf>,
    /// URL of the node's admin listener [default: CURFEW_ADMIN_URL, or the local node]
    #[arg(long, value_name = "URL", conflicts_with = "env_file")]
    pub(crate) admin_url: Option<String>,
    /// File containing an API key with the admin:read scope. Required if the admin listener is
    /// reachable from other machines [default: CURFEW_API_KEY, CURFEW_KEY_FILE, or the
    /// local node's root API key]
    #[arg(long, value_name = "FILE", conflicts_with = "env_file")]
    pub(crate) key_file: Option<PathBuf>,
    /// PEM file containing the CA certificate to trust for HTTPS [default: CURFEW_CA_FILE, or the
    /// cluster's CA]
    #[arg(long, value_name = "FILE", conflicts_with = "env_file")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Check that Curfew can revoke this user, who must be logged in. Repeat the flag for each kind
    /// of account
    #[arg(long, value_name = "USER_ID")]
    pub(crate) user: Vec<String>,
    /// Print the findings as JSON
    #[arg(long)]
    pub(crate) json: bool,
}
