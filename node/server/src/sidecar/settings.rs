//! The settings of the sidecar.

use curfew_verifier::middleware::Carrier;
use curfew_verifier::{CredentialFiles, StaleMode};
use std::net::SocketAddr;
use std::time::Duration;

/// Doesn't implement `Debug` because it contains the API key.
#[derive(Clone)]
pub struct SidecarSettings {
    pub listen: SocketAddr,
    /// The `api` listeners of the nodes to follow.
    pub nodes: Vec<String>,
    /// An API key with the scope `revocations:read`.
    pub api_key: String,
    /// Custom CA certificates for HTTPS nodes. `None` uses the system roots.
    pub ca_pem: Option<String>,
    /// Provides a new API key or new CAs after a rejection.
    pub files: CredentialFiles,
    /// The accepted `iss` values, matched exactly. Must not be empty.
    pub issuers: Vec<String>,
    /// The required `aud` of JWTs.
    pub audience: String,
    /// How long after its `exp` a JWT is still accepted.
    pub leeway: Duration,
    /// The behavior while the verifier is stale.
    pub stale: StaleMode,
    /// Where forward-auth looks for the JWT in a request.
    pub carrier: Carrier,
}
