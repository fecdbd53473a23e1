//! The command-line arguments. clap turns the `///` comments on commands and flags into the
//! `--help` text: a command's first paragraph is its one-line summary, and the rest appears in its
//! long help. The `help` module adds the command groups, aliases, and examples.

pub(crate) mod bench_args;
pub(crate) mod ca_args;
pub(crate) mod doctor_args;
pub(super) mod help;
pub(crate) mod provider_args;

use bench_args::BenchArgs;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args as ClapArgs, Parser, Subcommand};
use clap_complete::Shell;
use curfew_http::types::ConfirmLevel;
use curfew_model::domain::ClusterId;
use curfew_model::domain::Timestamp;
use curfew_server::config::{Config, ConfigError, Flags, Interval};
use curfew_state::INVITATION_USES_MAX;
use doctor_args::DoctorArgs;
use provider_args::{ProvidersCommand, WebhooksCommand};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Curfew is a highly available session service with revocable JWTs.
#[derive(Debug, Parser)]
#[command(
    name = "curfew",
    version = curfew_server::VERSION,
    after_help = "Without a command, curfew runs a node, like `curfew serve`.\nRun `curfew help <COMMAND>` for details and examples.\nExit codes: 0 success, 1 failed or rejected, 2 invalid usage or configuration."
)]
pub(super) struct Args {
    #[command(flatten)]
    pub(super) serve: ServeArgs,
    #[command(subcommand)]
    pub(super) command: Option<CurfewCommand>,
}

#[derive(Debug, Subcommand)]
pub(super) enum CurfewCommand {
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
    /// sessions. If you restore from a single file, every session is revoked, because any of them
    /// may have been revoked after the backup.
    Restore(RestoreArgs),
    /// Recover from quorum loss or an incorrect cluster time
    Recover(RecoverArgs),
    /// List, rotate, and withdraw JWT signing keys
    Keys(KeysArgs),
    /// Show or rotate the CA that issues node certificates
    Ca(CaArgs),
    /// Generate, save, rotate, or replace the cluster secret
    Secret(SecretArgs),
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

/// The flags that configure a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, ClapArgs)]
pub(super) struct ServeArgs {
    /// TOML configuration file; see configs/reference.toml for all settings. Optional for a single
    /// node [default: CURFEW_CONFIG; commands other than serve and join fall back to
    /// /etc/curfew/curfew.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory. Overrides node.data_dir [default: ./curfew-data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address that other nodes use to reach this machine, such as 10.0.0.1. Overrides
    /// node.advertise. By default, the node is reachable only from this machine
    #[arg(long, value_name = "ADDRESS")]
    advertise: Option<String>,
    /// Addresses of other members, such as 10.0.0.2,10.0.0.3. Overrides cluster.join. A node needs
    /// these to find its cluster after most members have changed addresses
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    members: Vec<String>,
    /// Enable TLS with certificates from the cluster's CA, and accept remote clients at the
    /// --advertise address. Overrides node.tls. Joining nodes inherit this setting, and it persists
    /// until you pass --tls=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tls: Option<bool>,
    /// Enable the Redis-compatible endpoint on port 7406 and its Sentinel on port 7407. Overrides
    /// node.redis. Joining nodes inherit this setting, and it persists until you pass --redis=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    redis: Option<bool>,
}

impl ServeArgs {
    pub(super) fn from_config_file(file: PathBuf) -> Self {
        Self {
            config: Some(file),
            ..Self::default()
        }
    }

    pub(super) fn flags(&self) -> Flags {
        let Self {
            config,
            data_dir,
            advertise,
            members,
            tls,
            redis,
        } = self.clone();
        Flags {
            config,
            data_dir,
            advertise,
            members,
            tls,
            redis,
        }
    }

    /// Resolves these flags for a command that operates on the local node without running it.
    pub(super) fn for_local_node(&self) -> Result<Self, ConfigError> {
        Ok(Self {
            config: self.flags().for_local_node()?.config,
            ..self.clone()
        })
    }

    pub(super) fn load_local_config(&self) -> Result<Config, ConfigError> {
        Config::load(&self.for_local_node()?.flags())
    }

