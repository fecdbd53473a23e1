//! The arguments of `curfew ca`.

use super::common::TargetArgs;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct CaArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: CaCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Show each CA's state, expiration time, and fingerprint
    Show {
        /// Print only the certificate that clients should trust
        #[arg(long, conflicts_with = "json")]
        pem: bool,
    },
    /// Add the next CA
    ///
    /// After this step, clients can connect with either the old or the new CA file.
    Add,
    /// Start issuing node certificates from the next CA
    ///
    /// Both the old and the new CA file continue to work.
    Activate,
    /// Retire the previous CA
    ///
    /// Clients that have only the old CA file can no longer connect.
    Retire {
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Replace the CA immediately if its key can't be decrypted
    ///
    /// Every client needs the new CA file before it can connect again.
    Reset {
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
}
