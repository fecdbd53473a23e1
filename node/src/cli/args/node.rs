//! The arguments of `curfew serve`, `demo`, `join`, `service`, `config`, and `health`.

use clap::{Args, Subcommand};
use curfew_server::config::{Config, ConfigError, Flags};
use std::path::PathBuf;

/// The flags that configure a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct ServeArgs {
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
    pub(crate) fn from_config_file(file: PathBuf) -> Self {
        Self {
            config: Some(file),
            ..Self::default()
        }
    }

    pub(crate) fn flags(&self) -> Flags {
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
            ignores_saved_members: false,
        }
    }

    /// Resolves these flags for a command that operates on the local node without running it.
    pub(crate) fn for_local_node(&self) -> Result<Self, ConfigError> {
        Ok(Self {
            config: self.flags().for_local_node()?.config,
            ..self.clone()
        })
    }

    pub(crate) fn load_local_config(&self) -> Result<Config, ConfigError> {
        Config::load(&self.for_local_node()?.flags())
    }

    /// Like [`Self::load_local_config`], for a command that uses only the node's files.
    pub(crate) fn load_file_config(&self) -> Result<Config, ConfigError> {
        Config::load(&Flags {
            ignores_saved_members: true,
            ..self.for_local_node()?.flags()
        })
    }

    /// Formats these flags as shell arguments, each preceded by a space.
    pub(crate) fn to_shell_args(&self) -> String {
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
pub(crate) fn shell_quote(text: &str) -> String {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:[],=".contains(&byte);
    if text.bytes().all(is_safe) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// Port for the demo page. The demo also uses the next port
    #[arg(long, default_value_t = 8080, value_parser = clap::value_parser!(u16).range(1..=65534))]
    pub(crate) port: u16,
    /// Run a demo node with this configuration file until standard input is closed
    #[arg(long, hide = true, value_name = "FILE")]
    pub(crate) node: Option<PathBuf>,
    /// Local ports through which the demo node reaches nodes 1, 2, and 3
    #[arg(
        long,
        hide = true,
        value_name = "PORT",
        num_args = 3,
        requires = "node"
    )]
    pub(crate) relays: Vec<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    #[command(flatten)]
    pub(crate) serve: ServeArgs,
    /// File containing the invitation, or - for standard input [default: CURFEW_INVITATION, or an
    /// interactive prompt]
    #[arg(long, value_name = "FILE")]
    pub(crate) invitation_file: Option<PathBuf>,
    /// Always rejected, because other users on the machine can see command-line arguments.
    #[arg(hide = true)]
    pub(crate) invitation: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// Convert the node in this directory into a systemd service
    ///
    /// The service takes over the node's data and settings and starts at boot. The command lists
    /// its steps before it performs them, and it is safe to run again. Requires root.
    ///
    /// If the node is running, the command reads its flags and environment variables from the
    /// process. Otherwise, pass the same ones to the command. To add --backup, --advertise, --tls,
    /// or --redis later, run the command again from a directory that contains no node data.
    ///
    /// The data moves to /var/lib/curfew, unless it is configured with an absolute path outside of
    /// home and temporary directories. The binary is copied to /usr/local/bin, unless the Debian
    /// package is installed. To upgrade, run the command again with the new binary.
    ///
    /// The command doesn't restart a node if the cluster would lose its quorum. To accept the
    /// outage, stop the node yourself first. If the cluster has fewer than three voters, or the
    /// node doesn't report its status, the command only prints a warning.
    ///
    /// The service can write only to its data and backup directories. It can't access home
    /// directories or bind to ports below 1024.
    ///
    /// If several machines share a backup directory, the `curfew` user must have the same UID on
    /// all of them. When the command creates this user, it reuses the UID of the directory's owner
    /// if that is an unused system UID.
    Install(InstallArgs),
    /// Remove the service and move the node's data back
    ///
    /// Stops the service and returns the data to its original location. Requires root.
    ///
    /// The `curfew` user, the binary, and any copies of secrets stay in place. The configuration is
    /// saved as /etc/curfew/curfew.toml.removed.
    Uninstall(PlanArgs),
}

#[derive(Debug, Args)]
pub(crate) struct InstallArgs {
    #[command(flatten)]
    pub(crate) serve: ServeArgs,
    /// Backup destination that allows a restore to keep sessions: a directory on another disk, or
    /// s3://bucket/prefix. Sets backup.directory. A bucket requires the standard AWS_ environment
    /// variables
    #[arg(long, value_name = "DESTINATION")]
    pub(crate) backup: Option<String>,
    /// If the service already runs a different node, move that node's data to
    /// /var/lib/curfew.replaced
    #[arg(long)]
    pub(crate) replace: bool,
    /// Convert the only node that root or the sudo user is running on this machine, if any
    #[arg(long, hide = true)]
    pub(crate) from_package: bool,
    #[command(flatten)]
    pub(crate) plan: PlanArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    /// List the steps without performing them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip the confirmation prompt, which appears only in a terminal
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    pub(crate) command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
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

#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    /// URL of the node's admin listener [default: CURFEW_ADMIN_URL, or the local node]
    #[arg(long, value_name = "URL")]
    pub(crate) admin_url: Option<String>,
    /// PEM file containing the CA certificate to trust for HTTPS [default: CURFEW_CA_FILE, or the
    /// system trust store]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Configuration file of the local node, used to find its addresses [default: CURFEW_CONFIG, or
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}
