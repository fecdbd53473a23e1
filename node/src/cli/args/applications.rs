//! The arguments of `curfew applications`.

use super::common::{KeyOutputArgs, TargetArgs, parse_duration};
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// TOML file that declares the configuration
    #[arg(required_unless_present = "export")]
    pub(crate) file: Option<std::path::PathBuf>,
    /// Show the changes without making them; needs only admin:read, and no secrets
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// With --dry-run, exit with status 0 for no changes, 1 for changes or drift, and 2 for an error
    #[arg(long, requires = "dry_run")]
    pub(crate) exit_code: bool,
    /// Take over the fields of other owners that the file changes, instead of failing
    #[arg(long)]
    pub(crate) force: bool,
    /// Print the cluster's configuration as a file, without its secrets
    #[arg(long, conflicts_with_all = ["file", "dry_run", "force", "yes", "wait"])]
    pub(crate) export: bool,
    /// Don't ask for confirmation before the policy shortens existing sessions
    #[arg(long)]
    pub(crate) yes: bool,
    /// Keep trying for this long while the cluster is starting, unavailable, or being upgraded
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = super::common::seconds(0..=86_400))]
    pub(crate) wait: u64,
    #[command(flatten)]
    pub(crate) target: TargetArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ApplicationsArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: ApplicationsCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ApplicationsCommand {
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

#[derive(Debug, Args)]
pub(crate) struct FieldsArgs {
    /// Application name
    pub(crate) name: String,
    /// Path of the user ID, such as userId or passport.user.id. Can be repeated. Replaces the
    /// previous paths, including for sessions that are already stored
    #[arg(long, value_name = "PATH")]
    pub(crate) user: Vec<String>,
    /// Path of the browser's User-Agent
    #[arg(long, value_name = "PATH")]
    pub(crate) browser: Vec<String>,
    /// Path of the browser's IP address
    #[arg(long, value_name = "PATH")]
    pub(crate) address: Vec<String>,
    /// Give each login the tag NAME:VALUE, as in org=passport.user.orgId. Can be repeated
    #[arg(long, value_name = "NAME=PATH")]
    pub(crate) tag: Vec<String>,
    /// Declare that the stored sessions contain no logins, so that revocations don't fail for lack
    /// of a user ID. Use =false to turn this off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) no_logins: Option<bool>,
    /// Remove all paths except those given in this command
    #[arg(long)]
    pub(crate) clear: bool,
    #[command(flatten)]
    pub(crate) keys: KeyRuleArgs,
}

#[derive(Debug, Args)]
pub(crate) struct KeyRuleArgs {
    /// Pattern that matches non-session keys, such as 'lock:*'. Can be repeated. Replaces the
    /// previous patterns and exceptions, including for keys that are already stored
    #[arg(long, value_name = "PATTERN")]
    pub(crate) plain: Vec<String>,
    /// Pattern of keys that are sessions even if they match --plain or have no TTL
    #[arg(long, value_name = "PATTERN", conflicts_with = "clear_plain")]
    pub(crate) except: Vec<String>,
    /// Remove all patterns
    #[arg(long, conflicts_with = "plain")]
    pub(crate) clear_plain: bool,
    /// Treat sessions that match --plain and have a user as logins: revoke them and discard their
    /// values
    #[arg(long, requires = "plain")]
    pub(crate) end_logins: bool,
    /// Storage quota for non-session keys in MiB (initially 64)
    #[arg(long, value_name = "N")]
    pub(crate) quota_mib: Option<u32>,
    /// Declare that the application assigns a new session ID at each login. Use =false to turn this
    /// off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) new_key_at_login: Option<bool>,
    /// Block a login from returning under the same session ID for this long after a logout or a
    /// revocation. By default, only a revocation blocks it, for 2s. Use 0 to turn this off
    #[arg(long, value_name = "DURATION", value_parser = parse_milliseconds)]
    pub(crate) quarantine: Option<u64>,
    /// Skip the confirmation prompt when logins become non-session keys or non-session keys become
    /// sessions
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AddApplicationArgs {
    /// Application name, which becomes the client_id of its sessions
    pub(crate) name: String,
    /// Audience of the application's JWTs [default: the application name]
    #[arg(long)]
    pub(crate) audience: Option<String>,
    /// Existing application in which the same user ID refers to the same person. Logging a user out
    /// everywhere then covers both applications
    #[arg(long, value_name = "APPLICATION")]
    pub(crate) share_users_with: Option<String>,
    /// Declare that the application assigns a new session ID at each login. Applies only to the
    /// Redis-compatible endpoint
    #[arg(long)]
    pub(crate) new_key_at_login: bool,
    #[command(flatten)]
    pub(crate) output: KeyOutputArgs,
}

/// Parses a duration into milliseconds. A bare number means seconds.
fn parse_milliseconds(text: &str) -> Result<u64, String> {
    let bare = text
        .parse()
        .map(|seconds: u64| seconds.saturating_mul(1_000));
    bare.or_else(|_| parse_duration(text, 1))
}
