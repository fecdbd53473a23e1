//! Calculates the remaining capacity for logins under `sessions_max`.

use crate::bounds::KEY_TOMBSTONE_LIFE_MIN_MS;
use crate::{State, TOMBSTONE_LIFE_MIN_MS};
use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::BTreeSet;

impl State {
    /// Returns how many more logins fit, or `None` if at least 10% of `sessions_max` is free.
    /// Anonymous sessions and old tombstones count as free capacity, because a login can evict
    /// them.
    #[must_use]
    pub fn last_places_for_logins(&self, now: Timestamp) -> Option<u64> {
        let max = self.policy().sessions_max;
        let plenty = max.div_ceil(10);
        let taken = self.tables.sessions.len() as u64 - self.visitors();
        // Count only as many tombstones as the result needs: most clusters have none to count.
        let wanted = (taken + plenty).saturating_sub(max);
        let old = older_than(&self.indexes.ends, TOMBSTONE_LIFE_MIN_MS, now)
            .chain(older_than(
                &self.indexes.key_ends,
                KEY_TOMBSTONE_LIFE_MIN_MS,
                now,
            ))
            .take(usize::try_from(wanted).unwrap_or(usize::MAX));
        let places = (max + old.count() as u64).saturating_sub(taken);
        // A login can evict an anonymous session even if a lowered limit is already exceeded.
        Some(places.max(self.visitors())).filter(|places| *places < plenty)
    }

    /// Finds a tombstone older than `age_ms`. Tombstones of stored sessions detect late saves, so
    /// they are retained for at least [`STORED_TOMBSTONE_RETENTION_MIN_MS`].
    pub(crate) fn tombstone_older_than(&self, ms: u64, now: Timestamp) -> Option<LogIndex> {
        let key_ms = ms.max(KEY_TOMBSTONE_LIFE_MIN_MS);
        older_than(&self.indexes.ends, ms, now)
            .chain(older_than(&self.indexes.key_ends, key_ms, now))
            .next()
    }
}

fn older_than(
    ends: &BTreeSet<(Timestamp, LogIndex)>,
    ms: u64,
    now: Timestamp,
) -> impl Iterator<Item = LogIndex> {
    let old = ends
        .iter()
        .take_while(move |(at, _)| now.ms_since(*at) > ms);
    old.map(|(_, rev)| *rev)
}
