//! Rows, indexes, and queries for non-session keys.

use crate::State;
use crate::rows::StateTables;
use crate::table::Record;
use curfew_model::command::StoredVersion;
use curfew_model::domain::{PlainContent, SealedSecret, Timestamp, TokenHash, plain_slot};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The approximate memory overhead of a value, in addition to its key and content. It counts toward
/// the quota, so it must not change (G9).
const OVERHEAD_BYTES: u64 = 400;
/// The maximum number of values that one query scans, because it blocks writers.
const VISITED_MAX: usize = 2_000;

// Key space 36: non-session values, keyed by an ID that is never reused.

/// The value of a non-session key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PlainValue {
    pub(crate) id: u64,
    /// The index of the entry that last wrote this value.
    pub(crate) version: u64,
    /// The era at the time of the write. Starting a new era expires all values that have a TTL.
    pub(crate) era: u64,
    pub application: String,
    /// The hash of the key.
    pub token: TokenHash,
    /// The encrypted key.
    pub name: SealedSecret,
    /// The Redis database selected by the last write.
    pub database: u16,
    /// The value and its expiry.
    pub content: PlainContent,
}

impl Record for PlainValue {
    const TAG: u8 = 36;
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }
}

impl PlainValue {
    /// Returns the bytes charged against the quota for this encrypted key and value.
    #[must_use]
    pub fn cost(name: &SealedSecret, value: &[u8]) -> u64 {
        OVERHEAD_BYTES + (name.ciphertext.len() + value.len()) as u64
    }

    /// Returns the bytes charged against the quota.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        Self::cost(&self.name, &self.content.value.0)
    }

    /// Returns a version that changes with every write to the key.
    #[must_use]
    pub fn version(&self) -> StoredVersion {
        StoredVersion {
            rev: self.id,
            data: self.version,
            expires_at: self.content.expires_at.unwrap_or(Timestamp(0)),
        }
    }

    fn expiry_place(&self) -> Option<(u64, Timestamp, u64)> {
        Some((self.era, self.content.expires_at?, self.id))
    }
}

/// Totals for an application's non-session values. Expired values are included until they are
/// deleted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PlainCounts {
    pub values: u64,
    /// The number of values without a TTL.
    pub permanent: u64,
    /// The bytes charged against the quota.
    pub bytes: u64,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct PlainIndex {
    by_slot: HashMap<TokenHash, u64>,
    /// Values from earlier eras sort first, because they have all expired.
    by_expiry: BTreeSet<(u64, Timestamp, u64)>,
    counts: BTreeMap<String, PlainCounts>,
}

impl PlainIndex {
    pub(crate) fn rebuilt(tables: &StateTables) -> Self {
        let mut index = Self::default();
        tables.plain.values().for_each(|value| index.add(value));
        index
    }

    pub(crate) fn len(&self) -> usize {
        self.by_slot.len()
    }

    pub(crate) fn add(&mut self, value: &PlainValue) {
        let slot = plain_slot(&value.application, &value.token);
        self.by_slot.insert(slot, value.id);
        self.by_expiry.extend(value.expiry_place());
        self.count(value, u64::strict_add);
    }

    pub(crate) fn remove(&mut self, value: &PlainValue) {
        let slot = plain_slot(&value.application, &value.token);
        self.by_slot.remove(&slot);
        if let Some(place) = value.expiry_place() {
            self.by_expiry.remove(&place);
        }
        self.count(value, u64::strict_sub);
    }

    fn count(&mut self, value: &PlainValue, combine: fn(u64, u64) -> u64) {
        let counts = self.counts.entry(value.application.clone()).or_default();
        counts.values = combine(counts.values, 1);
        counts.permanent = combine(counts.permanent, value.content.expires_at.is_none().into());
        counts.bytes = combine(counts.bytes, value.bytes());
        if counts.values == 0 {
            self.counts.remove(&value.application);
        }
    }
}

impl State {
    /// Returns the value in `slot`, unless it has expired by `now`.
    #[must_use]
    pub fn plain_value(&self, slot: &TokenHash, now: Timestamp) -> Option<&Arc<PlainValue>> {
        self.plain_row(slot).filter(|it| self.is_current(it, now))
    }

    pub(crate) fn plain_row(&self, slot: &TokenHash) -> Option<&Arc<PlainValue>> {
        self.tables
            .plain
            .get(*self.indexes.plain.by_slot.get(slot)?)
    }

    pub(crate) fn is_current(&self, value: &PlainValue, now: Timestamp) -> bool {
        let expires_at = value.content.expires_at;
        expires_at.is_none_or(|at| now < at && value.era == self.floor().plain_era)
    }

    /// Returns the values that have expired by `now`, earliest first.
    pub(crate) fn expired_plain(&self, now: Timestamp) -> impl Iterator<Item = &Arc<PlainValue>> {
        let places = self.indexes.plain.by_expiry.iter();
        let values = places.filter_map(|(_, _, id)| self.tables.plain.get(*id));
        values.take_while(move |it| !self.is_current(it, now))
    }

    #[must_use]
    pub fn plain_counts(&self) -> &BTreeMap<String, PlainCounts> {
        &self.indexes.plain.counts
    }

    /// Counts the non-session values without a TTL. Returns `None` if the table is empty.
    #[must_use]
    pub fn permanent_plain_values(&self) -> Option<u64> {
        let all = self.plain_counts().values().map(|it| it.permanent);
        all.reduce(u64::saturating_add)
    }

    #[must_use]
    pub fn plain_in(&self, application: &str) -> PlainCounts {
        let counts = self.plain_counts().get(application);
        counts.copied().unwrap_or_default()
    }

    /// Counts an application's unexpired non-session values. May briefly overcount if thousands
    /// expire at once.
    #[must_use]
    pub fn count_plain(&self, application: &str, now: Timestamp) -> u64 {
        let expired = self.expired_plain(now).take(VISITED_MAX);
        let expired = expired.filter(|it| it.application == application);
        self.plain_in(application).values - expired.count() as u64
    }

    /// Returns up to `limit` of an application's non-session values, and the cursor for the next
    /// page. A page may be empty even if more follow.
    #[must_use]
    pub fn plain_page(
        &self,
        application: &str,
        now: Timestamp,
        from: u64,
        most: usize,
    ) -> (Vec<Arc<PlainValue>>, Option<u64>) {
        let mut found = Vec::new();
        for (visited, value) in self.tables.plain.range(from..).enumerate() {
            if found.len() == most || visited == VISITED_MAX {
                return (found, Some(value.id));
            }
            if value.application == application && self.is_current(value, now) {
                found.push(value.clone());
            }
        }
        (found, None)
    }
}
