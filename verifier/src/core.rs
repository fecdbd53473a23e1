//! Decides whether to accept a JWT, and stores the state that nodes report.
//!
//! Correctness depends on the order of operations. Verification reads the clock, checks the lease,
//! and only then looks up revocations. The lookup takes a proof of freshness ([`Fresh`]) that can
//! only be created from a clock reading, so a caller cannot do the lookup first and become fresh
//! afterward. Updates run in the opposite order: the core stores revocations before it renews the
//! lease.
//!
//! All methods take `&self`, and no lock is held during a signature check.

use crate::clock::{Clock, Reading, Watched};
use crate::freshness::{DRIFT_DIVISOR, Fresh, Lease};
use crate::jwt::{Claims, Expect, Jws, JwsError, JwtError};
use crate::keys::Keys;
use crate::memory::{Change, Ending, Found, Full, Memory, Revocation, SWEEPS};
use crate::seen::{Known, Seen};
use crate::settings::Settings;
use crate::wanted::Wanted;
use crate::{Refused, StaleMode, Verified};
use arc_swap::{ArcSwap, ArcSwapOption};
use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// The `Retry-After` value while staleness may be caused by a leader election.
const RETRY_SOON_SECONDS: u64 = 1;
/// The `Retry-After` value after a longer period of staleness.
const RETRY_LATER_SECONDS: u64 = 5;
/// How long the verifier must be stale before the longer `Retry-After` applies.
const LATER_AFTER_US: u64 = 10_000_000;
/// How far cluster time can move backward without invalidating the lease. Nodes retain each
/// revocation this much longer than the lifetime of its JWTs, so a step of this size cannot revive
/// a JWT whose revocation has been deleted.
const FORGOTTEN_LATE_MS: u64 = 10_000;
/// How far a reported cluster time can lag behind earlier reports because of a delayed message. A
/// larger lag means that cluster time was set back.
const SET_BACK_MS: u64 = 60_000;

/// Holds a verifier's keys, revocations, and lease, and verifies JWTs against them. It is shared by
/// the verifying threads and the feed client.
pub struct Core {
    settings: Settings,
    issuer: ArcSwapOption<String>,
    /// Additional accepted issuers, used while the cluster changes its issuer.
    other_issuers: Vec<String>,
    clock: Watched,
    feed_time: ArcSwap<FeedTime>,
    keys: ArcSwap<Keys>,
    /// Incremented whenever the keys or the issuer change. A JWT that was cached in an earlier
    /// epoch is verified again.
    epoch: AtomicU64,
    wanted: Wanted,
    memory: Memory,
    seen: Seen<Known>,
    sweeps: AtomicUsize,
    /// Serializes updates to `feed_time` and `keys`.
    writing: Mutex<()>,
}

/// The lease and the cluster time, which are published together atomically.
#[derive(Clone, Copy, Default, Debug)]
struct FeedTime {
    lease: Option<Lease>,
    time: Option<Time>,
    /// Set when cluster time may have been set back. The next reported time is then accepted
    /// unconditionally.
    time_in_doubt: bool,
}

/// A cluster time reported by a node, paired with the local boot clock when it was received.
#[derive(Clone, Copy, Debug)]
struct Time {
    now_ms: u64,
    boot_us: u64,
}

impl Time {
    /// Returns a lower bound on the current cluster time. The maximum drift is subtracted from the
    /// elapsed time because the local clock may run fast.
    fn at_least_ms(self, now: Reading) -> u64 {
        let elapsed_us = now.boot_us.saturating_sub(self.boot_us);
        self.now_ms
            .saturating_add((elapsed_us - elapsed_us.div_ceil(DRIFT_DIVISOR)) / 1000)
    }
}

impl FeedTime {
    /// Returns the later of the wall clock and the estimated cluster time.
    fn now_ms(&self, now: Reading) -> u64 {
        self.time
            .map_or(0, |time| time.at_least_ms(now))
            .max(now.wall_ms)
    }
}

impl Core {
    /// Creates an empty core, which rejects every JWT until it has a lease and keys.
    #[must_use]
    #[doc(hidden)]
    pub fn new(settings: Settings, clock: Arc<dyn Clock>) -> Self {
        Self::with_memory(settings, clock, Memory::default())
    }

