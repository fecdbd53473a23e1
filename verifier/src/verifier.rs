//! The verifier's public interface.

use crate::client::FollowerHandle;
use crate::state::VerifierState;
use crate::status::{Status, VerdictKind};
use crate::watch::Watch;
use crate::{Refused, Verified};
use std::fmt;
use std::sync::Arc;

/// Verifies a cluster's JWTs. Clones share the same state, and the feed follower stops when the
/// last clone is dropped.
#[derive(Clone)]
pub struct Verifier(Arc<Inner>);

struct Inner {
    state: Arc<VerifierState>,
    follower: FollowerHandle,
}

impl Verifier {
    pub(crate) fn new(state: Arc<VerifierState>, follower: FollowerHandle) -> Self {
        Self(Arc::new(Inner { state, follower }))
    }

    /// Verifies a JWT without a network request and without waiting. The exception is
    /// [`StaleMode::AskANode`](crate::StaleMode::AskANode): a stale verifier then calls a node and
    /// blocks the thread for a bounded time, so use [`verify_async`](Self::verify_async) in that
    /// mode.
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn verify(&self, jwt: &str) -> Result<Verified, Refused> {
        let result = self.0.state.verify(jwt);
        self.record_result(match (result, &self.0.follower.remote_checker) {
            (Err(stale @ Refused::Stale { .. }), Some(checker)) => {
                checker.check_blocking(&self.0.state, jwt, stale)
            }
            (result, _) => result,
        })
    }

    /// Like [`verify`](Self::verify), but never blocks the thread. If the JWT specifies an unknown
    /// key, this method waits up to a second for the key instead of returning [`Refused::Stale`]
    /// immediately. The follower must be running.
    ///
    /// # Errors
    /// See [`Refused`].
    pub async fn verify_async(&self, jwt: &str) -> Result<Verified, Refused> {
        let result = self.0.state.verify_async(jwt).await;
        self.record_result(match (result, &self.0.follower.remote_checker) {
            (Err(stale @ Refused::Stale { .. }), Some(checker)) => {
                checker.check_async(&self.0.state, jwt, stale).await
            }
            (result, _) => result,
        })
    }

    /// Waits until the verifier first becomes fresh and has the cluster's keys. Returns `false` if
    /// the follower stops before then.
    pub async fn ready(&self) -> bool {
        self.0
            .follower
            .ready
            .clone()
            .wait_for(|ready| *ready)
            .await
            .is_ok()
    }

    /// Watches an accepted JWT and reports when it is revoked. The watch ends immediately if the
    /// JWT is already revoked. It also ends immediately if the JWT has expired, because its
    /// session's revocation may already have been deleted.
    ///
    /// The argument is the result of [`verify`](Self::verify) rather than a session ID. Most
    /// revocations are cutoffs, and a session ID identifies neither the user nor when the session
    /// was created.
    pub fn watch(&self, verified: &Verified) -> Watch {
        self.0.state.watches.watch(verified, &self.0.state.core)
    }

    /// The current status of the verifier.
    #[must_use]
    pub fn status(&self) -> Status {
        self.0.state.status()
    }

    fn record_result(&self, result: Result<Verified, Refused>) -> Result<Verified, Refused> {
        self.0.state.counters.record(match &result {
            Ok(_) => VerdictKind::Accepted,
            Err(Refused::Stale { .. }) => VerdictKind::Stale,
            Err(rejection) => {
                self.0.state.report_jwt_rejection(rejection);
                VerdictKind::Rejected
            }
        });
        result
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Verifier").field(&self.status()).finish()
    }
}
