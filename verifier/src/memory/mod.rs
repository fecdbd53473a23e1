//! Stores each revocation for as long as a JWT that it covers can be valid.
//!
//! The memory is bounded. At [`REVOCATIONS_MAX`], it accepts no more entries and the caller must
//! stop renewing the lease. As a result, a revocation that may still be needed is never deleted,
//! and a verifier with incomplete state accepts no JWTs. A bulk revocation is stored as a cutoff on
//! `rev` rather than as a list of sessions.
//!
//! In addition to a fixed 10 KiB, each revoked session takes 20 bytes plus one control byte in a
//! hash table that is between 7/16 and 7/8 full, for a total of 24 to 48 bytes. All of a user's
//! cutoffs together take 29 to 58 bytes, plus 43 to 85 bytes if the newest one exempts a session. A
//! test measures the actual allocations.

mod kids;
mod room;
mod sessions;
mod shards;
mod users;

use crate::SessionId;
use crate::clock::Reading;
use crate::freshness::{DRIFT_DIVISOR, Fresh};
use crate::jwt::Claims;
use kids::Kids;
#[doc(hidden)]
pub use room::Full;
use room::{Room, Until};
use sessions::{LastChange, Sessions};
pub(crate) use shards::Spread;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering, fence};
use std::sync::{Mutex, MutexGuard, PoisonError};
use users::{UserHash, Users};

/// The maximum number of stored revocations. It exceeds a node's limit of 2,000,000 because a
/// verifier retains each revocation slightly longer.
pub const REVOCATIONS_MAX: usize = 3_000_000;
/// Nodes add this margin to each revocation's retention, so its JWTs have been expired for at least
/// this long when it is deleted.
const KEPT_LONGER_US: u64 = 10_000_000;
/// The number of shards, which are swept one at a time.
pub(crate) const SWEEPS: usize = shards::SHARDS;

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
    /// Its session was revoked.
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
    sessions: Sessions<Until>,
    users: Users,
    all: All,
    kids: Kids,
    changes: Sessions<LastChange>,
    room: Room,
    /// Starts at 1 and is incremented after each new entry becomes visible.
    news: AtomicU64,
    /// Incremented before the memory is cleared.
    clears: AtomicU64,
    /// The boot time of the latest sweep. Updated before any entry is deleted.
    swept_us: AtomicU64,
    /// Serializes updates but not lookups. Also guards the IDs of the currently published keys.
    writing: Mutex<Vec<String>>,
}

/// The reason a lookup rejected a JWT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Found {
    Ending(Ending),
    /// The JWT predates a session change.
    Change,
}

/// The `Memory::generation` at which a JWT was last found unrevoked, or 0 before its first lookup.
#[derive(Default)]
pub(crate) struct Alive(AtomicU64);

/// The highest cutoff that applies to all sessions.
#[derive(Default)]
struct All {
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
    #[must_use]
    pub fn new(max: usize) -> Self {
        let room = Room {
            taken: AtomicUsize::new(0),
            max,
        };
        Self {
            sessions: Sessions::default(),
            users: Users::default(),
            all: All::default(),
            kids: Kids::default(),
            changes: Sessions::default(),
            room,
            news: AtomicU64::new(1),
            clears: AtomicU64::new(0),
            swept_us: AtomicU64::new(0),
            writing: Mutex::default(),
        }
    }

