//! The command-line arguments (clap). The `///` comments on commands and flags are the texts of
//! `--help`.

pub(crate) mod bench_args;
pub(crate) mod ca_args;
pub(crate) mod doctor_args;
pub(crate) mod provider_args;

use bench_args::BenchArgs;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args as ClapArgs, Parser, Subcommand};
use clap_complete::Shell;
use curfew_http::types::ConfirmLevel;
use curfew_model::domain::Moment;
use curfew_server::config::{Config, ConfigError, Flags, Interval};
use curfew_state::INVITATION_USES_MAX;
use doctor_args::DoctorArgs;
use provider_args::{ProvidersVerb, WebhooksVerb};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Curfew, the highly available session cluster: JWT speed with session-token control.
#[derive(Debug, Parser)]
#[command(
    name = "curfew",
    version = curfew_server::VERSION,
    after_help = "Without a subcommand, curfew serves.\nExit codes: 0 done, 1 refused or failed, 2 wrong usage or configuration."
)]
pub(super) struct Args {
    #[command(flatten)]
    pub(super) serve: ServeArgs,
    #[command(subcommand)]
    pub(super) command: Option<CurfewCommand>,
}

#[derive(Debug, Subcommand)]
pub(super) enum CurfewCommand {
    /// Run a node.
    Serve(ServeArgs),
    /// Join a cluster with an invitation, then run the node; a node that has already joined just
    /// runs
    Join(JoinArgs),
    /// Make the node of this directory a service of systemd, or undo that
    #[command(subcommand)]
    Service(ServiceVerb),
    /// Run a verifier beside a service: it verifies JWTs over HTTP without asking a node about each
    /// one
    Verifier(VerifierArgs),
    /// Try Curfew on this machine: three nodes, two devices, and a page that shows a logout
    Demo(DemoArgs),
    /// Check the configuration
    Config(ConfigArgs),
    /// Ask a node whether it is ready for requests; for health checks. Needs no API key
    Health(HealthArgs),
    /// Check the cluster and the way to it, on the machine of a node or of an application, and say
    /// what to do. Exit code 1 if a check fails
    Doctor(DoctorArgs),
    /// Show the cluster, and add, remove and invite nodes
    Cluster(ClusterArgs),
    /// Start, show, authenticate and end sessions.
    Session(SessionArgs),
    /// Import the live sessions of a Redis that a web application uses as its session store; changes
    /// nothing there. Can be stopped and repeated
    Import(ImportArgs),
    /// Follow the revocation feed, or export it for a restore from a backup
    Revocations(RevocationsArgs),
    /// Save an encrypted backup of the cluster's state, from any node, while it serves
    Backup(BackupArgs),
    /// Create the data directory of a new cluster from a backup; contacts no node. With the directory
    /// or bucket of the nodes' backups, the sessions stay, except those that have ended. With one
    /// file, every session ends, since it may have been revoked after the backup
    Restore(RestoreArgs),
    /// Repair what a cluster cannot repair by itself
    Recover(RecoverArgs),
    /// List, rotate and withdraw the keys that sign JWTs
    Keys(KeysArgs),
    /// Show and replace the CA that issues the certificates of the nodes
    Ca(CaArgs),
    /// Create or save a cluster secret, re-encrypt the signing keys under a new one, or replace a
    /// leaked one
    Secret(SecretArgs),
    /// Add an application, with an API key that reaches only its own sessions
    Applications(ApplicationsArgs),
    /// Create, list, rotate and revoke API keys
    ApiKeys(ApiKeysArgs),
    /// Add a login provider, so that a logout there ends the sessions here
    Providers(ProvidersArgs),
    /// Add and test webhooks, which tell other systems of each revocation
    Webhooks(WebhooksArgs),
    /// Show and change the policy: lifetimes, limits, JWT settings
    Policy(PolicyArgs),
    /// Show, export and verify the audit log: who called what, from where, and with which result
    Audit(AuditArgs),
    /// Measure how soon revocations take effect in a cluster
    Bench(BenchArgs),
    /// Print a script with which a shell completes the commands and flags of curfew
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Write the man pages of curfew
    Man {
        /// Directory for the pages, such as /usr/local/share/man/man1; the command creates it
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
}

/// The sources of a node's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, ClapArgs)]
pub(super) struct ServeArgs {
    /// Configuration file (TOML); configs/reference.toml documents every setting. A single node
    /// needs none [default: CURFEW_CONFIG; except for serve and join, else /etc/curfew/curfew.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory of the node; overrides node.data_dir [default: ./curfew-data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address at which other nodes reach this machine, such as 10.0.0.1; overrides node.advertise.
    /// By default, only this machine can reach the node
    #[arg(long, value_name = "ADDRESS")]
    advertise: Option<String>,
    /// Addresses of other members, such as 10.0.0.2,10.0.0.3; overrides cluster.join. A node needs
    /// them to find its cluster if the addresses of most machines have changed
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    members: Vec<String>,
    /// Speak TLS with certificates from the cluster's own CA, and serve other machines at
    /// --advertise; overrides node.tls. Nodes that join inherit it. The node keeps it until you start
    /// it with --tls=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tls: Option<bool>,
    /// Serve Redis clients on port 7406, with a Sentinel on 7407; overrides node.redis. Nodes that
    /// join inherit it. The node keeps it until you start it with --redis=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    redis: Option<bool>,
}

impl ServeArgs {
    /// The settings of a file.
    pub(super) fn of_file(file: PathBuf) -> Self {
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

    /// These flags for a command that works on the node of this machine, and does not run it.
    pub(super) fn of_local_node(&self) -> Result<Self, ConfigError> {
        Ok(Self {
            config: self.flags().for_local_node()?.config,
            ..self.clone()
        })
    }

    /// The settings of that node.
    pub(super) fn load_local(&self) -> Result<Config, ConfigError> {
        Config::load(&self.of_local_node()?.flags())
    }

    /// These flags as a user types them in a shell, each with a space before it.
    pub(super) fn typed(&self) -> String {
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
            .filter_map(|(flag, is_on)| Some(format!(" {flag}={}", is_on?)));
        flags
            .into_iter()
            .filter_map(|(flag, value)| Some(format!(" {flag} {}", quoted(&value?))))
            .chain(switches)
            .collect()
    }
}

/// A text as one word of a shell.
pub(super) fn quoted(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:[],=".contains(&byte);
    if text.bytes().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[derive(Debug, ClapArgs)]
pub(super) struct DemoArgs {
    /// Port of the page; the demo uses the next port too
    #[arg(long, default_value_t = 8080, value_parser = clap::value_parser!(u16).range(1..=65534))]
    pub(super) port: u16,
    /// Run a node of the demo, with the settings in this file, until standard input ends
    #[arg(long, hide = true, value_name = "FILE")]
    pub(super) node: Option<PathBuf>,
    /// The ports on this machine through which that node reaches node 1, 2 and 3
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
    /// File with the invitation; - reads standard input [default: CURFEW_INVITATION, else a prompt]
    #[arg(long, value_name = "FILE")]
    pub(super) invitation_file: Option<PathBuf>,
    /// Always refused: other users of the machine can read arguments.
    #[arg(hide = true)]
    pub(super) invitation: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum ServiceVerb {
    /// Take the node of this directory, with its data and settings, and let systemd run it from each
    /// boot on. Shows the steps first, and can be repeated. Needs root
    Install(InstallArgs),
    /// Stop the service, and put the node's data back where it was. Needs root
    Uninstall(PlanArgs),
}

#[derive(Debug, ClapArgs)]
pub(super) struct InstallArgs {
    #[command(flatten)]
    pub(super) serve: ServeArgs,
    /// Directory on another disk, or s3://bucket/prefix, for backups that keep the sessions; sets
    /// backup.directory. A bucket needs the usual AWS_ variables
    #[arg(long, value_name = "PLACE")]
    pub(super) backup: Option<String>,
    /// If the service has another node already, move its data to /var/lib/curfew.replaced
    #[arg(long)]
    pub(super) replace: bool,
    /// Take the one node that root or the caller of sudo runs on this machine, if there is one
    #[arg(long, hide = true)]
    pub(super) from_package: bool,
    #[command(flatten)]
    pub(super) plan: PlanArgs,
}

#[derive(Debug, ClapArgs)]
pub(super) struct PlanArgs {
    /// Only show the steps
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation; without a terminal the command never asks
    #[arg(long)]
    pub(super) yes: bool,
}

/// The address of the cluster, and the credentials for it.
#[derive(Debug, ClapArgs)]
pub(crate) struct TargetArgs {
    /// URL of a node's api listener; `revocations follow` accepts several and switches when one
    /// fails [default: CURFEW_URL, else the node on this machine]
    #[arg(long, global = true, value_name = "URL")]
    pub(super) url: Vec<String>,
    /// URL of a node's admin listener [default: CURFEW_ADMIN_URL, else the node on this machine]
    #[arg(long, global = true, value_name = "URL")]
    pub(super) admin_url: Option<String>,
    /// File with the API key [default: CURFEW_API_KEY, else the root API key of the node on this
    /// machine]
    #[arg(long, global = true, value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
    /// PEM file with the certificate of your own CA, for https [default: CURFEW_CA_FILE, else the
    /// CAs that the system trusts]
    #[arg(long, global = true, value_name = "FILE")]
    pub(super) ca_file: Option<PathBuf>,
    /// Configuration file of the node on this machine, which says where it listens [default:
    /// CURFEW_CONFIG, else
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, global = true, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Print the response unchanged (JSON); errors are JSON too, on standard error
    #[arg(long, global = true)]
    pub(super) json: bool,
}

impl TargetArgs {
    /// Whether any flag is set that names a node or changes the output.
    pub(super) fn is_named(&self) -> bool {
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
    /// Address of the Redis or of any node of a Redis Cluster, such as redis://user@old-server:6379/0,
    /// or of Sentinels, such as redis+sentinel://host-1,host-2/mymaster/0; rediss:// and
    /// rediss+sentinel:// use TLS
    #[arg(value_name = "REDIS_URL")]
    pub(super) redis: String,
    /// Which keys are sessions, such as 'sess:*'
    #[arg(long = "match", value_name = "PATTERN")]
    pub(super) pattern: String,
    /// Application that the sessions will belong to, as in its API key [default: the one of the API
    /// key that this command uses]
    #[arg(long, value_name = "NAME")]
    pub(super) application: Option<String>,
    /// File with the password of the Redis; - reads standard input [default:
    /// CURFEW_IMPORT_PASSWORD, else the password in the URL]
    #[arg(long, value_name = "FILE")]
    pub(super) password_file: Option<PathBuf>,
    /// PEM file with the certificate of the CA of the Redis, for rediss:// [default: the CAs that the
    /// system trusts]
    #[arg(long, value_name = "FILE")]
    pub(super) redis_ca_file: Option<PathBuf>,
    /// PEM file with a client certificate, for a Redis that asks for one
    #[arg(long, value_name = "FILE", requires = "redis_private_key_file")]
    pub(super) redis_certificate_file: Option<PathBuf>,
    /// PEM file with the private key of the client certificate
    #[arg(long, value_name = "FILE", requires = "redis_certificate_file")]
    pub(super) redis_private_key_file: Option<PathBuf>,
    /// User name for the Sentinels
    #[arg(long, value_name = "NAME")]
    pub(super) sentinel_user: Option<String>,
    /// File with the password of the Sentinels; - reads standard input [default:
    /// CURFEW_IMPORT_SENTINEL_PASSWORD]
    #[arg(long, value_name = "FILE")]
    pub(super) sentinel_password_file: Option<PathBuf>,
    /// Start afresh: sessions that were logged out here since an earlier import may come back
    #[arg(long)]
    pub(super) anew: bool,
    /// What to do if most sessions of an earlier run have vanished from the Redis [default: stop]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub(super) vanished: Option<Vanished>,
    /// Continue while the servers of the application change over to Curfew, until no session has
    /// changed at the Redis for a while
    #[arg(long)]
    pub(super) follow: bool,
    /// With --follow: how many minutes that is
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=10_080))]
    pub(super) quiet_minutes: u64,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Vanished {
    /// The users were logged out there: end their sessions here
    End,
    /// The Redis has lost its data: keep the sessions here
    Keep,
}

/// The settings of `curfew verifier`.
#[derive(Debug, ClapArgs)]
pub(super) struct VerifierArgs {
    /// URL of a node's api listener; repeat the flag to let the verifier switch between several
    /// nodes [default: CURFEW_URL, else the node on this machine]
    #[arg(long, visible_alias = "url", value_name = "URL")]
    pub(super) node: Vec<String>,
    /// File with an API key that has the scope revocations:read, and with --stale ask also
    /// sessions:read [default: CURFEW_API_KEY, else the root API key of the node on this machine]
    #[arg(long, value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
    /// PEM file with the certificate of your own CA, for nodes behind https [default:
    /// CURFEW_CA_FILE, else the CAs that the system trusts]
    #[arg(long, value_name = "FILE")]
    pub(super) ca_file: Option<PathBuf>,
    /// Configuration file of the node on this machine, which says where it listens [default:
    /// CURFEW_CONFIG, else
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Address and port to listen on
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7404")]
    pub(super) listen: SocketAddr,
    /// Allow a --listen address that other machines can reach: they can then send requests, and
    /// JWTs travel unencrypted
    #[arg(long)]
    pub(super) off_loopback: bool,
    /// Accepted issuer of the JWTs (iss); repeat the flag while the cluster changes its issuer
    /// [default: CURFEW_ISSUER, else that of a node with node.tls on this machine, else http://127.0.0.1:7400]
    #[arg(long, value_name = "URL")]
    #[allow(rustdoc::bare_urls, reason = "a terminal shows this text")]
    pub(super) issuer: Vec<String>,
    /// Required audience of the JWTs (aud) [default: CURFEW_AUDIENCE, else curfew]
    #[arg(long, value_name = "NAME")]
    pub(super) audience: Option<String>,
    /// Accept a JWT for so many seconds after its expiry, 0 to 10
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(0..=10))]
    pub(super) leeway_seconds: u64,
    /// What to do while the verifier may lack recent revocations: fail_closed refuses with 503, ask
    /// asks a node about each JWT, accept keeps accepting JWTs for --accept-seconds
    #[arg(long, value_name = "MODE", default_value = "fail_closed", value_parser = ["fail_closed", "ask", "accept"])]
    pub(super) stale: String,
    /// With --stale accept: how many seconds to keep accepting JWTs, 1 to 86400; a revocation may
    /// have no effect for as long
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) accept_seconds: Option<u64>,
    /// Cookie with the JWT, for forward-auth requests that have no Authorization: Bearer header
    /// [default: none]
    #[arg(long, value_name = "NAME")]
    pub(super) cookie: Option<String>,
    /// Log level on standard error: off, error, warn, info, debug or trace; a level per module is
    /// possible
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub(super) log_level: String,
    /// Log format: human (text) or json
    #[arg(long, value_name = "FORMAT", default_value = "human", value_parser = ["human", "json"])]
    pub(super) log_format: String,
}

