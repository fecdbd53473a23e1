//! Ordered tables, each holding the rows of one [`Record`] type.

use super::chunks::Chunks;
use super::ledger::Ledger;
use super::load::LoadError;
use super::parallel::Workers;
use curfew_model::codec;
use curfew_model::domain::LogIndex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The number of change counters in a [`PackedTable`] (256 KiB in total). Multiple rows share a
/// counter.
const COUNTS: usize = 65_536;

/// A type that is stored as a table row.
pub(crate) trait Record: Serialize + DeserializeOwned {
    /// The first byte of every key in this table. Tags are never reused.
    const TAG: u8;
    /// The part of the key that orders the rows.
    type Key: RowKey;

    fn key(&self) -> Self::Key;
}

/// A key that orders rows. Its bytes must sort in the same order as the key.
pub(crate) trait RowKey: Ord + Copy + Debug {
    fn append_to(self, bytes: &mut Vec<u8>);

    /// Returns the number of possible keys in `first..self`.
    fn keys_since(self, first: Self) -> usize;
}

/// The key of a single-row table.
impl RowKey for () {
    fn append_to(self, _: &mut Vec<u8>) {}

    fn keys_since(self, (): Self) -> usize {
        0
    }
}

/// Used for log indexes and node IDs.
impl RowKey for LogIndex {
    fn append_to(self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.to_be_bytes());
    }

    fn keys_since(self, first: Self) -> usize {
        usize::try_from(self.saturating_sub(first)).unwrap_or(usize::MAX)
    }
}

/// A table of decoded records.
pub(crate) struct Table<R: Record>(Chunks<R::Key, Arc<R>>);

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
        let (key, new) = (record.key(), shared_row(&*record, None));
        let old = self.0.insert(key, record).map(|old| codec::encode(&*old));
        ledger.write(key_bytes::<R>(key), old.as_deref(), Some(new));
    }

    pub(crate) fn remove(&mut self, key: R::Key, ledger: &mut Ledger) -> Option<Arc<R>> {
        let old = self.0.remove(key)?;
        ledger.write(key_bytes::<R>(key), Some(&codec::encode(&*old)), None);
        Some(old)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.0
            .iter()
            .map(|(key, record)| (key_bytes::<R>(*key), codec::encode(&**record)))
    }

    /// Loads a row produced by [`Table::rows`]. Rejects non-canonical encodings.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let record: R = decode_canonical(value)?;
        if key_bytes::<R>(record.key()) != key {
            return Err(LoadError::WrongKey(R::TAG));
        }
        if self.0.insert(record.key(), Arc::new(record)).is_some() {
            return Err(LoadError::Twice(R::TAG));
        }
        Ok(())
    }
}

impl<R: Record<Key = ()>> Table<R> {
    /// Returns the table's single row, if it exists.
    pub(crate) fn only(&self) -> Option<&Arc<R>> {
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
        Self(Chunks::default())
    }
}

/// Decodes a row, and rejects it unless re-encoding produces the same bytes.
fn decode_canonical<R: Record>(value: &[u8]) -> Result<R, LoadError> {
    let record: R = codec::decode(value).map_err(|source| LoadError::Unreadable {
        tag: R::TAG,
        source,
    })?;
    if !is_encoded_as(&record, value) {
        return Err(LoadError::NotCanonical(R::TAG));
    }
    Ok(record)
}

fn is_encoded_as<R: Record>(record: &R, row: &[u8]) -> bool {
    codec::with_encoded(record, codec::named_level(row), |bytes, _| bytes == row)
}

fn shared_row<R: Record>(record: &R, likely_level: Option<u32>) -> Arc<[u8]> {
    codec::with_encoded(record, likely_level, |bytes, _| Arc::from(bytes))
}

pub(crate) fn key_bytes<R: Record>(key: R::Key) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + size_of::<R::Key>());
    bytes.push(R::TAG);
    key.append_to(&mut bytes);
    bytes
}

/// Asserts that encoded keys preserve order and start with the table's tag.
#[cfg(test)]
pub(crate) fn assert_order<R: Record>(one: R::Key, other: R::Key) {
    let (a, b) = (key_bytes::<R>(one), key_bytes::<R>(other));
    assert_eq!(
        one.cmp(&other),
        a.cmp(&b),
        "{one:?} and {other:?} do not sort as their bytes"
    );
    assert!(a.starts_with(&[R::TAG]) && b.starts_with(&[R::TAG]));
}

/// A table for millions of rows. It stores them encoded to save memory, and decodes them on each
/// access.
pub(crate) struct PackedTable<R: Record> {
    rows: Chunks<R::Key, Arc<[u8]>>,
    /// Change counters, each shared by a group of rows. A clone of the table gets new counters.
    changes: ChangeCounts,
    /// The format level of the last written row, used as a hint for the next one.
    last_level: Option<u32>,
}

/// A snapshot of a session's encoded row.
///
/// A lookup among millions of rows incurs several CPU cache misses, so checking whether the
/// snapshot is current compares a change counter first.
pub struct SessionRow {
    rev: LogIndex,
    row: Arc<[u8]>,
    changes: ChangeCounts,
    /// The value of the change counter when the row was last looked up.
    change: AtomicU32,
}

impl SessionRow {
    /// Returns the session's start index.
    pub(crate) fn rev(&self) -> LogIndex {
        self.rev
    }
}

