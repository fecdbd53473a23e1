//! Bulk-loads records in a way that makes sled write each value only once.
//!
//! sled splits a page at its 17th key and rewrites both halves, which would write each value three
//! times. To avoid that, each key first gets an empty value, and gets its real value once its page
//! will no longer split.

use super::super::database::Database;
use super::super::error::StoreError;
use std::collections::{BTreeMap, VecDeque};

/// A sled page splits when it reaches this many keys.
const PAGE_KEYS: u8 = 17;

/// A record whose key was inserted with an empty placeholder value.
type PendingRecord = (Vec<u8>, Vec<u8>);

pub(super) struct BulkLoader<'a> {
    db: &'a Database,
    /// Pending records, grouped by the first byte of their key.
    pending: BTreeMap<u8, VecDeque<PendingRecord>>,
    unsynced_bytes: usize,
    unsynced_bytes_max: usize,
}

impl<'a> BulkLoader<'a> {
    /// Creates a loader that syncs after every `unsynced_bytes_max` bytes.
    pub(super) fn new(db: &'a Database, unsynced_bytes_max: usize) -> Self {
        Self {
            db,
            pending: BTreeMap::new(),
            unsynced_bytes: 0,
            unsynced_bytes_max,
        }
    }

    /// Inserts a page of empty records at the end of a key range. The range's last page is
    /// rewritten on every split, so it must not contain large records from the next range.
    pub(super) fn pad_range_end(&self, end: &[u8]) -> Result<(), StoreError> {
        (0..PAGE_KEYS).try_for_each(|number| self.db.insert(&[end, &[number]].concat(), &[]))
    }

    /// Adds a record. Keys with the same first byte must come in order.
    pub(super) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), StoreError> {
        self.db.insert(&key, &[])?;
        let pending = self.pending.entry(key[0]).or_default();
        pending.push_back((key, value));
        let is_page_stable = pending.len() > usize::from(PAGE_KEYS);
        let oldest = pending.pop_front_if(|_| is_page_stable);
        oldest.map_or(Ok(()), |oldest| self.write_value(&oldest))
    }

    /// Writes the remaining values. The caller must sync the database afterward.
    pub(super) fn finish(mut self) -> Result<(), StoreError> {
        let mut rest = std::mem::take(&mut self.pending).into_values().flatten();
        rest.try_for_each(|record| self.write_value(&record))
    }

    fn write_value(&mut self, (key, value): &PendingRecord) -> Result<(), StoreError> {
        self.db.insert(key, value)?;
        self.unsynced_bytes += key.len() + value.len();
        if self.unsynced_bytes < self.unsynced_bytes_max {
            return Ok(());
        }
        self.unsynced_bytes = 0;
        self.db.sync()
    }
}
