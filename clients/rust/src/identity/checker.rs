//! Resolves a credential to a current JWT: in memory if possible, and otherwise by asking a node.

use super::cache::{Cache, TokenHash, hash};
use super::jwt::Jwt;
use crate::client::SessionResponse;
use crate::error::warn;
use crate::{Client, Error, lock};
use curfew_verifier::jwt::last_change_index;
use curfew_verifier::memory::{Revocation, Scope};
use curfew_verifier::{Refused, SessionId, Verifier};
use serde_json::json;
use std::sync::{Arc, Mutex, Once, Weak};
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

/// `None` means that the credential is anonymous or belongs to another application.
pub(crate) type CheckResult = Result<Option<Arc<Jwt>>, Error>;

pub(crate) struct Checker {
    pub(crate) client: Client,
    pub(crate) verifier: Verifier,
    /// Limits the load that open streams put on the nodes while the verifier is stale.
    pub(super) stream_checks: Semaphore,
    caches: Mutex<Caches>,
    mismatch_warning: Once,
}

/// Separate caches, so that a flood of invalid tokens cannot evict JWTs.
struct Caches {
    jwts: Cache<Arc<Jwt>>,
    /// Each rejection with its expiration time on the boot clock, in milliseconds.
    rejections: Cache<(Error, u64)>,
    renewals: Cache<Weak<OnceCell<CheckResult>>>,
}

impl Checker {
    pub(crate) fn new(client: Client, verifier: Verifier) -> Self {
        let caches = Mutex::new(Caches {
            jwts: Cache::new(JWT_CACHE_MAX_BYTES),
            rejections: Cache::new(REJECTIONS_MAX),
            renewals: Cache::new(RENEWALS_MAX),
        });
        Self {
            client,
            verifier,
            caches,
            stream_checks: Semaphore::new(STREAM_CHECKS_MAX),
            mismatch_warning: Once::new(),
        }
    }

    /// Checks a session token or a JWT.
    pub(crate) async fn check(self: &Arc<Self>, credential: &str) -> CheckResult {
        if is_session_token(credential) {
            return match self.find_cached(&hash(credential))? {
                None => self.ask_node(credential).await,
                jwt => Ok(jwt),
            };
        }
        match self.verifier.core().verify(credential) {
            Ok(verified) => Ok(Some(Jwt::new(credential, verified.claims().clone()))),
            Err(_) if Jwt::decode_unverified(credential, self.audience()).is_none() => Ok(None),
            Err(Refused::Stale { .. }) => self.ask_node(credential).await,
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// Caches the JWT that a node has returned for a login or a change.
    pub(crate) fn store(&self, token: &str, response: &SessionResponse) -> Result<Arc<Jwt>, Error> {
        let jwt = self.decode(response).ok_or_else(|| {
            let audience = response.session.audience.join(" or ");
            Error::settings(format!(
                "the session has a different audience; set CURFEW_AUDIENCE to {audience}"
            ))
        })?;
        lock(&self.caches).insert_jwt(hash(token), &jwt);
        Ok(jwt)
    }

    /// Fetches a session with a quorum read.
    pub(crate) async fn read_latest(&self, token: &str) -> Result<SessionResponse, Error> {
        self.client
            .check(json!({"session_token": token, "consistency": "strict"}))
            .await
    }

    /// Applies this process's own revocation without waiting for the feed.
    pub(crate) fn record_revocation(&self, id: SessionId) {
        let revocation = Revocation {
            scope: Scope::Session(id),
            reason: None,
            keep_ms: ENDED_TTL_MS,
        };
        let core = self.verifier.core();
        // If the memory is full, the feed's copy of this revocation makes the verifier stale.
        let _ = core.remember(&[revocation], core.reading());
    }

    /// Makes the next check of this token ask a node.
    pub(crate) fn forget(&self, token: &str) {
        lock(&self.caches).jwts.remove(&hash(token));
    }

    pub(crate) fn audience(&self) -> Option<&str> {
        self.verifier.core().settings().audience.as_deref()
    }

    pub(crate) fn boot_ms(&self) -> u64 {
        self.verifier.core().reading().boot_us / 1000
    }

    /// Returns `Ok(None)` if only a node can check the token.
    fn find_cached(&self, key: &TokenHash) -> Result<Option<Arc<Jwt>>, Error> {
        let caches = lock(&self.caches);
        let Some(jwt) = caches.jwts.get(key).cloned() else {
            return match caches.rejections.get(key) {
                Some((error, until_ms)) if self.boot_ms() < *until_ms => Err(error.clone()),
                _ => Ok(None),
            };
        };
        drop(caches);
        match self.verifier.core().verify(&jwt.encoded) {
            Ok(_) => return Ok(Some(jwt)),
            Err(Refused::Revoked) => return Err(Refused::Revoked.into()),
            Err(Refused::Invalid(reason)) => self.mismatch_warning.call_once(|| {
                warn(format!(
                    "every request needs a call to a node, because {reason}"
                ));
            }),
            Err(_) => {}
        }
        Ok(None)
    }

    /// Runs in a separate task, because other requests may wait for the result while the caller is
    /// not being polled, as happens to a stream with a slow client.
    async fn ask_node(self: &Arc<Self>, credential: &str) -> CheckResult {
        let (checker, credential) = (self.clone(), credential.to_owned());
        let task = tokio::spawn(async move {
            if is_session_token(&credential) {
                checker.renew_shared(&credential).await
            } else {
                checker.verify_remotely(&credential).await
            }
        });
        task.await.map_err(Error::unavailable)?
    }

    /// Shares one call among concurrent requests.
    async fn renew_shared(&self, token: &str) -> CheckResult {
        let key = hash(token);
        let renewal = lock(&self.caches).join_renewal(key);
        let mut is_owner = false;
        let result = renewal.get_or_init(|| {
            is_owner = true;
            self.renew(key, token)
        });
        match result.await.clone()? {
            // The shared call may predate this request, and a stale verifier can't rule out a
            // revocation in between.
            Some(jwt) if !is_owner && self.verifier.core().verify(&jwt.encoded).is_err() => {
                self.renew(key, token).await
            }
            jwt => Ok(jwt),
        }
    }

    async fn renew(&self, key: TokenHash, token: &str) -> CheckResult {
        let previous = lock(&self.caches).jwts.get(&key).cloned();
        let result = self.exchange(token).await;
        let mut caches = lock(&self.caches);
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
                caches
                    .rejections
                    .insert(key, (error.clone(), self.boot_ms() + ttl_ms), 1);
            }
            _ => {}
        }
        result
    }

