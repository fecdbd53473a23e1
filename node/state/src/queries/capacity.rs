//! Calculates the remaining capacity for logins under `sessions_max`.

use crate::limits::STORED_TOMBSTONE_RETENTION_MIN_MS;
use crate::{State, TOMBSTONE_RETENTION_MIN_MS};
use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::BTreeSet;

impl State {
    /// Returns how many more logins fit, or `None` if at least 10% of `sessions_max` is free.
    /// Anonymous sessions and old tombstones count as free capacity, because a login can evict
    /// them.
    #[must_use]
    pub fn login_capacity_if_low(&self, now: Timestamp) -> Option<u64> {
        let max = self.policy().sessions_max;
        let threshold = max.div_ceil(10);
        let used = self.tables.sessions.len() as u64 - self.anonymous_session_count();
        // Count evictable tombstones only until `threshold` is reached. Usually, none are needed.
        let needed = (used + threshold).saturating_sub(max);
        let evictable = revs_older_than(&self.indexes.tombstones, TOMBSTONE_RETENTION_MIN_MS, now)
            .chain(revs_older_than(
                &self.indexes.stored_tombstones,
                STORED_TOMBSTONE_RETENTION_MIN_MS,
                now,
            ))
            .take(usize::try_from(needed).unwrap_or(usize::MAX));
        let capacity = (max + evictable.count() as u64).saturating_sub(used);
        // A login can evict an anonymous session even if a lowered limit is already exceeded.
        Some(capacity.max(self.anonymous_session_count())).filter(|capacity| *capacity < threshold)
    }

    /// Finds a tombstone older than `age_ms`. A stored session's tombstone stops slow requests from
    /// undoing a logout, so it must also be older than [`STORED_TOMBSTONE_RETENTION_MIN_MS`].
    pub(crate) fn tombstone_older_than(&self, age_ms: u64, now: Timestamp) -> Option<LogIndex> {
        let stored_age_ms = age_ms.max(STORED_TOMBSTONE_RETENTION_MIN_MS);
        let oldest = |tombstones, age_ms| {
            let rev = revs_older_than(tombstones, age_ms, now).next();
            rev.filter(|rev| !self.is_tombstone_listed(*rev))
        };
        oldest(&self.indexes.tombstones, age_ms)
            .or_else(|| oldest(&self.indexes.stored_tombstones, stored_age_ms))
    }
}

fn revs_older_than(
    tombstones: &BTreeSet<(Timestamp, LogIndex)>,
    age_ms: u64,
    now: Timestamp,
) -> impl Iterator<Item = LogIndex> {
    let old = tombstones
        .iter()
        .take_while(move |(ended_at, _)| now.ms_since(*ended_at) > age_ms);
    old.map(|(_, rev)| *rev)
}
