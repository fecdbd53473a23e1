//! A bounded cache for values that belong to session tokens.

use aws_lc_rs::digest::{SHA256, digest};
use std::collections::HashMap;

/// The hash of a session token. Caches don't keep long-lived secrets in memory.
pub(super) type TokenHash = [u8; 32];

pub(super) fn hash(token: &str) -> TokenHash {
    let hash = digest(&SHA256, token.as_bytes());
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Keeps two generations of entries, and drops the older one when the newer one is full.
pub(super) struct Cache<T> {
    newer: HashMap<TokenHash, T>,
    older: HashMap<TokenHash, T>,
    newer_weight: usize,
    weight_max: usize,
}

impl<T> Cache<T> {
    pub(super) fn new(weight_max: usize) -> Self {
        Self {
            newer: HashMap::new(),
            older: HashMap::new(),
            newer_weight: 0,
            weight_max,
        }
    }

    pub(super) fn get(&self, key: &TokenHash) -> Option<&T> {
        self.newer.get(key).or_else(|| self.older.get(key))
    }

    pub(super) fn insert(&mut self, key: TokenHash, value: T, weight: usize) {
        self.newer_weight += weight;
        if self.newer_weight > self.weight_max / 2 {
            self.older = std::mem::take(&mut self.newer);
            self.newer_weight = weight;
        }
        self.newer.insert(key, value);
    }

    pub(super) fn remove(&mut self, key: &TokenHash) {
        self.newer.remove(key);
        self.older.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn stays_bounded_and_returns_only_the_latest_value(operations: Vec<(u8, u8)>) {
            let mut cache = Cache::new(1000);
            let mut latest = HashMap::new();
            for (key, weight) in operations {
                let (key, weight) = ([key % 16; 32], usize::from(weight));
                cache.insert(key, weight, weight);
                latest.insert(key, weight);
                assert_eq!(cache.get(&key), Some(&weight));
                assert!(cache.newer.values().chain(cache.older.values()).sum::<usize>() <= 1000);
            }
            for (key, weight) in &latest {
                assert!(cache.get(key).is_none_or(|cached| cached == weight));
                cache.remove(key);
                assert_eq!(cache.get(key), None);
            }
        }
    }
}
