//! Resolves a credential to a current JWT: in memory if possible, and otherwise by asking a node.

use super::activity::BearerActivity;
use super::cache::{Cache, TokenHash, hash};
use super::in_flight::InFlight;
use super::jwt::Jwt;
use super::schedule::{self, Trigger};
use crate::client::SessionResponse;
use crate::client::trace::Trace;
use crate::error::warn;
use crate::{Client, EndReason, Error, ErrorKind};
use curfew_verifier::jwt::{Claims, last_change_index};
use curfew_verifier::memory::{Change, Revocation, Scope};
use curfew_verifier::{Refused, SessionId, StaleMode, Verified, Verifier};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::{Arc, Once, Weak};
use tokio::sync::{OnceCell, Semaphore};

const JWT_CACHE_MAX_BYTES: usize = 128 * 1024 * 1024;
/// The estimated size of a cache entry, including its parsed claims, relative to the encoded JWT.
const JWT_SIZE_FACTOR: usize = 5;
const REJECTIONS_MAX: usize = 10_000;
const RENEWALS_MAX: usize = 10_000;
const ENDED_TTL_MS: u64 = 60_000;
/// Short, because the rejection of a token whose session hasn't ended may come from a lagging node.
const REJECTION_TTL_MS: u64 = 1_000;
const STREAM_CHECKS_MAX: usize = 32;
const JWT_LIFETIME_MAX_MS: u64 = 3_600_000;

/// `None` means that the credential is anonymous or belongs to another application.
pub(crate) type CheckResult = Result<Option<Arc<Jwt>>, Error>;

pub(crate) struct Checker {
    pub(crate) client: Client,
    pub(crate) verifier: Verifier,
    /// Limits the load that open streams put on the nodes while the verifier is stale.
    pub(super) stream_checks: Semaphore,
    bearer_activity: Arc<BearerActivity>,
    in_flight: InFlight,
    /// On the boot clock.
    caches: Mutex<Caches>,
    mismatch_warning: Once,
}

/// Separate caches, so that a flood of invalid tokens cannot evict JWTs.
struct Caches {
    jwts: Cache<Arc<Jwt>>,
    /// Each rejection with its expiration time on the boot clock, in milliseconds.
    rejections: Cache<(Error, u64)>,
    /// One per [`Trigger`], because a request that joined a stream's call wouldn't count as activity.
    renewals: [Cache<Weak<OnceCell<CheckResult>>>; 3],
}

impl Checker {
    pub(crate) fn new(client: Client, verifier: Verifier) -> Self {
        let caches = Mutex::new(Caches {
            jwts: Cache::new(JWT_CACHE_MAX_BYTES),
            rejections: Cache::new(REJECTIONS_MAX),
            renewals: std::array::from_fn(|_| Cache::new(RENEWALS_MAX)),
        });
        Self {
            bearer_activity: Arc::new(BearerActivity::new(client.clone(), verifier.clone())),
            client,
            verifier,
            caches,
            in_flight: InFlight::default(),
            stream_checks: Semaphore::new(STREAM_CHECKS_MAX),
            mismatch_warning: Once::new(),
        }
    }

    /// Checks a request's session token or JWT. Like a stream, a passive request is not activity.
    pub(crate) fn check(
        self: &Arc<Self>,
        credential: &str,
        is_passive: bool,
    ) -> impl Future<Output = CheckResult> {
        let trigger = if is_passive {
            Trigger::Stream
        } else {
            Trigger::Request
        };
        self.check_for(credential, trigger)
    }

