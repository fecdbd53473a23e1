//! Rows, indexes, and queries for Redis keys that are not sessions, such as locks and counters.

use crate::State;
use crate::rows::StateTables;
use crate::table::Record;
use curfew_model::command::StoredVersion;
use curfew_model::domain::{
    LogIndex, NonSessionContent, SealedSecret, Timestamp, TokenHash, non_session_slot,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The IDs reserved for each log entry, which is as many values as one entry can create.
const IDS_PER_ENTRY: u64 = 512;

/// The approximate memory overhead of a value, in addition to its key and content. It must not
/// change, because nodes on different releases must compute the same quota usage (G9).
const OVERHEAD_BYTES: u64 = 400;
/// The maximum number of values scanned per query, which limits how long writers are blocked.
const SCAN_MAX: usize = 2_000;

// Key space 36: non-session values, keyed by an ID that is never reused.

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NonSessionValue {
    pub id: u64,
    /// The index of the entry that last wrote this value.
    pub(crate) version: u64,
    /// A copy of the `non_session_era` counter at the last write. If this value has a TTL, it
    /// expires as soon as that counter is incremented.
    pub(crate) era: u64,
    pub application: String,
    /// The hash of the key.
    pub token: TokenHash,
    /// The encrypted key.
    pub name: SealedSecret,
    /// The Redis database that the key belongs to.
    pub database: u16,
    /// The value and its expiry.
    pub content: NonSessionContent,
}

impl Record for NonSessionValue {
    const TAG: u8 = 36;
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }
}

impl NonSessionValue {
    /// Returns the bytes charged against the quota for this encrypted key and value.
    pub fn cost(name: &SealedSecret, value: &[u8]) -> u64 {
        OVERHEAD_BYTES + (name.ciphertext.len() + value.len()) as u64
    }

    /// Returns the bytes charged against the quota.
    pub fn bytes(&self) -> u64 {
        Self::cost(&self.name, &self.content.value.0)
    }

    /// Returns a version that changes with every write to the key.
    /// Returns the lowest ID of the values that the entry at `index` creates.
    pub fn first_id_at(index: LogIndex) -> u64 {
        index.saturating_mul(IDS_PER_ENTRY)
    }

    /// Returns the index of the entry that created the value with this ID, or an earlier index.
    pub fn index_of(id: u64) -> LogIndex {
        id / IDS_PER_ENTRY
    }

    pub fn version(&self) -> StoredVersion {
        StoredVersion {
            rev: self.id,
            data_version: self.version,
            expires_at: self.content.expires_at.unwrap_or(Timestamp(0)),
        }
    }

    fn expiry_key(&self) -> Option<(u64, Timestamp, u64)> {
        Some((self.era, self.content.expires_at?, self.id))
    }
}

/// Totals for an application's non-session values. Expired values are included until they are
/// deleted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct NonSessionCounts {
    pub values: u64,
    /// The number of values without a TTL.
    pub permanent: u64,
    /// The bytes charged against the quota.
    pub bytes: u64,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct NonSessionIndex {
    by_slot: BTreeMap<TokenHash, u64>,
    /// `(era, expiry, id)` tuples. Values with an outdated `era` have expired, so they sort first.
    by_expiry: BTreeSet<(u64, Timestamp, u64)>,
    counts: BTreeMap<String, NonSessionCounts>,
    /// The counts by application and database.
    by_database: BTreeMap<(String, u16), NonSessionCounts>,
}

impl NonSessionIndex {
    /// Copies only the counts of each application.
    pub(crate) fn copy_counts(&self) -> Self {
        Self {
            counts: self.counts.clone(),
            ..Self::default()
        }
    }

    pub(crate) fn build(tables: &StateTables) -> Self {
        let mut index = Self::default();
        tables
            .non_session
            .values()
            .for_each(|value| index.add(value));
        index
    }

    pub(crate) fn len(&self) -> usize {
        self.by_slot.len()
    }

    pub(crate) fn add(&mut self, value: &NonSessionValue) {
        let slot = non_session_slot(&value.application, &value.token);
        self.by_slot.insert(slot, value.id);
        self.by_expiry.extend(value.expiry_key());
        self.update_counts(value, u64::strict_add);
    }