    /// Formats these flags as shell arguments, each preceded by a space.
    pub(super) fn to_shell_args(&self) -> String {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let members = Some(self.members.join(",")).filter(|members| !members.is_empty());
        let flags = [
            ("--config", path(&self.config)),
            ("--data-dir", path(&self.data_dir)),
            ("--advertise", self.advertise.clone()),
            ("--members", members),
        ];
        let switches = [("--tls", self.tls), ("--redis", self.redis)]
            .into_iter()
            .filter_map(|(flag, enabled)| Some(format!(" {flag}={}", enabled?)));
        flags
            .into_iter()
            .filter_map(|(flag, value)| Some(format!(" {flag} {}", shell_quote(&value?))))
            .chain(switches)
            .collect()
    }
}

/// Quotes a string, if necessary, so that a shell reads it as one word.
pub(super) fn shell_quote(text: &str) -> String {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:[],=".contains(&byte);
    if text.bytes().all(is_safe) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[derive(Debug, ClapArgs)]
pub(super) struct DemoArgs {
    /// Port for the demo page. The demo also uses the next port
    #[arg(long, default_value_t = 8080, value_parser = clap::value_parser!(u16).range(1..=65534))]
    pub(super) port: u16,
    /// Run a demo node with this configuration file until standard input is closed
    #[arg(long, hide = true, value_name = "FILE")]
    pub(super) node: Option<PathBuf>,
    /// Local ports through which the demo node reaches nodes 1, 2, and 3
    #[arg(
        long,
        hide = true,
        value_name = "PORT",
        num_args = 3,
        requires = "node"
    )]
    pub(super) relays: Vec<u16>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct JoinArgs {
    #[command(flatten)]
    pub(super) serve: ServeArgs,
    /// File containing the invitation, or - for standard input [default: CURFEW_INVITATION, or an
    /// interactive prompt]
    #[arg(long, value_name = "FILE")]
    pub(super) invitation_file: Option<PathBuf>,
    /// Always rejected, because other users on the machine can see command-line arguments.
    #[arg(hide = true)]
    pub(super) invitation: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum ServiceCommand {
    /// Convert the node in this directory into a systemd service
    ///
    /// The service takes over the node's data and settings and starts at boot. The command lists
    /// its steps before it performs them, and it is safe to run again. Requires root.
    Install(InstallArgs),
    /// Remove the service and move the node's data back
    ///
    /// Stops the service and returns the data to its original location. Requires root.
    Uninstall(PlanArgs),
}

#[derive(Debug, ClapArgs)]
pub(super) struct InstallArgs {
    #[command(flatten)]
    pub(super) serve: ServeArgs,
    /// Backup destination that allows a restore to keep sessions: a directory on another disk, or
    /// s3://bucket/prefix. Sets backup.directory. A bucket requires the standard AWS_ environment
    /// variables
    #[arg(long, value_name = "DESTINATION")]
    pub(super) backup: Option<String>,
    /// If the service already runs a different node, move that node's data to
    /// /var/lib/curfew.replaced
    #[arg(long)]
    pub(super) replace: bool,
    /// Convert the only node that root or the sudo user is running on this machine, if any
    #[arg(long, hide = true)]
    pub(super) from_package: bool,
    #[command(flatten)]
    pub(super) plan: PlanArgs,
}

#[derive(Debug, ClapArgs)]
pub(super) struct PlanArgs {
    /// List the steps without performing them
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Skip the confirmation prompt, which appears only in a terminal
    #[arg(long)]
    pub(super) yes: bool,
}

const CONNECTION_HEADING: &str = "Connection options";

/// The flags that select a node and the credentials to use with it.
#[derive(Debug, ClapArgs)]
pub(crate) struct TargetArgs {
    /// URL of a node's api listener. `revocations follow` accepts several and fails over between
    /// them [default: CURFEW_URL, or the local node]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "URL")]
    pub(super) url: Vec<String>,
    /// URL of a node's admin listener [default: CURFEW_ADMIN_URL, or the local node]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "URL")]
    pub(super) admin_url: Option<String>,
    /// File containing the API key [default: CURFEW_API_KEY, or the local node's root API key]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
    /// PEM file containing the CA certificate to trust for HTTPS [default: CURFEW_CA_FILE, or the
    /// system trust store]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "FILE")]
    pub(super) ca_file: Option<PathBuf>,
    /// Configuration file of the local node, used to find its addresses [default: CURFEW_CONFIG, or
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, global = true, help_heading = CONNECTION_HEADING, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Print the raw JSON response, and print errors as JSON on standard error
    #[arg(long, global = true)]
    pub(super) json: bool,
}

impl TargetArgs {
    /// Returns whether any connection or output flag other than `--config` is set.
    pub(super) fn has_client_flags(&self) -> bool {
        !self.url.is_empty()
            || self.admin_url.is_some()
            || self.key_file.is_some()
            || self.ca_file.is_some()
            || self.json
    }
}

#[derive(Debug, ClapArgs)]
pub(super) struct ImportArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    /// Address of a Redis server or any Redis Cluster node, such as redis://user@old-server:6379/0,
    /// or of Sentinels, such as redis+sentinel://host-1,host-2/mymaster/0. Use rediss:// or
    /// rediss+sentinel:// for TLS
    #[arg(value_name = "REDIS_URL")]
    pub(super) redis: String,
    /// Pattern that matches the session keys, such as 'sess:*'
    #[arg(long = "match", value_name = "PATTERN")]
    pub(super) pattern: String,
    /// Application that will own the imported sessions [default: the application of this command's
    /// API key]
    #[arg(long, value_name = "NAME")]
    pub(super) application: Option<String>,
    /// File containing the Redis password, or - for standard input [default:
    /// CURFEW_IMPORT_PASSWORD, or the password in the URL]
    #[arg(long, value_name = "FILE")]
    pub(super) password_file: Option<PathBuf>,
    /// PEM file containing the CA certificate to trust for rediss:// [default: the system trust
    /// store]
    #[arg(long, value_name = "FILE")]
    pub(super) redis_ca_file: Option<PathBuf>,
    /// PEM file containing a client certificate, if Redis requires one
    #[arg(long, value_name = "FILE", requires = "redis_private_key_file")]
    pub(super) redis_certificate_file: Option<PathBuf>,
    /// PEM file containing the client certificate's private key
    #[arg(long, value_name = "FILE", requires = "redis_certificate_file")]
    pub(super) redis_private_key_file: Option<PathBuf>,
    /// Username for the Sentinels
    #[arg(long, value_name = "NAME")]
    pub(super) sentinel_user: Option<String>,
    /// File containing the Sentinel password, or - for standard input [default:
    /// CURFEW_IMPORT_SENTINEL_PASSWORD]
    #[arg(long, value_name = "FILE")]
    pub(super) sentinel_password_file: Option<PathBuf>,
    /// Start over. Sessions that were logged out in Curfew since an earlier import may become
    /// active again
    #[arg(long)]
    pub(super) anew: bool,
    /// What to do if most previously imported sessions have disappeared from Redis [default: stop]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub(super) vanished: Option<MissingSessionsAction>,
    /// Keep importing while your application servers switch to Curfew, until no session has changed
    /// in Redis for --quiet-minutes
    #[arg(long)]
    pub(super) follow: bool,
    /// With --follow, stop after this many minutes without a change
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=10_080))]
    pub(super) quiet_minutes: u64,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum MissingSessionsAction {
    /// The users were logged out in Redis, so revoke their sessions in Curfew
    End,
    /// Redis lost its data, so keep the sessions in Curfew
    Keep,
}

