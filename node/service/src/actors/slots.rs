//! Slots that hold the current JWT of each session that has an actor. Readers get the JWT from the
//! slot without sending the actor a message.

use super::job::PostedJob;
use super::seen::{Counters, count};
use actix::Recipient;
use arc_swap::ArcSwapOption;
use curfew_crypto::tokens::Minted;
use curfew_model::domain::{LogIndex, Session, Timestamp};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// The map is sharded to reduce lock contention.
const SHARDS: u64 = 64;

/// State that a session actor shares with readers.
#[derive(Default)]
pub(super) struct JwtSlot {
    minted: ArcSwapOption<Minted>,
    last_used: AtomicU64,
    /// The last-seen time most recently reported to the maintenance actor.
    noted: AtomicU64,
    /// The number of running or queued updates.
    pub(super) turns: AtomicUsize,
}

impl JwtSlot {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            last_used: AtomicU64::new(now.0),
            ..Self::default()
        }
    }

    pub(super) fn serving(
        &self,
        session: &Session,
        signing_kid: &str,
        now: Timestamp,
    ) -> Option<Minted> {
        let minted = self.minted.load();
        let minted = minted.as_ref()?;
        minted
            .serves(session, signing_kid, now)
            .then(|| (**minted).clone())
    }

    /// Returns the cached JWT, even if it is no longer reusable.
    pub(super) fn minted(&self) -> Option<Minted> {
        self.minted.load().as_ref().map(|minted| (**minted).clone())
    }

    pub(super) fn fill(&self, minted: Minted) {
        self.minted.store(Some(Arc::new(minted)));
    }

    pub(super) fn empty(&self) {
        self.minted.store(None);
    }

    pub(super) fn used(&self, now: Timestamp) {
        self.last_used.fetch_max(now.0, Ordering::Relaxed);
    }

    fn last_used(&self) -> Timestamp {
        Timestamp(self.last_used.load(Ordering::Relaxed))
    }

    /// Returns whether the caller should report this last-seen time to the maintenance actor, and
    /// if so marks it as reported.
    pub(super) fn to_note(&self, now: Timestamp, interval_ms: u64) -> bool {
        let noted = self.noted.load(Ordering::Relaxed);
        let due = now.ms_since(Timestamp(noted)) >= interval_ms;
        due && self
            .noted
            .compare_exchange(noted, now.0, Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
    }

    /// Returns the most recently reported last-seen time, or 0 if there is none.
    pub(super) fn noted(&self) -> Timestamp {
        Timestamp(self.noted.load(Ordering::Relaxed))
    }

    /// Records that the report to the maintenance actor failed, so that the next one is sent.
    pub(super) fn not_noted(&self) {
        self.noted.store(0, Ordering::Relaxed);
    }

    /// Returns when the actor was last used, or `None` if it has pending updates.
    pub(super) fn idle_since(&self) -> Option<Timestamp> {
        (self.turns.load(Ordering::SeqCst) == 0).then(|| self.last_used())
    }
}

/// A running session actor and its slot.
pub(super) struct Live {
    pub(super) slot: Arc<JwtSlot>,
    /// Holding this address keeps the actor alive.
    pub(super) actor: Recipient<PostedJob>,
}

/// All slots, keyed by the log index at which their session started.
pub(super) struct Slots {
    shards: Vec<RwLock<HashMap<LogIndex, Arc<Live>>>>,
    counters: Arc<Counters>,
}

impl Slots {
    pub(super) fn new(counters: Arc<Counters>) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            counters,
        }
    }

    pub(super) fn get(&self, rev: LogIndex) -> Option<Arc<Live>> {
        self.read(self.shard(rev), |live| live.get(&rev).cloned())
    }

    pub(super) fn len(&self) -> usize {
        usize::try_from(self.counters.live.load(Ordering::SeqCst)).unwrap_or(usize::MAX)
    }

    /// Reserves capacity for one actor. Returns `false` if `live_max` has been reached.
    pub(super) fn reserve(&self, live_max: usize) -> bool {
        let one_more = |live| (live < live_max as u64).then_some(live + 1);
        let live = &self.counters.live;
        live.fetch_update(Ordering::SeqCst, Ordering::SeqCst, one_more)
            .is_ok()
    }

    /// Inserts an actor. The caller must first call [`Self::try_reserve`].
    pub(super) fn insert(&self, rev: LogIndex, live: Arc<Live>) {
        let before = self.write(self.shard(rev), |shard| shard.insert(rev, live));
        if before.is_some() {
            self.counters.live.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Clears a session's cached JWT after its record changes.
    pub(super) fn empty(&self, rev: LogIndex) {
        if let Some(live) = self.get(rev) {
            live.slot.empty();
        }
    }

    /// Clears all cached JWTs after the signing key or policy changes.
    pub(super) fn empty_all(&self) {
        for shard in &self.shards {
            self.read(shard, |live| {
                live.values().for_each(|live| live.slot.empty())
            });
        }
    }

    /// Stops the actor of a session that has ended.
    pub(super) fn end(&self, rev: LogIndex) {
        if self.remove(rev, |_| true) {
            count(&self.counters.ended);
        }
    }

    pub(super) fn end_all(&self) {
        for rev in self.revs() {
            self.end(rev);
        }
    }

    /// Stops an actor unless it was used after `idle_since` or has pending updates.
    pub(super) fn sleep(&self, rev: LogIndex, idle_since: Timestamp) -> bool {
        let slept = self.remove(rev, |slot| slot.idle_since() == Some(idle_since));
        if slept {
            count(&self.counters.slept);
        }
        slept
    }

    fn revs(&self) -> Vec<LogIndex> {
        self.shards
            .iter()
            .flat_map(|shard| self.read(shard, |live| live.keys().copied().collect::<Vec<_>>()))
            .collect()
    }

    fn remove(&self, rev: LogIndex, when: impl FnOnce(&JwtSlot) -> bool) -> bool {
        // Drop the removed slot after the lock is released: dropping the last address wakes the
        // actor's thread.
        let removed = self.write(self.shard(rev), |shard| {
            let found = shard.get(&rev).is_some_and(|live| when(&live.slot));
            if found { shard.remove(&rev) } else { None }
        });
        if removed.is_some() {
            self.counters.live.fetch_sub(1, Ordering::SeqCst);
        }
        removed.is_some()
    }

    fn shard(&self, rev: LogIndex) -> &RwLock<HashMap<LogIndex, Arc<Live>>> {
        let at = usize::try_from(rev % SHARDS).expect("the number of shards is small");
        &self.shards[at]
    }

    /// Ignores lock poisoning, because slots can always be rebuilt.
    fn read<T>(
        &self,
        shard: &RwLock<HashMap<LogIndex, Arc<Live>>>,
        look: impl FnOnce(&HashMap<LogIndex, Arc<Live>>) -> T,
    ) -> T {
        look(&shard.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn write<T>(
        &self,
        shard: &RwLock<HashMap<LogIndex, Arc<Live>>>,
        change: impl FnOnce(&mut HashMap<LogIndex, Arc<Live>>) -> T,
    ) -> T {
        change(&mut shard.write().unwrap_or_else(PoisonError::into_inner))
    }
}
