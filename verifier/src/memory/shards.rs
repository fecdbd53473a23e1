//! A sharded table with one lock per shard, so that lookups rarely wait for updates.

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::hash::{BuildHasher, Hasher, RandomState};

pub(super) const SHARDS: usize = 64;

pub(super) struct Shards<T>(Box<[RwLock<T>]>);

impl<T: Default> Default for Shards<T> {
    fn default() -> Self {
        Self((0..SHARDS).map(|_| RwLock::default()).collect())
    }
}

impl<T> Shards<T> {
    /// Read-locks the shard selected by `key_byte`.
    pub(super) fn read(&self, key_byte: u8) -> RwLockReadGuard<'_, T> {
        self.0[usize::from(key_byte) % SHARDS].read()
    }

    /// Write-locks the shard selected by `key_byte`.
    pub(super) fn write(&self, key_byte: u8) -> RwLockWriteGuard<'_, T> {
        self.0[usize::from(key_byte) % SHARDS].write()
    }

    /// Write-locks each shard in turn.
    pub(super) fn write_each(&self) -> impl Iterator<Item = RwLockWriteGuard<'_, T>> {
        self.0.iter().map(|shard| shard.write())
    }
}

/// A randomly seeded multiplicative hash for keys that are already random.
#[derive(Clone)]
pub(crate) struct FastHashBuilder(u64);

impl Default for FastHashBuilder {
    fn default() -> Self {
        Self(RandomState::new().hash_one(0) | 1)
    }
}

impl BuildHasher for FastHashBuilder {
    type Hasher = FastHasher;

    fn build_hasher(&self) -> FastHasher {
        FastHasher {
            factor: self.0,
            hash: 0,
        }
    }
}

pub(crate) struct FastHasher {
    factor: u64,
    hash: u64,
}

impl Hasher for FastHasher {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u64(&mut self, word: u64) {
        let product = u128::from(self.hash ^ word) * u128::from(self.factor);
        let [low, high] = [product, product >> 64].map(|half| half as u64);
        self.hash = low ^ high;
    }

    fn finish(&self) -> u64 {
        self.hash
    }
}