#[derive(Debug, ClapArgs)]
pub(super) struct ConfigArgs {
    #[command(subcommand)]
    pub(super) verb: ConfigVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum ConfigVerb {
    /// Check whether a node could start with these settings; changes nothing
    Check {
        #[command(flatten)]
        serve: ServeArgs,
        /// Print all settings that the node would use (JSON, without secrets)
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, ClapArgs)]
pub(super) struct HealthArgs {
    /// URL of the node's admin listener [default: CURFEW_ADMIN_URL, else the node on this machine]
    #[arg(long, value_name = "URL")]
    pub(super) admin_url: Option<String>,
    /// PEM file with the certificate of your own CA, for https [default: CURFEW_CA_FILE, else the
    /// CAs that the system trusts]
    #[arg(long, value_name = "FILE")]
    pub(super) ca_file: Option<PathBuf>,
    /// Configuration file of the node on this machine, which says where it listens [default:
    /// CURFEW_CONFIG, else
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: ClusterVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterVerb {
    /// Show the members, the leader and the verdict, as one node sees them. Exit code 1 if a check
    /// fails
    Status {
        /// Show them again every second, until Ctrl-C
        #[arg(long)]
        watch: bool,
    },
    /// Create an invitation that lets new nodes join with `curfew join`
    Invite(InviteArgs),
    /// List the invitations, or revoke one
    Invitations {
        #[command(subcommand)]
        verb: Option<InvitationsVerb>,
    },
    /// Add a node that waits to join (`cluster.join`); it replicates the data but has no vote yet
    Add(AddArgs),
    /// Let an empty node join that waits with its settings, for example after it has lost its disk.
    /// It gets a new id
    Admit {
        /// `node.id` in the settings of the node
        node_id: u64,
    },
    /// Give a vote to a node that has caught up
    Promote {
        /// Id of the node
        node_id: u64,
    },
    /// Take the vote from a node; it keeps replicating the data
    Demote {
        /// Id of the node
        node_id: u64,
    },
    /// Remove a node permanently, and give its vote to a node that has joined
    Replace {
        /// Id of the node to remove
        old_id: u64,
        /// Id of the node that replaces it
        new_id: u64,
        /// Do not ask for confirmation; without a terminal the command never asks
        #[arg(long)]
        yes: bool,
    },
    /// Remove a node permanently; its id cannot be used again
    Remove {
        /// Id of the node
        node_id: u64,
        /// Do not ask for confirmation; without a terminal the command never asks
        #[arg(long)]
        yes: bool,
    },
    /// Transfer the leadership to another node
    Transfer {
        /// Id of the next leader [default: the voter with the most complete log]
        node_id: Option<u64>,
    },
}

#[derive(Debug, ClapArgs)]
pub(super) struct InviteArgs {
    /// How many nodes can join with this invitation
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=INVITATION_USES_MAX))]
    pub(super) uses: u64,
    /// Seconds until the invitation expires, at most a week [default: 1800]
    #[arg(long, value_name = "N")]
    pub(super) expires_in: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(super) enum InvitationsVerb {
    /// Revoke an invitation; nodes that have already joined with it stay members
    Revoke {
        /// Id of the invitation (inv_...)
        invitation_id: String,
    },
}

