//! The verifier, as a service uses it.

use crate::client::FollowerLink;
use crate::common::Common;
use crate::status::{CountedVerdict, Status};
use crate::watch::Watch;
use crate::{Refused, Verified};
use std::fmt;
use std::sync::Arc;

/// Verifies the JWTs of a cluster. Clones share one state. When the last clone is dropped, the
/// follower of the feed ends.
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

    /// Verifies a JWT without a network request and without waiting. There is one exception: with
    /// [`StaleMode::AskANode`](crate::StaleMode::AskANode), a stale verifier asks a node, and
    /// blocks the thread for a bounded time. Use [`verify_async`](Self::verify_async) there.
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn verify(&self, jwt: &str) -> Result<Verified, Refused> {
        let verdict = self.0.common.judge(jwt);
        self.counted(match (verdict, &self.0.follower.asks) {
            (Err(stale @ Refused::Stale { .. }), Some(asks)) => {
                asks.ask(&self.0.common, jwt, stale)
            }
            (verdict, _) => verdict,
        })
    }

    /// Like [`verify`](Self::verify), without blocking the thread. If the JWT names an unknown key,
    /// this method waits up to a second for the key, where `verify` returns [`Refused::Stale`]. The
    /// follower must be running meanwhile.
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

    /// Waits until the verifier is fresh for the first time and has the keys of the cluster.
    /// Returns `false` if the follower has ended before that.
    pub async fn ready(&self) -> bool {
        self.0
            .follower
            .ready
            .clone()
            .wait_for(|ready| *ready)
            .await
            .is_ok()
    }

    /// Watches an accepted JWT, and reports when a revocation ends it. The watch ends at once if
    /// the JWT is revoked already. It also ends at once if the JWT has expired, because the
    /// revocation of its session may be deleted by then.
    ///
    /// The argument is the result of [`verify`](Self::verify), not a session id. Most revocations
    /// end the sessions of a user that began before a moment, and a session id tells neither the
    /// user nor the beginning.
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
