//! The arguments of `curfew revocations`, `backup`, `restore`, and `recover`.

use super::common::TargetArgs;
use super::node::ServeArgs;
use clap::{Args, Subcommand};
use curfew_model::domain::ClusterId;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct RevocationsArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: RevocationsCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RevocationsCommand {
    /// Print each revocation as it happens
    ///
    /// Fails over to another node if the connection is lost.
    Follow {
        /// Resume after this position, as printed by an earlier run [default: only new revocations]
        #[arg(long, value_name = "POSITION")]
        after: Option<String>,
    },
    /// Continuously record ended sessions in a file for use in a restore
    ///
    /// Runs until you press Ctrl-C. With this file, `curfew restore` can keep the active sessions
    /// of backups taken after the export started.
    Export(ExportArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Output file. If the file exists, the export resumes where it left off
    #[arg(long, value_name = "FILE")]
    pub(crate) out: PathBuf,
    /// Start a new file at this backup's position instead of the current one. The backup can be a
    /// few minutes old
    #[arg(long, value_name = "BACKUP")]
    pub(crate) backup: Option<PathBuf>,
    /// Export everything that has ended so far, then exit
    #[arg(long)]
    pub(crate) once: bool,
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Output file (mode 0600). It is created only once the backup is complete
    #[arg(long, value_name = "FILE", required = true)]
    pub(crate) out: Option<PathBuf>,
    /// Overwrite the file if it exists
    #[arg(long)]
    pub(crate) force: bool,
    /// Prompt for a passphrase and use it to encrypt the backup instead of the cluster secret
    #[arg(long, conflicts_with = "passphrase_file")]
    pub(crate) ask_passphrase: bool,
    #[command(flatten)]
    pub(crate) passphrase: PassphraseArgs,
    #[command(subcommand)]
    pub(crate) command: Option<BackupCommand>,
}

/// A backup passphrase, read from a file because other users on the machine can see command-line
/// arguments.
#[derive(Debug, Args)]
pub(crate) struct PassphraseArgs {
    /// File containing the backup's passphrase, or - for standard input [default: use the cluster
    /// secret]
    #[arg(long, value_name = "FILE")]
    pub(crate) passphrase_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Show a backup's contents and verify that it is fully readable
    ///
    /// This command doesn't contact a node.
    Check {
        /// Backup file, or the directory or bucket that holds the nodes' backups
        #[arg(value_name = "BACKUP")]
        file: PathBuf,
        /// Cluster to check, if the destination contains several
        #[arg(long, value_name = "ID")]
        cluster: Option<ClusterId>,
        #[command(flatten)]
        settings: BackupSettingsArgs,
        #[command(flatten)]
        passphrase: PassphraseArgs,
    },
    /// List the clusters that have backups in a directory or bucket
    ///
    /// This command doesn't contact a node. It needs the cluster secret to show session counts.
    List {
        /// Directory or bucket that holds the nodes' backups [default: backup.directory]
        destination: Option<PathBuf>,
        #[command(flatten)]
        settings: BackupSettingsArgs,
    },
    /// Delete the backups and the archive of an old cluster
    ///
    /// The command refuses to delete the files of a cluster that is still running, or of the
    /// cluster that a restore would select. It keeps the cluster's fence marker.
    Delete {
        /// Directory or bucket that holds the nodes' backups
        destination: PathBuf,
        /// Cluster whose files to delete, as shown by `curfew backup list`
        #[arg(long, value_name = "ID")]
        cluster: ClusterId,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        settings: BackupSettingsArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct BackupSettingsArgs {
    /// File containing the cluster secret [default: the configured secret]
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) serve: ServeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Directory or bucket that holds the nodes' backups, or a single backup file
    #[arg(value_name = "BACKUP")]
    pub(crate) file: PathBuf,
    /// File containing the cluster secret for the new data directory [default: the configured
    /// secret]
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) serve: ServeArgs,
    #[command(flatten)]
    pub(crate) passphrase: PassphraseArgs,
    /// Keep the sessions, although anything revoked after the restored state becomes valid again.
    /// Also keeps the signing keys, except with --until or a damaged archive
    #[arg(long, conflicts_with = "revocations")]
    pub(crate) accept_resurrection: bool,
    /// Keep the sessions, except those recorded as ended in this `curfew revocations export` file
    /// or in this backup directory or bucket. The command shows what it found and asks for
    /// confirmation
    #[arg(long, value_name = "EXPORT")]
    pub(crate) revocations: Option<PathBuf>,
    /// Restore the state as of this time (RFC 3339) and discard all later changes. If that undoes
    /// any revocations, --accept-resurrection is also required. The destination must have an
    /// archive, and you can't combine this flag with --revocations
    #[arg(long, value_name = "TIME", conflicts_with = "revocations")]
    pub(crate) until: Option<curfew_model::domain::Timestamp>,
    /// Cluster to restore, if the destination contains several
    #[arg(long, value_name = "ID")]
    pub(crate) cluster: Option<ClusterId>,
    /// Fence the old cluster by writing a marker to the destination. Old nodes that read the marker
    /// stop serving. Fails if the old cluster is still running
    #[arg(long)]
    pub(crate) replace: bool,
    /// Restore a test copy, which never fences the original cluster or writes to its backups
    #[arg(long, conflicts_with = "replace")]
    pub(crate) drill: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
    /// Omit the steps for starting the nodes, because a tool such as Helm starts them
    #[arg(long)]
    pub(crate) no_next_steps: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    #[command(subcommand)]
    pub(crate) command: RecoverCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RecoverCommand {
    /// Reset cluster time to this machine's clock
    ///
    /// Use this command after cluster time has run ahead. It revokes EVERY session and withdraws
    /// every signing key. With --accept, the cluster only resumes following the clock. Run it on a
    /// node whose clock is correct.
    Clock(RecoverClockArgs),
    /// Form a new cluster from this node after a permanent quorum loss
    ///
    /// This revokes EVERY session. Stop the surviving node and run the command on its machine. The
    /// command shows what the node's data contains and asks for confirmation.
    ///
    /// With --before, the command instead recovers from a log entry that crashes every node, and it
    /// keeps the sessions.
    Quorum(RecoverQuorumArgs),
    /// Rename a stopped node's data directory so that it starts empty
    ///
    /// This deletes nothing. It is meant for containers, which have no shell.
    SetAside(SetAsideArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SetAsideArgs {
    /// Data directory to rename
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Another data directory to move into its place, such as a restored one
    #[arg(long, value_name = "DIR")]
    pub(crate) replace_with: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct RecoverQuorumArgs {
    /// Discard this log entry and all later ones, and keep the sessions. Use this only for an entry
    /// that NO member has applied. The index is in the last log line of a node that crashed on it
    #[arg(long, value_name = "INDEX")]
    pub(crate) before: Option<u64>,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
    /// Omit the steps for starting the nodes, because a tool such as Helm starts them
    #[arg(long)]
    pub(crate) no_next_steps: bool,
    /// Keep the sessions and signing keys. A session whose revocation reached only the lost nodes
    /// becomes active again, which the node logs on its first start
    #[arg(long)]
    pub(crate) accept_resurrection: bool,
    #[command(flatten)]
    pub(crate) serve: ServeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RecoverClockArgs {
    /// Make the cluster follow this machine's clock again without setting cluster time back. Use
    /// this after the clock has stepped or when the cluster doesn't know the time
    #[arg(long)]
    pub(crate) accept: bool,
    /// Skip the confirmation prompt before revoking every session
    #[arg(long, conflicts_with = "accept")]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) serve: ServeArgs,
}
