//! The decision that both middlewares make.

use super::{Answer, Carrier, Malformed, one_user};
use crate::{Verified, Verifier};

/// Decides which requests reach the service.
#[derive(Clone)]
pub(super) struct Gate {
    verifier: Verifier,
    pub(super) carrier: Carrier,
    /// Whether a request without a token reaches the service too.
    pub(super) optional: bool,
}

impl Gate {
    pub(super) fn new(verifier: Verifier) -> Self {
        Self {
            verifier,
            carrier: Carrier::bearer(),
            optional: false,
        }
    }

    /// Verifies the JWTs of a request. Returns `None` for a request that has none and needs none.
    pub(super) async fn admit(
        &self,
        found: Result<Vec<&str>, Malformed>,
    ) -> Result<Option<Verified>, Answer> {
        let mut verdicts = Vec::new();
        for jwt in found.map_err(Answer::malformed)? {
            verdicts.push(
                self.verifier
                    .verify_async(jwt)
                    .await
                    .map_err(|refused| Answer::refused(&refused).to_token(jwt)),
            );
        }
        match one_user(
            verdicts,
            |verified| verified.claims().user_id.as_str(),
            |answer| answer.status() == 503,
            Answer::two_users,
        )? {
            None if !self.optional => Err(Answer::missing()),
            verified => Ok(verified),
        }
    }
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;
    use crate::common::Common;
    use crate::fixtures::{SetClock, Signer, claims, fresh_core, session, settings};
    use crate::memory::{Revocation, Scope};
    use std::sync::Arc;

    /// A verifier that is never fresh, because its follower does not run.
    pub(crate) fn verifier_that_knows_nothing() -> Verifier {
        let builder = Verifier::builder()
            .nodes(["http://127.0.0.1:1"])
            .api_key("no-key")
            .issuer("http://127.0.0.1:7400");
        let (verifier, _) = builder.build().expect("it can be built");
        verifier
    }

    /// A fresh verifier, and two `Authorization` headers: one with a JWT of ada that it accepts,
    /// and one with a JWT of a revoked session.
    pub(crate) fn verifier_that_knows() -> (Verifier, String, String) {
        let (clock, signer) = (SetClock::new(), Signer::new("ES256", "key-1"));
        let core = fresh_core(&clock, &signer, settings());
        let revocation = Revocation {
            scope: Scope::Session(session(2)),
            reason: None,
            keep_ms: 60_000,
        };
        core.remember(&[revocation], core.reading())
            .expect("there is room");
        let common = Common::new(Arc::new(core), Arc::new(|_| {}));
        let (ready, alive) = (
            tokio::sync::watch::channel(true).1,
            tokio::sync::watch::channel(()).0,
        );
        let header =
            |number, user| format!("Bearer {}", signer.jwt(&claims(session(number), user, 7)));
        (
            Verifier::new(
                Arc::new(common),
                crate::client::FollowerLink {
                    asks: None,
                    ready,
                    _alive: alive,
                },
            ),
            header(1, "ada"),
            header(2, "eve"),
        )
    }
}
