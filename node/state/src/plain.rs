//! The rows, indexes, and queries for non-session keys.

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
/// How many values one page or one count visits at most, because writers wait meanwhile.
const VISITED_MAX: usize = 2_000;

// Key space 36: plain values. Key: a number that no other value has ever had. Rewritten by each
// change, removed by a deletion and after the expiry.

/// The value of a non-session key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PlainValue {
    pub(crate) id: u64,
    /// The index of the entry that last wrote it.
    pub(crate) version: u64,
    /// How often all lifetimes had been ended when it was written.
    pub(crate) era: u64,
    /// The application that has it.
    pub application: String,
    /// The hash of its key.
    pub token: TokenHash,
    /// Its key, encrypted.
    pub name: SealedSecret,
    /// The number of the Redis database in which it was last written.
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
    /// What a value counts for the quota, if its encrypted key and its content have so many bytes.
    #[must_use]
    pub fn cost(name: &SealedSecret, value: &[u8]) -> u64 {
        OVERHEAD_BYTES + (name.ciphertext.len() + value.len()) as u64
    }

    /// What this value counts for the quota.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        Self::cost(&self.name, &self.content.value.0)
    }

    /// Differs after each write under its key.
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

/// The plain values of one application. Expired ones count until they are deleted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PlainCounts {
    /// How many there are.
    pub values: u64,
    /// How many have no lifetime.
    pub permanent: u64,
    /// What they count for the quota.
    pub bytes: u64,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct PlainIndex {
    by_slot: HashMap<TokenHash, u64>,
    /// Values of an earlier era come first, because they have ended.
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
    /// The plain value in a slot, unless it has expired at `now`.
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

    /// The values that have expired at `now`, the earliest first.
    pub(crate) fn expired_plain(&self, now: Timestamp) -> impl Iterator<Item = &Arc<PlainValue>> {
        let places = self.indexes.plain.by_expiry.iter();
        let values = places.filter_map(|(_, _, id)| self.tables.plain.get(*id));
        values.take_while(move |it| !self.is_current(it, now))
    }

    /// The counts of plain values, by application.
    #[must_use]
    pub fn plain_counts(&self) -> &BTreeMap<String, PlainCounts> {
        &self.indexes.plain.counts
    }

    /// How many plain values have no lifetime; `None` if there are no plain values.
    #[must_use]
    pub fn permanent_plain_values(&self) -> Option<u64> {
        let all = self.plain_counts().values().map(|it| it.permanent);
        all.reduce(u64::saturating_add)
    }

    /// The counts of one application.
    #[must_use]
    pub fn plain_in(&self, application: &str) -> PlainCounts {
        let counts = self.plain_counts().get(application);
        counts.copied().unwrap_or_default()
    }

    /// How many plain values an application has at `now`. For a moment after thousands have expired
    /// together, it is too high.
    #[must_use]
    pub fn count_plain(&self, application: &str, now: Timestamp) -> u64 {
        let expired = self.expired_plain(now).take(VISITED_MAX);
        let expired = expired.filter(|it| it.application == application);
        self.plain_in(application).values - expired.count() as u64
    }

    /// At most `most` plain values of an application, from a place on, and the place at which to
    /// continue. A page may be empty before the end.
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