    pub(crate) fn remove(&mut self, value: &NonSessionValue) {
        let slot = non_session_slot(&value.application, &value.token);
        self.by_slot.remove(&slot);
        if let Some(key) = value.expiry_key() {
            self.by_expiry.remove(&key);
        }
        self.update_counts(value, u64::strict_sub);
    }

    fn update_counts(&mut self, value: &NonSessionValue, combine: fn(u64, u64) -> u64) {
        fn update<K: Ord>(
            map: &mut BTreeMap<K, NonSessionCounts>,
            key: K,
            value: &NonSessionValue,
            combine: fn(u64, u64) -> u64,
        ) {
            let mut counts = map.remove(&key).unwrap_or_default();
            counts.values = combine(counts.values, 1);
            counts.permanent = combine(counts.permanent, value.content.expires_at.is_none().into());
            counts.bytes = combine(counts.bytes, value.bytes());
            map.extend((counts.values > 0).then_some((key, counts)));
        }
        update(&mut self.counts, value.application.clone(), value, combine);
        let database = (value.application.clone(), value.database);
        update(&mut self.by_database, database, value, combine);
    }
}

impl State {
    /// Returns a value unless it has expired by `now`. `slot` is a hash of its application and key.
    pub fn non_session_value(
        &self,
        slot: &TokenHash,
        now: Timestamp,
    ) -> Option<&Arc<NonSessionValue>> {
        self.non_session_row(slot)
            .filter(|value| self.is_unexpired(value, now))
    }

    pub(crate) fn non_session_row(&self, slot: &TokenHash) -> Option<&Arc<NonSessionValue>> {
        self.tables
            .non_session
            .get(*self.indexes.non_session.by_slot.get(slot)?)
    }

    pub(crate) fn is_unexpired(&self, value: &NonSessionValue, now: Timestamp) -> bool {
        let expires_at = value.content.expires_at;
        expires_at.is_none_or(|at| now < at && value.era == self.watermarks().non_session_era)
    }

    /// Returns the values that have expired by `now`, earliest first.
    pub(crate) fn expired_non_session_values(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = &Arc<NonSessionValue>> {
        let keys = self.indexes.non_session.by_expiry.iter();
        let values = keys.filter_map(|(_, _, id)| self.tables.non_session.get(*id));
        values.take_while(move |value| !self.is_unexpired(value, now))
    }

    pub fn all_non_session_counts(&self) -> &BTreeMap<String, NonSessionCounts> {
        &self.indexes.non_session.counts
    }

    /// Counts the non-session values without a TTL. Returns `None` if the table is empty.
    pub fn count_permanent_values(&self) -> Option<u64> {
        let counts = self
            .all_non_session_counts()
            .values()
            .map(|counts| counts.permanent);
        counts.reduce(u64::saturating_add)
    }

    pub fn non_session_counts(&self, application: &str) -> NonSessionCounts {
        let counts = self.all_non_session_counts().get(application);
        counts.copied().unwrap_or_default()
    }

    /// Counts the unexpired non-session values in each of an application's databases. May briefly
    /// overcount if thousands expire at once.
    pub fn count_non_session_values(
        &self,
        application: &str,
        now: Timestamp,
    ) -> BTreeMap<u16, NonSessionCounts> {
        let range = (application.to_owned(), 0)..=(application.to_owned(), u16::MAX);
        let databases = self.indexes.non_session.by_database.range(range);
        let mut counts: BTreeMap<_, _> = databases
            .map(|((_, database), counts)| (*database, *counts))
            .collect();
        let expired = self.expired_non_session_values(now).take(SCAN_MAX);
        for value in expired.filter(|value| value.application == application) {
            counts.entry(value.database).or_default().values -= 1;
        }
        counts
    }

    /// Returns up to `limit` of an application's non-session values, and the cursor for the next
    /// page. A page may be empty even if more follow.
    pub fn scan_non_session_values(
        &self,
        application: &str,
        now: Timestamp,
        cursor: u64,
        limit: usize,
    ) -> (Vec<Arc<NonSessionValue>>, Option<u64>) {
        let mut page = Vec::new();
        for (scanned, value) in self.tables.non_session.range(cursor..).enumerate() {
            if page.len() == limit || scanned == SCAN_MAX {
                return (page, Some(value.id));
            }
            if value.application == application && self.is_unexpired(value, now) {
                page.push(value.clone());
            }
        }
        (page, None)
    }
}
