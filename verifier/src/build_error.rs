//! Errors from building a verifier, and the limits that they refer to.

use crate::settings::LEEWAY_MAX;
use std::error::Error;
use std::time::Duration;

/// The maximum duration for [`crate::StaleMode::AcceptUntil`]. Nodes reject a verifier that
/// declares a longer one.
pub const ACCEPT_MAX: Duration = Duration::from_secs(86_400);

/// The maximum number of node addresses.
pub const NODES_MAX: usize = 64;

/// An error from building a verifier. The messages are intended for operators.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// No nodes were specified, or more than [`NODES_MAX`].
    #[error("set 1 to {NODES_MAX} nodes, such as http://127.0.0.1:7410")]
    Nodes,
    /// The address of a node is invalid.
    #[error("the node address {address} is not valid: {why}")]
    Node {
        /// The address, with any username and password removed.
        address: String,
        /// Why the address is invalid.
        why: String,
    },
    /// An address uses HTTPS, but this crate was built without the `tls` feature.
    #[error("the node address {address} needs TLS: build curfew-verifier with its feature \"tls\"")]
    NoTls {
        /// The address as given.
        address: String,
    },
    /// The API key is missing, or has characters that are not allowed in a header.
    #[error(
        "set an API key with the scope revocations:read; it must contain only visible ASCII characters"
    )]
    ApiKey,
    /// The issuer is missing. A verifier that accepts any issuer would accept the JWTs of other
    /// clusters.
    #[error(
        "set the issuer to the cluster's \"issuer\" setting, which is the \"iss\" claim of its JWTs"
    )]
    Issuer,
    /// The audience is empty, so every JWT would be rejected.
    #[error("the audience must not be empty: set the name of this service, or accept any audience")]
    Audience,
    /// The leeway is longer than [`LEEWAY_MAX`].
    #[error("the leeway must be at most {} seconds, because nodes delete revocations that long after the last JWT has expired", LEEWAY_MAX.as_secs())]
    Leeway,
    /// The duration of [`crate::StaleMode::AcceptUntil`] is out of range.
    #[error("the time to accept JWTs while stale must be 1 to {} seconds", ACCEPT_MAX.as_secs())]
    AcceptUntil,
    /// The given PEM contains no usable CA certificate.
    #[error(
        "the PEM has no usable CA certificate; each one begins with -----BEGIN CERTIFICATE----- and ends with -----END CERTIFICATE-----"
    )]
    Ca,
    /// The HTTP client cannot be built, for example because the system has no CA certificates.
    #[error("the HTTP client cannot be created: {0}")]
    Client(#[source] Box<dyn Error + Send + Sync>),
    /// The verifier's thread or its tokio runtime cannot be started.
    #[error("the thread of the verifier cannot be started: {0}")]
    Thread(#[source] std::io::Error),
    /// An environment variable is missing or invalid.
    #[error("{0}")]
    Environment(String),
    /// [`Builder::connect`](crate::Builder::connect) failed. The string has the reason for each
    /// node.
    #[error("cannot connect to Curfew: {0}")]
    Connect(String),
}
