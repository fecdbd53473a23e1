//! The arguments of `curfew import`.

use super::common::{TargetArgs, duration};
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Address of a Redis server or any Redis Cluster node, such as redis://user@old-server:6379/0,
    /// or of Sentinels, such as redis+sentinel://host-1,host-2/mymaster/0. Use rediss:// or
    /// rediss+sentinel:// for TLS
    #[arg(value_name = "REDIS_URL")]
    pub(crate) redis: String,
    /// Pattern that matches the session keys, such as 'sess:*'
    #[arg(long = "match", value_name = "PATTERN")]
    pub(crate) pattern: String,
    /// Application that will own the imported sessions [default: the application of this command's
    /// API key]
    #[arg(long, value_name = "NAME")]
    pub(crate) application: Option<String>,
    /// File containing the Redis password, or - for standard input [default:
    /// CURFEW_IMPORT_PASSWORD, or the password in the URL]
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// PEM file containing the CA certificate to trust for rediss:// [default: the system trust
    /// store]
    #[arg(long, value_name = "FILE")]
    pub(crate) redis_ca_file: Option<PathBuf>,
    /// PEM file containing a client certificate, if Redis requires one
    #[arg(long, value_name = "FILE", requires = "redis_private_key_file")]
    pub(crate) redis_certificate_file: Option<PathBuf>,
    /// PEM file containing the client certificate's private key
    #[arg(long, value_name = "FILE", requires = "redis_certificate_file")]
    pub(crate) redis_private_key_file: Option<PathBuf>,
    /// Username for the Sentinels
    #[arg(long, value_name = "NAME")]
    pub(crate) sentinel_user: Option<String>,
    /// File containing the Sentinel password, or - for standard input [default:
    /// CURFEW_IMPORT_SENTINEL_PASSWORD]
    #[arg(long, value_name = "FILE")]
    pub(crate) sentinel_password_file: Option<PathBuf>,
    /// Start over. Sessions that were logged out in Curfew since an earlier import may become
    /// active again
    #[arg(long)]
    pub(crate) anew: bool,
    /// What to do if most previously imported sessions have disappeared from Redis [default: stop]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub(crate) vanished: Option<MissingSessionsAction>,
    /// Keep importing while your application servers switch to Curfew, until no session has changed
    /// in Redis for --quiet-minutes
    #[arg(long)]
    pub(crate) follow: bool,
    /// With --follow, stop after this many minutes without a change
    #[arg(long, value_name = "DURATION", default_value_t = 10, value_parser = duration(60_000, 1..=10_080))]
    pub(crate) quiet_minutes: u64,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum MissingSessionsAction {
    /// The users were logged out in Redis, so revoke their sessions in Curfew
    End,
    /// Redis lost its data, so keep the sessions in Curfew
    Keep,
}
