//! Decides whether to accept a JWT, and stores the state that nodes report.
//!
//! Correctness depends on the order of operations. Verification reads the clock, checks the lease,
//! and only then looks up revocations. The lookup takes a proof of freshness ([`Fresh`]) that can
//! only be created from a clock reading, so a caller cannot do the lookup first and become fresh
//! afterward. Updates run in the opposite order: the core stores revocations before it renews the
//! lease.
//!
//! All methods take `&self`, and no lock is held during a signature check.

use crate::clock::{Clock, MonitoredClock, Reading};
use crate::freshness::{DRIFT_DIVISOR, Fresh, Lease};
use crate::jwt::{Claims, Expect, Jws, JwsError, JwtError};
use crate::key_refresh::KeyRefresh;
use crate::keys::Keys;
use crate::memory::{Change, Ending, Full, Invalidation, Memory, Revocation, SHARD_COUNT};
use crate::seen::{CachedJwt, Seen};
use crate::settings::Settings;
use crate::{Refused, StaleMode, Verified};
use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// The `Retry-After` value while staleness may be caused by a leader election.
const RETRY_SOON_SECONDS: u64 = 1;
/// The `Retry-After` value after a longer period of staleness.
const RETRY_LATER_SECONDS: u64 = 5;
/// How long the verifier must be stale before the longer `Retry-After` applies.
const LONG_STALENESS_US: u64 = 10_000_000;
/// How far cluster time can move backward without invalidating the lease. Nodes retain each
/// revocation this much longer than the lifetime of its JWTs, so a step of this size cannot revive
/// a JWT whose revocation has been deleted.
const RETENTION_MARGIN_MS: u64 = 10_000;
/// How far a reported cluster time can lag behind earlier reports because of a delayed message. A
/// larger lag means that cluster time was set back.
const TIME_LAG_MAX_MS: u64 = 60_000;

/// Holds a verifier's keys, revocations, and lease, and verifies JWTs against them. It is shared by
/// the verifying threads and the feed client.
pub struct Core {
    settings: Settings,
    issuer: ArcSwapOption<String>,
    /// Additional accepted issuers, used while the cluster changes its issuer.
    other_issuers: Vec<String>,
    clock: MonitoredClock,
    feed_time: ArcSwap<FeedTime>,
    keys: ArcSwap<Keys>,
    /// Incremented whenever the keys or the issuer change. A JWT that was cached in an earlier
    /// epoch is verified again.
    epoch: AtomicU64,
    key_refresh: KeyRefresh,
    memory: Memory,
    cache: Seen<CachedJwt>,
    sweep_count: AtomicUsize,
    /// Serializes updates to `feed_time` and `keys`.
    write_lock: Mutex<()>,
}

/// The lease and the cluster time, which are published together atomically.
#[derive(Clone, Copy, Default, Debug)]
struct FeedTime {
    lease: Option<Lease>,
    time: Option<ClusterTimeSample>,
    /// Set when cluster time may have been set back. The next reported time is then accepted
    /// unconditionally.
    may_be_set_back: bool,
}

/// A cluster time reported by a node, paired with the local boot clock when it was received.
#[derive(Clone, Copy, Debug)]
struct ClusterTimeSample {
    now_ms: u64,
    boot_us: u64,
}

impl ClusterTimeSample {
    /// Returns a lower bound on the current cluster time. The maximum drift is subtracted from the
    /// elapsed time because the local clock may run fast.
    fn lower_bound_ms(self, now: Reading) -> u64 {
        let elapsed_us = now.boot_us.saturating_sub(self.boot_us);
        self.now_ms
            .saturating_add((elapsed_us - elapsed_us.div_ceil(DRIFT_DIVISOR)) / 1000)
    }
}

impl FeedTime {
    /// Returns the later of the wall clock and the estimated cluster time.
    fn now_ms(&self, now: Reading) -> u64 {
        self.time
            .map_or(0, |time| time.lower_bound_ms(now))
            .max(now.wall_ms)
    }
}

