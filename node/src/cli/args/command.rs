//! The top-level command and its subcommands.

use super::api_keys::ApiKeysArgs;
use super::applications::{ApplicationsArgs, ApplyArgs};
use super::audit::AuditArgs;
use super::backup::{BackupArgs, RecoverArgs, RestoreArgs, RevocationsArgs};
use super::bench::BenchArgs;
use super::ca::CaArgs;
use super::cluster::ClusterArgs;
use super::common::TargetArgs;
use super::doctor::DoctorArgs;
use super::import::ImportArgs;
use super::keys::{KeysArgs, SecretArgs};
use super::node::{ConfigArgs, DemoArgs, HealthArgs, JoinArgs, ServeArgs, ServiceCommand};
use super::policy::PolicyArgs;
use super::providers::{ProvidersArgs, WebhooksArgs};
use super::session::SessionArgs;
use super::verifier::VerifierArgs;
use clap::{Parser, Subcommand};
use clap_complete::Shell;
use std::path::PathBuf;

/// Curfew is a highly available session service with revocable JWTs.
#[derive(Debug, Parser)]
#[command(
    name = "curfew",
    version = curfew_server::VERSION,
    after_help = "Without a command, curfew runs a node, like `curfew serve`.\nRun `curfew help <COMMAND>` for details and examples.\nExit codes: 0 success, 1 failed or rejected, 2 invalid usage or configuration."
)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) serve: ServeArgs,
    #[command(subcommand)]
    pub(crate) command: Option<CurfewCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CurfewCommand {
    /// Run a node
    Serve(ServeArgs),
    /// Join a cluster with an invitation and run the node
    ///
    /// If the node has already joined, the command just runs it.
    Join(JoinArgs),
    /// Install or uninstall a node as a systemd service
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Run a sidecar that verifies JWTs for a service
    ///
    /// The sidecar verifies JWTs over HTTP without contacting a node for each one.
    Verifier(VerifierArgs),
    /// Run an interactive three-node demo on this machine
    ///
    /// The demo runs three nodes and serves a web page that shows a logout taking effect on two
    /// devices.
    Demo(DemoArgs),
    /// Validate a node's configuration
    Config(ConfigArgs),
    /// Check whether a node is ready to serve requests
    ///
    /// This command is intended for health checks and doesn't require an API key.
    Health(HealthArgs),
    /// Diagnose cluster and connectivity problems
    ///
    /// Run this command on a node or on an application host. It suggests a fix for each problem and
    /// exits with status 1 if a check fails.
    Doctor(DoctorArgs),
    /// Inspect the cluster and manage its members
    Cluster(ClusterArgs),
    /// Show the cluster's members, leader, and health
    ///
    /// This is a shortcut for `curfew cluster status`. Exits with status 1 if a check fails.
    Status {
        #[command(flatten)]
        target: TargetArgs,
        /// Refresh every second until you press Ctrl-C
        #[arg(long)]
        watch: bool,
    },
    /// Create, inspect, authenticate, and revoke sessions
    Session(SessionArgs),
    /// Import active sessions from a Redis session store
    ///
    /// The import doesn't modify Redis. You can safely stop it and run it again.
    Import(ImportArgs),
    /// Follow or export the revocation feed
    Revocations(RevocationsArgs),
    /// Create, check, list, or delete encrypted backups
    ///
    /// You can take a backup from any node while it continues to serve requests.
    Backup(BackupArgs),
    /// Create a new cluster's data directory from a backup
    ///
    /// This command doesn't contact a node. If you restore from the directory or bucket that holds
    /// the nodes' backups, you get the state from a few seconds before the loss, including the
    /// sessions. If you restore from a single file, every session is revoked and every API key is
    /// suspended, because any of them may have been revoked after the backup. You then get a new root
    /// API key, unless you have configured one.
    Restore(RestoreArgs),
    /// Recover from quorum loss or an incorrect cluster time
    Recover(RecoverArgs),
    /// List, rotate, and withdraw JWT signing keys
    Keys(KeysArgs),
    /// Show or rotate the CA that issues node certificates
    Ca(CaArgs),
    /// Generate, save, rotate, or replace the cluster secret
    Secret(SecretArgs),
    /// Apply a file of policy, applications, and keys
    ///
    /// The file can also declare providers and webhooks. All changes are applied together, and you
    /// can safely run the command again. If the file has an owner and stops declaring an object that
    /// it created, a key or webhook is disabled, and a provider is removed.
    Apply(ApplyArgs),
    /// Manage applications, each with its own sessions and API key
    Applications(ApplicationsArgs),
    /// Create, list, rotate, and revoke API keys
    ApiKeys(ApiKeysArgs),
    /// Manage identity providers whose logouts revoke sessions
    Providers(ProvidersArgs),
    /// Manage webhooks that notify other systems of revocations
    Webhooks(WebhooksArgs),
    /// Show or change session lifetimes, limits, and JWT settings
    Policy(PolicyArgs),
    /// List, export, and verify the audit log
    ///
    /// The audit log records who made each call, where it came from, and its result.
    Audit(AuditArgs),
    /// Measure how quickly revocations take effect
    Bench(BenchArgs),
    /// Print a shell completion script
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Generate man pages
    Man {
        /// Output directory, such as /usr/local/share/man/man1. Created if it doesn't exist
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Print the version
    Version,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::api_keys::ApiKeysCommand;
    use crate::cli::args::backup::{BackupCommand, BackupSettingsArgs};

    #[test]
    fn clap_definition_is_valid() {
        <Args as clap::CommandFactory>::command().debug_assert();
    }

    #[test]
    fn subcommands_accept_config_flag() {
        let parse = |args: &[&str]| {
            Args::try_parse_from([&["curfew"], args, &["--config", "x"]].concat())
                .unwrap()
                .command
        };
        assert!(
            matches!(parse(&["cluster", "status"]), Some(CurfewCommand::Cluster(args)) if args.target.config == Some("x".into()))
        );
        let Some(CurfewCommand::ApiKeys(ApiKeysArgs {
            command: ApiKeysCommand::ResetRoot(serve),
            ..
        })) = parse(&["api-keys", "reset-root"])
        else {
            panic!("expected `api-keys reset-root`")
        };
        assert_eq!(serve.to_shell_args(), " --config x");
        let Some(CurfewCommand::Backup(BackupArgs {
            command:
                Some(BackupCommand::Check {
                    settings: BackupSettingsArgs { serve, .. },
                    ..
                }),
            ..
        })) = parse(&["backup", "check", "file"])
        else {
            panic!("expected `backup check`")
        };
        assert_eq!(serve.to_shell_args(), " --config x");
    }
}
