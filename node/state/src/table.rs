//! Ordered tables, each holding the rows of one [`Record`] type.

use super::ledger::Ledger;
use super::load::LoadError;
use crate::collections::chunked_map::{ChunkedMap, RowKey};
use crate::parallel::Workers;
use curfew_model::codec;
use curfew_model::domain::LogIndex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The number of change counters in a [`PackedTable`] (256 KiB in total). Multiple rows share a
/// counter.
const CHANGE_COUNTERS: usize = 65_536;

/// A type that is stored as a table row.
pub(crate) trait Record: Serialize + DeserializeOwned {
    /// The first byte of every key in this table. Tags are never reused.
    const TAG: u8;
    /// The part of the key that orders the rows.
    type Key: RowKey;

    fn key(&self) -> Self::Key;
}

/// A table of decoded records.
pub(crate) struct Table<R: Record>(ChunkedMap<R::Key, Arc<R>>);

impl<R: Record> Table<R> {
    pub(crate) fn get(&self, key: R::Key) -> Option<&Arc<R>> {
        self.0.get(key)
    }

    pub(crate) fn first(&self) -> Option<&Arc<R>> {
        self.values().next()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn values(&self) -> impl DoubleEndedIterator<Item = &Arc<R>> + Clone {
        self.0.iter().map(|(_, record)| record)
    }

    pub(crate) fn range(
        &self,
        range: impl RangeBounds<R::Key>,
    ) -> impl DoubleEndedIterator<Item = &Arc<R>> {
        self.0.range(range).map(|(_, record)| record)
    }

    pub(crate) fn put(&mut self, record: impl Into<Arc<R>>, ledger: &mut Ledger) {
        let record = record.into();
        let key = record.key();
        let new = encode_row(&*record, None);
        let row_key = encode_key::<R>(key);
        match self.0.insert(key, record) {
            Some(old) => codec::with_encoded(&*old, codec::header_level(&new), |old, _| {
                ledger.write(row_key, Some(old), Some(new));
            }),
            None => ledger.write(row_key, None, Some(new)),
        }
    }

    pub(crate) fn remove(&mut self, key: R::Key, ledger: &mut Ledger) -> Option<Arc<R>> {
        let old = self.0.remove(key)?;
        ledger.write(encode_key::<R>(key), Some(&codec::encode(&*old)), None);
        Some(old)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.0
            .iter()
            .map(|(key, record)| (encode_key::<R>(*key), codec::encode(&**record)))
    }

    /// Loads a row produced by [`Table::rows`]. Rejects non-canonical encodings.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let record: R = decode_canonical(value)?;
        if encode_key::<R>(record.key()) != key {
            return Err(LoadError::WrongKey(R::TAG));
        }
        if self.0.insert(record.key(), Arc::new(record)).is_some() {
            return Err(LoadError::DuplicateKey(R::TAG));
        }
        Ok(())
    }
}

impl<R: Record<Key = LogIndex>> Table<R> {
    /// Returns the key for a row that the entry with this index creates. It is higher than the
    /// index only after one entry has created several rows.
    pub(crate) fn next_key(&self, index: LogIndex) -> LogIndex {
        let last = self.values().next_back().map(|row| row.key());
        last.map_or(index, |last| index.max(last.saturating_add(1)))
    }
}

impl<R: Record<Key = ()>> Table<R> {
    /// Returns the table's single row, if it exists.
    pub(crate) fn singleton(&self) -> Option<&Arc<R>> {
        self.get(())
    }
}

impl<R: Record> Clone for Table<R> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<R: Record> Default for Table<R> {
    fn default() -> Self {
        Self(ChunkedMap::default())
    }
}

/// Decodes a row, and rejects it unless re-encoding produces the same bytes.
fn decode_canonical<R: Record>(value: &[u8]) -> Result<R, LoadError> {
    let record: R = codec::decode(value).map_err(|source| LoadError::Decode {
        tag: R::TAG,
        source,
    })?;
    if !matches_encoding(&record, value) {
        return Err(LoadError::NotCanonical(R::TAG));
    }
    Ok(record)
}

fn matches_encoding<R: Record>(record: &R, row: &[u8]) -> bool {
    codec::with_encoded(record, codec::header_level(row), |bytes, _| bytes == row)
}