impl Core {
    /// Creates a `Core` without keys or a lease. It rejects every JWT until it has both.
    #[doc(hidden)]
    pub fn new(settings: Settings, clock: Arc<dyn Clock>) -> Self {
        Self::with_memory(settings, clock, Memory::default())
    }

    /// Like [`new`](Self::new), but stores revocations in `memory`, which may have a custom
    /// capacity.
    #[doc(hidden)]
    pub fn with_memory(settings: Settings, clock: Arc<dyn Clock>, memory: Memory) -> Self {
        Self {
            issuer: ArcSwapOption::from_pointee(settings.issuer.clone()),
            other_issuers: Vec::new(),
            clock: MonitoredClock::new(clock),
            feed_time: ArcSwap::default(),
            keys: ArcSwap::default(),
            epoch: AtomicU64::new(0),
            key_refresh: KeyRefresh::default(),
            memory,
            cache: Seen::new(settings.seen_max),
            sweep_count: AtomicUsize::new(0),
            write_lock: Mutex::default(),
            settings,
        }
    }

    /// Sets additional issuers whose JWTs are accepted.
    #[must_use]
    #[doc(hidden)]
    pub fn with_other_issuers(self, other_issuers: Vec<String>) -> Self {
        Self {
            other_issuers,
            ..self
        }
    }

    /// Reads the boot clock and the wall clock.
    #[doc(hidden)]
    pub fn reading(&self) -> Reading {
        self.clock.reading()
    }

    /// Verifies a JWT in memory: checks the lease, the signature, the claims, and the revocations.
    pub fn verify(&self, jwt: &str) -> Result<Verified, Refused> {
        self.verify_in_mode(jwt, self.settings.stale)
            .map(|(verified, _)| verified)
    }

    /// Like [`verify`](Self::verify), but overrides the stale mode. It also returns the time of the
    /// check, so that the caller doesn't have to read the clocks again with [`now_ms`](Self::now_ms).
    #[doc(hidden)]
    #[inline]
    pub fn verify_in_mode(&self, jwt: &str, stale: StaleMode) -> Result<(Verified, u64), Refused> {
        let now = self.clock.reading();
        let clear_count = self.memory.clear_count();
        // Load the epoch before the keys and the issuer. Otherwise a result based on old keys could
        // be cached under the new epoch.
        let epoch = self.epoch.load(Ordering::Acquire);
        let feed_time = self.feed_time.load();
        let fresh = Self::check_freshness(&feed_time, now, stale)?;
        let issuer = self.issuer.load();
        let issuer = issuer.as_deref().ok_or(Refused::Stale {
            retry_after_seconds: RETRY_SOON_SECONDS,
        })?;
        let expected = self.expected_claims(issuer, feed_time.now_ms(now));
        if let Some(entry) = self
            .cache
            .find(jwt)
            .as_deref()
            .and_then(Option::as_ref)
            .filter(|entry| entry.epoch == epoch)
        {
            if let Err(error) = expected.check_times(&entry.claims) {
                // As with an uncached JWT, a withdrawn key takes precedence, because nothing it
                // signed can be trusted, including the expiration time.
                return Err(if self.memory.is_withdrawn(&fresh, &entry.claims.kid) {
                    Refused::KeyWithdrawn
                } else {
                    to_rejection(error)
                });
            }
            ensure_not_revoked(self.memory.lookup_cached(
                &fresh,
                &entry.claims,
                &entry.last_lookup,
            ))?;
            self.ensure_lookup_complete(&fresh, clear_count)?;
            return Ok((Verified(entry.clone()), expected.now_ms));
        }
        let entry = self.try_each_issuer(expected, |expected| {
            self.verify_uncached(jwt, &fresh, expected, (epoch, clear_count))
        })?;
        self.ensure_lookup_complete(&fresh, clear_count)?;
        self.cache.put(entry.clone());
        Ok((Verified(entry), expected.now_ms))
    }

