//! Slots that hold the current JWT of each session that has an actor. Readers get the JWT from the
//! slot without sending the actor a message.

use super::job::JobMessage;
use super::stats::{Counters, increment};
use actix::Recipient;
use arc_swap::ArcSwapOption;
use curfew_crypto::tokens::MintedJwt;
use curfew_model::domain::{LogIndex, Session, Timestamp};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The map is sharded to reduce lock contention.
const SHARDS: u64 = 64;

/// State that a session actor shares with readers.
#[derive(Default)]
pub(super) struct JwtSlot {
    jwt: ArcSwapOption<MintedJwt>,
    last_used: AtomicU64,
    /// The last-seen time most recently reported to the maintenance actor.
    last_touch: AtomicU64,
    /// The number of running or queued updates.
    pub(super) pending_updates: AtomicUsize,
}

impl JwtSlot {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            last_used: AtomicU64::new(now.0),
            ..Self::default()
        }
    }

    pub(super) fn reusable_jwt(
        &self,
        session: &Session,
        signing_kid: &str,
        now: Timestamp,
    ) -> Option<MintedJwt> {
        let minted = self.jwt.load();
        let minted = minted.as_ref()?;
        minted
            .is_reusable(session, signing_kid, now)
            .then(|| (**minted).clone())
    }

    /// Returns the cached JWT, even if it is no longer reusable.
    pub(super) fn cached_jwt(&self) -> Option<MintedJwt> {
        self.jwt.load().as_ref().map(|minted| (**minted).clone())
    }

    pub(super) fn store(&self, minted: MintedJwt) {
        self.jwt.store(Some(Arc::new(minted)));
    }

    pub(super) fn clear(&self) {
        self.jwt.store(None);
    }

    pub(super) fn mark_used(&self, now: Timestamp) {
        self.last_used.fetch_max(now.0, Ordering::Relaxed);
    }

    fn last_used(&self) -> Timestamp {
        Timestamp(self.last_used.load(Ordering::Relaxed))
    }

    /// Returns whether the caller should report this last-seen time to the maintenance actor, and
    /// if so marks it as reported.
    pub(super) fn try_claim_touch(&self, now: Timestamp, interval_ms: u64) -> bool {
        let last_touch = self.last_touch.load(Ordering::Relaxed);
        let is_due = now.ms_since(Timestamp(last_touch)) >= interval_ms;
        is_due
            && self
                .last_touch
                .compare_exchange(last_touch, now.0, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
    }

    /// Returns the most recently reported last-seen time, or 0 if there is none.
    pub(super) fn last_touch(&self) -> Timestamp {
        Timestamp(self.last_touch.load(Ordering::Relaxed))
    }

    /// Records that the report to the maintenance actor failed, so that the next one is sent.
    pub(super) fn reset_last_touch(&self) {
        self.last_touch.store(0, Ordering::Relaxed);
    }

    /// Returns when the actor was last used, or `None` if it has pending updates.
    pub(super) fn idle_since(&self) -> Option<Timestamp> {
        (self.pending_updates.load(Ordering::SeqCst) == 0).then(|| self.last_used())
    }
}

/// A running session actor and its slot.
pub(super) struct ActorEntry {
    pub(super) slot: Arc<JwtSlot>,
    /// Holding this address keeps the actor alive.
    pub(super) actor: Recipient<JobMessage>,
}

/// All slots, keyed by the log index at which their session started.
pub(super) struct Slots {
    shards: Vec<RwLock<HashMap<LogIndex, Arc<ActorEntry>>>>,
    counters: Arc<Counters>,
}

impl Slots {
    pub(super) fn new(counters: Arc<Counters>) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            counters,
        }
    }

    pub(super) fn get(&self, rev: LogIndex) -> Option<Arc<ActorEntry>> {
        self.read(self.shard(rev), |entries| entries.get(&rev).cloned())
    }

    pub(super) fn len(&self) -> usize {
        usize::try_from(self.counters.live.load(Ordering::SeqCst)).unwrap_or(usize::MAX)
    }

    /// Reserves capacity for one actor. Returns `false` if `live_max` has been reached.
    pub(super) fn try_reserve(&self, live_max: usize) -> bool {
        let add_one = |current| (current < live_max as u64).then_some(current + 1);
        let live = &self.counters.live;
        live.try_update(Ordering::SeqCst, Ordering::SeqCst, add_one)
            .is_ok()
    }

    /// Inserts an actor. The caller must first call [`Self::try_reserve`].
    pub(super) fn insert(&self, rev: LogIndex, entry: Arc<ActorEntry>) {
        let previous = self.write(self.shard(rev), |shard| shard.insert(rev, entry));
        if previous.is_some() {
            self.counters.live.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Clears a session's cached JWT after its record changes.
    pub(super) fn invalidate(&self, rev: LogIndex) {
        if let Some(entry) = self.get(rev) {
            entry.slot.clear();
        }
    }

    /// Clears all cached JWTs after the signing key or policy changes.
    pub(super) fn invalidate_all(&self) {
        for shard in &self.shards {
            self.read(shard, |entries| {
                entries.values().for_each(|entry| entry.slot.clear())
            });
        }
    }

    /// Stops the actor of a session that has ended.
    pub(super) fn stop(&self, rev: LogIndex) {
        if self.remove_if(rev, |_| true) {
            increment(&self.counters.ended);
        }
    }

    pub(super) fn stop_all(&self) {
        for rev in self.revs() {
            self.stop(rev);
        }
    }

    /// Stops an actor unless it was used after `idle_since` or has pending updates.
    pub(super) fn stop_if_idle(&self, rev: LogIndex, idle_since: Timestamp) -> bool {
        let stopped = self.remove_if(rev, |slot| slot.idle_since() == Some(idle_since));
        if stopped {
            increment(&self.counters.stopped_idle);
        }
        stopped
    }

    fn revs(&self) -> Vec<LogIndex> {
        self.shards
            .iter()
            .flat_map(|shard| {
                self.read(shard, |entries| entries.keys().copied().collect::<Vec<_>>())
            })
            .collect()
    }

    fn remove_if(&self, rev: LogIndex, predicate: impl FnOnce(&JwtSlot) -> bool) -> bool {
        // Drop the removed slot after the lock is released: dropping the last address wakes the
        // actor's thread.
        let removed = self.write(self.shard(rev), |shard| {
            let should_remove = shard.get(&rev).is_some_and(|entry| predicate(&entry.slot));
            if should_remove {
                shard.remove(&rev)
            } else {
                None
            }
        });
        if removed.is_some() {
            self.counters.live.fetch_sub(1, Ordering::SeqCst);
        }
        removed.is_some()
    }

    fn shard(&self, rev: LogIndex) -> &RwLock<HashMap<LogIndex, Arc<ActorEntry>>> {
        let index = usize::try_from(rev % SHARDS).expect("the number of shards is small");
        &self.shards[index]
    }

    /// Ignores lock poisoning, because slots can always be rebuilt.
    fn read<T>(
        &self,
        shard: &RwLock<HashMap<LogIndex, Arc<ActorEntry>>>,
        f: impl FnOnce(&HashMap<LogIndex, Arc<ActorEntry>>) -> T,
    ) -> T {
        f(&shard.read())
    }

    fn write<T>(
        &self,
        shard: &RwLock<HashMap<LogIndex, Arc<ActorEntry>>>,
        f: impl FnOnce(&mut HashMap<LogIndex, Arc<ActorEntry>>) -> T,
    ) -> T {
        f(&mut shard.write())
    }
}