#[derive(Debug, ClapArgs)]
pub(super) struct AddArgs {
    /// Id of the new node (`node.id`); no node of this cluster may have had it before
    pub(super) node_id: u64,
    /// Peer address of the new node, as the other nodes reach it
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) peer: String,
    /// API address of the new node, as applications reach it
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) api: String,
    /// Add the node only if its store has this UUID; the waiting node logs it
    #[arg(long, value_name = "UUID")]
    pub(super) store_uuid: Option<String>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct SessionArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: SessionVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum SessionVerb {
    /// Start a session for a user who has signed in; prints the session token, which is shown only
    /// once
    Start(StartArgs),
    /// Show a session
    Show {
        /// Id of the session (ses_...)
        session_id: String,
    },
    /// List the sessions of a user
    List(ListArgs),
    /// Authenticate a session by its token or JWT; prints the session and a JWT
    Authenticate {
        #[command(flatten)]
        credential: CredentialArgs,
        /// Respect every revocation that was acknowledged before this request, on any node
        /// (linearizable)
        #[arg(long)]
        strict: bool,
    },
    /// Explain which rule ended or will end a session, and why its credential is refused
    Why(WhyArgs),
    /// End one session, all sessions of a user or application, or all sessions started before a
    /// point in time
    Revoke(RevokeArgs),
}