    /// Rejects the JWT as stale if stored revocations were deleted during the lookup, because the
    /// lookup may have missed one.
    fn ensure_lookup_complete(&self, fresh: &Fresh, clear_count: u64) -> Result<(), Refused> {
        if self.memory.was_lookup_complete(fresh, clear_count) {
            Ok(())
        } else {
            Err(Refused::Stale {
                retry_after_seconds: RETRY_SOON_SECONDS,
            })
        }
    }

    /// Returns a proof of freshness, or [`Refused::Stale`] if the lease is not valid.
    fn check_freshness(
        feed_time: &FeedTime,
        now: Reading,
        stale: StaleMode,
    ) -> Result<Fresh, Refused> {
        let proof = feed_time.lease.and_then(|lease| match stale {
            StaleMode::AcceptUntil(grace) => {
                lease.check_within(now, u64::try_from(grace.as_micros()).unwrap_or(u64::MAX))
            }
            StaleMode::FailClosed | StaleMode::AskANode => lease.check(now),
        });
        proof.ok_or_else(|| {
            let is_long_outage = feed_time
                .lease
                .is_some_and(|lease| lease.ended_for_us(now) >= LONG_STALENESS_US);
            Refused::Stale {
                retry_after_seconds: if is_long_outage {
                    RETRY_LATER_SECONDS
                } else {
                    RETRY_SOON_SECONDS
                },
            }
        })
    }

    fn expected_claims<'a>(&'a self, issuer: &'a str, now_ms: u64) -> Expect<'a> {
        let Settings {
            audience,
            leeway,
            jwt_life_max,
            ..
        } = &self.settings;
        let leeway_seconds = leeway.as_secs();
        let max_ttl_seconds = jwt_life_max.as_secs();
        Expect {
            issuer,
            audience: audience.as_deref(),
            leeway_seconds,
            now_ms,
            max_ttl_seconds,
            allow_expired: false,
        }
    }

