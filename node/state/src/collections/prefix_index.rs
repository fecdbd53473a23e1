//! Finds sessions by a random key: their ID or their token's hash.
//!
//! The index is a hash table that grows one bucket at a time (linear hashing). An ordinary hash map
//! would use more memory and would stall the log each time it doubled. A lookup in a tree of a
//! million keys incurs several CPU cache misses, whereas this table incurs two.
//!
//! The index stores a four-byte fingerprint of each key along with the session's start index. Two
//! keys can occasionally share a fingerprint, so the caller must compare the full key.

use curfew_model::domain::LogIndex;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

/// The maximum average number of entries per bucket.
const BUCKET_ENTRIES: usize = 16;
/// A full bucket grows by an eighth plus this many entries, to limit unused memory.
const SPARE_ENTRIES: usize = 2;

/// The first eight bytes of a key, and the log index at which its session started.
pub(crate) type PrefixEntry = (u64, LogIndex);

/// Keeps a client that chooses its keys from giving them all the same fingerprint.
static SEED: LazyLock<RandomState> = LazyLock::new(RandomState::default);

/// Packed, because padding would add a third to the size of the index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(C, packed(4))]
struct Slot {
    fingerprint: u32,
    rev: LogIndex,
}

impl Slot {
    fn new((prefix, rev): PrefixEntry) -> Self {
        let fingerprint = fingerprint(prefix);
        Self { fingerprint, rev }
    }
}

fn fingerprint(prefix: u64) -> u32 {
    (prefix ^ SEED.hash_one(prefix >> 32)) as u32
}

/// Maps key prefixes to session start indexes.
#[derive(Clone)]
pub(crate) struct PrefixIndex {
    /// Never empty. Each bucket is sorted.
    buckets: Vec<Vec<Slot>>,
    len: usize,
}

impl Default for PrefixIndex {
    fn default() -> Self {
        Self::from_entries(Vec::new())
    }
}

/// Compares only the entries, because the bucket count depends on past insertions.
impl PartialEq for PrefixIndex {
    fn eq(&self, other: &Self) -> bool {
        let other_contains = |entry: &Slot| {
            other.buckets[bucket_index(entry.fingerprint, other.buckets.len())].contains(entry)
        };
        self.len == other.len && self.buckets.iter().flatten().all(other_contains)
    }
}

impl PrefixIndex {
    pub(crate) fn from_entries(entries: Vec<PrefixEntry>) -> Self {
        let mut entries: Vec<_> = entries.into_iter().map(Slot::new).collect();
        let count = entries.len() / BUCKET_ENTRIES + 1;
        let bucket_of = |entry: &Slot| bucket_index(entry.fingerprint, count);
        // Filling the buckets in random order would miss the CPU cache for every entry.
        entries.sort_unstable_by_key(bucket_of);
        let mut buckets = vec![Vec::new(); count];
        for bucket in entries.chunk_by_mut(|a, b| bucket_of(a) == bucket_of(b)) {
            bucket.sort_unstable();
            buckets[bucket_of(&bucket[0])] = bucket.to_vec();
        }
        Self {
            buckets,
            len: entries.len(),
        }
    }

    pub(crate) fn insert(&mut self, key: &[u8], rev: LogIndex) {
        let entry = Slot::new((key_prefix(key), rev));
        let bucket = self.bucket_mut(entry.fingerprint);
        let position = bucket
            .binary_search(&entry)
            .expect_err("a session is added once");
        if bucket.len() == bucket.capacity() {
            bucket.reserve_exact(bucket.len() / 8 + SPARE_ENTRIES);
        }
        bucket.insert(position, entry);
        self.len += 1;
        if self.len > self.buckets.len() * BUCKET_ENTRIES {
            self.add_bucket();
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8], rev: LogIndex) {
        let entry = Slot::new((key_prefix(key), rev));
        let bucket = self.bucket_mut(entry.fingerprint);
        let position = bucket
            .binary_search(&entry)
            .expect("a stored session is in the index");
        bucket.remove(position);
        if bucket.len() <= bucket.capacity() / 4 {
            bucket.shrink_to(bucket.len() * 2);
        }
        self.len -= 1;
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the sessions that may have this key, oldest first.
    pub(crate) fn candidates(
        &self,
        key: &[u8],
    ) -> impl DoubleEndedIterator<Item = LogIndex> + use<'_> {
        let key = fingerprint(key_prefix(key));
        let bucket = &self.buckets[bucket_index(key, self.buckets.len())];
        let tail = &bucket[bucket.partition_point(|other| other.fingerprint < key)..];
        let count = tail
            .iter()
            .take_while(|other| other.fingerprint == key)
            .count();
        tail[..count].iter().map(|entry| entry.rev)
    }

    /// Returns the sessions whose fingerprint matches that of an older session.
    pub(crate) fn collisions(&self) -> impl Iterator<Item = LogIndex> {
        let pairs = self.buckets.iter().flat_map(|bucket| bucket.windows(2));
        pairs
            .filter(|pair| pair[0].fingerprint == pair[1].fingerprint)
            .map(|pair| pair[1].rev)
    }

    fn bucket_mut(&mut self, key: u32) -> &mut Vec<Slot> {
        let index = bucket_index(key, self.buckets.len());
        &mut self.buckets[index]
    }

    /// Adds a bucket by splitting an existing one roughly in half.
    fn add_bucket(&mut self) {
        let new = self.buckets.len();
        let source = &mut self.buckets[new - (1 << new.ilog2())];
        let mut moved: Vec<_> = source
            .extract_if(.., |entry| bucket_index(entry.fingerprint, new + 1) == new)
            .collect();
        source.shrink_to(source.len() + SPARE_ENTRIES);
        moved.shrink_to(moved.len() + SPARE_ENTRIES);
        self.buckets.push(moved);
    }
}

/// Selects a bucket by the key's low bits, using one bit fewer if that bucket doesn't exist yet.
fn bucket_index(key: u32, buckets: usize) -> usize {
    let modulus = buckets.next_power_of_two();
    let index = key as usize & (modulus - 1);
    if index < buckets {
        index
    } else {
        index - modulus / 2
    }
}

pub(crate) fn key_prefix(key: &[u8]) -> u64 {
    u64::from_be_bytes(
        *key.first_chunk()
            .expect("ids and hashes have at least 16 bytes"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn index_behaves_like_btree_set(
            loaded in prop::collection::btree_set((0u64..200, 0u64..4), 0..100),
            steps in prop::collection::vec((0u64..200, 0u64..4, prop::bool::weighted(0.7)), 1..800),
        ) {
            let mut index = PrefixIndex::from_entries(loaded.iter().copied().collect());
            let mut model: BTreeSet<PrefixEntry> = loaded;
            for (key, rev, is_insert) in steps {
                if is_insert && model.insert((key, rev)) {
                    index.insert(&key.to_be_bytes(), rev);
                } else if !is_insert && model.remove(&(key, rev)) {
                    index.remove(&key.to_be_bytes(), rev);
                }
            }
            for key in 0..200u64 {
                let expected = model.range((key, 0)..(key + 1, 0)).map(|(_, rev)| *rev);
                prop_assert!(index.candidates(&key.to_be_bytes()).eq(expected));
            }
            let keys: BTreeSet<_> = model.iter().map(|(key, _)| key).collect();
            prop_assert_eq!((index.len, index.collisions().count()), (model.len(), model.len() - keys.len()));
        }
    }
}
