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
    /// Print the findings as JSON
    #[arg(long)]
    pub(crate) json: bool,
}
