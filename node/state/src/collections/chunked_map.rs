//! A copy-on-write ordered map, so that taking a snapshot does not stall the log. Entries are
//! stored in chunks that copies share, and the first write to a shared chunk copies only that
//! chunk.

use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

const CHUNK_CAPACITY: usize = 64;

pub(crate) trait ChunkKey: Ord + Copy + Debug {
    /// Returns an upper bound on the number of keys in `first..self`.
    fn offset_from(self, _first: Self) -> usize {
        usize::MAX
    }
}

impl ChunkKey for () {}

impl ChunkKey for (Timestamp, LogIndex) {}

impl ChunkKey for LogIndex {
    fn offset_from(self, first: Self) -> usize {
        usize::try_from(self.saturating_sub(first)).unwrap_or(usize::MAX)
    }
}

/// A key that orders rows. Its bytes must sort in the same order as the key.
pub(crate) trait RowKey: ChunkKey {
    fn append_to(self, bytes: &mut Vec<u8>);
}

/// The key of a single-row table.
impl RowKey for () {
    fn append_to(self, _: &mut Vec<u8>) {}
}

/// Used for log indexes and node IDs.
impl RowKey for LogIndex {
    fn append_to(self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.to_be_bytes());
    }
}

/// An ordered map. Values must be cheap to clone.
#[derive(Clone)]
pub(crate) struct ChunkedMap<K, V> {
    /// Chunks are never empty. Each chunk's key is no greater than its first entry's key, and
    /// greater than every key in the previous chunk.
    chunks: BTreeMap<K, Arc<Vec<(K, V)>>>,
    len: usize,
}

impl<K: ChunkKey, V: Clone> ChunkedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: K) -> Option<&V> {
        // Most lookups are for a recent row, or in a table that has only one chunk.
        let last = self.chunks.last_key_value();
        let (_, chunk) = last
            .filter(|(first, _)| **first <= key)
            .or_else(|| self.chunks.range(..=key).next_back())?;
        search_chunk(chunk, key).ok().map(|index| &chunk[index].1)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &(K, V)> + Clone {
        self.chunks.values().flat_map(|chunk| chunk.iter())
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = &[(K, V)]> {
        self.chunks.values().map(|chunk| chunk.as_slice())
    }

    /// Returns the entries in `range`, in order. An inverted range is empty.
    pub(crate) fn range(
        &self,
        range: impl RangeBounds<K>,
    ) -> impl DoubleEndedIterator<Item = &(K, V)> {
        let from = range.start_bound().cloned();
        let to = range.end_bound().cloned();
        let first = bound_key(from)
            .and_then(|from| self.chunks.range(..=from).next_back())
            .map(|(key, _)| *key);
        let last = bound_key(to).map(|to| first.map_or(to, |first| first.max(to)));
        let chunks = self.chunks.range((
            first.map_or(Bound::Unbounded, Bound::Included),
            last.map_or(Bound::Unbounded, Bound::Included),
        ));
        chunks.flat_map(move |(_, chunk)| slice_range(chunk, from, to).iter())
    }

    /// Returns the previous value, if any.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        // Most keys belong in the last chunk, which can be found without a search.
        let chunk = match self.chunks.last_entry().filter(|last| *last.key() <= key) {
            Some(last) => Some(last.into_mut()),
            None => self
                .chunks
                .range_mut(..=key)
                .next_back()
                .map(|(_, chunk)| chunk),
        };
        let Some(chunk) = chunk else {
            return self.start_chunk(key, value);
        };
        match search_chunk(chunk, key) {
            Ok(index) => return Some(std::mem::replace(&mut Arc::make_mut(chunk)[index].1, value)),
            Err(index) if chunk.len() < CHUNK_CAPACITY => {
                Arc::make_mut(chunk).insert(index, (key, value))
            }
            // Most keys are increasing log indexes, so start a new chunk instead of splitting the
            // full one.
            Err(CHUNK_CAPACITY) => return self.start_chunk(key, value),
            Err(_) => {
                let lower = Arc::make_mut(chunk);
                let upper = lower.split_off(CHUNK_CAPACITY / 2);
                lower.shrink_to_fit();
                self.chunks.insert(upper[0].0, Arc::new(upper));
                return self.insert(key, value);
            }
        }
        self.len += 1;
        None
    }