/// The settings of `curfew verifier`.
#[derive(Debug, ClapArgs)]
pub(super) struct VerifierArgs {
    /// URL of a node's api listener. Repeat the flag to enable failover between nodes [default:
    /// CURFEW_URL, or the local node]
    #[arg(long, visible_alias = "url", value_name = "URL")]
    pub(super) node: Vec<String>,
    /// File containing an API key with the revocations:read scope, plus sessions:read for --stale
    /// ask [default: CURFEW_API_KEY, or the local node's root API key]
    #[arg(long, value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
    /// PEM file containing the CA certificate to trust for HTTPS [default: CURFEW_CA_FILE, or the
    /// system trust store]
    #[arg(long, value_name = "FILE")]
    pub(super) ca_file: Option<PathBuf>,
    /// Configuration file of the local node, used to find its addresses [default: CURFEW_CONFIG, or
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Address and port to listen on
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7404")]
    pub(super) listen: SocketAddr,
    /// Allow a --listen address that other machines can reach. Those machines can then send
    /// requests, and JWTs cross the network unencrypted
    #[arg(long)]
    pub(super) off_loopback: bool,
    /// JWT issuer (iss) to accept. Repeat the flag while the cluster is changing its issuer
    /// [default: CURFEW_ISSUER, then the local node's issuer if it uses node.tls, then
    /// http://127.0.0.1:7400]
    #[arg(long, value_name = "URL")]
    #[allow(rustdoc::bare_urls, reason = "a terminal shows this text")]
    pub(super) issuer: Vec<String>,
    /// JWT audience (aud) to require [default: CURFEW_AUDIENCE, or curfew]
    #[arg(long, value_name = "NAME")]
    pub(super) audience: Option<String>,
    /// Seconds to keep accepting a JWT after it expires (0 to 10)
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(0..=10))]
    pub(super) leeway_seconds: u64,
    /// What to do while the verifier may be missing recent revocations: fail_closed responds with
    /// 503, ask checks each JWT with a node, and accept keeps accepting JWTs for --accept-seconds
    #[arg(long, value_name = "MODE", default_value = "fail_closed", value_parser = ["fail_closed", "ask", "accept"])]
    pub(super) stale: String,
    /// With --stale accept, seconds to keep accepting JWTs (1 to 86400). A revocation can be
    /// delayed by this long
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) accept_seconds: Option<u64>,
    /// Cookie that contains the JWT, for forward-auth requests without an Authorization: Bearer
    /// header [default: none]
    #[arg(long, value_name = "NAME")]
    pub(super) cookie: Option<String>,
    /// Log level: off, error, warn, info, debug, or trace. Per-module levels are also supported.
    /// Logs are written to standard error
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub(super) log_level: String,
    /// Log format: human (text) or json
    #[arg(long, value_name = "FORMAT", default_value = "human", value_parser = ["human", "json"])]
    pub(super) log_format: String,
}

