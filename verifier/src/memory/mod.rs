//! The revocations that a verifier knows, each for as long as a JWT that it ends may live.
//!
//! The memory is bounded. At [`REVOCATIONS_MAX`] it stores nothing more, and the caller must stop
//! renewing freshness. So no revocation that may still be needed is deleted, and an incomplete
//! memory accepts no JWT. A revocation of many sessions is stored as an upper limit for `rev`, not
//! as a list of sessions.
//!
//! Besides a fixed 10 KiB, a revoked session takes 20 bytes and one control byte, in a hash table
//! that is between 7/16 and 7/8 full: 24 to 48 bytes. The cutoffs of a user take 29 to 58 bytes
//! together, however many there were, and 43 to 85 more if the newest one excepts a session. A test
//! measures what the allocator gave.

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

/// How many revocations the memory can store. That is more than the 2,000,000 that a node keeps,
/// because a verifier keeps each a little longer.
pub const REVOCATIONS_MAX: usize = 3_000_000;
/// Nodes ask to keep each revocation for this much longer than its JWTs can live, microseconds. So
/// when a revocation is deleted, its JWTs have been expired for at least this long.
const KEPT_LONGER_US: u64 = 10_000_000;
/// The memory is swept in this many parts.
pub(crate) const SWEEPS: usize = shards::SHARDS;

/// A revocation from the feed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Revocation {
    /// What it ends.
    pub scope: Scope,
    /// The reason that was given for it.
    pub reason: Option<String>,
    /// How long to keep it after its receipt, milliseconds on our boot clock: `until` - `at`.
    pub keep_ms: u64,
}

/// What a revocation ends.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Scope {
    /// One session.
    Session(SessionId),
    /// The sessions of a user whose start entry has a log index below `rev_below`.
    User {
        /// The user.
        user_id: String,
        /// The first log index that is not covered.
        rev_below: u64,
        /// The session that continues.
        except: Option<SessionId>,
    },
    /// All sessions whose start entry has a log index below `rev_below`.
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

/// A change of a session that applies at once, from the feed. The session continues, but its JWTs
/// from before the change are refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Change {
    /// The session.
    pub session_id: SessionId,
    /// The log index of the change. Newer JWTs name it in the claim `curfew_change`.
    pub index: u64,
    /// How long to keep it, as in [`Revocation`].
    pub keep_ms: u64,
}

/// What ended a JWT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Ending {
    /// Its session was revoked.
    Session,
    /// The sessions of its user were revoked.
    User,
    /// All sessions were revoked.
    All,
    /// The key that signed it was withdrawn.
    Key,
}

/// The stored revocations. All methods take `&self`. Changes are made one after the other.
pub struct Memory {
    sessions: Sessions<Until>,
    users: Users,
    all: All,
    kids: Kids,
    changes: Sessions<LastChange>,
    room: Room,
    /// How many revocations were stored so far, plus one. Raised after the revocation is visible.
    news: AtomicU64,
    /// How often the memory was cleared. Raised before the entries are deleted.
    clears: AtomicU64,
    /// The latest boot clock reading at which expired entries were deleted, microseconds. Raised
    /// before they are deleted.
    swept_us: AtomicU64,
    /// Locked while entries are stored or deleted; look-ups do not take this lock. Contains the
    /// `kid` of each key in the current key set.
    writing: Mutex<Vec<String>>,
}

/// What a look-up has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Found {
    /// The JWT has ended.
    Ending(Ending),
    /// The JWT is from before a change of its session.
    Change,
}

/// The value of `Memory::news` at the last look-up that found no revocation for a JWT. 0 before the
/// first one.
#[derive(Default)]
pub(crate) struct Alive(AtomicU64);

/// The highest cutoff of the revocations that end all sessions.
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
    /// An empty memory with room for `max` revocations.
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

    /// Stores a revocation that was received at `now`. Every look-up that begins after this returns
    /// sees it.
    ///
    /// # Errors
    /// [`Full`]; the revocations that are already stored remain.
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

    /// Stores a change, as [`remember`](Self::remember) stores a revocation.
    ///
    /// # Errors
    /// [`Full`].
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

    /// Whether a JWT is from before a change of its session that applies at once. `false` does not
    /// mean that the JWT is good.
    #[must_use]
    pub fn has_changed(&self, claims: &Claims) -> bool {
        self.changes
            .get(&claims.session_id)
            .is_some_and(|last| crate::jwt::last_change(&claims.all) < last.index)
    }

    /// What ended a JWT, if anything did. The proof of freshness must be older than this call.
    #[must_use]
    pub fn ends(&self, _before: &Fresh, claims: &Claims) -> Option<Ending> {
        // A withdrawn key comes first: nothing that it signed can be trusted, not even the session
        // id.
        if self.kids.contains(&claims.kid) {
            Some(Ending::Key)
        } else {
            self.session_ending(claims)
        }
    }

    /// Why a JWT is refused, if it is: by [`ends`](Self::ends) and
    /// [`has_changed`](Self::has_changed). This is for a JWT that is looked up repeatedly. If
    /// nothing was stored since the last look-up, the answer is the same.
    pub(crate) fn refuses_again(
        &self,
        before: &Fresh,
        claims: &Claims,
        alive: &Alive,
    ) -> Option<Found> {
        // Read `news` before the look-up. So the next look-up also searches for what is stored
        // during this one.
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

    /// What is known to have ended a JWT. A revoked session is reported before a withdrawn key.
    /// `None` does not mean that the JWT is good, because this method requires no proof of
    /// freshness. Use it to report an ending, never to accept a JWT.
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

    /// How often the memory was cleared. Read this before the lease that a look-up relies on, for
    /// [`has_kept`](Self::has_kept).
    pub(crate) fn clears(&self) -> u64 {
        self.clears.load(Ordering::Acquire)
    }

    /// Whether a look-up that has just found nothing searched a complete memory. A thread may be
    /// suspended between the proof of freshness and the look-up. If the memory was swept long after
    /// the proof, or cleared, then a revocation may have been missing.
    pub(crate) fn has_kept(&self, before: &Fresh, clears: u64) -> bool {
        // The look-up must read its data before the two loads below.
        fence(Ordering::SeqCst);
        let swept_us = self.swept_us.load(Ordering::Relaxed);
        self.clears.load(Ordering::Relaxed) == clears
            && swept_us <= before.at().boot_us.saturating_add(KEPT_LONGER_US)
    }

    /// Sets the `kid` of each key in the current key set. A withdrawn key is remembered for as long
    /// as the key set contains it, however short-lived its JWTs were: a thief of the key can sign
    /// JWTs with any expiry.
    pub(crate) fn published(&self, kids: Vec<String>) {
        *self.writing() = kids;
    }

    /// Deletes the revocations that ended `beyond_us` ago or earlier. The verifier keeps each for
    /// its own leeway and for `max_staleness` longer than the revocation says.
    pub fn sweep(&self, now: Reading, beyond_us: u64) {
        for shard in 0..shards::SHARDS {
            self.sweep_part(shard, now, beyond_us);
        }
    }

    /// Like [`sweep`](Self::sweep) for one part, so that no thread waits long. To sweep all parts,
    /// call it once for each part.
    pub(crate) fn sweep_part(&self, part: usize, now: Reading, beyond_us: u64) {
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

    /// Deletes everything, because it belongs to another cluster.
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

    /// Locks the memory for changes.
    fn writing(&self) -> MutexGuard<'_, Vec<String>> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many revocations are stored. The cutoffs of one user count as one, and so do those for
    /// all users.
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

/// Our clock may run fast, so the time that it shows for an entry must be longer than `keep_ms`.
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
