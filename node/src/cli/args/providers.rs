//! The arguments of `curfew providers` and `curfew webhooks`.

use super::common::TargetArgs;
use clap::{Args, Subcommand};
use curfew_server::config::Interval;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct ProvidersArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: ProvidersCommand,
}

#[derive(Debug, Args)]
pub(crate) struct WebhooksArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: WebhooksCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ProvidersCommand {
    /// Add or update an OpenID provider and print its logout URL
    ///
    /// Enter the logout URL in the client's settings at the identity provider.
    Add(Box<AddProviderArgs>),
    /// List providers with their linked sessions and latest results
    List,
    /// Remove a provider
    ///
    /// Sessions keep their links, so you can add the provider again later.
    Remove {
        /// Provider name
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddProviderArgs {
    /// Name to use in the provider's URLs, such as keycloak
    pub(crate) name: String,
    /// Issuer of the provider's ID tokens, such as `https://id.example.com/realms/acme`
    #[arg(long, value_name = "URL")]
    pub(crate) issuer: String,
    /// Your client ID at the provider
    #[arg(long, value_name = "ID")]
    pub(crate) client_id: String,
    /// Application whose sessions are revoked by the provider's logouts [default: the client ID]
    #[arg(long, value_name = "NAME")]
    pub(crate) application: Option<String>,
    /// Treat the sub claim as the application's user ID, so that a logout also revokes the user's
    /// sessions that have no ID token
    #[arg(long)]
    pub(crate) sub_is_user: bool,
    /// Additional field of stored sessions that contains the ID token. Can be repeated
    #[arg(long, value_name = "PATH")]
    pub(crate) id_token_field: Vec<String>,
    /// Expire linked sessions this long after login, such as 25m, so that they don't outlive the
    /// provider's own session [default: no limit]
    #[arg(long, value_name = "DURATION")]
    pub(crate) max_session_lifetime: Option<Interval>,
    /// URL that the provider uses to reach the cluster, typically a proxy in front of all nodes
    /// [default: the cluster's issuer]
    #[arg(long, value_name = "URL")]
    pub(crate) cluster_url: Option<String>,
    /// URL of the provider's metadata [default: derived from --issuer]
    #[arg(long, value_name = "URL")]
    pub(crate) metadata_url: Option<String>,
    /// URL of the provider's public keys [default: from its metadata]
    #[arg(long, value_name = "URL")]
    pub(crate) keys_url: Option<String>,
    /// Also accept Shared Signals events with this audience
    #[arg(long, value_name = "AUDIENCE")]
    pub(crate) signals_audience: Option<String>,
    /// Issuer of the Shared Signals events [default: --issuer]
    #[arg(long, value_name = "URL", requires = "signals_audience")]
    pub(crate) signals_issuer: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum WebhooksCommand {
    /// Add a webhook that receives revocations
    ///
    /// The webhook's secret is shown only once.
    Add {
        /// Webhook name
        name: String,
        /// URL of the receiver
        #[arg(long, value_name = "URL")]
        url: String,
        /// Send only revocations for this application's users [default: all users]
        #[arg(long, value_name = "NAME")]
        application: Option<String>,
        /// Write the secret to this new file (mode 0600) instead of printing it
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// List webhooks with their backlog, last success, and last error
    List,
    /// Send a test message
    ///
    /// Exits with status 1 if the receiver doesn't accept the message.
    Test {
        /// Webhook name
        name: String,
    },
    /// Generate a new secret
    ///
    /// For one day, messages are signed with both the old and the new secret.
    Rotate {
        /// Webhook name
        name: String,
        /// Write the secret to this file instead of printing it
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Replace the custom request headers, such as Authorization
    Headers {
        /// Webhook name
        name: String,
        #[command(flatten)]
        source: HeaderArgs,
    },
    /// Show the next message waiting to be delivered
    Next {
        /// Webhook name
        name: String,
    },
    /// Skip the next message if the receiver keeps rejecting it
    ///
    /// The receiver gets an events.dropped message instead.
    Skip {
        /// Webhook name
        name: String,
        /// Message ID, as shown by `curfew webhooks next`
        id: String,
    },
    /// Resume delivery after a 410 response, a restore, or a receiver outage
    Resume {
        /// Webhook name
        name: String,
    },
    /// Remove a webhook and its queued messages
    Remove {
        /// Webhook name
        name: String,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct HeaderArgs {
    /// File containing one NAME: VALUE line per header, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// File containing USER:PASSWORD for Basic authentication, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) basic_file: Option<PathBuf>,
    /// Remove all custom headers
    #[arg(long, conflicts_with_all = ["file", "basic_file"])]
    pub(crate) clear: bool,
}
