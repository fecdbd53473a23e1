//! The arguments of `curfew verifier`.

use super::common::seconds;
use clap::Args;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The settings of `curfew verifier`.
#[derive(Debug, Args)]
pub(crate) struct VerifierArgs {
    /// URL of a node's api listener. Repeat the flag to enable failover between nodes [default:
    /// CURFEW_URL, or the local node]
    #[arg(long, visible_alias = "url", value_name = "URL")]
    pub(crate) node: Vec<String>,
    /// File containing an API key with the revocations:read scope, plus sessions:read for --stale
    /// ask [default: CURFEW_API_KEY, CURFEW_KEY_FILE, or the
    /// local node's root API key]
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// PEM file containing the CA certificate to trust for HTTPS [default: CURFEW_CA_FILE, or the
    /// system trust store]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Configuration file of the local node, used to find its addresses [default: CURFEW_CONFIG, or
    /// /etc/curfew/curfew.toml if it exists]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Address and port to listen on
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7404")]
    pub(crate) listen: SocketAddr,
    /// Allow a --listen address that other machines can reach. Those machines can then send
    /// requests, and JWTs cross the network unencrypted
    #[arg(long)]
    pub(crate) off_loopback: bool,
    /// JWT issuer (iss) to accept. Repeat the flag while the cluster is changing its issuer
    /// [default: CURFEW_ISSUER, then the local node's issuer, then
    /// http://127.0.0.1:7400]
    #[arg(long, value_name = "URL")]
    #[allow(rustdoc::bare_urls, reason = "a terminal shows this text")]
    pub(crate) issuer: Vec<String>,
    /// JWT audience (aud) to require [default: CURFEW_AUDIENCE, or curfew]
    #[arg(long, value_name = "NAME")]
    pub(crate) audience: Option<String>,
    /// Seconds to keep accepting a JWT after it expires (0 to 10)
    #[arg(long, value_name = "DURATION", default_value_t = 5, value_parser = seconds(0..=10))]
    pub(crate) leeway_seconds: u64,
    /// What to do while the verifier may be missing recent revocations: fail_closed responds with
    /// 503, ask checks each JWT with a node, and accept keeps accepting JWTs for --accept-seconds
    #[arg(long, value_name = "MODE", default_value = "fail_closed", value_parser = ["fail_closed", "ask", "accept"])]
    pub(crate) stale: String,
    /// With --stale accept, seconds to keep accepting JWTs (1 to 86400). A revocation can be
    /// delayed by this long
    #[arg(long, value_name = "DURATION", value_parser = seconds(1..=86_400))]
    pub(crate) accept_seconds: Option<u64>,
    /// Cookie that contains the JWT, for forward-auth requests without an Authorization: Bearer
    /// header [default: none]
    #[arg(long, value_name = "NAME")]
    pub(crate) cookie: Option<String>,
    /// Log level: off, error, warn, info, debug, or trace. Per-module levels are also supported.
    /// Logs are written to standard error
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub(crate) log_level: String,
    /// Log format: human (text) or json
    #[arg(long, value_name = "FORMAT", default_value = "human", value_parser = ["human", "json"])]
    pub(crate) log_format: String,
}
