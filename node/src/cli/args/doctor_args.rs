//! The arguments of `curfew doctor` (clap). The `///` comments on flags are the texts of `--help`.

use clap::Args as ClapArgs;
use std::path::PathBuf;

#[derive(Debug, ClapArgs)]
pub(crate) struct DoctorArgs {
    /// File with the NAME=VALUE lines of an application; - reads standard input [default: the
    /// environment if it has CURFEW_URL, REDIS_URL or REDIS_SENTINELS, else the node on this machine]
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Option<PathBuf>,
    /// Check the node with this configuration file, whatever the environment of an application says
    /// [default: CURFEW_CONFIG, else /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE", conflicts_with = "env_file")]
    pub(crate) config: Option<PathBuf>,
    /// URL of the node's admin listener [default: CURFEW_ADMIN_URL, else the node on this machine]
    #[arg(long, value_name = "URL", conflicts_with = "env_file")]
    pub(crate) admin_url: Option<String>,
    /// File with an API key that has the scope admin:read, for an admin listener that other machines
    /// reach [default: CURFEW_API_KEY, else the root API key of the node on this machine]
    #[arg(long, value_name = "FILE", conflicts_with = "env_file")]
    pub(crate) key_file: Option<PathBuf>,
    /// PEM file with the certificate of your own CA, for https [default: CURFEW_CA_FILE, else the
    /// cluster's CA]
    #[arg(long, value_name = "FILE", conflicts_with = "env_file")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Print the findings as JSON
    #[arg(long)]
    pub(crate) json: bool,
}
