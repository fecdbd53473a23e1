//! The verifier's public interface.

use crate::client::FollowerLink;
use crate::common::Common;
use crate::status::{CountedVerdict, Status};
use crate::watch::Watch;
use crate::{Refused, Verified};
use std::fmt;
use std::sync::Arc;

/// Verifies a cluster's JWTs. Clones share the same state, and the feed follower stops when the
/// last clone is dropped.
#[derive(Clone)]
pub struct Verifier(Arc<Held>);

struct Held {
    common: Arc<Common>,
    follower: FollowerLink,
}

impl Verifier {
    pub(crate) fn new(common: Arc<Common>, follower: FollowerLink) -> Self {
        Self(Arc::new(Held { common, follower }))
    }

    /// Verifies a JWT without a network request and without waiting. The exception is
    /// [`StaleMode::AskANode`](crate::StaleMode::AskANode): a stale verifier then calls a node and
    /// blocks the thread for a bounded time, so use [`verify_async`](Self::verify_async) in that
    /// mode.
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn verify(&self, jwt: &str) -> Result<Verified, Refused> {
        let verdict = self.0.common.evaluate(jwt);
        self.counted(match (verdict, &self.0.follower.asks) {
            (Err(stale @ Refused::Stale { .. }), Some(asks)) => {
                asks.ask(&self.0.common, jwt, stale)
            }
            (verdict, _) => verdict,
        })
    }

    /// Like [`verify`](Self::verify), but never blocks the thread. If the JWT specifies an unknown
    /// key, this method waits up to a second for the key instead of returning [`Refused::Stale`]
    /// immediately. The follower must be running.
    ///
    /// # Errors
    /// See [`Refused`].
    pub async fn verify_async(&self, jwt: &str) -> Result<Verified, Refused> {
        let verdict = self.0.common.verdict(jwt).await;
        self.counted(match (verdict, &self.0.follower.asks) {
            (Err(stale @ Refused::Stale { .. }), Some(asks)) => {
                asks.ask_async(&self.0.common, jwt, stale).await
            }
            (verdict, _) => verdict,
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
        self.0.common.watches.watch(verified, &self.0.common.core)
    }

    /// The current status of the verifier.
    #[must_use]
    pub fn status(&self) -> Status {
        self.0.common.status()
    }

    fn counted(&self, verdict: Result<Verified, Refused>) -> Result<Verified, Refused> {
        self.0.common.tally.count(match &verdict {
            Ok(_) => CountedVerdict::Accepted,
            Err(Refused::Stale { .. }) => CountedVerdict::Stale,
            Err(refused) => {
                self.0.common.say_why(refused);
                CountedVerdict::Refused
            }
        });
        verdict
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Verifier").field(&self.status()).finish()
    }
}
