//! A JWT and its decoded claims.

use super::schedule::{self, DueTime, Trigger};
use crate::client::SessionInfo;
use curfew_verifier::jwt::{Claims, Expect, Jws};
use serde::Deserialize;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

pub(crate) struct Jwt {
    pub(crate) encoded: String,
    pub(crate) claims: Claims,
    /// When each [`Trigger`] next renews this JWT, if it is cached for a session token.
    due: [DueTime; 3],
    /// Since when its streams have been waiting for a node's confirmation, on the boot clock, or 0.
    pub(super) unconfirmed_since_ms: AtomicU64,
}

/// The JWTs that have replaced a user's expired or outdated one. The list only grows, because
/// callers may still be borrowing the earlier JWTs.
#[derive(Default)]
pub(crate) struct Successors(OnceLock<Arc<(Arc<Jwt>, Self)>>);

impl Jwt {
    pub(crate) fn new(encoded: &str, claims: Claims) -> Arc<Self> {
        Arc::new(Self {
            encoded: encoded.to_owned(),
            claims,
            due: Default::default(),
            unconfirmed_since_ms: AtomicU64::new(0),
        })
    }

    pub(super) fn due(&self, trigger: Trigger) -> &DueTime {
        &self.due[trigger as usize]
    }

    /// Schedules the renewal of a JWT that a node has just returned for `trigger`.
    pub(super) fn schedule(&self, session: &SessionInfo, trigger: Trigger, now_ms: u64) {
        let renewal_ms = schedule::throttle(schedule::renewal_ms(&self.claims), now_ms);
        let mut touch_ms = schedule::next_touch_ms(session).unwrap_or(u64::MAX);
        if trigger == Trigger::Request {
            touch_ms = schedule::throttle(touch_ms, now_ms);
        }
        self.due(Trigger::Request).set(renewal_ms.min(touch_ms));
        self.due(Trigger::Stream).set(renewal_ms);
        self.due(Trigger::Handler).set(renewal_ms);
    }

    /// Returns `None` unless this is a Curfew JWT for `audience`. The signature, issuer, and
    /// timestamps are not checked, so the claims can be trusted only if the JWT came from a node.
    pub(crate) fn decode_unverified(encoded: &str, audience: Option<&str>) -> Option<Arc<Self>> {
        #[derive(Deserialize)]
        struct Origin {
            iss: String,
        }

        let jws = Jws::parse_jwt(encoded).ok()?;
        let origin: Origin = serde_json::from_slice(jws.payload()).ok()?;
        let expected = Expect {
            issuer: &origin.iss,
            audience,
            leeway_seconds: 0,
            now_ms: u64::MAX,
            max_ttl_seconds: u64::MAX,
            allow_expired: true,
        };
        let claims = expected.check(jws.payload(), jws.kid().clone()).ok()?;
        Some(Self::new(encoded, claims))
    }
}

impl Successors {
    pub(crate) fn push(&self, jwt: &Arc<Jwt>) {
        let mut rest = self;
        while rest
            .0
            .set(Arc::new((jwt.clone(), Self::default())))
            .is_err()
        {
            rest = &rest.0.get().expect("the link is set").1;
        }
    }

    /// Returns the newest JWT, after appending the one that `replace` finds for it, if any.
    pub(super) fn latest<'a>(
        &'a self,
        first: &'a Jwt,
        replace: impl FnOnce(&Jwt) -> Option<Arc<Jwt>>,
    ) -> &'a Jwt {
        let (mut jwt, mut rest) = (first, self);
        while let Some(link) = rest.0.get() {
            (jwt, rest) = (&link.0, &link.1);
        }
        match replace(jwt) {
            Some(next) => &rest.0.get_or_init(|| Arc::new((next, Self::default()))).0,
            None => jwt,
        }
    }
}

impl Drop for Successors {
    /// Avoids recursion, because a connection can outlive thousands of JWTs.
    fn drop(&mut self) {
        while let Some((_, mut rest)) = self.0.take().and_then(Arc::into_inner) {
            self.0 = std::mem::take(&mut rest.0);
        }
    }
}
