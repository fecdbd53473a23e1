//! A hash map for keys that need no hashing.

use curfew_model::domain::LogIndex;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// Maps a random ID or a hash to the index of its row.
pub(crate) type RandomKeyMap<K> = HashMap<K, LogIndex, BuildHasherDefault<PrefixHasher>>;

/// A hasher for keys that are already random. It uses their first eight bytes.
#[derive(Default)]
pub(crate) struct PrefixHasher(u64);

impl Hasher for PrefixHasher {
    fn write(&mut self, bytes: &[u8]) {
        for (position, byte) in bytes.iter().take(8).enumerate() {
            self.0 ^= u64::from(*byte) << (8 * position);
        }
    }

    /// Ignores the length of the key, which is always the same.
    fn write_usize(&mut self, _: usize) {}

    fn finish(&self) -> u64 {
        self.0
    }
}