    pub(super) async fn check_for(
        self: &Arc<Self>,
        credential: &str,
        trigger: Trigger,
    ) -> CheckResult {
        if is_session_token(credential) {
            return match self.find_cached(credential, trigger)? {
                None => self.ask_node(credential, trigger).await,
                jwt => Ok(jwt),
            };
        }
        match self.verify_fresh(credential) {
            Ok((verified, now_ms)) => {
                let jwt = Jwt::new(credential, verified.claims().clone());
                if trigger == Trigger::Request {
                    self.bearer_activity.report(&jwt, now_ms);
                }
                Ok(Some(jwt))
            }
            Err(_) if Jwt::decode_unverified(credential, self.audience()).is_none() => Ok(None),
            Err(Refused::Stale { .. }) => self.ask_node(credential, trigger).await,
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// Returns the cached replacement for a JWT that has expired or is about to.
    pub(super) fn find_successor(&self, token: &str, jwt: &Jwt) -> Option<Arc<Jwt>> {
        if self.now_ms() < schedule::usable_until_ms(&jwt.claims, Trigger::Request) {
            return None;
        }
        self.cached_jwt(&hash(token))
            .filter(|cached| cached.claims.expires_at > jwt.claims.expires_at)
    }

    /// Caches the JWT that a node has returned for a login or a change.
    pub(crate) fn store(&self, token: &str, response: &SessionResponse) -> Result<Arc<Jwt>, Error> {
        let jwt = self
            .decode(response)
            .ok_or_else(|| Error::wrong_audience(&response.session.audience))?;
        jwt.schedule(&response.session, Trigger::Request, self.now_ms());
        self.caches.lock().insert_jwt(hash(token), &jwt);
        Ok(jwt)
    }

    /// Fetches a session with a quorum read.
    pub(crate) async fn read_latest(&self, token: &str) -> Result<SessionResponse, Error> {
        self.client
            .check(json!({"session_token": token, "consistency": "strict"}))
            .await
    }

    /// Asks a node why a credential's session ended, because the verifier doesn't keep the cause.
    pub(crate) async fn find_end_reason(&self, credential: &str) -> Option<EndReason> {
        let mut body = json!({"consistency": "strict", "touch": false});
        let field = if is_session_token(credential) {
            "session_token"
        } else {
            "session_jwt"
        };
        body[field] = credential.into();
        self.client.check(body).await.err()?.end_reason().cloned()
    }

    /// Applies this process's own revocation without waiting for the feed.
    pub(crate) fn record_revocation(&self, id: SessionId) {
        let revocation = Revocation {
            scope: Scope::Session(id),
            reason: None,
            // In accept mode, the feed may be interrupted for as long as a JWT is valid.
            keep_ms: if self.accepts_while_stale() {
                JWT_LIFETIME_MAX_MS
            } else {
                ENDED_TTL_MS
            },
        };
        let core = self.verifier.core();
        // If the memory is full, the feed's copy of this revocation makes the verifier stale.
        let _ = core.remember(&[revocation], core.reading());
    }

    /// Makes the next check of this token ask a node.
    pub(crate) fn forget(&self, token: &str) {
        self.caches.lock().jwts.remove(&hash(token));
    }

    pub(crate) fn audience(&self) -> Option<&str> {
        self.verifier.core().settings().audience.as_deref()
    }

    pub(crate) fn boot_ms(&self) -> u64 {
        self.verifier.core().reading().boot_us / 1000
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.verifier.core().now_ms()
    }

    fn accepts_while_stale(&self) -> bool {
        matches!(
            self.verifier.core().settings().stale,
            StaleMode::AcceptUntil(_)
        )
    }

    /// Ignores the accept mode, which applies only after a call to a node has failed.
    fn verify_fresh(&self, encoded: &str) -> Result<(Verified, u64), Refused> {
        self.verifier
            .core()
            .verify_in_mode(encoded, StaleMode::FailClosed)
    }

    fn cached_jwt(&self, key: &TokenHash) -> Option<Arc<Jwt>> {
        self.caches.lock().jwts.get(key).cloned()
    }

    /// Returns `Ok(None)` if only a node can check the token.
    fn find_cached(self: &Arc<Self>, token: &str, trigger: Trigger) -> CheckResult {
        let key = &hash(token);
        let caches = self.caches.lock();
        let Some(jwt) = caches.jwts.get(key).cloned() else {
            return match caches.rejections.get(key) {
                Some((error, until_ms)) if self.boot_ms() < *until_ms => Err(error.clone()),
                _ => Ok(None),
            };
        };
        drop(caches);
        match self.verify_fresh(&jwt.encoded) {
            Ok((_, now_ms)) if now_ms < schedule::usable_until_ms(&jwt.claims, trigger) => {
                if jwt.due(trigger).claim(now_ms) {
                    self.renew_in_background(token, Some(jwt.clone()), trigger);
                }
                return Ok(Some(jwt));
            }
            Err(Refused::Revoked) => return Err(Refused::Revoked.into()),
            Err(Refused::Invalid(reason)) => self.mismatch_warning.call_once(|| {
                warn(format!(
                    "every request needs a call to a node, because {reason}"
                ));
            }),
            _ => {}
        }
        Ok(None)
    }

    /// Renews the token's JWT until the session ends or the last clone of `token` is dropped.
    pub(crate) fn keep_current(self: &Arc<Self>, token: &Arc<str>) {
        let checker = Arc::downgrade(self);
        self.in_flight.track(token, &self.client, move |token| {
            checker
                .upgrade()
                .is_some_and(|checker| checker.renew_if_due(token))
        });
    }

    /// Renews the JWT of a running handler. Returns `false` if a node has rejected the token.
    fn renew_if_due(self: &Arc<Self>, token: &str) -> bool {
        let key = &hash(token);
        match self.cached_jwt(key) {
            Some(jwt) if !jwt.due(Trigger::Handler).claim(self.now_ms()) => {}
            None if self.caches.lock().rejections.get(key).is_some() => return false,
            jwt => self.renew_in_background(token, jwt, Trigger::Handler),
        }
        true
    }

    fn renew_in_background(self: &Arc<Self>, token: &str, jwt: Option<Arc<Jwt>>, trigger: Trigger) {
        let (checker, token) = (self.clone(), token.to_owned());
        self.client.spawn(async move {
            if let Err(error) = checker.renew_shared(&token, trigger).await {
                log::debug!(target: "curfew_sessions", "cannot renew a JWT: {error}");
                if let Some(jwt) = jwt {
                    jwt.due(trigger).set(checker.now_ms() + schedule::RETRY_MS);
                }
            }
        });
    }

    /// Runs in a separate task, because other requests may wait for the result while the caller is
    /// not being polled, as happens to a stream with a slow client.
    async fn ask_node(self: &Arc<Self>, credential: &str, trigger: Trigger) -> CheckResult {
        let (checker, credential) = (self.clone(), credential.to_owned());
        let task = self.client.spawn(Trace::current().scope(async move {
            let result = if is_session_token(&credential) {
                checker.renew_shared(&credential, trigger).await
            } else {
                checker.verify_remotely(&credential, trigger).await
            };
            result.or_else(|error| {
                checker
                    .fall_back(&credential, &error)
                    .map(Some)
                    .ok_or(error)
            })
        }));
        task.await.map_err(Error::unavailable)?
    }

    /// Lets the verifier decide if the nodes are unavailable, or the API key may not ask them.
    fn fall_back(&self, credential: &str, error: &Error) -> Option<Arc<Jwt>> {
        if error.kind != ErrorKind::Unavailable && error.code() != "insufficient_scope" {
            return None;
        }
        let core = self.verifier.core();
        if !is_session_token(credential) {
            let verified = core.verify(credential).ok()?;
            return Some(Jwt::new(credential, verified.claims().clone()));
        }
        self.cached_jwt(&hash(credential)).filter(|jwt| {
            core.verify(&jwt.encoded).is_ok() && core.now_ms() < schedule::expiry_ms(&jwt.claims)
        })
    }

    /// Keeps a later outage from reviving a JWT that a node has rejected.
    fn record_rejection(&self, claims: &Claims, error: &Error) {
        match error.code() {
            _ if !self.accepts_while_stale() => {}
            "session_revoked" => self.record_revocation(claims.session_id),
            Refused::SESSION_CHANGED => {
                let change = Change {
                    session_id: claims.session_id,
                    index: last_change_index(&claims.all) + 1,
                    keep_ms: JWT_LIFETIME_MAX_MS,
                };
                let core = self.verifier.core();
                if core.remember_changes(&[change], core.reading()).is_err() {
                    warn("the verifier is full, so an outage can revive an outdated JWT");
                }
            }
            _ => {}
        }
    }

    /// Shares one call among concurrent requests.
    async fn renew_shared(&self, token: &str, trigger: Trigger) -> CheckResult {
        let key = hash(token);
        let renewal = self.caches.lock().join_renewal(key, trigger);
        let mut is_owner = false;
        let result = renewal.get_or_init(|| {
            is_owner = true;
            self.renew(key, token, trigger)
        });
        match result.await.clone()? {
            // The shared call may predate this request, and a stale verifier can't rule out a
            // revocation in between.
            Some(jwt) if !is_owner && self.verify_fresh(&jwt.encoded).is_err() => {
                self.renew(key, token, trigger).await
            }
            jwt => Ok(jwt),
        }
    }

    async fn renew(&self, key: TokenHash, token: &str, trigger: Trigger) -> CheckResult {
        let previous = self.cached_jwt(&key);
        let result = self
            .exchange(token, trigger)
            .await
            .map_err(Error::into_token_error);
        if let (Some(jwt), Err(error)) = (&previous, &result) {
            self.record_rejection(&jwt.claims, error);
        }
        let mut caches = self.caches.lock();
        // Don't overwrite the result of a concurrent change.
        let is_unchanged =
            caches.jwts.get(&key).map(Arc::as_ptr) == previous.as_ref().map(Arc::as_ptr);
        match &result {
            Ok(Some(jwt)) if is_unchanged => caches.insert_jwt(key, jwt),
            Err(error) if error.requires_login() => {
                let ttl_ms = if error.has_session_ended() {
                    ENDED_TTL_MS
                } else {
                    REJECTION_TTL_MS
                };
                caches.jwts.remove(&key);
                // After a step-up, the session is still active, so this rejection can change.
                if error.has_session_ended() || error.is_replaced != Some(true) {
                    let entry = (error.clone(), self.boot_ms() + ttl_ms);
                    caches.rejections.insert(key, entry, 1);
                }
            }
            _ => {}
        }
        result
    }

    async fn exchange(&self, token: &str, trigger: Trigger) -> CheckResult {
        let check_issued = |response: SessionResponse| {
            let Some(jwt) = self.decode(&response) else {
                return Ok(None);
            };
            jwt.schedule(&response.session, trigger, self.now_ms());
            match self.verifier.core().recheck(&jwt.claims) {
                // A new JWT appears expired only if the local clock is ahead.
                Ok(()) | Err(Refused::Expired) => Ok(Some(jwt)),
                Err(Refused::Revoked) => Err(Refused::Revoked.into()),
                Err(_) => Err(Error::unavailable("the session is changing; try again")),
            }
        };
        let body = json!({"session_token": token});
        match check_issued(self.authenticate(body, trigger).await?) {
            // The verifier knows of a change that has not reached that node.
            Err(error) if !error.requires_login() => {
                let body = json!({"session_token": token, "consistency": "strict"});
                check_issued(self.authenticate(body, trigger).await?)
            }
            result => result,
        }
    }

    async fn authenticate(
        &self,
        mut body: Value,
        trigger: Trigger,
    ) -> Result<SessionResponse, Error> {
        if trigger != Trigger::Request {
            body["touch"] = false.into();
        }
        self.client.check(body).await
    }

    async fn verify_remotely(&self, encoded: &str, trigger: Trigger) -> CheckResult {
        let core = self.verifier.core();
        let verified = match core.verify_without_lease(encoded) {
            // This waits briefly for the missing key.
            Err(Refused::Stale { .. }) => self.verifier.verify_async(encoded).await?,
            result => result?,
        };
        let jwt = Jwt::new(encoded, verified.claims().clone());
        self.confirm_jwt(&jwt, trigger)
            .await
            .inspect_err(|error| self.record_rejection(&jwt.claims, error))?;
        Ok(Some(jwt))
    }

    /// Nodes also exchange expired and outdated JWTs, so this method has to reject those itself.
    async fn confirm_jwt(&self, jwt: &Jwt, trigger: Trigger) -> Result<(), Error> {
        let (claims, body) = (&jwt.claims, json!({"session_jwt": jwt.encoded}));
        let response = self.authenticate(body, trigger).await?;
        if response.session.session_id != claims.session_id || response.session.status != "active" {
            return Err(Error::unavailable(
                "a node returned a different session for the JWT",
            ));
        }
        let latest_change = self
            .decode(&response)
            .map_or(0, |jwt| last_change_index(&jwt.claims.all));
        if latest_change > last_change_index(&claims.all) {
            return Err(Refused::ByNode(Refused::SESSION_CHANGED.to_owned()).into());
        }
        Ok(self.verifier.core().recheck(claims)?)
    }

    pub(crate) fn decode(&self, response: &SessionResponse) -> Option<Arc<Jwt>> {
        Jwt::decode_unverified(response.session_jwt.as_ref()?.expose(), self.audience())
    }
}

impl Caches {
    fn insert_jwt(&mut self, key: TokenHash, jwt: &Arc<Jwt>) {
        self.jwts
            .insert(key, jwt.clone(), jwt.encoded.len() * JWT_SIZE_FACTOR);
    }

    fn join_renewal(&mut self, key: TokenHash, trigger: Trigger) -> Arc<OnceCell<CheckResult>> {
        let renewals = &mut self.renewals[trigger as usize];
        let current = renewals.get(&key).and_then(Weak::upgrade);
        current
            .filter(|renewal| !renewal.initialized())
            .unwrap_or_else(|| {
                let renewal = Arc::default();
                renewals.insert(key, Arc::downgrade(&renewal), 1);
                renewal
            })
    }
}

pub(crate) fn is_session_token(text: &str) -> bool {
    // `fold` has no branches to mispredict on a random token, unlike `all`.
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() | (byte == b'-') | (byte == b'_');
    text.starts_with("cft_")
        && (20..=256).contains(&text.len())
        && text
            .bytes()
            .fold(true, |is_valid, byte| is_valid & is_base64(byte))
}