#[derive(Debug, ClapArgs)]
pub(super) struct StartArgs {
    /// Id of the user who owns the session
    pub(super) user_id: String,
    /// Seconds until the session expires, however active it is [default: from the policy]
    #[arg(long, value_name = "N")]
    pub(super) ttl_seconds: Option<u64>,
    /// End the session after so many seconds without activity [default: from the policy]
    #[arg(long, value_name = "N")]
    pub(super) idle_timeout_seconds: Option<u64>,
    /// Audience of the session's JWTs (aud); repeatable [default: that of the API key's
    /// application, else the cluster's default_audience]
    #[arg(long, value_name = "NAME")]
    pub(super) audience: Vec<String>,
    /// Data that the application stores with the session (a JSON object)
    #[arg(long, value_name = "JSON")]
    pub(super) attributes: Option<String>,
    /// Extra claims for the session's JWTs (a JSON object)
    #[arg(long, value_name = "JSON")]
    pub(super) claims: Option<String>,
    #[command(flatten)]
    pub(super) again: AgainArgs,
}

/// Flags for retrying a write safely.
#[derive(Debug, ClapArgs)]
pub(super) struct AgainArgs {
    /// Retry safely: requests with the same key are applied only once, whichever node receives them
    /// (1 to 255 visible ASCII characters)
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub(super) idempotency_key: Option<String>,
}

fn idempotency_key(text: &str) -> Result<String, String> {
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
    /// Id of the user
    #[arg(required_unless_present = "user", conflicts_with = "user")]
    user_id: Option<String>,
    /// The same, written as for `curfew session revoke`
    #[arg(long, value_name = "USER_ID")]
    user: Option<String>,
    /// Include ended sessions, as long as the cluster keeps their records
    #[arg(long)]
    pub(super) all: bool,
    /// Maximum number of sessions to list, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(super) limit: u64,
    /// Continue after the previous page, with the cursor that it printed
    #[arg(long, value_name = "CURSOR")]
    pub(super) cursor: Option<String>,
}