    /// Stores a revocation that was received at `now`. It is visible to every lookup that starts
    /// after this method returns.
    ///
    /// # Errors
    /// Returns [`Full`] at capacity. Existing entries are never evicted.
    pub fn remember(&self, revocation: &Revocation, now: Reading) -> Result<(), Full> {
        let _writing = self.writing();
        let until = until(now, revocation.keep_ms);
        match &revocation.scope {
            Scope::Session(id) => self.sessions.put(id, until, &self.room)?,
            Scope::User {
                user_id,
                rev_below,
                except,
            } => self.users.put(
                &UserHash::for_user(user_id),
                *rev_below,
                *except,
                until,
                &self.room,
            )?,
            Scope::All { rev_below } => self.all.put(*rev_below, until, &self.room)?,
            Scope::Key { kid } => self.kids.put(kid, until, &self.room)?,
        }
        self.news.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Like [`remember`](Self::remember), but stores a session change.
    ///
    /// # Errors
    /// Returns [`Full`] at capacity.
    pub fn remember_change(&self, change: &Change, now: Reading) -> Result<(), Full> {
        let _writing = self.writing();
        let last = LastChange {
            index: change.index,
            until: until(now, change.keep_ms),
        };
        self.changes.put(&change.session_id, last, &self.room)?;
        self.news.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Whether a JWT predates a session change that applies immediately. `false` does not mean that
    /// the JWT is valid.
    #[must_use]
    pub fn has_changed(&self, claims: &Claims) -> bool {
        self.changes
            .get(&claims.session_id)
            .is_some_and(|last| crate::jwt::last_change(&claims.all) < last.index)
    }

    /// Returns the revocation that covers a JWT, if any. The proof of freshness must predate this
    /// call.
    #[must_use]
    pub fn ends(&self, _before: &Fresh, claims: &Claims) -> Option<Ending> {
        // Check the key first, because a withdrawn key makes even the session ID untrustworthy.
        if self.kids.contains(&claims.kid) {
            Some(Ending::Key)
        } else {
            self.session_ending(claims)
        }
    }

    /// Combines [`ends`](Self::ends) and [`has_changed`](Self::has_changed) for a JWT that is
    /// looked up repeatedly. If nothing was stored since the last lookup, the result cannot have
    /// changed.
    pub(crate) fn refuses_again(
        &self,
        before: &Fresh,
        claims: &Claims,
        alive: &Alive,
    ) -> Option<Found> {
        // Read the generation first, so that the next lookup covers anything stored during this
        // one.
        let news = self.news.load(Ordering::Acquire);
        if alive.0.load(Ordering::Relaxed) == news {
            return None;
        }
        let found = self.ends(before, claims).map(Found::Ending);
        let found = found.or_else(|| self.has_changed(claims).then_some(Found::Change));
        if found.is_none() {
            alive.0.store(news, Ordering::Relaxed);
        }
        found
    }

    /// Whether a key is known to be withdrawn.
    pub(crate) fn is_withdrawn(&self, _before: &Fresh, kid: &str) -> bool {
        self.kids.contains(kid)
    }

    /// Returns any known revocation that covers a JWT. A revoked session takes precedence over a
    /// withdrawn key. Because this method requires no proof of freshness, `None` does not mean that
    /// the JWT is valid. Use it to report a revocation, never to accept a JWT.
    #[must_use]
    pub fn knows(&self, claims: &Claims) -> Option<Ending> {
        self.session_ending(claims)
            .or_else(|| self.kids.contains(&claims.kid).then_some(Ending::Key))
    }

    fn session_ending(&self, claims: &Claims) -> Option<Ending> {
        if self.all.covers(claims.rev) {
            return Some(Ending::All);
        }
        if self.sessions.get(&claims.session_id).is_some() {
            return Some(Ending::Session);
        }
        self.users
            .covers(&claims.user_id, &claims.session_id, claims.rev)
            .then_some(Ending::User)
    }

    /// Returns the counter for [`was_lookup_complete`](Self::was_lookup_complete). Read it before
    /// the lease that the lookup relies on.
    pub(crate) fn clears(&self) -> u64 {
        self.clears.load(Ordering::Acquire)
    }

    /// Whether a lookup that found nothing can be trusted. If the thread was suspended after its
    /// freshness check, a clear or a much later sweep may have removed the revocation.
    pub(crate) fn has_kept(&self, before: &Fresh, clears: u64) -> bool {
        // The lookup must read its data before the two loads below.
        fence(Ordering::SeqCst);
        let swept_us = self.swept_us.load(Ordering::Relaxed);
        self.clears.load(Ordering::Relaxed) == clears
            && swept_us <= before.at().boot_us.saturating_add(KEPT_LONGER_US)
    }

    /// Records the current key set. A withdrawal is retained for as long as the key is published,
    /// because an attacker with the key can sign JWTs with any expiration time.
    pub(crate) fn published(&self, kids: Vec<String>) {
        *self.writing() = kids;
    }

    /// Deletes revocations that expired at least `grace_us` ago. The verifier uses the leeway plus
    /// `max_staleness` as the grace period.
    pub fn sweep(&self, now: Reading, beyond_us: u64) {
        for shard in 0..shards::SHARDS {
            self.sweep_shard(shard, now, beyond_us);
        }
    }

    /// Like [`sweep`](Self::sweep), but for a single shard, so that no thread is blocked for long.
    /// Call it once per shard for a full sweep.
    pub(crate) fn sweep_shard(&self, part: usize, now: Reading, beyond_us: u64) {
        let published = self.writing();
        let part = part % shards::SHARDS;
        self.swept_us.fetch_max(now.boot_us, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        let over = Until::try_from(now.boot_us.saturating_sub(beyond_us) / 1_000_000)
            .unwrap_or(Until::MAX - 1);
        let mut forgotten = self.sessions.sweep(part, over)
            + self.users.sweep(part, over)
            + self.changes.sweep(part, over);
        if part == 0 {
            forgotten += self.all.sweep(over) + self.kids.sweep(over, &published);
        }
        self.room.give_back(forgotten);
    }

    /// Deletes all entries. Used when the cluster ID changes.
    pub fn clear(&self) {
        let _writing = self.writing();
        self.clears.fetch_add(1, Ordering::Release);
        fence(Ordering::SeqCst);
        let forgotten = self.sessions.clear()
            + self.users.clear()
            + self.changes.clear()
            + self.all.sweep(Until::MAX)
            + self.kids.sweep(Until::MAX, &[]);
        self.room.give_back(forgotten);
    }

    fn writing(&self) -> MutexGuard<'_, Vec<String>> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of entries. Cutoffs are merged into one entry per user and one global
    /// entry.
    #[must_use]
    pub fn len(&self) -> usize {
        self.room.taken.load(Ordering::Relaxed)
    }

    /// Whether the memory is empty.
    #[must_use]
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
fn until(now: Reading, keep_ms: u64) -> Until {
    let keep_us = keep_ms.saturating_mul(1000);
    let keep_us = keep_us.saturating_add(keep_us.div_ceil(DRIFT_DIVISOR));
    Until::try_from(now.boot_us.saturating_add(keep_us).div_ceil(1_000_000)).unwrap_or(Until::MAX)
}

impl All {
    fn put(&self, rev_below: u64, until: Until, room: &Room) -> Result<(), Full> {
        if rev_below == 0 {
            return Ok(());
        }
        if self.rev_below.load(Ordering::Relaxed) == 0 {
            room.take()?;
        }
        self.until.fetch_max(until.into(), Ordering::Relaxed);
        self.rev_below.fetch_max(rev_below, Ordering::Release);
        Ok(())
    }

    fn covers(&self, rev: u64) -> bool {
        rev < self.rev_below.load(Ordering::Acquire)
    }

    fn sweep(&self, over: Until) -> usize {
        let is_over = self.rev_below.load(Ordering::Relaxed) > 0
            && self.until.load(Ordering::Relaxed) <= over.into();
        if is_over {
            self.rev_below.store(0, Ordering::Release);
            self.until.store(0, Ordering::Relaxed);
        }
        usize::from(is_over)
    }
}

#[cfg(test)]
mod tests;