fn encode_row<R: Record>(record: &R, level_hint: Option<u32>) -> Arc<[u8]> {
    codec::with_encoded(record, level_hint, |bytes, _| Arc::from(bytes))
}

pub(crate) fn encode_key<R: Record>(key: R::Key) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + size_of::<R::Key>());
    bytes.push(R::TAG);
    key.append_to(&mut bytes);
    bytes
}

/// Asserts that encoded keys preserve order and start with the table's tag.
#[cfg(test)]
pub(crate) fn assert_key_order<R: Record>(first: R::Key, second: R::Key) {
    let a = encode_key::<R>(first);
    let b = encode_key::<R>(second);
    assert_eq!(
        first.cmp(&second),
        a.cmp(&b),
        "{first:?} and {second:?} sort differently when encoded"
    );
    assert!(a.starts_with(&[R::TAG]) && b.starts_with(&[R::TAG]));
}

/// A table for millions of rows. It stores them encoded to save memory, and decodes them on each
/// access.
pub(crate) struct PackedTable<R: Record> {
    rows: ChunkedMap<R::Key, Arc<[u8]>>,
    /// Change counters, each shared by a group of rows. A clone of the table gets new counters.
    changes: ChangeCounters,
    /// The format level of the last written row, used as a hint for the next one.
    last_level: Option<u32>,
}

/// A snapshot of a session's encoded row.
///
/// A counter is incremented whenever the row changes. If the counter is unchanged, the snapshot is
/// current. This avoids a lookup among millions of rows, which incurs several CPU cache misses.
pub struct SessionRow {
    rev: LogIndex,
    row: Arc<[u8]>,
    changes: ChangeCounters,
    /// The value of the change counter when the row was last looked up.
    last_count: AtomicU32,
}

impl SessionRow {
    pub(crate) fn rev(&self) -> LogIndex {
        self.rev
    }
}

/// Counters are initialized in blocks, because initializing them individually doubles this crate's
/// test time.
type ChangeCounters = Arc<[[AtomicU32; COUNTERS_PER_BLOCK]]>;
const COUNTERS_PER_BLOCK: usize = 256;

fn new_counters() -> ChangeCounters {
    let block = |_| [const { AtomicU32::new(0) }; COUNTERS_PER_BLOCK];
    (0..CHANGE_COUNTERS / COUNTERS_PER_BLOCK)
        .map(block)
        .collect()
}

fn change_counter(changes: &ChangeCounters, rev: LogIndex) -> &AtomicU32 {
    &changes.as_flattened()[rev as usize % CHANGE_COUNTERS]
}

