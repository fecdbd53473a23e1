//! The arguments of `curfew session`.

use super::common::{ConfirmArgs, TargetArgs, seconds};
use clap::{ArgGroup, Args, Subcommand};
use curfew_model::domain::Timestamp;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct SessionArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: SessionCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// Create a session for a user who has logged in
    ///
    /// Prints the session token, which is shown only once.
    Start(StartArgs),
    /// Show a session
    Show {
        /// Session ID (ses_...)
        session_id: String,
    },
    /// List the sessions of a user, tag, or identity provider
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
    /// Revokes a single session, all sessions of a user, tag, identity provider, or application, or
    /// all sessions created before a given time.
    Revoke(RevokeArgs),
    /// Change the claims or lower the timeouts of many sessions
    ///
    /// Changes the sessions that meet every condition, and invalidates their older JWTs. A session
    /// that is already past a new limit is revoked.
    Change(ChangeSessionsArgs),
}

#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// ID of the user who owns the session
    pub(crate) user_id: String,
    /// Seconds until the session expires, regardless of activity [default: from the policy]
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u64::MAX))]
    pub(crate) ttl_seconds: Option<u64>,
    /// Seconds of inactivity after which the session expires [default: from the policy]
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u64::MAX))]
    pub(crate) idle_timeout_seconds: Option<u64>,
    /// Seconds after which the user must log in again, even if the session is extended
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u64::MAX))]
    pub(crate) max_age_seconds: Option<u64>,
    /// Name by which the session can be selected, such as org:acme. Can be repeated
    #[arg(long)]
    pub(crate) tag: Vec<String>,
    /// Audience (aud) of the session's JWTs. Can be repeated [default: the audience of the API
    /// key's application, or the cluster's default_audience]
    #[arg(long, value_name = "NAME")]
    pub(crate) audience: Vec<String>,
    /// Application data to store with the session (a JSON object)
    #[arg(long, value_name = "JSON")]
    pub(crate) attributes: Option<String>,
    /// Custom claims to include in the session's JWTs (a JSON object)
    #[arg(long, value_name = "JSON")]
    pub(crate) claims: Option<String>,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
}

/// Flags for retrying a write safely.
#[derive(Debug, Args)]
pub(crate) struct IdempotencyArgs {
    /// Key that makes retries safe. Requests with the same key are applied only once, regardless of
    /// which node receives them (1 to 255 visible ASCII characters)
    #[arg(long, value_name = "KEY", value_parser = parse_idempotency_key)]
    pub(crate) idempotency_key: Option<String>,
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

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// User ID
    #[arg(required_unless_present_any = ["user", "tag", "provider"], conflicts_with = "user")]
    user_id: Option<String>,
    /// User ID, as an alternative to the positional argument
    #[arg(long, value_name = "USER_ID")]
    user: Option<String>,
    /// List only the sessions with this tag
    #[arg(long)]
    pub(crate) tag: Option<String>,
    /// List only the sessions that are linked to this identity provider
    #[arg(long, value_name = "NAME")]
    pub(crate) provider: Option<String>,
    /// List only the sessions in this application's user group
    #[arg(long, value_name = "NAME")]
    pub(crate) application: Option<String>,
    /// Include the user's ended sessions whose records are still retained
    #[arg(long, conflicts_with_all = ["tag", "provider", "application"])]
    pub(crate) all: bool,
    /// Maximum number of sessions to list (1 to 1000)
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(crate) limit: u64,
    /// Continue from the cursor printed with the previous page
    #[arg(long, value_name = "CURSOR")]
    pub(crate) cursor: Option<String>,
}

impl ListArgs {
    pub(crate) fn user_id(&self) -> Option<&str> {
        self.user_id.as_deref().or(self.user.as_deref())
    }
}

/// A credential, read from a file or standard input because other users on the machine can see
/// command-line arguments.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct CredentialArgs {
    /// File containing the session token or the output of `curfew session start`, or - for standard
    /// input
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// File containing the JWT or the output of `curfew session start`, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) jwt_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    #[command(flatten)]
    pub(crate) selector: SessionSelector,
    /// Also check whether this audience would accept the JWT
    #[arg(long, value_name = "NAME", requires = "jwt_file")]
    pub(crate) audience: Option<String>,
}

