//! Stores each revocation for as long as a JWT that it covers can be valid.
//!
//! The memory is bounded. At [`REVOCATIONS_MAX`], it accepts no more entries and the caller must
//! stop renewing the lease. As a result, a revocation that may still be needed is never deleted,
//! and a verifier with incomplete state accepts no JWTs. A bulk revocation is stored as a cutoff on
//! `rev` rather than as a list of sessions.
//!
//! In addition to a fixed 22 KiB, each revoked session takes 20 bytes plus one control byte in a
//! hash table that is between 7/16 and 7/8 full, for a total of 24 to 48 bytes. All of a user's
//! cutoffs together take 29 to 58 bytes, plus 43 to 85 bytes if the newest one exempts a session. A
//! test measures the actual allocations.

mod capacity;
mod sessions;
mod shards;
mod users;
mod withdrawn_keys;

use crate::SessionId;
use crate::clock::Reading;
use crate::freshness::{DRIFT_DIVISOR, Fresh};
use crate::jwt::Claims;
#[doc(hidden)]
pub use capacity::Full;
use capacity::{Capacity, Expiry};
use parking_lot::{Mutex, MutexGuard};
use sessions::{LastChange, SessionTable};
pub(crate) use shards::FastHashBuilder;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering, fence};
use users::{UserHash, UserTable};
use withdrawn_keys::WithdrawnKeys;

/// The maximum number of stored revocations. A cluster retains about 2,000,000, but a verifier can
/// hold three times as many, because its retention starts at receipt and includes a grace period.
pub const REVOCATIONS_MAX: usize = 8_000_000;
/// Nodes add this margin to each revocation's retention, so its JWTs have been expired for at least
/// this long when it is deleted.
const RETENTION_MARGIN_US: u64 = 10_000_000;
/// The number of shards, which are swept one at a time.
pub(crate) const SHARD_COUNT: usize = shards::SHARDS;

/// A revocation from the feed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Revocation {
    /// The sessions or key being revoked.
    pub scope: Scope,
    /// The caller-supplied reason.
    pub reason: Option<String>,
    /// How long to retain the revocation after receipt (`until` - `at`), on the local boot clock.
    pub keep_ms: u64,
}

/// The target of a revocation.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Scope {
    /// One session.
    Session(SessionId),
    /// A user's sessions created at a log index below `rev_below`.
    User {
        /// The user's ID.
        user_id: String,
        /// The first log index that is not covered.
        rev_below: u64,
        /// A session that is exempt.
        except: Option<SessionId>,
    },
    /// All sessions created at a log index below `rev_below`.
    All {
        /// The first log index that is not covered.
        rev_below: u64,
    },
    /// Every JWT that a key has signed.
    Key {
        /// The `kid` of the key.
        kid: String,
    },
    /// An application's sessions created at a log index below `rev_below`.
    Application {
        /// The `client_id` claim of the application's JWTs.
        application: String,
        /// The first log index that is not covered.
        rev_below: u64,
    },
}

/// An immediate session change from the feed. The session stays active, but its older JWTs are
/// rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Change {
    /// The changed session.
    pub session_id: SessionId,
    /// The change's log index. Newer JWTs carry it in the `curfew_change` claim.
    pub index: u64,
    /// The retention time, as in [`Revocation`].
    pub keep_ms: u64,
}

/// The kind of revocation that covers a JWT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Ending {
    /// Its session was revoked, individually or with the rest of its application's sessions.
    Session,
    /// Its user's sessions were revoked.
    User,
    /// All sessions were revoked.
    All,
    /// The key that signed it was withdrawn.
    Key,
}

/// The stored revocations. All methods take `&self`, and updates are serialized.
pub struct Memory {
    sessions: SessionTable<Expiry>,
    users: UserTable,
    /// An application's cutoff works like a user's, but never exempts a session.
    applications: UserTable,
    global_cutoff: GlobalCutoff,
    withdrawn_keys: WithdrawnKeys,
    changes: SessionTable<LastChange>,
    capacity: Capacity,
    /// Starts at 1 and is incremented after each new entry becomes visible.
    generation: AtomicU64,
    /// Incremented before the memory is cleared.
    clear_count: AtomicU64,
    /// The boot time of the latest sweep. Updated before any entry is deleted.
    last_sweep_us: AtomicU64,
    /// Serializes updates but not lookups. Also guards the IDs of the currently published keys.
    write_lock: Mutex<Vec<String>>,
}

/// The reason a lookup rejected a JWT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Invalidation {
    Revoked(Ending),
    /// The JWT predates a session change.
    SessionChanged,
}

/// The `Memory::generation` at which a JWT was last found unrevoked, or 0 before its first lookup.
#[derive(Default)]
pub(crate) struct CheckedGeneration(AtomicU64);

/// Revokes all users' sessions created below the log index `rev_below`, the highest received.
#[derive(Default)]
struct GlobalCutoff {
    rev_below: AtomicU64,
    until: AtomicU64,
}

impl Default for Memory {
    fn default() -> Self {
        Self::new(REVOCATIONS_MAX)
    }
}