    /// Checks a JWT against the current issuer, and tries the additional issuers only after an
    /// issuer mismatch.
    fn try_each_issuer<T>(
        &self,
        expected: Expect<'_>,
        check: impl Fn(Expect<'_>) -> Result<T, Refused>,
    ) -> Result<T, Refused> {
        let mut result = check(expected);
        for issuer in &self.other_issuers {
            if !matches!(result, Err(Refused::Invalid(JwtError::Issuer))) {
                break;
            }
            result = check(Expect { issuer, ..expected });
        }
        result
    }

    fn verify_uncached(
        &self,
        jwt: &str,
        fresh: &Fresh,
        expected: Expect<'_>,
        (epoch, clear_count): (u64, u64),
    ) -> Result<Arc<CachedJwt>, Refused> {
        let keys = self.keys.load();
        let jws = parse(jwt, &keys)?;
        if self.memory.is_withdrawn(fresh, jws.kid()) {
            return Err(Refused::KeyWithdrawn);
        }
        let Some(key) = keys.get(jws.kid()) else {
            return Err(self.unknown_key_error(fresh));
        };
        key.check(&jws)
            .map_err(JwtError::Jws)
            .map_err(to_rejection)?;
        keys.cache_header(&jws);
        let entry = Arc::new(CachedJwt::new(
            epoch,
            clear_count,
            expected.check_and_retain_jwt(jws).map_err(to_rejection)?,
        ));
        ensure_not_revoked(
            self.memory
                .lookup_cached(fresh, &entry.claims, &entry.last_lookup),
        )?;
        Ok(entry)
    }

    /// Checks a JWT's signature, claims, and known revocations without requiring a lease. Success
    /// is not sufficient to accept the JWT: the caller must also check it with a node.
    ///
    /// # Errors
    /// See [`Refused`]. An unknown key results in [`Refused::Stale`], because a stale verifier may
    /// have missed a key rotation.
    #[doc(hidden)]
    pub fn verify_without_lease(&self, jwt: &str) -> Result<Verified, Refused> {
        let now = self.clock.reading();
        let clear_count = self.memory.clear_count();
        let stale = Refused::Stale {
            retry_after_seconds: RETRY_SOON_SECONDS,
        };
        let issuer = self.issuer.load();
        let expected = self.expected_claims(
            issuer.as_deref().ok_or_else(|| stale.clone())?,
            self.feed_time.load().now_ms(now),
        );
        let keys = self.keys.load();
        let claims = self.try_each_issuer(expected, |expected| {
            let jws = parse(jwt, &keys)?;
            let Some(key) = keys.get(jws.kid()) else {
                self.key_refresh.request_fetch(now);
                return Err(stale.clone());
            };
            key.check(&jws)
                .map_err(JwtError::Jws)
                .map_err(to_rejection)?;
            expected.check_and_retain_jwt(jws).map_err(to_rejection)
        })?;
        self.recheck(&claims)?;
        Ok(Verified(Arc::new(CachedJwt::new(0, clear_count, claims))))
    }

    /// Fails if a JWT that was accepted earlier is now known to be revoked, outdated, or expired.
    #[doc(hidden)]
    pub fn recheck(&self, claims: &Claims) -> Result<(), Refused> {
        let revocation = self.memory.knows(claims).map(Invalidation::Revoked);
        ensure_not_revoked(revocation.or_else(|| {
            self.memory
                .has_changed(claims)
                .then_some(Invalidation::SessionChanged)
        }))?;
        if self.has_expired(claims) {
            return Err(Refused::Expired);
        }
        Ok(())
    }

    /// Returns how long the verifier still accepts JWTs unless its lease is renewed. After that, an
    /// open stream must end too, unless a node confirms its session.
    #[doc(hidden)]
    pub fn time_until_stale(&self) -> Duration {
        let allowance = match self.settings.stale {
            StaleMode::AcceptUntil(allowance) => allowance,
            StaleMode::FailClosed | StaleMode::AskANode => Duration::ZERO,
        };
        let now = self.clock.reading();
        self.lease().map_or(Duration::ZERO, |lease| {
            (Duration::from_micros(lease.left_us(now)) + allowance)
                .saturating_sub(Duration::from_micros(lease.ended_for_us(now)))
        })
    }

    /// Returns the settings.
    #[doc(hidden)]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the error for a JWT with an unknown key: stale while a fetch may still deliver the
    /// key, and invalid afterward.
    fn unknown_key_error(&self, fresh: &Fresh) -> Refused {
        if self.key_refresh.request_fetch(fresh.at()) {
            Refused::Stale {
                retry_after_seconds: RETRY_SOON_SECONDS,
            }
        } else {
            Refused::UnknownKey
        }
    }

    /// Records that the cluster's keys have changed. Until the new keys are fetched, a JWT with an
    /// unknown key is reported as stale rather than invalid.
    #[doc(hidden)]
    pub fn keys_changed(&self) {
        self.key_refresh.record_change();
    }

    /// Whether the caller must fetch the key set now, because the keys have changed or a JWT
    /// specified an unknown key. Returns `true` once per trigger. Unknown keys trigger at most one
    /// fetch every 30 seconds.
    #[doc(hidden)]
    pub fn keys_wanted(&self) -> bool {
        self.key_refresh.take_request()
    }

    /// Returns whether a key set fetch is requested or in progress.
    pub(crate) fn is_awaiting_keys(&self) -> bool {
        self.key_refresh.is_pending()
    }

    /// Returns whether a key set fetch is requested but has not started.
    pub(crate) fn is_key_fetch_requested(&self) -> bool {
        self.key_refresh.is_requested()
    }

    /// Returns the number of times the cluster's keys have changed. If it changes during a request,
    /// the response may contain outdated keys.
    #[doc(hidden)]
    pub fn key_changes(&self) -> u64 {
        self.key_refresh.change_count()
    }

    /// Stores the key set received from a node.
    #[doc(hidden)]
    pub fn set_keys(&self, keys: Keys) {
        let _guard = self.lock_for_write();
        self.memory
            .set_published_kids(keys.kids().map(str::to_owned).collect());
        if **self.keys.load() != keys {
            self.keys.store(Arc::new(keys));
            // Increment the epoch after storing the keys, so that a thread that sees the new epoch
            // also sees the new keys.
            self.epoch.fetch_add(1, Ordering::Release);
        }
        self.key_refresh.complete_fetch();
    }

    /// Returns the current key set.
    #[doc(hidden)]
    pub fn keys(&self) -> Arc<Keys> {
        self.keys.load_full()
    }

    /// Sets the issuer, for use when the settings don't specify one.
    #[doc(hidden)]
    pub fn set_issuer(&self, issuer: String) {
        if self.issuer.load().as_deref() != Some(&issuer) {
            self.issuer.store(Some(Arc::new(issuer)));
            self.epoch.fetch_add(1, Ordering::Release);
        }
    }

    /// Stores revocations that arrived at `received`. They are visible to `verify` when this method
    /// returns, and only then may the caller renew the lease from a later message.
    ///
    /// # Errors
    /// Returns [`Full`] if some revocations could not be stored. The caller must not renew the
    /// lease until it has stored the entire list without this error.
    #[doc(hidden)]
    pub fn remember(&self, revocations: &[Revocation], received: Reading) -> Result<(), Full> {
        for revocation in revocations {
            self.memory.remember(revocation, received).or_else(|Full| {
                self.memory.sweep(received, self.extra_retention_us());
                self.memory.remember(revocation, received)
            })?;
        }
        Ok(())
    }

    /// Stores session changes that apply immediately. See [`remember`](Self::remember).
    ///
    /// # Errors
    /// Returns [`Full`] if some changes could not be stored.
    #[doc(hidden)]
    pub fn remember_changes(&self, changes: &[Change], received: Reading) -> Result<(), Full> {
        for change in changes {
            self.memory
                .remember_change(change, received)
                .or_else(|Full| {
                    self.memory.sweep(received, self.extra_retention_us());
                    self.memory.remember_change(change, received)
                })?;
        }
        Ok(())
    }

    /// Replaces the lease unless the current one lasts longer. Call this only after storing every
    /// revocation that the new lease covers.
    #[doc(hidden)]
    pub fn renew(&self, lease: Lease) {
        self.update_feed_time(|feed_time| {
            feed_time.lease = Some(
                feed_time
                    .lease
                    .map_or(lease, |current| current.longer(lease)),
            )
        });
        self.sweep_next_shard();
    }

    /// Returns the time used to validate JWTs, in milliseconds since the Unix epoch.
    #[doc(hidden)]
    pub fn now_ms(&self) -> u64 {
        let now = self.clock.reading();
        self.feed_time.load().now_ms(now)
    }

    /// Whether a JWT has expired, allowing for the leeway. A revocation may be deleted only after
    /// all of its JWTs have expired.
    pub(crate) fn has_expired(&self, claims: &Claims) -> bool {
        self.expected_claims("", self.now_ms()).has_expired(claims)
    }

    /// Returns the most recent lease, even if it has expired.
    #[doc(hidden)]
    pub fn lease(&self) -> Option<Lease> {
        self.feed_time.load().lease
    }

    /// Stores the cluster time reported by a node. Call this before renewing the lease from the
    /// same message.
    #[doc(hidden)]
    pub fn record_cluster_time(&self, now_ms: u64, received: Reading) {
        self.update_feed_time(|feed_time| {
            let estimated_ms = feed_time
                .time
                .map_or(0, |time| time.lower_bound_ms(received));
            let may_be_set_back = std::mem::take(&mut feed_time.may_be_set_back);
            let lag_ms = estimated_ms.saturating_sub(now_ms);
            if now_ms <= estimated_ms && lag_ms <= TIME_LAG_MAX_MS && !may_be_set_back {
                return;
            }
            feed_time.time = Some(ClusterTimeSample {
                now_ms,
                boot_us: received.boot_us,
            });
            self.clock.set_cluster_time(now_ms, received);
            if lag_ms > RETENTION_MARGIN_MS {
                // Moving time back this far can revive expired JWTs whose revocations were already
                // deleted. Drop the lease so that nothing is accepted until a node that knows those
                // revocations renews it.
                feed_time.lease = None;
            }
        });
    }

    /// Records that cluster time may have been set back, so that the next reported time is accepted
    /// unconditionally. The old time applies until then, because the revocations of JWTs that had
    /// expired by that time may have been deleted.
    #[doc(hidden)]
    pub fn allow_time_rollback(&self) {
        self.update_feed_time(|feed_time| feed_time.may_be_set_back = true);
    }

    /// Discards the lease, keys, revocations, and cache because they belong to a different cluster.
    #[doc(hidden)]
    pub fn clear(&self) {
        self.update_feed_time(|feed_time| *feed_time = FeedTime::default());
        self.set_keys(Keys::default());
        self.keys_changed();
        self.memory.clear();
        self.cache.clear();
    }

    /// Returns the stored revocations.
    #[doc(hidden)]
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Returns the number of cached JWTs.
    #[doc(hidden)]
    pub fn seen_len(&self) -> usize {
        self.cache.len()
    }

    fn update_feed_time(&self, update: impl FnOnce(&mut FeedTime)) {
        let _guard = self.lock_for_write();
        let mut feed_time = **self.feed_time.load();
        update(&mut feed_time);
        self.feed_time.store(Arc::new(feed_time));
    }

    fn lock_for_write(&self) -> parking_lot::MutexGuard<'_, ()> {
        self.write_lock.lock()
    }