#[derive(Debug, ClapArgs)]
pub(super) struct ConfigArgs {
    #[command(subcommand)]
    pub(super) command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Check whether a node could start with these settings
    ///
    /// This command doesn't make any changes.
    Check {
        #[command(flatten)]
        serve: ServeArgs,
        /// Print the effective configuration as JSON, without secrets
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, ClapArgs)]
pub(super) struct HealthArgs {
    /// URL of the node's admin listener [default: CURFEW_ADMIN_URL, or the local node]
    #[arg(long, value_name = "URL")]
    pub(super) admin_url: Option<String>,
    /// PEM file containing the CA certificate to trust for HTTPS [default: CURFEW_CA_FILE, or the
    /// system trust store]
    #[arg(long, value_name = "FILE")]
    pub(super) ca_file: Option<PathBuf>,
    /// Configuration file of the local node, used to find its addresses [default: CURFEW_CONFIG, or
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Show the cluster's members, leader, and health
    ///
    /// The output reflects one node's view of the cluster. Exits with status 1 if a check fails.
    Status {
        /// Refresh every second until you press Ctrl-C
        #[arg(long)]
        watch: bool,
    },
    /// Create an invitation for new nodes to use with `curfew join`
    Invite(InviteArgs),
    /// List or revoke invitations
    Invitations {
        #[command(subcommand)]
        command: Option<InvitationsCommand>,
    },
    /// Add a waiting node as a learner
    ///
    /// The node must be waiting to join through `cluster.join`. It replicates the data but doesn't
    /// vote until you promote it.
    Add(AddMemberArgs),
    /// Admit a configured node that has no data
    ///
    /// Use this command for a node that is waiting to join with its existing settings, for example
    /// after it lost its disk. The node is assigned a new ID.
    Admit {
        /// The `node.id` in the node's settings
        node_id: u64,
    },
    /// Promote a learner that has caught up to a voter
    Promote {
        /// Node ID
        node_id: u64,
    },
    /// Demote a voter to a learner
    ///
    /// The node continues to replicate the data.
    Demote {
        /// Node ID
        node_id: u64,
    },
    /// Permanently replace a node with one that has joined
    ///
    /// Removes the old node and transfers its vote to the new one.
    Replace {
        /// ID of the node to remove
        old_id: u64,
        /// ID of the replacement node
        new_id: u64,
        /// Skip the confirmation prompt, which appears only in a terminal
        #[arg(long)]
        yes: bool,
    },
    /// Permanently remove a node
    ///
    /// The node's ID can't be reused.
    Remove {
        /// Node ID
        node_id: u64,
        /// Skip the confirmation prompt, which appears only in a terminal
        #[arg(long)]
        yes: bool,
    },
    /// Transfer leadership to another node
    Transfer {
        /// ID of the new leader [default: the voter with the most complete log]
        node_id: Option<u64>,
    },
}

#[derive(Debug, ClapArgs)]
pub(super) struct InviteArgs {
    /// Number of nodes that can join with this invitation
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=INVITATION_USES_MAX))]
    pub(super) uses: u64,
    /// Seconds until the invitation expires, up to one week [default: 1800]
    #[arg(long, value_name = "N")]
    pub(super) expires_in: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(super) enum InvitationsCommand {
    /// Revoke an invitation
    ///
    /// Nodes that have already joined with the invitation remain members.
    Revoke {
        /// Invitation ID (inv_...)
        invitation_id: String,
    },
}

#[derive(Debug, ClapArgs)]
pub(super) struct AddMemberArgs {
    /// ID of the new node (`node.id`). It must never have been used in this cluster
    pub(super) node_id: u64,
    /// Address that other nodes use to reach the new node
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) peer: String,
    /// Address that applications use to reach the new node
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) api: String,
    /// Add the node only if its store has this UUID, which the waiting node logs
    #[arg(long, value_name = "UUID")]
    pub(super) store_uuid: Option<String>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct SessionArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: SessionCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum SessionCommand {
    /// Create a session for a user who has logged in
    ///
    /// Prints the session token, which is shown only once.
    Start(StartArgs),
    /// Show a session
    Show {
        /// Session ID (ses_...)
        session_id: String,
    },
    /// List a user's sessions
    List(ListArgs),
    /// Authenticate a session by its token or JWT
    ///
    /// Prints the session and a JWT.
    Authenticate {
        #[command(flatten)]
        credential: CredentialArgs,
        /// Use a strict (linearizable) read, which reflects every revocation that any node
        /// acknowledged before this request
        #[arg(long)]
        strict: bool,
    },
    /// Explain why a session ended or when it will end
    ///
    /// Shows the rule that ended or will end the session, and why its credential is rejected.
    Why(ExplainArgs),
    /// Revoke one or more sessions
    ///
    /// Revokes a single session, all sessions of a user or an application, or all sessions created
    /// before a given time.
    Revoke(RevokeArgs),
}

#[derive(Debug, ClapArgs)]
pub(super) struct StartArgs {
    /// ID of the user who owns the session
    pub(super) user_id: String,
    /// Seconds until the session expires, regardless of activity [default: from the policy]
    #[arg(long, value_name = "N")]
    pub(super) ttl_seconds: Option<u64>,
    /// Seconds of inactivity after which the session expires [default: from the policy]
    #[arg(long, value_name = "N")]
    pub(super) idle_timeout_seconds: Option<u64>,
    /// Audience (aud) of the session's JWTs. Can be repeated [default: the audience of the API
    /// key's application, or the cluster's default_audience]
    #[arg(long, value_name = "NAME")]
    pub(super) audience: Vec<String>,
    /// Application data to store with the session (a JSON object)
    #[arg(long, value_name = "JSON")]
    pub(super) attributes: Option<String>,
    /// Custom claims to include in the session's JWTs (a JSON object)
    #[arg(long, value_name = "JSON")]
    pub(super) claims: Option<String>,
    #[command(flatten)]
    pub(super) idempotency: IdempotencyArgs,
}

/// Flags for retrying a write safely.
#[derive(Debug, ClapArgs)]
pub(super) struct IdempotencyArgs {
    /// Key that makes retries safe. Requests with the same key are applied only once, regardless of
    /// which node receives them (1 to 255 visible ASCII characters)
    #[arg(long, value_name = "KEY", value_parser = parse_idempotency_key)]
    pub(super) idempotency_key: Option<String>,
}

fn parse_idempotency_key(text: &str) -> Result<String, String> {
    let well_formed =
        (1..=255).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    if well_formed {
        Ok(text.to_owned())
    } else {
        Err("must be 1 to 255 visible ASCII characters".to_owned())
    }
}

