//! The arguments of `curfew audit`.

use super::common::TargetArgs;
use clap::{Args, Subcommand};
use curfew_model::domain::Timestamp;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: AuditCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// List the most recent entries in chronological order
    List {
        /// Maximum number of entries to list (1 to 1000)
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=1000))]
        limit: u64,
        /// List the entries after this index instead of the most recent ones
        #[arg(long, value_name = "INDEX")]
        after: Option<u64>,
        #[command(flatten)]
        filter: AuditFilterArgs,
    },
    /// Print all entries as JSON lines, oldest first
    Export {
        /// Export only the entries after this index, to resume an earlier export
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        after: u64,
    },
    /// Check that no entries have been altered or removed
    ///
    /// Reports the first altered or missing entry and exits with status 1.
    Verify {
        /// Exported file to verify, or - for standard input. The file is also compared with the
        /// cluster, if it is reachable [default: the cluster's audit log]
        file: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AuditFilterArgs {
    /// List only calls made with the API key of this name, or - for calls without a known key
    #[arg(long, value_name = "NAME")]
    pub(crate) key_name: Option<String>,
    /// List only revocations and impersonations that involve this user
    #[arg(long, value_name = "USER")]
    pub(crate) user: Option<String>,
    /// List only entries from this time (RFC 3339) or later
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<Timestamp>,
    /// List only entries from before this time (RFC 3339)
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<Timestamp>,
}