/// Counters are initialized in blocks, because initializing them individually doubles this crate's
/// test time.
type ChangeCounts = Arc<[[AtomicU32; COUNTS_PER_BLOCK]]>;
const COUNTS_PER_BLOCK: usize = 256;

fn no_changes() -> ChangeCounts {
    let block = |_| [const { AtomicU32::new(0) }; COUNTS_PER_BLOCK];
    (0..COUNTS / COUNTS_PER_BLOCK).map(block).collect()
}

fn count_of(changes: &ChangeCounts, rev: LogIndex) -> &AtomicU32 {
    &changes.as_flattened()[rev as usize % COUNTS]
}

impl<R: Record<Key = LogIndex>> PackedTable<R> {
    pub(crate) fn get(&self, key: LogIndex) -> Option<R> {
        self.rows.get(key).map(|row| record(row))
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
        row.is_some_and(|row| is_encoded_as(record, row))
    }

    /// Returns the encoded row for `rev`.
    pub(crate) fn row(&self, rev: LogIndex) -> Option<SessionRow> {
        let row = self.rows.get(rev)?.clone();
        let change = count_of(&self.changes, rev).load(Ordering::Relaxed).into();
        Some(SessionRow {
            rev,
            row,
            changes: self.changes.clone(),
            change,
        })
    }

    /// Whether the row is unchanged since it was read.
    pub(crate) fn has(
        &self,
        SessionRow {
            rev,
            row,
            changes,
            change,
        }: &SessionRow,
    ) -> bool {
        let was_found_here = Arc::ptr_eq(changes, &self.changes);
        let present = count_of(&self.changes, *rev).load(Ordering::Relaxed);
        if was_found_here && change.load(Ordering::Relaxed) == present {
            return true;
        }
        let is_there = self
            .rows
            .get(*rev)
            .is_some_and(|present| Arc::ptr_eq(present, row));
        if was_found_here && is_there {
            change.store(present, Ordering::Relaxed);
        }
        is_there
    }

    /// Returns the row's size in bytes, or 0 if it does not exist.
    pub(crate) fn bytes_of(&self, key: LogIndex) -> usize {
        self.rows.get(key).map_or(0, |row| row.len())
    }

    pub(crate) fn last_key(&self) -> Option<LogIndex> {
        self.rows.iter().next_back().map(|(key, _)| *key)
    }

    pub(crate) fn range(
        &self,
        range: impl RangeBounds<LogIndex>,
    ) -> impl DoubleEndedIterator<Item = R> {
        self.rows.range(range).map(|(_, row)| record(row))
    }

    /// Returns the encoded rows below `key`, in descending order.
    pub(crate) fn stored_below(
        &self,
        key: LogIndex,
    ) -> impl Iterator<Item = &(LogIndex, Arc<[u8]>)> {
        self.rows.range(..key).rev()
    }

    /// Writes a record and returns its encoded size.
    pub(crate) fn put(&mut self, record: &R, ledger: &mut Ledger) -> usize {
        let key = record.key();
        let new = shared_row(record, self.last_level);
        self.last_level = codec::named_level(&new);
        let bytes = new.len();
        let old = self.rows.insert(key, Arc::clone(&new));
        if old.is_some() {
            count_of(&self.changes, key).fetch_add(1, Ordering::Relaxed);
        }
        ledger.write(key_bytes::<R>(key), old.as_deref(), Some(new));
        bytes
    }

    pub(crate) fn remove(&mut self, key: LogIndex, ledger: &mut Ledger) -> Option<R> {
        let old = self.rows.remove(key)?;
        count_of(&self.changes, key).fetch_add(1, Ordering::Relaxed);
        ledger.write(key_bytes::<R>(key), Some(&old), None);
        Some(record(&old))
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.rows
            .iter()
            .map(|(key, row)| (key_bytes::<R>(*key), row.to_vec()))
    }

    /// Adds a row that [`PackedTable::rows`] returned, without decoding it. The table must not be
    /// read until [`Self::validate`] has succeeded.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let index = index_in(key).ok_or(LoadError::WrongKey(R::TAG))?;
        match self.rows.insert(index, Arc::from(value)) {
            None => Ok(()),
            Some(_) => Err(LoadError::Twice(R::TAG)),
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

    /// Returns the total size of all rows. Takes linear time.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.rows.iter().map(|(_, row)| row.len() as u64).sum()
    }

    /// Reuses the allocation from `previous` if both tables have the same row for `key`.
    pub(crate) fn share(&mut self, key: &[u8], earlier: &Self) {
        if let Some(index) = index_in(key)
            && let Some(row) = earlier.rows.get(index)
            && self.rows.get(index) == Some(row)
        {
            self.rows.insert(index, row.clone());
        }
    }
}

fn index_in(key: &[u8]) -> Option<LogIndex> {
    Some(LogIndex::from_be_bytes(key.get(1..)?.try_into().ok()?))
}

fn record<R: Record>(row: &[u8]) -> R {
    codec::decode(row).expect("each row was encoded here, or checked when it was loaded")
}

impl<R: Record> Clone for PackedTable<R> {
    fn clone(&self) -> Self {
        Self {
            rows: self.rows.clone(),
            changes: no_changes(),
            last_level: None,
        }
    }
}

impl<R: Record> Default for PackedTable<R> {
    fn default() -> Self {
        Self {
            rows: Chunks::default(),
            changes: no_changes(),
            last_level: None,
        }
    }
}
