//! The benchmark's interface to a verifier.

use std::future::Future;
use std::pin::Pin;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum JwtVerdict {
    Accepted,
    /// The JWT was rejected because its session has ended.
    Rejected,
    /// The verifier cannot decide, because its data is too old.
    Stale,
    /// The JWT was rejected for another reason.
    Inconclusive(String),
}

/// Completes when a verifier learns that the session has ended.
pub(super) type SessionEndFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(super) trait VerifierUnderTest: Send + Sync + 'static {
    fn check_jwt(&self, jwt: &str) -> JwtVerdict;

    /// Verifies the JWT and returns a future that completes when its session ends.
    fn watch(&self, jwt: &str) -> Result<SessionEndFuture, JwtVerdict>;
}