#[derive(Debug, ClapArgs)]
pub(super) struct ListArgs {
    /// User ID
    #[arg(required_unless_present = "user", conflicts_with = "user")]
    user_id: Option<String>,
    /// User ID, as an alternative to the positional argument
    #[arg(long, value_name = "USER_ID")]
    user: Option<String>,
    /// Include ended sessions whose records are still retained
    #[arg(long)]
    pub(super) all: bool,
    /// Maximum number of sessions to list (1 to 1000)
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(super) limit: u64,
    /// Continue from the cursor printed with the previous page
    #[arg(long, value_name = "CURSOR")]
    pub(super) cursor: Option<String>,
}

impl ListArgs {
    /// Returns the user ID. clap rejects a command line that doesn't specify one.
    pub(super) fn user_id(&self) -> &str {
        let user_id = self.user_id.as_ref().or(self.user.as_ref());
        user_id.map(String::as_str).unwrap_or_default()
    }
}

/// A credential, read from a file or standard input because other users on the machine can see
/// command-line arguments.
#[derive(Debug, ClapArgs)]
#[group(required = true, multiple = false)]
pub(super) struct CredentialArgs {
    /// File containing the session token or the output of `curfew session start`, or - for standard
    /// input
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// File containing the JWT or the output of `curfew session start`, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(super) jwt_file: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct ExplainArgs {
    #[command(flatten)]
    pub(super) selector: SessionSelector,
    /// Also check whether this audience would accept the JWT
    #[arg(long, value_name = "NAME", requires = "jwt_file")]
    pub(super) audience: Option<String>,
}

/// Identifies a session by its ID or by a credential.
#[derive(Debug, ClapArgs)]
#[group(required = true, multiple = false)]
pub(super) struct SessionSelector {
    /// Session ID (ses_...)
    pub(super) session_id: Option<String>,
    /// File containing the session token, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// File containing one of the session's JWTs, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(super) jwt_file: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RevokeArgs {
    #[command(flatten)]
    pub(super) selector: RevokeSelector,
    /// With --user, keep this session active
    #[arg(long, value_name = "SESSION_ID", requires = "user")]
    pub(super) except: Option<String>,
    /// Reason for the revocation, visible to subscribers of the revocation feed
    #[arg(long, value_name = "TEXT")]
    pub(super) reason: Option<String>,
    /// Count the matching sessions without revoking them
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Skip the confirmation prompt for revoking all users' sessions, which appears only in a
    /// terminal
    #[arg(long)]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(super) idempotency: IdempotencyArgs,
}

/// How far a revocation must propagate before the command returns.
#[derive(Debug, ClapArgs)]
pub(super) struct ConfirmArgs {
    /// When to return: quorum returns once the revocation is durable, and everywhere returns once
    /// no node or verifier accepts the session or key. If a node or verifier doesn't respond,
    /// everywhere takes max_staleness plus one round trip [default: quorum]
    #[arg(long, value_name = "HOW", value_parser = confirm_level_parser())]
    pub(super) confirm: Option<ConfirmLevel>,
}

fn confirm_level_parser() -> impl TypedValueParser<Value = ConfirmLevel> {
    PossibleValuesParser::new(["quorum", "everywhere"])
        .try_map(|name| serde_json::from_value(name.into()))
}

