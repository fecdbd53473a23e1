//! Decides whether a JWT is accepted, and stores what the nodes report.
//!
//! The order of the steps matters. To verify a JWT, the core reads the clock, then checks the
//! lease, then looks for revocations. The look-up requires a proof of freshness ([`Fresh`]), which
//! only a clock reading gives, so no caller can look first and become fresh afterwards. In the
//! other direction, the core stores the revocations first, and renews the lease after that. All
//! methods take `&self`. No lock is held while a signature is checked.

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

/// `Retry-After` while freshness may have been lost by a change of the leader, seconds.
const RETRY_SOON_SECONDS: u64 = 1;
/// `Retry-After` after a longer loss of freshness, seconds.
const RETRY_LATER_SECONDS: u64 = 5;
/// How long freshness must be lost before the longer `Retry-After` applies, microseconds.
const LATER_AFTER_US: u64 = 10_000_000;
/// Cluster time may go back by this much while the lease stays valid, milliseconds. Nodes keep each
/// revocation for this much longer than its JWTs can live. So no JWT becomes valid again whose
/// revocation is already deleted.
const FORGOTTEN_LATE_MS: u64 = 10_000;
/// How far a reported cluster time may be behind the earlier ones because its message was late,
/// milliseconds. If it is further behind, cluster time was set back.
const SET_BACK_MS: u64 = 60_000;

/// What a verifier knows, and the verdicts on JWTs. The threads that verify share it with the
/// follower.
pub struct Core {
    settings: Settings,
    issuer: ArcSwapOption<String>,
    /// Issuers that are also accepted: earlier ones, or the next one.
    other_issuers: Vec<String>,
    clock: Watched,
    told: ArcSwap<FeedTime>,
    keys: ArcSwap<Keys>,
    /// How often the keys or the issuer have changed. A cached JWT from an earlier epoch is
    /// verified again.
    epoch: AtomicU64,
    wanted: Wanted,
    memory: Memory,
    seen: Seen<Known>,
    sweeps: AtomicUsize,
    /// Locked while `told` or `keys` change.
    writing: Mutex<()>,
}

/// The lease and the cluster time, published together as one value.
#[derive(Clone, Copy, Default, Debug)]
struct FeedTime {
    lease: Option<Lease>,
    time: Option<Time>,
    /// Cluster time may have been set back. Accept the next reported time, whatever it is.
    time_in_doubt: bool,
}

/// The cluster time that a node reported, and our boot clock at its receipt.
#[derive(Clone, Copy, Debug)]
struct Time {
    now_ms: u64,
    boot_us: u64,
}

impl Time {
    /// The least that cluster time can be now. Our clock may run fast, so the drift is taken off
    /// the elapsed time.
    fn at_least_ms(self, now: Reading) -> u64 {
        let elapsed_us = now.boot_us.saturating_sub(self.boot_us);
        self.now_ms
            .saturating_add((elapsed_us - elapsed_us.div_ceil(DRIFT_DIVISOR)) / 1000)
    }
}

impl FeedTime {
    /// The larger of the wall clock and the reported cluster time.
    fn now_ms(&self, now: Reading) -> u64 {
        self.time
            .map_or(0, |time| time.at_least_ms(now))
            .max(now.wall_ms)
    }
}

impl Core {
    /// A core that knows nothing yet, and accepts nothing.
    #[must_use]
    #[doc(hidden)]
    pub fn new(settings: Settings, clock: Arc<dyn Clock>) -> Self {
        Self::with_memory(settings, clock, Memory::default())
    }

