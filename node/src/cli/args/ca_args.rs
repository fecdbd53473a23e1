//! The subcommands of `curfew ca`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum CaVerb {
    /// Show the CAs with their states, expiry and fingerprints
    Show {
        /// Print only the certificate that clients should trust
        #[arg(long, conflicts_with = "json")]
        pem: bool,
    },
    /// Add the next CA; from now on clients connect with the old file and with the new one
    Add,
    /// Let the next CA sign the certificates of the nodes; both files go on working
    Activate,
    /// Retire the previous CA; clients that have only the old file cannot connect any more
    Retire {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Replace the CA at once, if its key cannot be decrypted; every client needs the new file
    Reset {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}
