//! Authentication logic shared by the actix-web and tower middleware.

use super::{Answer, Carrier, CrossSite, one_user};
use crate::{Verified, Verifier};
use std::io::Write as _;
use std::sync::Once;

/// Decides which requests reach the service.
#[derive(Clone)]
pub(super) struct Authenticator {
    verifier: Verifier,
    pub(super) carrier: Carrier,
    /// Whether to allow requests without a token.
    pub(super) optional: bool,
    /// `None` if the service has not configured a rule.
    pub(super) cross_site: Option<CrossSite>,
}

impl Authenticator {
    pub(super) fn new(verifier: Verifier) -> Self {
        Self {
            verifier,
            carrier: Carrier::bearer(),
            optional: false,
            cross_site: None,
        }
    }

    fn is_csrf_vulnerable(&self) -> bool {
        self.carrier.reads_cookie() && self.cross_site.is_none()
    }

    /// Warns once, on standard error because many services have no observer.
    pub(super) fn warn_if_csrf_vulnerable(&self) {
        static WARNED: Once = Once::new();
        if self.is_csrf_vulnerable() {
            WARNED.call_once(|| {
                let _ = writeln!(
                    std::io::stderr(),
                    "curfew-verifier: the middleware reads a cookie, so any site can send requests as your users. Add .cross_site(CrossSite::refuse()), or CrossSite::allow() if the service checks that itself"
                );
            });
        }
    }

    /// Extracts a request's JWTs, ignoring cookies if the request may be forged.
    pub(super) fn find_tokens<'a, Values: Iterator<Item = &'a [u8]>>(
        &self,
        method: &str,
        authority: Option<&str>,
        header_values: impl Fn(&'static str) -> Values,
    ) -> Result<Vec<&'a str>, Box<Answer>> {
        let find = |cookies_max| {
            let cookies = header_values("cookie").take(cookies_max);
            (self
                .carrier
                .find_all(header_values("authorization"), cookies))
            .map_err(|error| Box::new(Answer::malformed(error)))
        };
        let tokens = find(usize::MAX)?;
        let is_forged =
            |rule: &CrossSite| rule.is_forged(method, authority, |name| header_values(name).next());
        if tokens.is_empty() || !self.cross_site.as_ref().is_some_and(is_forged) {
            return Ok(tokens);
        }
        let bearer = find(0).ok().filter(|tokens| !tokens.is_empty());
        bearer.ok_or_else(|| Box::new(Answer::cross_site()))
    }

    /// Verifies a request's JWTs. Returns `None` if there are none and authentication is optional.
    pub(super) async fn authenticate(
        &self,
        tokens: Result<Vec<&str>, Box<Answer>>,
    ) -> Result<Option<Verified>, Box<Answer>> {
        let mut verdicts = Vec::new();
        for jwt in tokens? {
            verdicts.push(
                self.verifier
                    .verify_async(jwt)
                    .await
                    .map_err(|reason| Answer::refused(&reason).to_token(jwt)),
            );
        }
        match one_user(
            verdicts,
            |verified| verified.claims().user_id.as_str(),
            |rejection| rejection.status() == 503,
            Answer::two_users,
        )? {
            None if !self.optional => Err(Box::new(Answer::missing())),
            verified => Ok(verified),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookie_without_cross_site_rule_is_csrf_vulnerable() {
        let mut authenticator = Authenticator::new(testing::stale_verifier());
        assert!(!authenticator.is_csrf_vulnerable());
        authenticator.carrier = Carrier::bearer_or_cookie("session").unwrap();
        assert!(authenticator.is_csrf_vulnerable());
        authenticator.cross_site = Some(CrossSite::allow());
        assert!(!authenticator.is_csrf_vulnerable());
    }
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;
    use crate::fixtures::{ManualClock, Signer, claims, fresh_core, session, settings};
    use crate::memory::{Revocation, Scope};
    use crate::state::VerifierState;
    use std::sync::Arc;

    /// A verifier that is never fresh, because its follower does not run.
    pub(crate) fn stale_verifier() -> Verifier {
        let builder = Verifier::builder()
            .nodes(["http://127.0.0.1:1"])
            .api_key("no-key")
            .issuer("http://127.0.0.1:7400");
        let (verifier, _) = builder.build().expect("valid settings");
        verifier
    }

    /// Returns a fresh verifier and two `Authorization` values: a valid JWT for ada, and a revoked
    /// one.
    pub(crate) fn fresh_verifier() -> (Verifier, String, String) {
        let clock = ManualClock::new();
        let signer = Signer::new("ES256", "key-1");
        let core = fresh_core(&clock, &signer, settings());
        let revocation = Revocation {
            scope: Scope::Session(session(2)),
            reason: None,
            keep_ms: 60_000,
        };
        core.remember(&[revocation], core.reading())
            .expect("memory is not full");
        let state = VerifierState::new(Arc::new(core), Arc::new(|_| {}));
        let ready = tokio::sync::watch::channel(true).1;
        let alive = tokio::sync::watch::channel(()).0;
        let header =
            |number, user| format!("Bearer {}", signer.jwt(&claims(session(number), user, 7)));
        (
            Verifier::new(
                Arc::new(state),
                crate::client::FollowerHandle {
                    remote_checker: None,
                    ready,
                    _alive: alive,
                },
            ),
            header(1, "ada"),
            header(2, "eve"),
        )
    }
}