    #[cfg(test)]
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    fn start_chunk(&mut self, key: K, value: V) -> Option<V> {
        self.chunks.insert(key, Arc::new(vec![(key, value)]));
        self.len += 1;
        None
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        let (first, chunk) = self.chunks.range_mut(..=key).next_back()?;
        let first = *first;
        let index = search_chunk(chunk, key).ok()?;
        let entries = Arc::make_mut(chunk);
        let (_, value) = entries.remove(index);
        if entries.is_empty() {
            self.chunks.remove(&first);
        } else if entries.len() <= entries.capacity() / 4 {
            entries.shrink_to(entries.len() * 2);
        }
        self.len -= 1;
        Some(value)
    }
}

/// Compares only the entries, because the chunks depend on the order of insertion.
impl<K: ChunkKey, V: Clone + PartialEq> PartialEq for ChunkedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K, V> Default for ChunkedMap<K, V> {
    fn default() -> Self {
        Self {
            chunks: BTreeMap::new(),
            len: 0,
        }
    }
}

/// Searches a chunk for `key`, like `binary_search`. Keys are mostly consecutive, so this starts
/// where the key would be without gaps and searches backward exponentially.
fn search_chunk<K: ChunkKey, V>(chunk: &[(K, V)], key: K) -> Result<usize, usize> {
    let max_index = chunk
        .first()
        .map_or(0, |(first, _)| key.offset_from(*first));
    let mut end = chunk.len().min(max_index.saturating_add(1));
    let mut step = 1;
    while end > step && chunk[end - step].0 > key {
        end -= step;
        step *= 2;
    }
    let start = end.saturating_sub(step);
    let result = chunk[start..end].binary_search_by_key(&key, |(key, _)| *key);
    result
        .map(|index| start + index)
        .map_err(|index| start + index)
}

fn bound_key<K>(bound: Bound<K>) -> Option<K> {
    match bound {
        Bound::Included(key) | Bound::Excluded(key) => Some(key),
        Bound::Unbounded => None,
    }
}

fn slice_range<K: Ord + Copy, V>(chunk: &[(K, V)], from: Bound<K>, to: Bound<K>) -> &[(K, V)] {
    let start = match from {
        Bound::Included(from) => chunk.partition_point(|(key, _)| *key < from),
        Bound::Excluded(from) => chunk.partition_point(|(key, _)| *key <= from),
        Bound::Unbounded => 0,
    };
    let end = match to {
        Bound::Included(to) => chunk.partition_point(|(key, _)| *key <= to),
        Bound::Excluded(to) => chunk.partition_point(|(key, _)| *key < to),
        Bound::Unbounded => chunk.len(),
    };
    &chunk[start.min(end)..end]
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Checks both the map and an earlier clone against `BTreeMap`.
        #[test]
        fn behaves_like_btree_map(
            steps in prop::collection::vec((0u64..600, 0u8..4), 1..1_500),
            copied_at in 0usize..1_500,
            probes in prop::collection::vec((0u64..620, 0u64..620), 1..20),
        ) {
            let mut map = ChunkedMap::default();
            let mut expected = BTreeMap::new();
            let mut copy = (map.clone(), expected.clone());
            for (step, (key, kind)) in steps.into_iter().enumerate() {
                if step == copied_at {
                    copy = (map.clone(), expected.clone());
                }
                // Append half of the entries, as the log does.
                let key = if kind < 2 { 600 + step as u64 } else { key };
                if kind == 3 {
                    prop_assert_eq!(map.remove(key), expected.remove(&key));
                } else {
                    prop_assert_eq!(map.insert(key, step), expected.insert(key, step));
                }
            }
            for (map, expected) in [(&map, &expected), (&copy.0, &copy.1)] {
                prop_assert_eq!(map.len(), expected.len());
                prop_assert!(map.iter().map(|(key, step)| (key, step)).eq(expected));
                for (a, b) in &probes {
                    let from = *a.min(b);
                    let to = *a.max(b);
                    prop_assert_eq!(map.get(from), expected.get(&from));
                    prop_assert!(map.range(from..to).map(|(key, _)| key).eq(expected.range(from..to).map(|(key, _)| key)));
                    prop_assert!(map.range(..=to).rev().map(|(key, _)| key).eq(expected.range(..=to).rev().map(|(key, _)| key)));
                    let above = (Bound::Excluded(from), Bound::Unbounded);
                    prop_assert!(map.range(above).map(|(key, _)| key).eq(expected.range(above).map(|(key, _)| key)));
                    prop_assert!(from == to || map.range(to..from).next().is_none());
                }
            }
        }
    }
}
