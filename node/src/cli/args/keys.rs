//! The arguments of `curfew keys` and `curfew secret`.

use super::common::{ConfirmArgs, TargetArgs};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct KeysArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: KeysCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// List the signing keys and their states
    ///
    /// A key's state is next, signing, verifying, retired, or withdrawn.
    List,
    /// Start signing with the next key now
    ///
    /// The leader also does this automatically once per rotation period.
    Rotate {
        /// Rotate even if the next key hasn't been published for its full lead time. Verifiers that
        /// haven't fetched it yet will reject valid JWTs
        #[arg(long)]
        force: bool,
    },
    /// Withdraw a leaked key and reject every JWT that it signed
    ///
    /// The sessions remain active and can get new JWTs with their session tokens.
    Withdraw {
        /// Key ID (kid)
        kid: String,
        /// Reason for the withdrawal, visible to subscribers of the revocation feed
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Skip the confirmation prompt, which appears only in a terminal
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SecretArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: SecretCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Generate a new cluster secret
    ///
    /// This command doesn't contact a node.
    New(NewSecretArgs),
    /// Save the local node's cluster secret and root API key
    ///
    /// Copies the cluster secret to a directory and moves the root API key there. You need the
    /// cluster secret to restore a backup.
    Save {
        /// Output directory. Created if it doesn't exist
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Re-encrypt stored secrets with a new cluster secret
    ///
    /// Re-encrypts everything that the cluster secret protects, using the first secret of the node
    /// at --admin-url. The command fails unless every node has that secret.
    Rewrap,
    /// Replace a compromised cluster secret and revoke exposed credentials
    ///
    /// Use this command if an attacker has obtained both the cluster's data and its secret.
    Replace(ReplaceSecretArgs),
}

/// The arguments of `curfew secret new`.
#[derive(Debug, Args)]
pub(crate) struct NewSecretArgs {
    /// Write the secret to this new file (mode 0600) instead of printing it
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

/// The arguments of `curfew secret replace`.
#[derive(Debug, Args)]
pub(crate) struct ReplaceSecretArgs {
    /// Confirm that the old secret has leaked, and revoke everything that an attacker with the data
    /// could use. If it hasn't leaked, use `secret rewrap` instead
    #[arg(long)]
    pub(crate) leaked: bool,
    /// Keep the sessions, except those whose credentials the old secret exposes: all sessions
    /// stored through the Redis-compatible endpoint, and sessions created with an Idempotency-Key.
    /// The cluster can't account for idempotency keys that an earlier release has already discarded
    #[arg(long)]
    pub(crate) keep_sessions: bool,
    /// Keep the API key secrets. This is safe only if no API key was created or rotated with an
    /// Idempotency-Key, which `curfew api-keys` never sends
    #[arg(long)]
    pub(crate) keep_api_keys: bool,
    /// Confirm that an earlier `secret rewrap` already re-encrypted the signing keys with the new
    /// secret
    #[arg(long)]
    pub(crate) rewrapped: bool,
    /// Write the new root API key to this new file (mode 0600) instead of printing it
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
}