    /// Like [`new`](Self::new), but with a custom revocation memory, such as a smaller one.
    #[must_use]
    #[doc(hidden)]
    pub fn with_memory(settings: Settings, clock: Arc<dyn Clock>, memory: Memory) -> Self {
        Self {
            issuer: ArcSwapOption::from_pointee(settings.issuer.clone()),
            other_issuers: Vec::new(),
            clock: Watched::new(clock),
            feed_time: ArcSwap::default(),
            keys: ArcSwap::default(),
            epoch: AtomicU64::new(0),
            wanted: Wanted::default(),
            memory,
            seen: Seen::new(settings.seen_max),
            sweeps: AtomicUsize::new(0),
            writing: Mutex::default(),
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
    #[must_use]
    #[doc(hidden)]
    pub fn reading(&self) -> Reading {
        self.clock.reading()
    }

    /// Verifies a JWT in memory: checks the lease, the signature, the claims, and the revocations.
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn verify(&self, jwt: &str) -> Result<Verified, Refused> {
        let (now, clears) = (self.clock.reading(), self.memory.clears());
        // Load the epoch before the keys and the issuer. Otherwise a result based on old keys could
        // be cached under the new epoch.
        let epoch = self.epoch.load(Ordering::Acquire);
        let feed_time = self.feed_time.load();
        let fresh = self.fresh(&feed_time, now)?;
        let issuer = self.issuer.load();
        let issuer = issuer.as_deref().ok_or(Refused::Stale {
            retry_after_seconds: RETRY_SOON_SECONDS,
        })?;
        let expect = self.expect(issuer, feed_time.now_ms(now));
        if let Some(known) = self
            .seen
            .find(jwt)
            .as_deref()
            .and_then(Option::as_ref)
            .filter(|known| known.epoch == epoch)
        {
            if let Err(over) = expect.check_times(&known.claims) {
                // As with an uncached JWT, a withdrawn key takes precedence, because nothing it
                // signed can be trusted, including the expiration time.
                return Err(if self.memory.is_withdrawn(&fresh, &known.claims.kid) {
                    Refused::KeyWithdrawn
                } else {
                    refused(over)
                });
            }
            must_live(
                self.memory
                    .refuses_again(&fresh, &known.claims, &known.alive),
            )?;
            self.must_have_kept(&fresh, clears)?;
            return Ok(Verified(known.clone()));
        }
        let known = self.by_any_issuer(expect, |expect| {
            self.verify_new(jwt, &fresh, expect, (epoch, clears))
        })?;
        self.must_have_kept(&fresh, clears)?;
        self.seen.put(known.clone());
        Ok(Verified(known))
    }

    /// Rejects the JWT as stale if the memory was swept or cleared during the lookup, because the
    /// lookup may have missed a revocation.
    fn must_have_kept(&self, fresh: &Fresh, clears: u64) -> Result<(), Refused> {
        if self.memory.has_kept(fresh, clears) {
            Ok(())
        } else {
            Err(Refused::Stale {
                retry_after_seconds: RETRY_SOON_SECONDS,
            })
        }
    }

    /// Returns a proof of freshness, or [`Refused::Stale`] if the lease is not valid.
    fn fresh(&self, feed_time: &FeedTime, now: Reading) -> Result<Fresh, Refused> {
        let proof = feed_time.lease.and_then(|lease| match self.settings.stale {
            StaleMode::AcceptUntil(grace) => {
                lease.check_within(now, u64::try_from(grace.as_micros()).unwrap_or(u64::MAX))
            }
            StaleMode::FailClosed | StaleMode::AskANode => lease.check(now),
        });
        proof.ok_or_else(|| {
            let lasting = feed_time
                .lease
                .is_some_and(|lease| lease.ended_for_us(now) >= LATER_AFTER_US);
            Refused::Stale {
                retry_after_seconds: if lasting {
                    RETRY_LATER_SECONDS
                } else {
                    RETRY_SOON_SECONDS
                },
            }
        })
    }

    fn expect<'a>(&'a self, issuer: &'a str, now_ms: u64) -> Expect<'a> {
        let Settings {
            audience,
            leeway,
            jwt_life_max,
            ..
        } = &self.settings;
        let (leeway_seconds, max_ttl_seconds) = (leeway.as_secs(), jwt_life_max.as_secs());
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
    fn by_any_issuer<T>(
        &self,
        expect: Expect<'_>,
        evaluate: impl Fn(Expect<'_>) -> Result<T, Refused>,
    ) -> Result<T, Refused> {
        let mut evaluated = evaluate(expect);
        for issuer in &self.other_issuers {
            if !matches!(evaluated, Err(Refused::Invalid(JwtError::Issuer))) {
                break;
            }
            evaluated = evaluate(Expect { issuer, ..expect });
        }
        evaluated
    }

    fn verify_new(
        &self,
        jwt: &str,
        fresh: &Fresh,
        expect: Expect<'_>,
        (epoch, clears): (u64, u64),
    ) -> Result<Arc<Known>, Refused> {
        let keys = self.keys.load();
        let jws = parse(jwt, &keys)?;
        if self.memory.is_withdrawn(fresh, jws.kid()) {
            return Err(Refused::KeyWithdrawn);
        }
        let Some(key) = keys.get(jws.kid()) else {
            return Err(self.unknown_key(fresh));
        };
        key.check(&jws).map_err(JwtError::Jws).map_err(refused)?;
        keys.learn(&jws);
        let known = Arc::new(Known::new(
            epoch,
            clears,
            expect.check_keeping(jws).map_err(refused)?,
        ));
        must_live(
            self.memory
                .refuses_again(fresh, &known.claims, &known.alive),
        )?;
        Ok(known)
    }

    /// Checks a JWT's signature, claims, and known revocations without requiring a lease. Success
    /// is not sufficient to accept the JWT: the caller must also check it with a node.
    ///
    /// # Errors
    /// See [`Refused`]. An unknown key results in [`Refused::Stale`], because a stale verifier may
    /// have missed a key rotation.
    pub(crate) fn authentic(&self, jwt: &str) -> Result<Verified, Refused> {
        let (now, clears, stale) = (
            self.clock.reading(),
            self.memory.clears(),
            Refused::Stale {
                retry_after_seconds: RETRY_SOON_SECONDS,
            },
        );
        let issuer = self.issuer.load();
        let expect = self.expect(
            issuer.as_deref().ok_or_else(|| stale.clone())?,
            self.feed_time.load().now_ms(now),
        );
        let keys = self.keys.load();
        let jws = parse(jwt, &keys)?;
        let Some(key) = keys.get(jws.kid()) else {
            self.wanted.may_come(now);
            return Err(stale);
        };
        key.check(&jws).map_err(JwtError::Jws).map_err(refused)?;
        let claims = self.by_any_issuer(expect, |expect| {
            expect.check(jws.payload(), jws.kid()).map_err(refused)
        })?;
        let found = self.memory.knows(&claims).map(Found::Ending);
        must_live(found.or_else(|| self.memory.has_changed(&claims).then_some(Found::Change)))?;
        Ok(Verified(Arc::new(Known::new(0, clears, claims))))
    }

    /// Returns the error for a JWT with an unknown key: stale while a fetch may still deliver the
    /// key, and invalid afterward.
    fn unknown_key(&self, fresh: &Fresh) -> Refused {
        if self.wanted.may_come(fresh.at()) {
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
        self.wanted.changed();
    }

    /// Whether the caller must fetch the key set now, because the keys have changed or a JWT
    /// specified an unknown key. Returns `true` once per trigger. Unknown keys trigger at most one
    /// fetch every 30 seconds.
    #[must_use]
    #[doc(hidden)]
    pub fn keys_wanted(&self) -> bool {
        self.wanted.take()
    }

    /// Returns whether a key set fetch is requested or in progress.
    pub(crate) fn keys_are_to_come(&self) -> bool {
        self.wanted.are_to_come()
    }

    /// Returns whether a key set fetch is requested but has not started.
    pub(crate) fn keys_are_to_be_fetched(&self) -> bool {
        self.wanted.are_to_be_fetched()
    }

    /// Returns the number of times the cluster's keys have changed. If it changes during a request,
    /// the response may contain outdated keys.
    #[must_use]
    #[doc(hidden)]
    pub fn key_changes(&self) -> u64 {
        self.wanted.changes()
    }

    /// Stores the key set received from a node.
    #[doc(hidden)]
    pub fn set_keys(&self, keys: Keys) {
        let _writing = self.writing();
        self.memory
            .published(keys.kids().map(str::to_owned).collect());
        if **self.keys.load() != keys {
            self.keys.store(Arc::new(keys));
            // Increment the epoch after storing the keys, so that a thread that sees the new epoch
            // also sees the new keys.
            self.epoch.fetch_add(1, Ordering::Release);
        }
        self.wanted.came();
    }

    /// Returns the current key set.
    #[must_use]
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
                self.memory.sweep(received, self.kept_beyond_us());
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
                    self.memory.sweep(received, self.kept_beyond_us());
                    self.memory.remember_change(change, received)
                })?;
        }
        Ok(())
    }

    /// Replaces the lease unless the current one lasts longer. Call this only after storing every
    /// revocation that the new lease covers.
    #[doc(hidden)]
    pub fn renew(&self, lease: Lease) {
        self.change(|feed_time| {
            feed_time.lease = Some(feed_time.lease.map_or(lease, |held| held.longer(lease)))
        });
        self.sweep_some();
    }

    /// Returns the time used to validate JWTs, in milliseconds since the Unix epoch.
    #[must_use]
    #[doc(hidden)]
    pub fn now_ms(&self) -> u64 {
        let now = self.clock.reading();
        self.feed_time.load().now_ms(now)
    }

    /// Whether a JWT has expired, allowing for the leeway. A revocation may be deleted only after
    /// all of its JWTs have expired.
    pub(crate) fn has_expired(&self, claims: &Claims) -> bool {
        self.expect("", self.now_ms()).has_expired(claims)
    }

    /// Returns the most recent lease, even if it has expired.
    #[must_use]
    #[doc(hidden)]
    pub fn lease(&self) -> Option<Lease> {
        self.feed_time.load().lease
    }

    /// Stores the cluster time reported by a node. Call this before renewing the lease from the
    /// same message.
    #[doc(hidden)]
    pub fn tell_time(&self, now_ms: u64, received: Reading) {
        self.change(|feed_time| {
            let known_ms = feed_time.time.map_or(0, |time| time.at_least_ms(received));
            let in_doubt = std::mem::take(&mut feed_time.time_in_doubt);
            let back_ms = known_ms.saturating_sub(now_ms);
            if now_ms <= known_ms && back_ms <= SET_BACK_MS && !in_doubt {
                return;
            }
            feed_time.time = Some(Time {
                now_ms,
                boot_us: received.boot_us,
            });
            self.clock.set_cluster_time(now_ms, received);
            if back_ms > FORGOTTEN_LATE_MS {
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
    pub fn forget_time(&self) {
        self.change(|feed_time| feed_time.time_in_doubt = true);
    }

    /// Discards the lease, keys, revocations, and cache because they belong to a different cluster.
    #[doc(hidden)]
    pub fn clear(&self) {
        self.change(|feed_time| *feed_time = FeedTime::default());
        self.set_keys(Keys::default());
        self.keys_changed();
        self.memory.clear();
        self.seen.clear();
    }

    /// Returns the stored revocations.
    #[must_use]
    #[doc(hidden)]
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Returns the number of cached JWTs.
    #[must_use]
    #[doc(hidden)]
    pub fn seen_len(&self) -> usize {
        self.seen.len()
    }

    fn change(&self, change: impl FnOnce(&mut FeedTime)) {
        let _writing = self.writing();
        let mut feed_time = **self.feed_time.load();
        change(&mut feed_time);
        self.feed_time.store(Arc::new(feed_time));
    }

    fn writing(&self) -> std::sync::MutexGuard<'_, ()> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Deletes expired entries from one shard of the memory and the cache. Each lease renewal
    /// sweeps the next shard, which spreads out the cost of a full sweep.
    fn sweep_some(&self) {
        let (part, now) = (
            self.sweeps.fetch_add(1, Ordering::Relaxed),
            self.clock.reading(),
        );
        self.memory.sweep_shard(part, now, self.kept_beyond_us());
        let over_ms = self
            .feed_time
            .load()
            .now_ms(now)
            .saturating_sub(self.leeway_ms());
        self.seen.sweep_part(part, SWEEPS, over_ms / 1000);
    }

    /// Returns how long a revocation is retained beyond its stated expiration. A JWT is accepted
    /// for the leeway after it expires, and the time used for that check can be as old as the
    /// lease.
    fn kept_beyond_us(&self) -> u64 {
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
            .field("told", &self.feed_time.load())
            .field("keys", &self.keys.load())
            .field("memory", &self.memory)
            .finish_non_exhaustive()
    }
}

fn must_live(found: Option<Found>) -> Result<(), Refused> {
    match found {
        None => Ok(()),
        Some(Found::Ending(Ending::Key)) => Err(Refused::KeyWithdrawn),
        Some(Found::Ending(Ending::Session | Ending::User | Ending::All)) => Err(Refused::Revoked),
        Some(Found::Change) => Err(Refused::changed()),
    }
}

/// Validates the structure of a JWT. This happens before the key lookup so that a malformed JWT
/// cannot trigger a key set fetch.
fn parse<'a>(jwt: &'a str, keys: &'a Keys) -> Result<Jws<'a>, Refused> {
    let jws = Jws::parse_jwt_knowing(jwt, |text| keys.header(text)).map_err(refused)?;
    if jws.payload().is_empty() {
        return Err(refused(JwsError::NotCompact.into()));
    }
    Ok(jws)
}

fn refused(error: JwtError) -> Refused {
    match error {
        JwtError::Expired => Refused::Expired,
        other => Refused::Invalid(other),
    }
}

#[cfg(test)]
mod tests;
