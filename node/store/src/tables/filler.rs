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
type Reserved = (Vec<u8>, Vec<u8>);

pub(super) struct Filler<'a> {
    db: &'a Database,
    /// Pending records, grouped by the first byte of their key.
    reserved: BTreeMap<u8, VecDeque<Reserved>>,
    unsynced: usize,
    unsynced_max: usize,
}

impl<'a> Filler<'a> {
    /// Creates a loader that syncs after every `unsynced_bytes_max` bytes.
    pub(super) fn new(db: &'a Database, unsynced_max: usize) -> Self {
        Self {
            db,
            reserved: BTreeMap::new(),
            unsynced: 0,
            unsynced_max,
        }
    }

    /// Inserts a page of empty records at the end of a key range. The range's last page is
    /// rewritten on every split, so it must not contain large records from the next range.
    pub(super) fn fence(&self, end: &[u8]) -> Result<(), StoreError> {
        (0..PAGE_KEYS).try_for_each(|number| self.db.insert(&[end, &[number]].concat(), &[]))
    }

    /// Adds a record. Keys with the same first byte must come in order.
    pub(super) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), StoreError> {
        self.db.insert(&key, &[])?;
        let reserved = self.reserved.entry(key[0]).or_default();
        reserved.push_back((key, value));
        let is_settled = reserved.len() > usize::from(PAGE_KEYS);
        let oldest = reserved.pop_front_if(|_| is_settled);
        oldest.map_or(Ok(()), |oldest| self.fill(&oldest))
    }

    /// Writes the remaining values. The caller must sync the database afterward.
    pub(super) fn finish(mut self) -> Result<(), StoreError> {
        let mut rest = std::mem::take(&mut self.reserved).into_values().flatten();
        rest.try_for_each(|reserved| self.fill(&reserved))
    }

    fn fill(&mut self, (key, value): &Reserved) -> Result<(), StoreError> {
        self.db.insert(key, value)?;
        self.unsynced += key.len() + value.len();
        if self.unsynced < self.unsynced_max {
            return Ok(());
        }
        self.unsynced = 0;
        self.db.sync()
    }
}