impl ListArgs {
    /// The id of the user. Without one, the command line is refused.
    pub(super) fn user_id(&self) -> &str {
        let given = self.user_id.as_ref().or(self.user.as_ref());
        given.map(String::as_str).unwrap_or_default()
    }
}

/// A credential from a file or standard input, because other users of the machine can read
/// arguments.
#[derive(Debug, ClapArgs)]
#[group(required = true, multiple = false)]
pub(super) struct CredentialArgs {
    /// File with the session token, alone or as `curfew session start` printed it; - reads standard
    /// input
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// File with the JWT, alone or as `curfew session start` printed it; - reads standard input
    #[arg(long, value_name = "FILE")]
    pub(super) jwt_file: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct WhyArgs {
    #[command(flatten)]
    pub(super) which: NamedArgs,
    /// Also check whether this audience would accept the JWT
    #[arg(long, value_name = "NAME", requires = "jwt_file")]
    pub(super) audience: Option<String>,
}

/// A session by its id or by a credential.
#[derive(Debug, ClapArgs)]
#[group(required = true, multiple = false)]
pub(super) struct NamedArgs {
    /// Id of the session (ses_...)
    pub(super) session_id: Option<String>,
    /// File with the session token; - reads standard input
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// File with a JWT of the session; - reads standard input
    #[arg(long, value_name = "FILE")]
    pub(super) jwt_file: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RevokeArgs {
    #[command(flatten)]
    pub(super) which: WhichArgs,
    /// Keep this session of the user
    #[arg(long, value_name = "SESSION_ID", requires = "user")]
    pub(super) except: Option<String>,
    /// Reason for the revocation; subscribers of the revocation feed see it
    #[arg(long, value_name = "TEXT")]
    pub(super) reason: Option<String>,
    /// Only count the sessions that would end; changes nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation before ending sessions of all users; without a terminal the
    /// command never asks
    #[arg(long)]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(super) again: AgainArgs,
}

/// How far a revocation must have spread before the command returns.
#[derive(Debug, ClapArgs)]
pub(super) struct ConfirmArgs {
    /// When to return: quorum when the revocation is durable, everywhere when no node and no
    /// verifier accepts the session or key any more. If one of them is silent, that takes
    /// max_staleness and one round trip [default: quorum]
    #[arg(long, value_name = "HOW", value_parser = confirm_level())]
    pub(super) confirm: Option<ConfirmLevel>,
}

fn confirm_level() -> impl TypedValueParser<Value = ConfirmLevel> {
    PossibleValuesParser::new(["quorum", "everywhere"])
        .try_map(|name| serde_json::from_value(name.into()))
}

/// The sessions to end.
#[derive(Debug, ClapArgs)]
#[group(required = true, multiple = true)]
pub(super) struct WhichArgs {
    /// Id of the session (ses_...)
    #[arg(conflicts_with_all = ["user", "application", "issued_before", "token_file", "jwt_file"])]
    pub(super) session_id: Option<String>,
    /// All sessions of this user; with --application, only where its users are. For an id that begins with a
    /// dash, write --user=-ID
    #[arg(long, value_name = "USER_ID", conflicts_with_all = ["token_file", "jwt_file"])]
    pub(super) user: Option<String>,
    /// All sessions started with the API keys of this application
    #[arg(long, value_name = "NAME", conflicts_with_all = ["issued_before", "token_file", "jwt_file"])]
    pub(super) application: Option<String>,
    /// Only sessions that started before this time (RFC 3339); without --user, those of all users,
    /// which also needs the scope admin:write
    #[arg(long, value_name = "MOMENT", conflicts_with_all = ["token_file", "jwt_file"])]
    pub(super) issued_before: Option<Moment>,
    /// The session whose token is in this file; - reads standard input
    #[arg(long, value_name = "FILE", conflicts_with = "jwt_file")]
    pub(super) token_file: Option<PathBuf>,
    /// The session whose JWT is in this file; - reads standard input
    #[arg(long, value_name = "FILE")]
    pub(super) jwt_file: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RevocationsArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: RevocationsVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum RevocationsVerb {
    /// Print each revocation as it happens; switches to another node when one fails
    Follow {
        /// Start after this position, as an earlier run printed it [default: only new revocations]
        #[arg(long, value_name = "POSITION")]
        after: Option<String>,
    },
    /// Write what ends from now on to a file, until Ctrl-C. With it, `curfew restore` keeps the
    /// sessions of later backups
    Export(ExportArgs),
}

#[derive(Debug, ClapArgs)]
pub(super) struct ExportArgs {
    /// File for the export; the command continues an existing one where it ended
    #[arg(long, value_name = "FILE")]
    pub(super) out: PathBuf,
    /// Begin a new file at this backup instead of now; the backup may be a few minutes old
    #[arg(long, value_name = "BACKUP")]
    pub(super) backup: Option<PathBuf>,
    /// Write what has ended so far, then stop
    #[arg(long)]
    pub(super) once: bool,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct KeysArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: KeysVerb,
}

#[derive(Debug, ClapArgs)]
pub(super) struct CaArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: ca_args::CaVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum KeysVerb {
    /// List the keys and their states: next, signing, verifying, retired or withdrawn
    List,
    /// Make the next key sign now; the leader does this automatically once per rotation period
    Rotate {
        /// Rotate even if the next key has not been published for its lead time; verifiers that
        /// have not fetched it yet refuse valid JWTs
        #[arg(long)]
        force: bool,
    },
    /// Withdraw a leaked key: no node accepts its JWTs any more; the sessions continue with their
    /// session tokens
    Withdraw {
        /// Id of the key (kid)
        kid: String,
        /// Reason for the withdrawal; subscribers of the revocation feed see it
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Do not ask for confirmation; without a terminal the command never asks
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
    pub(super) verb: SecretVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum SecretVerb {
    /// Generate a new cluster secret; contacts no node
    New(NewSecretArgs),
    /// Copy the cluster secret of the node on this machine to a folder, and move the root API key
    /// there. A restore needs that secret
    Save {
        /// The folder; the command creates it
        #[arg(long, value_name = "FOLDER")]
        out: PathBuf,
    },
    /// Encrypt everything that the cluster secret protects under the first secret of the node that
    /// --admin-url names; refused until every node has that secret
    Rewrap,
    /// Answer a theft of the cluster's data and secret: end everything that the thief can use
    Replace(ReplaceArgs),
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ProvidersArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: ProvidersVerb,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct WebhooksArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: WebhooksVerb,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ApplicationsArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: ApplicationsVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum ApplicationsVerb {
    /// Add an application with its own sessions, user ids and audience, and print its environment
    /// variables; its API key is shown only once
    Add(AddApplicationArgs),
    /// List the applications
    List,
    /// Show an application, the API keys that reach it, and its environment variables without the key
    Show {
        /// Name of the application
        name: String,
    },
    /// Show the keys and field names in an application's stored sessions; set which fields name the user
    /// and the device, and which keys are no sessions
    Fields(FieldsArgs),
    /// Remove an application that has no API keys and no active sessions
    Remove {
        /// Name of the application
        name: String,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct FieldsArgs {
    /// Name of the application
    pub(super) name: String,
    /// Path of the user's id, such as userId or passport.user.id; repeat it for further ones. Replaces
    /// the earlier paths, also in the sessions that are stored already
    #[arg(long, value_name = "PATH")]
    pub(super) user: Vec<String>,
    /// Path of the browser's User-Agent
    #[arg(long, value_name = "PATH")]
    pub(super) browser: Vec<String>,
    /// Path of the browser's IP address
    #[arg(long, value_name = "PATH")]
    pub(super) address: Vec<String>,
    /// Remove the paths that this command does not set
    #[arg(long)]
    pub(super) clear: bool,
    #[command(flatten)]
    pub(super) keys: KeyRuleArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct KeyRuleArgs {
    /// Pattern of keys that are no sessions, such as 'lock:*'; repeat it for further ones. Replaces the
    /// earlier patterns and exceptions, also for the keys that are stored already
    #[arg(long, value_name = "PATTERN")]
    pub(super) plain: Vec<String>,
    /// Pattern of keys that are sessions although --plain matches them
    #[arg(long, value_name = "PATTERN", requires = "plain")]
    pub(super) except: Vec<String>,
    /// Remove all patterns, so that every key is a session
    #[arg(long, conflicts_with = "plain")]
    pub(super) clear_plain: bool,
    /// The sessions with a user that --plain matches are logins: end them, and keep no value
    #[arg(long, requires = "plain")]
    pub(super) end_logins: bool,
    /// How many MiB the plain values may have; 64 at first
    #[arg(long, value_name = "N")]
    pub(super) quota_mib: Option<u32>,
    /// The application gives each login a new session id; =false switches that off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) new_key_at_login: Option<bool>,
    /// Do not ask before logins become plain values, or plain values become sessions
    #[arg(long)]
    pub(super) yes: bool,
}

#[derive(Debug, ClapArgs)]
pub(super) struct AddApplicationArgs {
    /// Name of the application; its sessions have it as client_id
    pub(super) name: String,
    /// The audience of its JWTs [default: the name]
    #[arg(long)]
    pub(super) audience: Option<String>,
    /// An application in which a user id means the same person; a logout everywhere then covers both
    #[arg(long, value_name = "APPLICATION")]
    pub(super) share_users_with: Option<String>,
    /// The application gives each login a new session id; only for the redis listener
    #[arg(long)]
    pub(super) new_key_at_login: bool,
    #[command(flatten)]
    pub(super) keep: KeepArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ApiKeysArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: ApiKeysVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum ApiKeysVerb {
    /// Create an API key; it is shown only once
    Create(CreateKeyArgs),
    /// List the API keys, without their secrets
    List(ListKeysArgs),
    /// Give an API key a new secret, which is shown only once. To rotate the key that this command
    /// itself uses, set --overlap-seconds: if the response is lost, you need the old secret to try
    /// again
    Rotate(RotateKeyArgs),
    /// Revoke an API key permanently; a node that is behind may accept it for up to max_staleness
    /// (2 s) longer
    Revoke {
        /// Id (key_...) or name of the API key
        #[arg(value_name = "ID|NAME")]
        which: String,
    },
    /// Replace a lost root API key; needs the data directory of a node
    ResetRoot(ServeArgs),
}

#[derive(Debug, ClapArgs)]
pub(crate) struct PolicyArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: PolicyVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum PolicyVerb {
    /// Show the current policy
    Get,
    /// Explain the settings of the policy, with their units and bounds
    Settings,
    /// Change settings of the policy; the others stay as they are
    Set {
        #[command(flatten)]
        change: ChangeArgs,
        /// Change the policy only if it still has this version
        #[arg(long, value_name = "N")]
        if_version: Option<u64>,
    },
    /// Show what `set` would change, without changing it. Exit code 1: something would change; 2:
    /// the comparison failed
    Diff {
        #[command(flatten)]
        change: ChangeArgs,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct AuditArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(subcommand)]
    pub(super) verb: AuditVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum AuditVerb {
    /// List the newest entries, the latest last
    List {
        /// Maximum number of entries to list, 1 to 1000
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=1000))]
        limit: u64,
        /// List the entries after this index instead of the newest ones
        #[arg(long, value_name = "INDEX")]
        after: Option<u64>,
        /// Only the calls with the API key of this name; - stands for calls without a known key
        #[arg(long, value_name = "NAME")]
        key_name: Option<String>,
    },
    /// Print all entries as JSON, one on each line, the oldest first
    Export {
        /// Only the entries after this index, to continue an earlier export
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        after: u64,
    },
    /// Check that no entry was altered or is missing. Names the first such entry, with exit code 1
    Verify {
        /// Exported file to check, against itself and the cluster if it answers; - reads standard
        /// input [default: the log of the cluster]
        file: Option<PathBuf>,
    },
}

/// The requested changes of the policy.
#[derive(Debug, ClapArgs)]
pub(super) struct ChangeArgs {
    /// Setting and value, such as jwt_ttl_seconds=120, idle_timeout_seconds=null or
    /// refresh_by_expired_jwt='{"within_seconds":60}'
    #[arg(value_name = "KEY=VALUE")]
    pub(super) settings: Vec<String>,
    /// Start from the lifetimes of this preset; KEY=VALUE and --file override it
    #[arg(long, value_name = "NAME", value_parser = ["aal1", "aal2", "aal3"])]
    pub(super) preset: Option<String>,
    /// JSON file with settings, or the output of `curfew policy get`; - reads standard input
    #[arg(long, value_name = "FILE")]
    pub(super) file: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct BackupArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    /// File for the backup (mode 0600); it appears only when the backup is whole
    #[arg(long, value_name = "FILE", required = true)]
    pub(super) out: Option<PathBuf>,
    /// Replace the file if it exists
    #[arg(long)]
    pub(super) force: bool,
    /// Ask for a passphrase, and encrypt the backup with it instead of the cluster secret
    #[arg(long, conflicts_with = "passphrase_file")]
    pub(super) ask_passphrase: bool,
    #[command(flatten)]
    pub(super) passphrase: PassphraseArgs,
    #[command(subcommand)]
    pub(super) verb: Option<BackupVerb>,
}

/// The passphrase of a backup, from a file because other users of the machine can read arguments.
#[derive(Debug, ClapArgs)]
pub(super) struct PassphraseArgs {
    /// File with the passphrase of the backup; - reads standard input [default: the cluster secret
    /// encrypts]
    #[arg(long, value_name = "FILE")]
    pub(super) passphrase_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(super) enum BackupVerb {
    /// Show what a backup contains, and check that all of it can be read; contacts no node
    Check {
        /// The backup, or the directory or bucket of the nodes' backups
        #[arg(value_name = "BACKUP")]
        file: PathBuf,
        /// File with the cluster secret [default: the secret of the settings]
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// The settings with the cluster secret
        #[command(flatten)]
        serve: ServeArgs,
        #[command(flatten)]
        passphrase: PassphraseArgs,
    },
}

#[derive(Debug, ClapArgs)]
pub(super) struct RestoreArgs {
    /// The directory or bucket of the nodes' backups, or one backup
    #[arg(value_name = "BACKUP")]
    pub(super) file: PathBuf,
    /// File with the cluster secret, for the new data directory [default: the secret of the settings]
    #[arg(long, value_name = "FILE")]
    pub(super) secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) serve: ServeArgs,
    #[command(flatten)]
    pub(super) passphrase: PassphraseArgs,
    /// Keep the sessions and the signing keys. What was revoked or withdrawn after the backup is
    /// then valid again; the log of the first start records this
    #[arg(long, conflicts_with = "revocations")]
    pub(super) accept_resurrection: bool,
    /// Keep the sessions, except those that have ended according to this file of
    /// `curfew revocations export`, or this directory or bucket of the nodes' backups. The command
    /// first shows what it has found, and asks
    #[arg(long, value_name = "EXPORT")]
    pub(super) revocations: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RecoverArgs {
    #[command(subcommand)]
    pub(super) verb: RecoverVerb,
}

#[derive(Debug, Subcommand)]
pub(super) enum RecoverVerb {
    /// Set the cluster's time back to this machine's clock, after it ran ahead; ends EVERY session
    /// and withdraws every signing key. With --accept, only follow the clock again. Run it on a
    /// node's machine whose clock is right
    Clock(RecoverClockArgs),
    /// Continue with this node alone when a majority is lost for good; ends EVERY session. Run it
    /// on the machine of the surviving node while that node is stopped. It first shows what is
    /// there, and asks. With --before, get past a log entry that ends every node, and keep the sessions
    Quorum(RecoverQuorumArgs),
}

#[derive(Debug, ClapArgs)]
pub(super) struct RecoverQuorumArgs {
    /// Drop this log entry and all later ones, and keep the sessions. Only for an entry that NO member
    /// has applied; the last log line of a node that failed at it names the index
    #[arg(long, value_name = "INDEX")]
    pub(super) before: Option<u64>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
    /// Keep the sessions and the signing keys. A session that only the lost nodes had revoked is
    /// then active again; the log of the first start records this
    #[arg(long)]
    pub(super) accept_resurrection: bool,
    #[command(flatten)]
    pub(super) serve: ServeArgs,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RecoverClockArgs {
    /// Only make the cluster follow this machine's clock again, after the clock stepped or when
    /// the cluster does not know the time; sets nothing back
    #[arg(long)]
    pub(super) accept: bool,
    /// Do not ask for confirmation before ending every session
    #[arg(long, conflicts_with = "accept")]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) serve: ServeArgs,
}

#[derive(Debug, ClapArgs)]
pub(super) struct CreateKeyArgs {
    /// Unique name of the key; records of who made a change show it
    pub(super) name: String,
    /// Scope of the key, such as sessions:read; repeatable. The API key that you use must have each
    /// of them
    #[arg(long, value_name = "SCOPE", required = true, value_delimiter = ',')]
    pub(super) scope: Vec<String>,
    /// Application that uses the key; its sessions get this name as client_id [default: the name of
    /// the key]
    #[arg(long, value_name = "NAME")]
    pub(super) application: Option<String>,
    /// Let the key act only on sessions that its own application has started
    #[arg(long)]
    pub(super) own_sessions: bool,
    /// Say that the application gives each login a new session id. Then a late write cannot bring an
    /// ended login back, whatever the framework
    #[arg(long)]
    pub(super) new_key_at_login: bool,
    /// Time until the key expires: seconds, or a number with s, m, h or d, such as 90d [default:
    /// never]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(super) expires_in: Option<u64>,
    #[command(flatten)]
    pub(super) keep: KeepArgs,
}

/// The destination of a key that is shown only once.
#[derive(Debug, ClapArgs)]
pub(super) struct KeepArgs {
    /// Write the key to this file instead of printing it. A new file gets the mode 0600; `rotate`
    /// also takes an existing one, which keeps its owner, its mode and its links [default: print
    /// it; into a pipe, `api-keys` prints only the key]
    #[arg(long, value_name = "FILE")]
    pub(super) out: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct ListKeysArgs {
    /// Maximum number of keys to list, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(super) limit: u64,
    /// Continue after the previous page, with the cursor that it printed
    #[arg(long, value_name = "CURSOR")]
    pub(super) cursor: Option<String>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct RotateKeyArgs {
    /// Id (key_...) or name of the API key
    #[arg(value_name = "ID|NAME")]
    pub(super) which: String,
    /// Seconds for which the old secret stays valid; 0 ends it at once
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) overlap_seconds: u64,
    #[command(flatten)]
    pub(super) keep: KeepArgs,
}

/// Parses a duration such as 3600, 90d or 12h into seconds.
fn seconds(text: &str) -> Result<u64, String> {
    text.parse::<Interval>()
        .map(Interval::seconds)
        .map_err(str::to_owned)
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
pub(super) struct ReplaceArgs {
    /// The old secret has leaked: also end all that a thief of the data can use with it. Without a
    /// leak, use `secret rewrap`
    #[arg(long)]
    pub(super) leaked: bool,
    /// Keep the sessions, except those whose credentials the old secret gives away: all that were
    /// stored by the Redis protocol, and those that were started with an Idempotency-Key. Of
    /// Idempotency-Keys that a release before this one has forgotten, the cluster knows nothing
    #[arg(long)]
    pub(super) keep_sessions: bool,
    /// Keep the secrets of the API keys. Safe only if no API key was created or rotated with an
    /// Idempotency-Key; `curfew api-keys` sends none
    #[arg(long)]
    pub(super) keep_api_keys: bool,
    /// The new secret encrypts the signing keys already, because of an earlier `secret rewrap`
    #[arg(long)]
    pub(super) rewrapped: bool,
    /// Write the new root API key to this new file (mode 0600) instead of printing it
    #[arg(long, value_name = "FILE")]
    pub(super) out: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_well_formed() {
        <Args as clap::CommandFactory>::command().debug_assert();
    }

    #[test]
    fn each_command_has_its_own_config() {
        let parsed = |args: &[&str]| {
            Args::try_parse_from([&["curfew"], args, &["--config", "x"]].concat())
                .unwrap()
                .command
        };
        assert!(
            matches!(parsed(&["cluster", "status"]), Some(CurfewCommand::Cluster(args)) if args.target.config == Some("x".into()))
        );
        let Some(CurfewCommand::ApiKeys(ApiKeysArgs {
            verb: ApiKeysVerb::ResetRoot(serve),
            ..
        })) = parsed(&["api-keys", "reset-root"])
        else {
            panic!("another command")
        };
        assert_eq!(serve.typed(), " --config x");
        let Some(CurfewCommand::Backup(BackupArgs {
            verb: Some(BackupVerb::Check { serve, .. }),
            ..
        })) = parsed(&["backup", "check", "file"])
        else {
            panic!("another command")
        };
        assert_eq!(serve.typed(), " --config x");
    }
}