    /// Deletes expired entries from one shard of the memory and the cache. Each lease renewal
    /// sweeps the next shard, which spreads out the cost of a full sweep.
    fn sweep_next_shard(&self) {
        let shard = self.sweep_count.fetch_add(1, Ordering::Relaxed);
        let now = self.clock.reading();
        self.memory
            .sweep_shard(shard, now, self.extra_retention_us());
        let expired_before_ms = self
            .feed_time
            .load()
            .now_ms(now)
            .saturating_sub(self.leeway_ms());
        self.cache
            .sweep_part(shard, SHARD_COUNT, expired_before_ms / 1000);
    }

    /// Returns how long a revocation is retained beyond its stated expiration. A JWT is accepted
    /// for the leeway after it expires, and the time used for that check can be as old as the
    /// lease.
    fn extra_retention_us(&self) -> u64 {
        let max_staleness_ms = self.lease().map_or(0, |lease| lease.max_staleness_ms());
        self.leeway_ms()
            .saturating_add(max_staleness_ms)
            .saturating_mul(1000)
    }

    fn leeway_ms(&self) -> u64 {
        self.settings.leeway.as_secs().saturating_mul(1000)
    }
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core")
            .field("feed_time", &self.feed_time.load())
            .field("keys", &self.keys.load())
            .field("memory", &self.memory)
            .finish_non_exhaustive()
    }
}

fn ensure_not_revoked(revocation: Option<Invalidation>) -> Result<(), Refused> {
    match revocation {
        None => Ok(()),
        Some(Invalidation::Revoked(Ending::Key)) => Err(Refused::KeyWithdrawn),
        Some(Invalidation::Revoked(Ending::Session | Ending::User | Ending::All)) => {
            Err(Refused::Revoked)
        }
        Some(Invalidation::SessionChanged) => Err(Refused::session_changed()),
    }
}

/// Validates the structure of a JWT. This happens before the key lookup so that a malformed JWT
/// cannot trigger a key set fetch.
fn parse<'a>(jwt: &'a str, keys: &'a Keys) -> Result<Jws<'a>, Refused> {
    let jws =
        Jws::parse_jwt_with_cache(jwt, |text| keys.cached_header(text)).map_err(to_rejection)?;
    if jws.payload().is_empty() {
        return Err(to_rejection(JwsError::NotCompact.into()));
    }
    Ok(jws)
}

fn to_rejection(error: JwtError) -> Refused {
    match error {
        JwtError::Expired => Refused::Expired,
        other => Refused::Invalid(other),
    }
}

#[cfg(test)]
mod tests;
