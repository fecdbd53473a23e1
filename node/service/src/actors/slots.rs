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

/// The map is split into this many shards, so that readers on many threads seldom wait for a
/// writer.
const SHARDS: u64 = 64;

/// What a session actor shares with readers.
#[derive(Default)]
pub(super) struct JwtSlot {
    minted: ArcSwapOption<Minted>,
    last_used: AtomicU64,
    /// The last-seen time most recently reported to the maintenance actor.
    noted: AtomicU64,
    /// Changes of the session that run or wait.
    pub(super) turns: AtomicUsize,
}

impl JwtSlot {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            last_used: AtomicU64::new(now.0),
            ..Self::default()
        }
    }

    /// The JWT in the slot, if it can be [used again](Minted::serves).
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

    /// The JWT in the slot, even if it cannot be used again.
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

    /// Whether the caller must report this last-seen time to the maintenance actor. If so, the slot
    /// marks it as reported.
    pub(super) fn to_note(&self, now: Timestamp, interval_ms: u64) -> bool {
        let noted = self.noted.load(Ordering::Relaxed);
        let due = now.ms_since(Timestamp(noted)) >= interval_ms;
        due && self
            .noted
            .compare_exchange(noted, now.0, Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
    }

    /// The last-seen time most recently reported to the maintenance actor, or 0 if there is none.
    pub(super) fn noted(&self) -> Timestamp {
        Timestamp(self.noted.load(Ordering::Relaxed))
    }

    /// Records that the report to the maintenance actor failed, so that the next one is sent.
    pub(super) fn not_noted(&self) {
        self.noted.store(0, Ordering::Relaxed);
    }

    /// When the actor was last used; `None` while it has changes to run.
    pub(super) fn idle_since(&self) -> Option<Timestamp> {
        (self.turns.load(Ordering::SeqCst) == 0).then(|| self.last_used())
    }
}

/// A session that has an actor on this node.
pub(super) struct Live {
    pub(super) slot: Arc<JwtSlot>,
    /// The address of the actor, which lives as long as this is held.
    pub(super) actor: Recipient<PostedJob>,
}

/// All slots, by the log index at which their session started.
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

    /// Takes one of `live_max` places, for which the registries compete. False if none is free.
    pub(super) fn reserve(&self, live_max: usize) -> bool {
        let one_more = |live| (live < live_max as u64).then_some(live + 1);
        let live = &self.counters.live;
        live.fetch_update(Ordering::SeqCst, Ordering::SeqCst, one_more)
            .is_ok()
    }

    /// Fills a place that was [reserved](Self::reserve).
    pub(super) fn insert(&self, rev: LogIndex, live: Arc<Live>) {
        let before = self.write(self.shard(rev), |shard| shard.insert(rev, live));
        if before.is_some() {
            self.counters.live.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Empties the slot of a session whose record has changed.
    pub(super) fn empty(&self, rev: LogIndex) {
        if let Some(live) = self.get(rev) {
            live.slot.empty();
        }
    }

    /// Empties all slots: the signing key or the policy has changed.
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

    /// Stops all actors, because the state that they knew was replaced.
    pub(super) fn end_all(&self) {
        for rev in self.revs() {
            self.end(rev);
        }
    }

    /// Stops an actor, unless it was used after `idle_since` or has changes to run.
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

    /// Uses the map even after a thread panicked while it held the lock. Slots can always be made
    /// again.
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
