//! A copy-on-write ordered map, so that taking a snapshot does not stall the log. Entries are
//! stored in chunks that copies share, and the first write to a shared chunk copies only that
//! chunk.

use super::table::RowKey;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

const CHUNK_MAX: usize = 64;

/// An ordered map. Values must be cheap to clone.
#[derive(Clone)]
pub(crate) struct Chunks<K, V> {
    /// Chunks are never empty. Each chunk's key is no greater than its first entry's key, and
    /// greater than every key in the previous chunk.
    chunks: BTreeMap<K, Arc<Vec<(K, V)>>>,
    len: usize,
}

impl<K: RowKey, V: Clone> Chunks<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: K) -> Option<&V> {
        let (_, chunk) = self.chunks.range(..=key).next_back()?;
        place(chunk, key).ok().map(|at| &chunk[at].1)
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
        let (from, to) = (range.start_bound().cloned(), range.end_bound().cloned());
        let first = key_of(from)
            .and_then(|from| self.chunks.range(..=from).next_back())
            .map(|(key, _)| *key);
        let last = key_of(to).map(|to| first.map_or(to, |first| first.max(to)));
        let chunks = self.chunks.range((
            first.map_or(Bound::Unbounded, Bound::Included),
            last.map_or(Bound::Unbounded, Bound::Included),
        ));
        chunks.flat_map(move |(_, chunk)| within(chunk, from, to).iter())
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
            return self.begin(key, value);
        };
        match place(chunk, key) {
            Ok(at) => return Some(std::mem::replace(&mut Arc::make_mut(chunk)[at].1, value)),
            Err(at) if chunk.len() < CHUNK_MAX => Arc::make_mut(chunk).insert(at, (key, value)),
            // Most keys are increasing log indexes, so start a new chunk instead of splitting the
            // full one.
            Err(CHUNK_MAX) => return self.begin(key, value),
            Err(_) => {
                let upper = Arc::make_mut(chunk).split_off(CHUNK_MAX / 2);
                self.chunks.insert(upper[0].0, Arc::new(upper));
                return self.insert(key, value);
            }
        }
        self.len += 1;
        None
    }

    fn begin(&mut self, key: K, value: V) -> Option<V> {
        self.chunks.insert(key, Arc::new(vec![(key, value)]));
        self.len += 1;
        None
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        let (first, chunk) = self.chunks.range_mut(..=key).next_back()?;
        let (first, at) = (*first, place(chunk, key).ok()?);
        let entries = Arc::make_mut(chunk);
        let (_, value) = entries.remove(at);
        if entries.is_empty() {
            self.chunks.remove(&first);
        } else if entries.len() <= entries.capacity() / 4 {
            entries.shrink_to(entries.len() * 2);
        }
        self.len -= 1;
        Some(value)
    }
}

impl<K, V> Default for Chunks<K, V> {
    fn default() -> Self {
        Self {
            chunks: BTreeMap::new(),
            len: 0,
        }
    }
}

/// Searches a chunk for `key`, like `binary_search`. Keys are mostly consecutive, so this starts
/// where the key would be without gaps and searches backward exponentially.
fn place<K: RowKey, V>(chunk: &[(K, V)], key: K) -> Result<usize, usize> {
    let keys_below = chunk.first().map_or(0, |(first, _)| key.keys_since(*first));
    let (mut end, mut step) = (chunk.len().min(keys_below.saturating_add(1)), 1);
    while end > step && chunk[end - step].0 > key {
        end -= step;
        step *= 2;
    }
    let start = end.saturating_sub(step);
    let found = chunk[start..end].binary_search_by_key(&key, |(key, _)| *key);
    found.map(|at| start + at).map_err(|at| start + at)
}

fn key_of<K>(bound: Bound<K>) -> Option<K> {
    match bound {
        Bound::Included(key) | Bound::Excluded(key) => Some(key),
        Bound::Unbounded => None,
    }
}

fn within<K: Ord + Copy, V>(chunk: &[(K, V)], from: Bound<K>, to: Bound<K>) -> &[(K, V)] {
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
        fn chunks_behave_like_an_ordered_map(
            steps in prop::collection::vec((0u64..600, 0u8..4), 1..1_500),
            copied_at in 0usize..1_500,
            probes in prop::collection::vec((0u64..620, 0u64..620), 1..20),
        ) {
            let (mut chunks, mut plain) = (Chunks::default(), BTreeMap::new());
            let mut copy = (chunks.clone(), plain.clone());
            for (step, (key, kind)) in steps.into_iter().enumerate() {
                if step == copied_at {
                    copy = (chunks.clone(), plain.clone());
                }
                // Append half of the entries, as the log does.
                let key = if kind < 2 { 600 + step as u64 } else { key };
                if kind == 3 {
                    prop_assert_eq!(chunks.remove(key), plain.remove(&key));
                } else {
                    prop_assert_eq!(chunks.insert(key, step), plain.insert(key, step));
                }
            }
            for (chunks, plain) in [(&chunks, &plain), (&copy.0, &copy.1)] {
                prop_assert_eq!(chunks.len(), plain.len());
                prop_assert!(chunks.iter().map(|(key, step)| (key, step)).eq(plain));
                for (one, other) in &probes {
                    let (from, to) = (*one.min(other), *one.max(other));
                    prop_assert_eq!(chunks.get(from), plain.get(&from));
                    prop_assert!(chunks.range(from..to).map(|(key, _)| key).eq(plain.range(from..to).map(|(key, _)| key)));
                    prop_assert!(chunks.range(..=to).rev().map(|(key, _)| key).eq(plain.range(..=to).rev().map(|(key, _)| key)));
                    let above = (Bound::Excluded(from), Bound::Unbounded);
                    prop_assert!(chunks.range(above).map(|(key, _)| key).eq(plain.range(above).map(|(key, _)| key)));
                    prop_assert!(from == to || chunks.range(to..from).next().is_none());
                }
            }
        }
    }
}