#[doc(hidden)]
impl Memory {
    /// Creates an empty memory that holds up to `max` revocations.
    pub fn new(max: usize) -> Self {
        let capacity = Capacity {
            used: AtomicUsize::new(0),
            max,
        };
        Self {
            sessions: SessionTable::default(),
            users: UserTable::default(),
            applications: UserTable::default(),
            global_cutoff: GlobalCutoff::default(),
            withdrawn_keys: WithdrawnKeys::default(),
            changes: SessionTable::default(),
            capacity,
            generation: AtomicU64::new(1),
            clear_count: AtomicU64::new(0),
            last_sweep_us: AtomicU64::new(0),
            write_lock: Mutex::default(),
        }
    }

    /// Stores a revocation that was received at `now`. It is visible to every lookup that starts
    /// after this method returns.
    ///
    /// # Errors
    /// Returns [`Full`] at capacity. Existing entries are never evicted.
    pub fn remember(&self, revocation: &Revocation, now: Reading) -> Result<(), Full> {
        let _guard = self.lock_for_write();
        let until = compute_expiry(now, revocation.keep_ms);
        match &revocation.scope {
            Scope::Session(id) => self.sessions.insert(id, until, &self.capacity)?,
            Scope::User {
                user_id,
                rev_below,
                except,
            } => self.users.insert(
                &UserHash::for_user(user_id),
                *rev_below,
                *except,
                until,
                &self.capacity,
            )?,
            Scope::Application {
                application,
                rev_below,
            } => self.applications.insert(
                &UserHash::for_user(application),
                *rev_below,
                None,
                until,
                &self.capacity,
            )?,
            Scope::All { rev_below } => {
                self.global_cutoff
                    .insert(*rev_below, until, &self.capacity)?
            }
            Scope::Key { kid } => self.withdrawn_keys.insert(kid, until, &self.capacity)?,
        }
        self.generation.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Like [`remember`](Self::remember), but stores a session change.
    ///
    /// # Errors
    /// Returns [`Full`] at capacity.
    pub fn remember_change(&self, change: &Change, now: Reading) -> Result<(), Full> {
        let _guard = self.lock_for_write();
        let last = LastChange {
            index: change.index,
            until: compute_expiry(now, change.keep_ms),
        };
        self.changes
            .insert(&change.session_id, last, &self.capacity)?;
        self.generation.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Whether a JWT predates a session change that applies immediately. `false` does not mean that
    /// the JWT is valid.
    pub fn has_changed(&self, claims: &Claims) -> bool {
        self.changes
            .get(&claims.session_id)
            .is_some_and(|last| crate::jwt::last_change_index(&claims.all) < last.index)
    }

    /// Returns the revocation that covers a JWT, if any. The proof of freshness must predate this
    /// call.
    pub fn ends(&self, _proof: &Fresh, claims: &Claims) -> Option<Ending> {
        // Check the key first, because a withdrawn key makes even the session ID untrustworthy.
        if self.withdrawn_keys.contains(&claims.kid) {
            Some(Ending::Key)
        } else {
            self.find_session_revocation(claims)
        }
    }

    /// Combines [`ends`](Self::ends) and [`has_changed`](Self::has_changed) for a JWT that is
    /// looked up repeatedly. If nothing was stored since the last lookup, the result cannot have
    /// changed.
    pub(crate) fn lookup_cached(
        &self,
        proof: &Fresh,
        claims: &Claims,
        last_checked: &CheckedGeneration,
    ) -> Option<Invalidation> {
        // Read the generation first, so that the next lookup covers anything stored during this
        // one.
        let generation = self.generation.load(Ordering::Acquire);
        if last_checked.0.load(Ordering::Relaxed) == generation {
            return None;
        }
        let invalidation = self.ends(proof, claims).map(Invalidation::Revoked);
        let invalidation = invalidation.or_else(|| {
            self.has_changed(claims)
                .then_some(Invalidation::SessionChanged)
        });
        if invalidation.is_none() {
            last_checked.0.store(generation, Ordering::Relaxed);
        }
        invalidation
    }

    /// Whether a key is known to be withdrawn.
    pub(crate) fn is_withdrawn(&self, _proof: &Fresh, kid: &str) -> bool {
        self.withdrawn_keys.contains(kid)
    }

    /// Returns any known revocation that covers a JWT. A revoked session takes precedence over a
    /// withdrawn key. Because this method requires no proof of freshness, `None` does not mean that
    /// the JWT is valid. Use it to report a revocation, never to accept a JWT.
    pub fn knows(&self, claims: &Claims) -> Option<Ending> {
        self.find_session_revocation(claims).or_else(|| {
            self.withdrawn_keys
                .contains(&claims.kid)
                .then_some(Ending::Key)
        })
    }

    fn find_session_revocation(&self, claims: &Claims) -> Option<Ending> {
        if self.global_cutoff.covers(claims.rev) {
            return Some(Ending::All);
        }
        if self.sessions.get(&claims.session_id).is_some()
            || self
                .applications
                .covers(claims.all.client_id(), &claims.session_id, claims.rev)
        {
            return Some(Ending::Session);
        }
        self.users
            .covers(&claims.user_id, &claims.session_id, claims.rev)
            .then_some(Ending::User)
    }

    /// Returns the counter for [`was_lookup_complete`](Self::was_lookup_complete). Read it before
    /// the lease that the lookup relies on.
    pub(crate) fn clear_count(&self) -> u64 {
        self.clear_count.load(Ordering::Acquire)
    }

    /// Whether a lookup that found nothing can be trusted. If the thread was suspended after its
    /// freshness check, a clear or a much later sweep may have removed the revocation.
    pub(crate) fn was_lookup_complete(&self, proof: &Fresh, clear_count: u64) -> bool {
        // The lookup must read its data before the two loads below.
        fence(Ordering::SeqCst);
        let last_sweep_us = self.last_sweep_us.load(Ordering::Relaxed);
        self.clear_count.load(Ordering::Relaxed) == clear_count
            && last_sweep_us <= proof.at().boot_us.saturating_add(RETENTION_MARGIN_US)
    }

    /// Records the current key set. A withdrawal is retained for as long as the key is published,
    /// because an attacker with the key can sign JWTs with any expiration time.
    pub(crate) fn set_published_kids(&self, kids: Vec<String>) {
        *self.lock_for_write() = kids;
    }

    /// Deletes revocations that expired at least `grace_us` ago. The verifier uses the leeway plus
    /// `max_staleness` as the grace period.
    pub fn sweep(&self, now: Reading, grace_us: u64) {
        for shard in 0..shards::SHARDS {
            self.sweep_shard(shard, now, grace_us);
        }
    }

    /// Like [`sweep`](Self::sweep), but for a single shard, so that no thread is blocked for long.
    /// Call it once per shard for a full sweep.
    pub(crate) fn sweep_shard(&self, shard: usize, now: Reading, grace_us: u64) {
        let published_kids = self.lock_for_write();
        let shard = shard % shards::SHARDS;
        self.last_sweep_us.fetch_max(now.boot_us, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        let expired_until = Expiry::try_from(now.boot_us.saturating_sub(grace_us) / 1_000_000)
            .unwrap_or(Expiry::MAX - 1);
        let mut removed = self.sessions.sweep(shard, expired_until)
            + self.users.sweep(shard, expired_until)
            + self.applications.sweep(shard, expired_until)
            + self.changes.sweep(shard, expired_until);
        if shard == 0 {
            removed += self.global_cutoff.sweep(expired_until)
                + self.withdrawn_keys.sweep(expired_until, &published_kids);
        }
        self.capacity.release(removed);
    }

    /// Deletes all entries. Used when the cluster ID changes.
    pub fn clear(&self) {
        let _guard = self.lock_for_write();
        self.clear_count.fetch_add(1, Ordering::Release);
        fence(Ordering::SeqCst);
        let removed = self.sessions.clear()
            + self.users.clear()
            + self.applications.clear()
            + self.changes.clear()
            + self.global_cutoff.sweep(Expiry::MAX)
            + self.withdrawn_keys.sweep(Expiry::MAX, &[]);
        self.capacity.release(removed);
    }

    fn lock_for_write(&self) -> MutexGuard<'_, Vec<String>> {
        self.write_lock.lock()
    }

    /// Returns the number of entries. Cutoffs are merged into one entry per user, one per
    /// application, and one global entry.
    pub fn len(&self) -> usize {
        self.capacity.used.load(Ordering::Relaxed)
    }

    /// Whether the memory is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl std::fmt::Debug for Memory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Memory")
            .field("len", &self.len())
            .finish_non_exhaustive()
    }
}

/// Computes an entry's expiry, with a margin in case the local clock runs fast.
fn compute_expiry(now: Reading, keep_ms: u64) -> Expiry {
    let keep_us = keep_ms.saturating_mul(1000);
    let keep_us = keep_us.saturating_add(keep_us.div_ceil(DRIFT_DIVISOR));
    Expiry::try_from(now.boot_us.saturating_add(keep_us).div_ceil(1_000_000)).unwrap_or(Expiry::MAX)
}

impl GlobalCutoff {
    fn insert(&self, rev_below: u64, until: Expiry, capacity: &Capacity) -> Result<(), Full> {
        if rev_below == 0 {
            return Ok(());
        }
        if self.rev_below.load(Ordering::Relaxed) == 0 {
            capacity.reserve()?;
        }
        self.until.fetch_max(until.into(), Ordering::Relaxed);
        self.rev_below.fetch_max(rev_below, Ordering::Release);
        Ok(())
    }

    fn covers(&self, rev: u64) -> bool {
        rev < self.rev_below.load(Ordering::Acquire)
    }

    fn sweep(&self, expired_until: Expiry) -> usize {
        let is_expired = self.rev_below.load(Ordering::Relaxed) > 0
            && self.until.load(Ordering::Relaxed) <= expired_until.into();
        if is_expired {
            self.rev_below.store(0, Ordering::Release);
            self.until.store(0, Ordering::Relaxed);
        }
        usize::from(is_expired)
    }
}

#[cfg(test)]
mod tests;
