//! Authentication logic shared by the actix-web and tower middleware.

use super::{Answer, Carrier, CrossSite, one_user};
use crate::{Verified, Verifier};
use std::io::Write as _;
use std::sync::Once;

/// Decides which requests reach the service.
#[derive(Clone)]
pub(super) struct Gate {
    verifier: Verifier,
    pub(super) carrier: Carrier,
    /// Whether to allow requests without a token.
    pub(super) optional: bool,
    /// `None` if the service has not configured a rule.
    pub(super) cross_site: Option<CrossSite>,
}

impl Gate {
    pub(super) fn new(verifier: Verifier) -> Self {
        Self {
            verifier,
            carrier: Carrier::bearer(),
            optional: false,
            cross_site: None,
        }
    }

    fn takes_forged_requests(&self) -> bool {
        self.carrier.reads_cookie() && self.cross_site.is_none()
    }

    /// Warns once, on standard error because many services have no observer.
    pub(super) fn warn_of_forged_requests(&self) {
        static WARNED: Once = Once::new();
        if self.takes_forged_requests() {
            WARNED.call_once(|| {
                let _ = writeln!(
                    std::io::stderr(),
                    "curfew-verifier: the middleware reads a cookie, so any site can send requests as your users. Add .cross_site(CrossSite::refuse()), or CrossSite::allow() if the service checks that itself"
                );
            });
        }
    }

    /// Extracts a request's JWTs, ignoring cookies if the request may be forged.
    pub(super) fn find<'a, Values: Iterator<Item = &'a [u8]>>(
        &self,
        method: &str,
        authority: Option<&str>,
        values: impl Fn(&'static str) -> Values,
    ) -> Result<Vec<&'a str>, Box<Answer>> {
        let find = |cookies_max| {
            let cookies = values("cookie").take(cookies_max);
            (self.carrier.find_all(values("authorization"), cookies))
                .map_err(|it| Box::new(Answer::malformed(it)))
        };
        let found = find(usize::MAX)?;
        let is_forged =
            |it: &CrossSite| it.is_forged(method, authority, |name| values(name).next());
        if found.is_empty() || !self.cross_site.as_ref().is_some_and(is_forged) {
            return Ok(found);
        }
        let bearer = find(0).ok().filter(|it| !it.is_empty());
        bearer.ok_or_else(|| Box::new(Answer::cross_site()))
    }

    /// Verifies a request's JWTs. Returns `None` if there are none and authentication is optional.
    pub(super) async fn admit(
        &self,
        found: Result<Vec<&str>, Box<Answer>>,
    ) -> Result<Option<Verified>, Answer> {
        let mut verdicts = Vec::new();
        for jwt in found.map_err(|it| *it)? {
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
mod tests {
    use super::*;

    #[test]
    fn cookie_without_a_choice_is_warned_of() {
        let mut gate = Gate::new(testing::verifier_that_knows_nothing());
        assert!(!gate.takes_forged_requests());
        gate.carrier = Carrier::bearer_or_cookie("session").unwrap();
        assert!(gate.takes_forged_requests());
        gate.cross_site = Some(CrossSite::allow());
        assert!(!gate.takes_forged_requests());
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

    /// Returns a fresh verifier and two `Authorization` values: a valid JWT for ada, and a revoked
    /// one.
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