/// Identifies a session by its ID or by a credential.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct SessionSelector {
    /// Session ID (ses_...)
    pub(crate) session_id: Option<String>,
    /// File containing the session token, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// File containing one of the session's JWTs, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) jwt_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("many").multiple(true).args(["user", "tag", "provider"]))]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    pub(crate) selector: RevokeSelector,
    /// With --user, --tag, or --provider, keep this session active
    #[arg(long, value_name = "SESSION_ID", requires = "many")]
    pub(crate) except: Option<String>,
    /// With --user or --tag, revoke in every application, even if they don't share their users
    #[arg(long, requires = "many", conflicts_with = "application")]
    pub(crate) all_applications: bool,
    /// Reason for the revocation, visible to subscribers of the revocation feed
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Count the matching sessions without revoking them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip the confirmation prompt for revoking all users' sessions, which appears only in a
    /// terminal
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
}

/// The sessions to revoke.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct RevokeSelector {
    /// Session ID (ses_...)
    #[arg(conflicts_with_all = ["user", "tag", "provider", "application", "issued_before", "token_file", "jwt_file"])]
    pub(crate) session_id: Option<String>,
    /// Revoke all of this user's sessions. With --application, only in that application's user
    /// group. If the ID starts with a dash, write --user=-ID
    #[arg(long, value_name = "USER_ID", conflicts_with_all = ["token_file", "jwt_file"])]
    pub(crate) user: Option<String>,
    /// Revoke the sessions with this tag. Combines with --user, --provider, and --application
    #[arg(long, conflicts_with_all = ["token_file", "jwt_file"])]
    pub(crate) tag: Option<String>,
    /// Revoke the sessions that are linked to this identity provider
    #[arg(long, value_name = "NAME", conflicts_with_all = ["token_file", "jwt_file"])]
    pub(crate) provider: Option<String>,
    /// Revoke all sessions created with this application's API keys
    #[arg(long, value_name = "NAME", conflicts_with_all = ["issued_before", "token_file", "jwt_file"])]
    pub(crate) application: Option<String>,
    /// Revoke only sessions created before this time (RFC 3339). On its own, this applies to
    /// all users and also requires the admin:write scope
    #[arg(long, value_name = "TIME", conflicts_with_all = ["token_file", "jwt_file"])]
    pub(crate) issued_before: Option<Timestamp>,
    /// Revoke the session whose token is in this file, or - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "jwt_file")]
    pub(crate) token_file: Option<PathBuf>,
    /// Revoke the session whose JWT is in this file, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) jwt_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("selector").required(true).multiple(true).args(["user", "tag", "provider"]))]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args(["claims", "idle_timeout_seconds", "max_age_seconds"]))]
pub(crate) struct ChangeSessionsArgs {
    /// Change this user's sessions
    #[arg(long, value_name = "USER_ID")]
    pub(crate) user: Option<String>,
    /// Change the sessions with this tag
    #[arg(long)]
    pub(crate) tag: Option<String>,
    /// Change the sessions that are linked to this identity provider
    #[arg(long, value_name = "NAME")]
    pub(crate) provider: Option<String>,
    /// Change only the sessions in this application's user group
    #[arg(long, value_name = "NAME")]
    pub(crate) application: Option<String>,
    /// Change the sessions in every application, even if they don't share their users
    #[arg(long, conflicts_with = "application")]
    pub(crate) all_applications: bool,
    /// Claims to merge into each session (a JSON object, in which null removes a claim)
    #[arg(long, value_name = "JSON")]
    pub(crate) claims: Option<String>,
    /// Lower the idle timeout to this
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u64::MAX))]
    pub(crate) idle_timeout_seconds: Option<u64>,
    /// Lower the maximum age to this
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u64::MAX))]
    pub(crate) max_age_seconds: Option<u64>,
    /// Count the matching sessions without changing them
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
}
