//! The settings of the sidecar.

use curfew_verifier::StaleMode;
use curfew_verifier::middleware::Carrier;
use std::net::SocketAddr;
use std::time::Duration;

/// The settings of a sidecar. They contain the API key, so this type has no `Debug`.
#[derive(Clone)]
pub struct SidecarSettings {
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The `api` listeners of the nodes to follow.
    pub nodes: Vec<String>,
    /// An API key with the scope `revocations:read`.
    pub api_key: String,
    /// The certificates of the operator's own CAs, for nodes behind https; `None` uses the CAs that
    /// the system trusts.
    pub ca_pem: Option<String>,
    /// The accepted values of `iss` in JWTs, compared exactly; at least one.
    pub issuers: Vec<String>,
    /// The required `aud` of JWTs.
    pub audience: String,
    /// How long after its `exp` a JWT is still accepted.
    pub leeway: Duration,
    /// What the verifier does while it is not fresh.
    pub stale: StaleMode,
    /// Where forward-auth looks for the JWT in a request.
    pub carrier: Carrier,
}