/// The sessions to revoke.
#[derive(Debug, ClapArgs)]
#[group(required = true, multiple = true)]
pub(super) struct RevokeSelector {
    /// Session ID (ses_...)
    #[arg(conflicts_with_all = ["user", "application", "issued_before", "token_file", "jwt_file"])]
    pub(super) session_id: Option<String>,
    /// Revoke all of this user's sessions. With --application, only in that application's user
    /// group. If the ID starts with a dash, write --user=-ID
    #[arg(long, value_name = "USER_ID", conflicts_with_all = ["token_file", "jwt_file"])]
    pub(super) user: Option<String>,
    /// Revoke all sessions created with this application's API keys
    #[arg(long, value_name = "NAME", conflicts_with_all = ["issued_before", "token_file", "jwt_file"])]
    pub(super) application: Option<String>,
    /// Revoke only sessions created before this time (RFC 3339). Without --user, this applies to
    /// all users and also requires the admin:write scope
    #[arg(long, value_name = "TIME", conflicts_with_all = ["token_file", "jwt_file"])]
    pub(super) issued_before: Option<Timestamp>,
    /// Revoke the session whose token is in this file, or - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "jwt_file")]
    pub(super) token_file: Option<PathBuf>,
    /// Revoke the session whose JWT is in this file, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(super) jwt_file: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RevocationsArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: RevocationsCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum RevocationsCommand {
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

#[derive(Debug, ClapArgs)]
pub(super) struct ExportArgs {
    /// Output file. If the file exists, the export resumes where it left off
    #[arg(long, value_name = "FILE")]
    pub(super) out: PathBuf,
    /// Start a new file at this backup's position instead of the current one. The backup can be a
    /// few minutes old
    #[arg(long, value_name = "BACKUP")]
    pub(super) backup: Option<PathBuf>,
    /// Export everything that has ended so far, then exit
    #[arg(long)]
    pub(super) once: bool,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct KeysArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: KeysCommand,
}

#[derive(Debug, ClapArgs)]
pub(super) struct CaArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: ca_args::CaCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum KeysCommand {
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

#[derive(Debug, ClapArgs)]
pub(crate) struct SecretArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: SecretCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum SecretCommand {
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

#[derive(Debug, ClapArgs)]
pub(crate) struct ProvidersArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: ProvidersCommand,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct WebhooksArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: WebhooksCommand,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ApplicationsArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: ApplicationsCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum ApplicationsCommand {
    /// Add an application and print its environment variables
    ///
    /// The application gets its own sessions, user IDs, and audience. Its API key is shown only
    /// once.
    Add(AddApplicationArgs),
    /// List the applications
    List,
    /// Show an application and its environment variables
    ///
    /// Also lists the API keys that can access the application. The variables don't include the API
    /// key.
    Show {
        /// Application name
        name: String,
    },
    /// Show or configure how stored sessions are interpreted
    ///
    /// Shows the keys and field names in an application's stored sessions. Use the flags to specify
    /// which fields identify the user and the device, and which keys aren't sessions.
    Fields(FieldsArgs),
    /// Remove an application that has no API keys and no active sessions
    Remove {
        /// Application name
        name: String,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct FieldsArgs {
    /// Application name
    pub(super) name: String,
    /// Path of the user ID, such as userId or passport.user.id. Can be repeated. Replaces the
    /// previous paths, including for sessions that are already stored
    #[arg(long, value_name = "PATH")]
    pub(super) user: Vec<String>,
    /// Path of the browser's User-Agent
    #[arg(long, value_name = "PATH")]
    pub(super) browser: Vec<String>,
    /// Path of the browser's IP address
    #[arg(long, value_name = "PATH")]
    pub(super) address: Vec<String>,
    /// Remove all paths except those given in this command
    #[arg(long)]
    pub(super) clear: bool,
    #[command(flatten)]
    pub(super) keys: KeyRuleArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct KeyRuleArgs {
    /// Pattern that matches non-session keys, such as 'lock:*'. Can be repeated. Replaces the
    /// previous patterns and exceptions, including for keys that are already stored
    #[arg(long, value_name = "PATTERN")]
    pub(super) plain: Vec<String>,
    /// Pattern of keys that are sessions even though they match --plain
    #[arg(long, value_name = "PATTERN", requires = "plain")]
    pub(super) except: Vec<String>,
    /// Remove all patterns, so that every key is a session
    #[arg(long, conflicts_with = "plain")]
    pub(super) clear_plain: bool,
    /// Treat sessions that match --plain and have a user as logins: revoke them and discard their
    /// values
    #[arg(long, requires = "plain")]
    pub(super) end_logins: bool,
    /// Storage quota for non-session keys in MiB (initially 64)
    #[arg(long, value_name = "N")]
    pub(super) quota_mib: Option<u32>,
    /// Declare that the application assigns a new session ID at each login. Use =false to turn this
    /// off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) new_key_at_login: Option<bool>,
    /// Block a login from returning under the same session ID for this long after it ends, such as
    /// 2s. Use 0 to turn this off
    #[arg(long, value_name = "DURATION", value_parser = parse_milliseconds)]
    pub(super) quarantine: Option<u64>,
    /// Skip the confirmation prompt when logins become non-session keys or non-session keys become
    /// sessions
    #[arg(long)]
    pub(super) yes: bool,
}

#[derive(Debug, ClapArgs)]
pub(super) struct AddApplicationArgs {
    /// Application name, which becomes the client_id of its sessions
    pub(super) name: String,
    /// Audience of the application's JWTs [default: the application name]
    #[arg(long)]
    pub(super) audience: Option<String>,
    /// Existing application in which the same user ID refers to the same person. Logging a user out
    /// everywhere then covers both applications
    #[arg(long, value_name = "APPLICATION")]
    pub(super) share_users_with: Option<String>,
    /// Declare that the application assigns a new session ID at each login. Applies only to the
    /// Redis-compatible endpoint
    #[arg(long)]
    pub(super) new_key_at_login: bool,
    #[command(flatten)]
    pub(super) output: KeyOutputArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ApiKeysArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: ApiKeysCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum ApiKeysCommand {
    /// Create an API key
    ///
    /// The key is shown only once.
    Create(CreateKeyArgs),
    /// List the API keys, without their secrets
    List(ListKeysArgs),
    /// Generate a new secret for an API key
    ///
    /// The new secret is shown only once. To rotate the key that this command authenticates with,
    /// set --overlap-seconds, because you need the old secret to retry if the response is lost.
    Rotate(RotateKeyArgs),
    /// Permanently revoke an API key
    ///
    /// A lagging node may continue to accept the key for up to max_staleness (2 seconds by
    /// default).
    Revoke {
        /// ID (key_...) or name of the API key
        #[arg(value_name = "ID|NAME")]
        id_or_name: String,
    },
    /// Replace a lost root API key
    ///
    /// Requires access to a node's data directory.
    ResetRoot(ServeArgs),
}

#[derive(Debug, ClapArgs)]
pub(crate) struct PolicyArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: PolicyCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum PolicyCommand {
    /// Show the current policy
    Get,
    /// Describe each policy setting, with its unit and allowed range
    Settings,
    /// Change one or more policy settings
    ///
    /// Settings that you don't specify keep their current values.
    Set {
        #[command(flatten)]
        change: PolicyChangeArgs,
        /// Apply the change only if the policy is still at this version
        #[arg(long, value_name = "N")]
        if_version: Option<u64>,
    },
    /// Preview the changes that `set` would make
    ///
    /// Exits with status 1 if a setting would change, and with status 2 if the comparison fails.
    Diff {
        #[command(flatten)]
        change: PolicyChangeArgs,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct AuditArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) command: AuditCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum AuditCommand {
    /// List the most recent entries in chronological order
    List {
        /// Maximum number of entries to list (1 to 1000)
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=1000))]
        limit: u64,
        /// List the entries after this index instead of the most recent ones
        #[arg(long, value_name = "INDEX")]
        after: Option<u64>,
        /// List only calls made with the API key of this name, or - for calls without a known key
        #[arg(long, value_name = "NAME")]
        key_name: Option<String>,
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

/// The requested policy changes.
#[derive(Debug, ClapArgs)]
pub(super) struct PolicyChangeArgs {
    /// Setting and value, such as jwt_ttl_seconds=120, idle_timeout_seconds=null or
    /// refresh_by_expired_jwt='{"within_seconds":60}'
    #[arg(value_name = "KEY=VALUE")]
    pub(super) settings: Vec<String>,
    /// Start from this preset's lifetimes. KEY=VALUE and --file override them
    #[arg(long, value_name = "NAME", value_parser = ["aal1", "aal2", "aal3"])]
    pub(super) preset: Option<String>,
    /// File containing settings as JSON or the output of `curfew policy get`, or - for standard
    /// input
    #[arg(long, value_name = "FILE")]
    pub(super) file: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct BackupArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    /// Output file (mode 0600). It is created only once the backup is complete
    #[arg(long, value_name = "FILE", required = true)]
    pub(super) out: Option<PathBuf>,
    /// Overwrite the file if it exists
    #[arg(long)]
    pub(super) force: bool,
    /// Prompt for a passphrase and use it to encrypt the backup instead of the cluster secret
    #[arg(long, conflicts_with = "passphrase_file")]
    pub(super) ask_passphrase: bool,
    #[command(flatten)]
    pub(super) passphrase: PassphraseArgs,
    #[command(subcommand)]
    pub(super) command: Option<BackupCommand>,
}

/// A backup passphrase, read from a file because other users on the machine can see command-line
/// arguments.
#[derive(Debug, ClapArgs)]
pub(super) struct PassphraseArgs {
    /// File containing the backup's passphrase, or - for standard input [default: use the cluster
    /// secret]
    #[arg(long, value_name = "FILE")]
    pub(super) passphrase_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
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

#[derive(Debug, ClapArgs)]
pub(super) struct BackupSettingsArgs {
    /// File containing the cluster secret [default: the configured secret]
    #[arg(long, value_name = "FILE")]
    pub(super) secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) serve: ServeArgs,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RestoreArgs {
    /// Directory or bucket that holds the nodes' backups, or a single backup file
    #[arg(value_name = "BACKUP")]
    pub(super) file: PathBuf,
    /// File containing the cluster secret for the new data directory [default: the configured
    /// secret]
    #[arg(long, value_name = "FILE")]
    pub(super) secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) serve: ServeArgs,
    #[command(flatten)]
    pub(super) passphrase: PassphraseArgs,
    /// Keep the sessions and signing keys. Anything revoked or withdrawn after the backup becomes
    /// valid again, which the node logs on its first start
    #[arg(long, conflicts_with = "revocations")]
    pub(super) accept_resurrection: bool,
    /// Keep the sessions, except those recorded as ended in this `curfew revocations export` file
    /// or in this backup directory or bucket. The command shows what it found and asks for
    /// confirmation
    #[arg(long, value_name = "EXPORT")]
    pub(super) revocations: Option<PathBuf>,
    /// Cluster to restore, if the destination contains several
    #[arg(long, value_name = "ID")]
    pub(super) cluster: Option<ClusterId>,
    /// Fence the old cluster by writing a marker to the destination. Old nodes that read the marker
    /// stop serving. Fails if the old cluster is still running
    #[arg(long)]
    pub(super) replace: bool,
    /// Restore a test copy, which never fences the original cluster or writes to its backups
    #[arg(long, conflicts_with = "replace")]
    pub(super) drill: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(super) yes: bool,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RecoverArgs {
    #[command(subcommand)]
    pub(super) command: RecoverCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum RecoverCommand {
    /// Reset cluster time to this machine's clock
    ///
    /// Use this command after cluster time has run ahead. It revokes EVERY session and withdraws
    /// every signing key. With --accept, the cluster only resumes following the clock. Run it on a
    /// node whose clock is correct.
    Clock(RecoverClockArgs),
    /// Form a new cluster from this node after permanently losing the quorum
    ///
    /// This revokes EVERY session. Stop the surviving node and run the command on its machine. The
    /// command shows what the node's data contains and asks for confirmation.
    ///
    /// With --before, the command instead recovers from a log entry that crashes every node, and it
    /// keeps the sessions.
    Quorum(RecoverQuorumArgs),
}

#[derive(Debug, ClapArgs)]
pub(super) struct RecoverQuorumArgs {
    /// Discard this log entry and all later ones, and keep the sessions. Use this only for an entry
    /// that NO member has applied. The index is in the last log line of a node that crashed on it
    #[arg(long, value_name = "INDEX")]
    pub(super) before: Option<u64>,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(super) yes: bool,
    /// Keep the sessions and signing keys. A session whose revocation reached only the lost nodes
    /// becomes active again, which the node logs on its first start
    #[arg(long)]
    pub(super) accept_resurrection: bool,
    #[command(flatten)]
    pub(super) serve: ServeArgs,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RecoverClockArgs {
    /// Make the cluster follow this machine's clock again without setting cluster time back. Use
    /// this after the clock has stepped or when the cluster doesn't know the time
    #[arg(long)]
    pub(super) accept: bool,
    /// Skip the confirmation prompt before revoking every session
    #[arg(long, conflicts_with = "accept")]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) serve: ServeArgs,
}

#[derive(Debug, ClapArgs)]
pub(super) struct CreateKeyArgs {
    /// Unique name for the key, shown in records of who made a change
    pub(super) name: String,
    /// Scope to grant, such as sessions:read. Can be repeated. The API key that you authenticate
    /// with must have every scope that you grant
    #[arg(long, value_name = "SCOPE", required = true, value_delimiter = ',')]
    pub(super) scope: Vec<String>,
    /// Application that uses the key, which becomes the client_id of its sessions [default: the
    /// key's name]
    #[arg(long, value_name = "NAME")]
    pub(super) application: Option<String>,
    /// Restrict the key to sessions created by its own application
    #[arg(long)]
    pub(super) own_sessions: bool,
    /// Declare that the application assigns a new session ID at each login. A late save then can't
    /// restore an ended login, regardless of the framework
    #[arg(long)]
    pub(super) new_key_at_login: bool,
    /// Time until the key expires, in seconds or with a unit (s, m, h, or d), such as 90d [default:
    /// never]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    pub(super) expires_in: Option<u64>,
    #[command(flatten)]
    pub(super) output: KeyOutputArgs,
}

/// The destination of a key that is shown only once.
#[derive(Debug, ClapArgs)]
pub(super) struct KeyOutputArgs {
    /// Write the key to this file instead of printing it. A new file is created with mode 0600.
    /// `rotate` also accepts an existing file and preserves its owner, mode, and links [default:
    /// print the key; when piped, `api-keys` prints only the key]
    #[arg(long, value_name = "FILE")]
    pub(super) out: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct ListKeysArgs {
    /// Maximum number of keys to list (1 to 1000)
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(super) limit: u64,
    /// Continue from the cursor printed with the previous page
    #[arg(long, value_name = "CURSOR")]
    pub(super) cursor: Option<String>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RotateKeyArgs {
    /// ID (key_...) or name of the API key
    #[arg(value_name = "ID|NAME")]
    pub(super) id_or_name: String,
    /// Seconds that the old secret remains valid. 0 invalidates it immediately
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) overlap_seconds: u64,
    #[command(flatten)]
    pub(super) output: KeyOutputArgs,
}

/// Parses a duration such as 3600, 90d or 12h into seconds.
fn parse_seconds(text: &str) -> Result<u64, String> {
    text.parse::<Interval>()
        .map(Interval::seconds)
        .map_err(str::to_owned)
}

/// Parses a duration into milliseconds. Unlike [`parse_seconds`], also accepts zero and `ms`.
fn parse_milliseconds(text: &str) -> Result<u64, &'static str> {
    let ms = match text.strip_suffix("ms") {
        Some(number) => number.parse().ok(),
        None if matches!(text, "0" | "0s") => Some(0),
        None => parse_seconds(text)
            .ok()
            .map(|seconds| seconds.saturating_mul(1_000)),
    };
    ms.ok_or("expected a whole number followed by ms, s, or m, such as 2s")
}

/// The arguments of `curfew secret new`.
#[derive(Debug, ClapArgs)]
pub(super) struct NewSecretArgs {
    /// Write the secret to this new file (mode 0600) instead of printing it
    #[arg(long, value_name = "FILE")]
    pub(super) out: Option<PathBuf>,
}

/// The arguments of `curfew secret replace`.
#[derive(Debug, ClapArgs)]
pub(super) struct ReplaceSecretArgs {
    /// Confirm that the old secret has leaked, and revoke everything that an attacker with the data
    /// could use. If it hasn't leaked, use `secret rewrap` instead
    #[arg(long)]
    pub(super) leaked: bool,
    /// Keep the sessions, except those whose credentials the old secret exposes: all sessions
    /// stored through the Redis-compatible endpoint, and sessions created with an Idempotency-Key.
    /// The cluster can't account for idempotency keys that an earlier release has already discarded
    #[arg(long)]
    pub(super) keep_sessions: bool,
    /// Keep the API key secrets. This is safe only if no API key was created or rotated with an
    /// Idempotency-Key, which `curfew api-keys` never sends
    #[arg(long)]
    pub(super) keep_api_keys: bool,
    /// Confirm that an earlier `secret rewrap` already re-encrypted the signing keys with the new
    /// secret
    #[arg(long)]
    pub(super) rewrapped: bool,
    /// Write the new root API key to this new file (mode 0600) instead of printing it
    #[arg(long, value_name = "FILE")]
    pub(super) out: Option<PathBuf>,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(super) yes: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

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
