//! A compact, ordered set of sessions.

use curfew_model::domain::LogIndex;
use std::collections::BTreeMap;

/// Each leaf of the bitmap covers `2^LEAF_BITS` consecutive log indexes.
const LEAF_BITS: u32 = 8;
/// Each cached count covers `2^COUNT_BITS` consecutive log indexes.
const COUNT_BITS: u32 = 16;

/// A sparse set of sessions, with a fast `count_below`. Each element is a session's `rev`: the
/// index of the log entry that created it.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct SessionBitmap {
    counts: BTreeMap<u64, u64>,
    /// One bit per log index. Empty leaves are removed.
    leaves: BTreeMap<u64, [u64; 4]>,
    len: u64,
}

impl SessionBitmap {
    /// Adds an index, which must not be in the set.
    pub(crate) fn insert(&mut self, rev: LogIndex) {
        let (word, bit) = bit_position(rev);
        let leaf = self.leaves.entry(rev >> LEAF_BITS).or_default();
        assert!(leaf[word] & bit == 0, "session {rev} is already in the set");
        leaf[word] |= bit;
        self.len += 1;
        *self.counts.entry(rev >> COUNT_BITS).or_insert(0) += 1;
    }

    /// Removes an index, which must be in the set.
    pub(crate) fn remove(&mut self, rev: LogIndex) {
        let (word, bit) = bit_position(rev);
        let leaf = self
            .leaves
            .get_mut(&(rev >> LEAF_BITS))
            .expect("a live session is in the set");
        assert!(leaf[word] & bit != 0, "session {rev} is not in the set");
        leaf[word] &= !bit;
        self.len -= 1;
        if *leaf == [0; 4] {
            self.leaves.remove(&(rev >> LEAF_BITS));
        }
        let count = self
            .counts
            .get_mut(&(rev >> COUNT_BITS))
            .expect("a live session is counted");
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&(rev >> COUNT_BITS));
        }
    }

    pub(crate) fn contains(&self, rev: LogIndex) -> bool {
        let (word, bit) = bit_position(rev);
        let leaf = self.leaves.get(&(rev >> LEAF_BITS));
        leaf.is_some_and(|leaf| leaf[word] & bit != 0)
    }

    /// Counts the elements below `rev`. Reads one count per 65,536 log indexes, and at most 256
    /// leaves.
    pub(crate) fn count_below(&self, rev: LogIndex) -> u64 {
        let leaf = rev >> LEAF_BITS;
        let block = rev >> COUNT_BITS;
        let in_earlier_blocks: u64 = self.counts.range(..block).map(|(_, count)| count).sum();
        let first_leaf = block << (COUNT_BITS - LEAF_BITS);
        let in_earlier_leaves: u64 = self
            .leaves
            .range(first_leaf..leaf)
            .map(|(_, bits)| count_ones(bits))
            .sum();
        in_earlier_blocks
            + in_earlier_leaves
            + self
                .leaves
                .get(&leaf)
                .map_or(0, |bits| count_ones(&bits_below(bits, rev)))
    }

    /// Counts the elements in `from..to`.
    pub(crate) fn count_range(&self, from: LogIndex, to: LogIndex) -> u64 {
        self.count_below(to).saturating_sub(self.count_below(from))
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn newest_first(&self) -> impl Iterator<Item = LogIndex> {
        self.leaves.iter().rev().flat_map(|(leaf, bits)| {
            let first = leaf << LEAF_BITS;
            (first..first + (1 << LEAF_BITS)).rev().filter(|rev| {
                let (word, bit) = bit_position(*rev);
                bits[word] & bit != 0
            })
        })
    }

    /// Returns the elements in `from..to`, in order.
    pub(crate) fn range(&self, from: LogIndex, to: LogIndex) -> impl Iterator<Item = LogIndex> {
        let leaves = self.leaves.range(from >> LEAF_BITS..);
        let revs = leaves.flat_map(|(leaf, bits)| {
            let first = leaf << LEAF_BITS;
            (0..1u64 << LEAF_BITS)
                .map(move |offset| first + offset)
                .filter(|rev| {
                    let (word, bit) = bit_position(*rev);
                    bits[word] & bit != 0
                })
        });
        revs.skip_while(move |rev| *rev < from)
            .take_while(move |rev| *rev < to)
    }

    pub(crate) fn first(&self) -> Option<LogIndex> {
        self.range(0, LogIndex::MAX).next()
    }
}

/// Returns the word index and bit mask of `rev` within its leaf.
fn bit_position(rev: LogIndex) -> (usize, u64) {
    let offset = rev & ((1 << LEAF_BITS) - 1);
    (
        usize::try_from(offset >> 6).expect("a leaf has four words"),
        1 << (offset & 63),
    )
}

/// Returns a copy of the leaf that contains `rev`, keeping only the bits below `rev`.
fn bits_below(bits: &[u64; 4], rev: LogIndex) -> [u64; 4] {
    let (last, bit) = bit_position(rev);
    std::array::from_fn(|word| match word.cmp(&last) {
        std::cmp::Ordering::Less => bits[word],
        std::cmp::Ordering::Equal => bits[word] & (bit - 1),
        std::cmp::Ordering::Greater => 0,
    })
}

fn count_ones(bits: &[u64; 4]) -> u64 {
    bits.iter().map(|word| u64::from(word.count_ones())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn bitmap_behaves_like_btree_set(steps in prop::collection::vec((0u64..400_000, any::<bool>()), 1..300), probes in prop::collection::vec(0u64..400_001, 1..20)) {
            let mut bitmap = SessionBitmap::default();
            let mut expected = BTreeSet::new();
            for (rev, sparse) in steps {
                // Cluster half of the indexes so that leaves fill up and empty out.
                let rev = if sparse { rev } else { rev % 600 };
                if expected.insert(rev) { bitmap.insert(rev) } else { expected.remove(&rev); bitmap.remove(rev) }
            }
            prop_assert_eq!((bitmap.len(), bitmap.first()), (expected.len() as u64, expected.first().copied()));
            for probe in probes {
                prop_assert_eq!(bitmap.count_below(probe), expected.range(..probe).count() as u64);
                let from = probe / 2;
                let to = probe;
                prop_assert_eq!(bitmap.range(from, to).collect::<Vec<_>>(), expected.range(from..to).copied().collect::<Vec<_>>());
            }
        }
    }
}
