//! The verifier's public interface.

use crate::client::{FollowerHandle, timeout};
use crate::core::Core;
use crate::state::VerifierState;
use crate::status::{Status, VerdictKind};
use crate::watch::{Reason, Watch};
use crate::{Refused, Verified};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// How often [`Verifier::invalidated`] checks for a session change or an expired JWT.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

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

    /// Watches an accepted JWT and reports when it is revoked, or when the verifier is too stale to
    /// accept it. The watch ends immediately if the JWT is already revoked. It also ends immediately
    /// if the JWT has expired, because its session's revocation may already have been deleted.
    ///
    /// The argument is the result of [`verify`](Self::verify) rather than a session ID. Most
    /// revocations are cutoffs, and a session ID identifies neither the user nor when the session
    /// was created.
    pub fn watch(&self, verified: &Verified) -> Watch {
        self.0.state.watches.watch(verified, &self.0.state.core)
    }

    /// Waits until an accepted JWT is no longer valid, and returns the reason. Use it to end a
    /// stream or a WebSocket. It needs a tokio runtime.
    ///
    /// Like [`watch`](Self::watch), it reports a revocation immediately, and returns
    /// [`Refused::Stale`] if it could miss one. It also reports a session change or the JWT's
    /// expiration, within half a second.
    pub async fn invalidated(&self, verified: &Verified) -> Refused {
        let mut watch = self.watch(verified);
        loop {
            if let Err(reason) = self.core().recheck(verified.claims()) {
                return reason;
            }
            if let Some(ended) = timeout(RECHECK_INTERVAL, watch.ended()).await {
                return match ended.reason {
                    Reason::Session | Reason::User | Reason::All | Reason::AnotherCluster => {
                        Refused::Revoked
                    }
                    Reason::Key => Refused::KeyWithdrawn,
                    Reason::Gap => Refused::Expired,
                    Reason::TooManyWatches | Reason::Stopped | Reason::Stale => Refused::Stale {
                        retry_after_seconds: 1,
                    },
                };
            }
        }
    }

    /// Returns the keys, revocations, and lease.
    #[doc(hidden)]
    pub fn core(&self) -> &Core {
        &self.0.state.core
    }

    /// The current status of the verifier.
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