    async fn exchange(&self, token: &str) -> CheckResult {
        let check_issued = |response| {
            let Some(jwt) = self.decode(&response) else {
                return Ok(None);
            };
            match self.verifier.core().recheck(&jwt.claims) {
                // A new JWT appears expired only if the local clock is ahead.
                Ok(()) | Err(Refused::Expired) => Ok(Some(jwt)),
                Err(Refused::Revoked) => Err(Refused::Revoked.into()),
                Err(_) => Err(Error::unavailable("the session is changing; try again")),
            }
        };
        match check_issued(self.client.authenticate(token).await?) {
            // The verifier knows of a change that has not reached that node.
            Err(error) if !error.requires_login() => check_issued(self.read_latest(token).await?),
            result => result,
        }
    }

    /// Nodes also exchange expired and outdated JWTs, so this method has to reject those itself.
    async fn verify_remotely(&self, encoded: &str) -> CheckResult {
        let core = self.verifier.core();
        let verified = match core.verify_without_lease(encoded) {
            // This waits briefly for the missing key.
            Err(Refused::Stale { .. }) => self.verifier.verify_async(encoded).await?,
            result => result?,
        };
        let claims = verified.claims();
        let response = self.client.check(json!({"session_jwt": encoded})).await?;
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
        core.recheck(claims)?;
        Ok(Some(Jwt::new(encoded, claims.clone())))
    }

    fn decode(&self, response: &SessionResponse) -> Option<Arc<Jwt>> {
        Jwt::decode_unverified(response.session_jwt.as_ref()?.expose(), self.audience())
    }
}

impl Caches {
    fn insert_jwt(&mut self, key: TokenHash, jwt: &Arc<Jwt>) {
        self.jwts
            .insert(key, jwt.clone(), jwt.encoded.len() * JWT_SIZE_FACTOR);
    }

    fn join_renewal(&mut self, key: TokenHash) -> Arc<OnceCell<CheckResult>> {
        let current = self.renewals.get(&key).and_then(Weak::upgrade);
        current
            .filter(|renewal| !renewal.initialized())
            .unwrap_or_else(|| {
                let renewal = Arc::default();
                self.renewals.insert(key, Arc::downgrade(&renewal), 1);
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