    /// Like [`new`](Self::new), with a memory of another size.
    #[must_use]
    #[doc(hidden)]
    pub fn with_memory(settings: Settings, clock: Arc<dyn Clock>, memory: Memory) -> Self {
        Self {
            issuer: ArcSwapOption::from_pointee(settings.issuer.clone()),
            other_issuers: Vec::new(),
            clock: Watched::new(clock),
            told: ArcSwap::default(),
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

    /// Also accepts the JWTs of these issuers.
    #[must_use]
    #[doc(hidden)]
    pub fn with_other_issuers(self, other_issuers: Vec<String>) -> Self {
        Self {
            other_issuers,
            ..self
        }
    }

    /// What the clocks show now.
    #[must_use]
    #[doc(hidden)]
    pub fn reading(&self) -> Reading {
        self.clock.reading()
    }

    /// Verifies a JWT.
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn verify(&self, jwt: &str) -> Result<Verified, Refused> {
        let (now, clears) = (self.clock.reading(), self.memory.clears());
        // Load the epoch before the keys and the issuer. Otherwise a verdict by old keys could be
        // cached under the new epoch.
        let epoch = self.epoch.load(Ordering::Acquire);
        let told = self.told.load();
        let fresh = self.fresh(&told, now)?;
        let issuer = self.issuer.load();
        let issuer = issuer.as_deref().ok_or(Refused::Stale {
            retry_after_seconds: RETRY_SOON_SECONDS,
        })?;
        let expect = self.expect(issuer, told.now_ms(now));
        if let Some(known) = self
            .seen
            .find(jwt)
            .as_deref()
            .and_then(Option::as_ref)
            .filter(|known| known.epoch == epoch)
        {
            if let Err(over) = expect.check_times(&known.claims) {
                // As for a new JWT, a withdrawn key comes first: nothing that it signed can be
                // trusted, not even the expiry.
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

    /// Refuses if the memory was swept or cleared during the look-up, because the look-up may have
    /// missed a revocation.
    fn must_have_kept(&self, fresh: &Fresh, clears: u64) -> Result<(), Refused> {
        if self.memory.has_kept(fresh, clears) {
            Ok(())
        } else {
            Err(Refused::Stale {
                retry_after_seconds: RETRY_SOON_SECONDS,
            })
        }
    }

    /// The proof that the verifier is fresh, or the refusal if it is stale.
    fn fresh(&self, told: &FeedTime, now: Reading) -> Result<Fresh, Refused> {
        let proof = told.lease.and_then(|lease| match self.settings.stale {
            StaleMode::AcceptUntil(grace) => {
                lease.check_within(now, u64::try_from(grace.as_micros()).unwrap_or(u64::MAX))
            }
            StaleMode::FailClosed | StaleMode::AskANode => lease.check(now),
        });
        proof.ok_or_else(|| {
            let lasting = told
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

    /// Checks a JWT against the current issuer. Tries the other issuers only if the JWT is from
    /// another one.
    fn by_any_issuer<T>(
        &self,
        expect: Expect<'_>,
        judge: impl Fn(Expect<'_>) -> Result<T, Refused>,
    ) -> Result<T, Refused> {
        let mut judged = judge(expect);
        for issuer in &self.other_issuers {
            if !matches!(judged, Err(Refused::Invalid(JwtError::Issuer))) {
                break;
            }
            judged = judge(Expect { issuer, ..expect });
        }
        judged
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

    /// Checks the signature, the claims and the known revocations of a JWT, but not whether the
    /// verifier is fresh. So the result alone is no reason to accept the JWT: the caller must ask a
    /// node as well.
    ///
    /// # Errors
    /// See [`Refused`]. An unknown key gives [`Refused::Stale`], because a stale verifier may have
    /// missed the key.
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
            self.told.load().now_ms(now),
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

    /// The refusal of a JWT with an unknown key: stale while a fetch may still bring the key,
    /// invalid after that.
    fn unknown_key(&self, fresh: &Fresh) -> Refused {
        if self.wanted.may_come(fresh.at()) {
            Refused::Stale {
                retry_after_seconds: RETRY_SOON_SECONDS,
            }
        } else {
            Refused::UnknownKey
        }
    }

    /// Notes that the keys of the cluster have changed. Until the new keys have been fetched, a JWT
    /// with an unknown key is not called invalid.
    #[doc(hidden)]
    pub fn keys_changed(&self) {
        self.wanted.changed();
    }

    /// Whether the caller must fetch the key set now: the keys have changed, or a JWT named an
    /// unknown key. An unknown key is a reason at most once in 30 s. Returns `true` once for each
    /// reason.
    #[must_use]
    #[doc(hidden)]
    pub fn keys_wanted(&self) -> bool {
        self.wanted.take()
    }

    /// Whether a fetch of the key set is requested or running.
    pub(crate) fn keys_are_to_come(&self) -> bool {
        self.wanted.are_to_come()
    }

    /// Whether a fetch of the key set is requested and has not started.
    pub(crate) fn keys_are_to_be_fetched(&self) -> bool {
        self.wanted.are_to_be_fetched()
    }

    /// How often the keys of the cluster have changed. If the number changes during a request, the
    /// response may hold the old keys.
    #[must_use]
    #[doc(hidden)]
    pub fn key_changes(&self) -> u64 {
        self.wanted.changes()
    }

    /// Stores the keys that a node has sent.
    #[doc(hidden)]
    pub fn set_keys(&self, keys: Keys) {
        let _writing = self.writing();
        self.memory
            .published(keys.kids().map(str::to_owned).collect());
        if **self.keys.load() != keys {
            self.keys.store(Arc::new(keys));
            // Raise the epoch after the keys are stored. So a thread that reads the new epoch also
            // finds the new keys.
            self.epoch.fetch_add(1, Ordering::Release);
        }
        self.wanted.came();
    }

    /// The keys.
    #[must_use]
    #[doc(hidden)]
    pub fn keys(&self) -> Arc<Keys> {
        self.keys.load_full()
    }

    /// Sets the issuer, for settings that do not name it.
    #[doc(hidden)]
    pub fn set_issuer(&self, issuer: String) {
        if self.issuer.load().as_deref() != Some(&issuer) {
            self.issuer.store(Some(Arc::new(issuer)));
            self.epoch.fetch_add(1, Ordering::Release);
        }
    }

    /// Stores revocations that were received at `received`. When this returns, `verify` sees them.
    /// Only then may the caller renew freshness by a later message.
    ///
    /// # Errors
    /// [`Full`]: some of the revocations are not stored. The caller must not renew freshness until it has stored the
    /// whole list without this error.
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

    /// Stores changes that apply at once, as [`remember`](Self::remember) stores revocations.
    ///
    /// # Errors
    /// [`Full`], as for revocations.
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

    /// Renews freshness, unless the current lease lasts longer. Call this only after all
    /// revocations that the lease covers are stored.
    #[doc(hidden)]
    pub fn renew(&self, lease: Lease) {
        self.change(|told| told.lease = Some(told.lease.map_or(lease, |held| held.longer(lease))));
        self.sweep_some();
    }

    /// The time by which JWTs are judged, milliseconds since the epoch.
    #[must_use]
    #[doc(hidden)]
    pub fn now_ms(&self) -> u64 {
        let now = self.clock.reading();
        self.told.load().now_ms(now)
    }

    /// Whether a JWT has expired, including our leeway. A revocation may be deleted only after all
    /// its JWTs have expired.
    pub(crate) fn has_expired(&self, claims: &Claims) -> bool {
        self.expect("", self.now_ms()).has_expired(claims)
    }

    /// The last lease, even if it has ended.
    #[must_use]
    #[doc(hidden)]
    pub fn lease(&self) -> Option<Lease> {
        self.told.load().lease
    }

    /// Stores the cluster time that a node reported. Call this before the lease of the same message
    /// renews freshness.
    #[doc(hidden)]
    pub fn tell_time(&self, now_ms: u64, received: Reading) {
        self.change(|told| {
            let known_ms = told.time.map_or(0, |time| time.at_least_ms(received));
            let in_doubt = std::mem::take(&mut told.time_in_doubt);
            let back_ms = known_ms.saturating_sub(now_ms);
            if now_ms <= known_ms && back_ms <= SET_BACK_MS && !in_doubt {
                return;
            }
            told.time = Some(Time {
                now_ms,
                boot_us: received.boot_us,
            });
            self.clock.set_cluster_time(now_ms, received);
            if back_ms > FORGOTTEN_LATE_MS {
                // By the earlier time, some JWTs had expired and their revocations were deleted. By
                // the new time, these JWTs are valid again. So accept nothing until a node that
                // knows the revocations renews the lease.
                told.lease = None;
            }
        });
    }

    /// Notes that cluster time may have been set back: the next reported time counts, whatever it
    /// is. Until then the old time stays in force, because the revocations of JWTs that expired by
    /// it may be deleted.
    #[doc(hidden)]
    pub fn forget_time(&self) {
        self.change(|told| told.time_in_doubt = true);
    }

    /// Deletes everything, because it belongs to another cluster.
    #[doc(hidden)]
    pub fn clear(&self) {
        self.change(|told| *told = FeedTime::default());
        self.set_keys(Keys::default());
        self.keys_changed();
        self.memory.clear();
        self.seen.clear();
    }

    /// The stored revocations.
    #[must_use]
    #[doc(hidden)]
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// How many verified JWTs are cached.
    #[must_use]
    #[doc(hidden)]
    pub fn seen_len(&self) -> usize {
        self.seen.len()
    }

    fn change(&self, change: impl FnOnce(&mut FeedTime)) {
        let _writing = self.writing();
        let mut told = **self.told.load();
        change(&mut told);
        self.told.store(Arc::new(told));
    }

    fn writing(&self) -> std::sync::MutexGuard<'_, ()> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Deletes the expired entries of one part of the memory. After as many renewals as there are
    /// parts, all were swept.
    fn sweep_some(&self) {
        let (part, now) = (
            self.sweeps.fetch_add(1, Ordering::Relaxed),
            self.clock.reading(),
        );
        self.memory.sweep_part(part, now, self.kept_beyond_us());
        let over_ms = self
            .told
            .load()
            .now_ms(now)
            .saturating_sub(self.leeway_ms());
        self.seen.sweep_part(part, SWEEPS, over_ms / 1000);
    }

    /// A revocation is kept for this much longer than it says, microseconds. A JWT is accepted for
    /// our leeway after its expiry. The time that decides on this may be as old as our lease.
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
            .field("told", &self.told.load())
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

/// Checks the whole form of a JWT. This comes before its key is looked up, so that a malformed JWT
/// fetches no keys.
fn parse<'a>(jwt: &'a str, keys: &'a Keys) -> Result<Jws<'a>, Refused> {
    let jws = Jws::parse_jwt_knowing(jwt, |text| keys.header(text)).map_err(refused)?;
    if jws.payload().is_empty() {
        return Err(refused(JwsError::NotCompact.into()));
    }
    Ok(jws)
}

/// Converts an error to a refusal. Expiry has a refusal of its own.
fn refused(error: JwtError) -> Refused {
    match error {
        JwtError::Expired => Refused::Expired,
        other => Refused::Invalid(other),
    }
}

#[cfg(test)]
mod tests;
