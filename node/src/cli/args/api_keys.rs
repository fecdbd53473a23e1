//! The arguments of `curfew api-keys`.

use super::common::{KeyOutputArgs, TargetArgs, parse_seconds, seconds};
use super::node::ServeArgs;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct ApiKeysArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: ApiKeysCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ApiKeysCommand {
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
    /// Resume API keys that a restore has suspended
    ///
    /// Each key's current secret becomes valid again. Don't name a key that was revoked after the
    /// backup. If a key was rotated after the backup, rotate it again first.
    Resume {
        /// IDs (key_...) or names of the API keys
        #[arg(value_name = "ID|NAME", required = true)]
        ids_or_names: Vec<String>,
    },
    /// Replace a lost root API key
    ///
    /// Requires access to a node's data directory.
    ResetRoot(ServeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CreateKeyArgs {
    /// Unique name for the key, shown in records of who made a change
    pub(crate) name: String,
    /// Scope to grant, such as sessions:read. Can be repeated. The API key that you authenticate
    /// with must have every scope that you grant
    #[arg(long, value_name = "SCOPE", required = true, value_delimiter = ',')]
    pub(crate) scope: Vec<String>,
    /// Existing application that the key belongs to [default: the key's name]
    #[arg(long, value_name = "NAME")]
    pub(crate) application: Option<String>,
    /// Let the key's sessions scopes apply to all applications, as an operator's key needs
    #[arg(long, conflicts_with = "own_sessions")]
    pub(crate) all_applications: bool,
    /// Restrict the key to sessions created by its own application
    #[arg(long)]
    pub(crate) own_sessions: bool,
    /// Declare that the application assigns a new session ID at each login. A late save then can't
    /// restore an ended login, regardless of the framework
    #[arg(long)]
    pub(crate) new_key_at_login: bool,
    /// Time until the key expires, in seconds or with a unit (s, m, h, or d), such as 90d [default:
    /// never]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    pub(crate) expires_in: Option<u64>,
    #[command(flatten)]
    pub(crate) output: KeyOutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ListKeysArgs {
    /// Maximum number of keys to list (1 to 1000)
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(crate) limit: u64,
    /// Continue from the cursor printed with the previous page
    #[arg(long, value_name = "CURSOR")]
    pub(crate) cursor: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RotateKeyArgs {
    /// ID (key_...) or name of the API key
    #[arg(value_name = "ID|NAME")]
    pub(crate) id_or_name: String,
    /// Seconds that the old secret remains valid. 0 invalidates it immediately
    #[arg(long, value_name = "DURATION", default_value_t = 0, value_parser = seconds(0..=u64::MAX))]
    pub(crate) overlap_seconds: u64,
    #[command(flatten)]
    pub(crate) output: KeyOutputArgs,
}
