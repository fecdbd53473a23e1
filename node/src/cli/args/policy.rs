//! The arguments of `curfew policy`.

use super::common::TargetArgs;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct PolicyArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: PolicyCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Show the current policy
    Get,
    /// Describe each policy setting, with its unit and allowed range
    Settings,
    /// Change one or more policy settings
    ///
    /// Settings that you don't specify keep their current values. In a terminal, the command asks
    /// before it irreversibly shortens existing sessions.
    Set {
        #[command(flatten)]
        change: PolicyChangeArgs,
        /// Apply the change only if the policy is still at this version
        #[arg(long, value_name = "N")]
        if_version: Option<u64>,
        /// Don't ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Preview the changes that `set` would make
    ///
    /// Exits with status 1 if a setting would change, and with status 2 if the comparison fails.
    Diff {
        #[command(flatten)]
        change: PolicyChangeArgs,
    },
}

/// The requested policy changes.
#[derive(Debug, Args)]
pub(crate) struct PolicyChangeArgs {
    /// Setting and value, such as jwt_ttl_seconds=2m, idle_timeout_seconds=null or
    /// refresh_by_expired_jwt='{"within_seconds":60}'
    #[arg(value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
    /// Start from this preset's lifetimes. KEY=VALUE and --file override them
    #[arg(long, value_name = "NAME", value_parser = ["aal1", "aal2", "aal3"])]
    pub(crate) preset: Option<String>,
    /// File containing settings as JSON or the output of `curfew policy get`, or - for standard
    /// input
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}
