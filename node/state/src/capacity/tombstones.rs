//! Finds the tombstones that may be deleted to make room for logins.

use crate::limits::STORED_TOMBSTONE_RETENTION_MIN_MS;
use crate::{State, TOMBSTONE_RETENTION_MIN_MS};
use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::BTreeSet;

type Tombstones = BTreeSet<(Timestamp, LogIndex)>;

impl State {
    /// Returns how many more logins fit, or `None` if at least 10% of `sessions_max` is free.
    /// Anonymous sessions and old tombstones count as free capacity, because a login can evict
    /// them.
    pub fn login_capacity_if_low(&self, now: Timestamp) -> Option<u64> {
        let max = self.policy().sessions_max;
        let threshold = max.div_ceil(10);
        let used = self.tables.sessions.len() as u64 - self.anonymous_session_count();
        // Count evictable tombstones only until `threshold` is reached. Usually, none are needed.
        let needed = (used + threshold).saturating_sub(max);
        let evictable = self
            .deletable_tombstones(TOMBSTONE_RETENTION_MIN_MS, now)
            .take(usize::try_from(needed).unwrap_or(usize::MAX));
        let capacity = (max + evictable.count() as u64).saturating_sub(used);
        // A login can evict an anonymous session even if a lowered limit is already exceeded.
        Some(capacity.max(self.anonymous_session_count())).filter(|capacity| *capacity < threshold)
    }

    /// Counts the tombstones that must not be deleted yet.
    pub(super) fn count_protected_tombstones(&self, now: Timestamp) -> u64 {
        let deletable = self
            .tombstone_queues(TOMBSTONE_RETENTION_MIN_MS)
            .map(|(tombstones, age_ms)| count_older_than(tombstones, age_ms, now));
        let total = self.indexes.tombstones.len() + self.indexes.stored_tombstones.len();
        (total - deletable.sum::<usize>()) as u64
    }

    pub(crate) fn tombstone_older_than(&self, age_ms: u64, now: Timestamp) -> Option<LogIndex> {
        self.deletable_tombstones(age_ms, now).next()
    }

    fn deletable_tombstones(&self, age_ms: u64, now: Timestamp) -> impl Iterator<Item = LogIndex> {
        self.tombstone_queues(age_ms)
            .flat_map(move |(tombstones, age_ms)| revs_older_than(tombstones, age_ms, now))
    }

    /// Returns each kind of tombstone with the age at which it can be deleted. A stored session's
    /// tombstone stops slow requests from undoing a logout, so it has a higher minimum age. Each
    /// kind is deleted in order, so a kind is omitted while a revocation retains its oldest tombstone.
    fn tombstone_queues(&self, age_ms: u64) -> impl Iterator<Item = (&Tombstones, u64)> {
        let stored_age_ms = age_ms.max(STORED_TOMBSTONE_RETENTION_MIN_MS);
        let is_listed = |(_, rev): &(Timestamp, LogIndex)| self.is_tombstone_listed(*rev);
        [
            (&self.indexes.tombstones, age_ms),
            (&self.indexes.stored_tombstones, stored_age_ms),
        ]
        .into_iter()
        .filter(move |(tombstones, _)| !tombstones.first().is_some_and(is_listed))
    }
}

fn revs_older_than(
    tombstones: &Tombstones,
    age_ms: u64,
    now: Timestamp,
) -> impl Iterator<Item = LogIndex> {
    let old = tombstones
        .iter()
        .take_while(move |(ended_at, _)| now.ms_since(*ended_at) > age_ms);
    old.map(|(_, rev)| *rev)
}

/// Counts from both ends at once, because either the old or the recent tombstones are usually few.
fn count_older_than(tombstones: &Tombstones, age_ms: u64, now: Timestamp) -> usize {
    let is_old = |(ended_at, _): &(Timestamp, LogIndex)| now.ms_since(*ended_at) > age_ms;
    for (visited, (oldest, newest)) in tombstones.iter().zip(tombstones.iter().rev()).enumerate() {
        if !is_old(oldest) {
            return visited;
        } else if is_old(newest) {
            return tombstones.len() - visited;
        }
    }
    0
}
