//! The settings of a verifier.

use std::time::Duration;

/// The maximum leeway. Nodes retain each revocation this much longer than the lifetime of the JWTs
/// it covers. With a larger leeway, a verifier could accept a revoked JWT after every node had
/// deleted the revocation.
pub const LEEWAY_MAX: Duration = Duration::from_secs(10);

/// What a verifier does while it cannot prove that it is fresh.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StaleMode {
    /// Rejects every JWT with [`Refused::Stale`](crate::Refused::Stale).
    #[default]
    FailClosed,
    /// Checks each JWT with a node, and rejects it if no node responds.
    AskANode,
    /// Keeps accepting JWTs for this long after the lease expires, based on the revocations already
    /// known. The `max_staleness` bound (G3) does not apply to such a verifier, and a revocation
    /// with `confirm=everywhere` counts it as `unbounded`.
    AcceptUntil(Duration),
}

/// The settings of the core: which JWTs this service accepts, and what to do while the verifier is
/// stale.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The required `iss` claim. If `None`, every JWT is rejected until
    /// [`Core::set_issuer`](crate::core::Core::set_issuer) is called.
    pub issuer: Option<String>,
    /// The name of this service in `aud`. `None` accepts JWTs for any audience.
    pub audience: Option<String>,
    /// The clock skew tolerated for `exp`, `iat`, and `nbf`, in whole seconds up to [`LEEWAY_MAX`].
    pub leeway: Duration,
    /// The maximum lifetime of an accepted JWT.
    pub jwt_life_max: Duration,
    /// What to do while the verifier is stale.
    pub stale: StaleMode,
    /// The capacity of the verified JWT cache. An entry uses about three times the size of its JWT.
    pub seen_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            issuer: None,
            audience: Some("curfew".to_owned()),
            leeway: Duration::from_secs(5),
            // This is the maximum that a cluster policy allows.
            jwt_life_max: Duration::from_secs(3_600),
            stale: StaleMode::FailClosed,
            seen_max: 16_384,
        }
    }
}