impl<R: Record<Key = LogIndex>> PackedTable<R> {
    pub(crate) fn get(&self, key: LogIndex) -> Option<R> {
        self.rows.get(key).map(|row| decode_row(row))
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the keys starting at `from`, without decoding their rows.
    pub(crate) fn keys_from(&self, from: LogIndex) -> impl Iterator<Item = LogIndex> {
        self.rows.range(from..).map(|(key, _)| *key)
    }

    /// Whether the stored row equals `record`. Compares encodings, because encoding is faster than
    /// decoding.
    pub(crate) fn has_record(&self, record: &R) -> bool {
        let row = self.rows.get(record.key());
        row.is_some_and(|row| matches_encoding(record, row))
    }

    pub(crate) fn row(&self, rev: LogIndex) -> Option<SessionRow> {
        let row = self.rows.get(rev)?.clone();
        let last_count = change_counter(&self.changes, rev)
            .load(Ordering::Relaxed)
            .into();
        Some(SessionRow {
            rev,
            row,
            changes: self.changes.clone(),
            last_count,
        })
    }

    /// Whether the row is unchanged since it was read.
    pub(crate) fn is_current(
        &self,
        SessionRow {
            rev,
            row,
            changes,
            last_count,
        }: &SessionRow,
    ) -> bool {
        let is_same_table = Arc::ptr_eq(changes, &self.changes);
        let count = change_counter(&self.changes, *rev).load(Ordering::Relaxed);
        if is_same_table && last_count.load(Ordering::Relaxed) == count {
            return true;
        }
        let is_unchanged = self
            .rows
            .get(*rev)
            .is_some_and(|current| Arc::ptr_eq(current, row));
        if is_same_table && is_unchanged {
            last_count.store(count, Ordering::Relaxed);
        }
        is_unchanged
    }

    /// Returns the row's size in bytes, or 0 if it does not exist.
    pub(crate) fn row_size(&self, key: LogIndex) -> usize {
        self.rows.get(key).map_or(0, |row| row.len())
    }

    pub(crate) fn first(&self) -> Option<R> {
        self.rows.iter().next().map(|(_, row)| decode_row(row))
    }

    pub(crate) fn last_key(&self) -> Option<LogIndex> {
        self.rows.iter().next_back().map(|(key, _)| *key)
    }

    pub(crate) fn range(
        &self,
        range: impl RangeBounds<LogIndex>,
    ) -> impl DoubleEndedIterator<Item = R> {
        self.rows.range(range).map(|(_, row)| decode_row(row))
    }

    /// Returns the encoded rows below `key`, in descending order.
    pub(crate) fn encoded_rows_below(
        &self,
        key: LogIndex,
    ) -> impl Iterator<Item = &(LogIndex, Arc<[u8]>)> {
        self.rows.range(..key).rev()
    }

    /// Writes a record, and returns the size of its previous row and of its new one.
    pub(crate) fn put(&mut self, record: &R, ledger: &mut Ledger) -> (usize, usize) {
        let key = record.key();
        let new = encode_row(record, self.last_level);
        self.last_level = codec::header_level(&new);
        let bytes = new.len();
        let old = self.rows.insert(key, Arc::clone(&new));
        if old.is_some() {
            change_counter(&self.changes, key).fetch_add(1, Ordering::Relaxed);
        }
        ledger.write(encode_key::<R>(key), old.as_deref(), Some(new));
        (old.map_or(0, |old| old.len()), bytes)
    }

    pub(crate) fn remove(&mut self, key: LogIndex, ledger: &mut Ledger) -> Option<R> {
        let old = self.rows.remove(key)?;
        change_counter(&self.changes, key).fetch_add(1, Ordering::Relaxed);
        ledger.write(encode_key::<R>(key), Some(&old), None);
        Some(decode_row(&old))
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.rows
            .iter()
            .map(|(key, row)| (encode_key::<R>(*key), row.to_vec()))
    }

    /// Adds a row that [`PackedTable::rows`] returned, without decoding it. The table must not be
    /// read until [`Self::validate`] has succeeded.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let index = decode_key(key).ok_or(LoadError::WrongKey(R::TAG))?;
        match self.rows.insert(index, Arc::from(value)) {
            None => Ok(()),
            Some(_) => Err(LoadError::DuplicateKey(R::TAG)),
        }
    }

    /// Decodes and checks every row. `visit` receives batches of records with the lengths of their
    /// rows, in no particular order.
    pub(crate) fn validate(
        &self,
        workers: Workers,
        visit: impl Fn(&[(R, usize)]) + Sync,
    ) -> Result<(), LoadError> {
        let chunks: Vec<_> = self.rows.chunks().collect();
        workers.try_for_each(&chunks, |chunk| {
            let mut records = Vec::with_capacity(chunk.len());
            for (key, row) in *chunk {
                let record: R = decode_canonical(row)?;
                if record.key() != *key {
                    return Err(LoadError::WrongKey(R::TAG));
                }
                records.push((record, row.len()));
            }
            visit(&records);
            Ok(())
        })
    }

    /// Reuses the allocation from `previous` if both tables have the same row for `key`.
    pub(crate) fn share_row(&mut self, key: &[u8], previous: &Self) {
        if let Some(index) = decode_key(key)
            && let Some(row) = previous.rows.get(index)
            && self.rows.get(index) == Some(row)
        {
            self.rows.insert(index, row.clone());
        }
    }
}

fn decode_key(key: &[u8]) -> Option<LogIndex> {
    Some(LogIndex::from_be_bytes(key.get(1..)?.try_into().ok()?))
}

fn decode_row<R: Record>(row: &[u8]) -> R {
    codec::decode(row).expect("rows are validated on load")
}

impl<R: Record> Clone for PackedTable<R> {
    fn clone(&self) -> Self {
        Self {
            rows: self.rows.clone(),
            changes: new_counters(),
            last_level: None,
        }
    }
}

impl<R: Record> Default for PackedTable<R> {
    fn default() -> Self {
        Self {
            rows: ChunkedMap::default(),
            changes: new_counters(),
            last_level: None,
        }
    }
}
