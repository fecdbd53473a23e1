//! The state digest, which detects nodes whose states have diverged. It is a sum of row hashes, so
//! the order of the rows doesn't matter, and a changed row costs two hashes however large the state
//! is. The digest is not designed to resist an attacker.

use crate::domain::ClusterId;
use aws_lc_rs::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use twox_hash::{XxHash3_64, XxHash3_128};

/// From this format level on, the digest uses XXH3 instead of SHA-256.
const FAST_DIGEST_LEVEL: u32 = 23;

/// The function that hashes each row.
#[derive(
    Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum DigestAlgorithm {
    /// SHA-256, up to format level 22.
    #[default]
    Sha256,
    /// 128-bit XXH3, seeded with the random cluster ID.
    Xxh3,
}

/// Four independent sums, each modulo 2^64.
type Lanes = [u64; 4];

/// The digest of a set of rows.
///
/// Below `FAST_DIGEST_LEVEL`, this maintains the sums for both algorithms. Every node can
/// therefore switch at the entry that raises the level, without reading any rows.
#[derive(Clone, Copy)]
pub struct Digest {
    seed: u64,
    xxh3: Lanes,
    sha256: Option<Lanes>,
}

/// The digest of a state that doesn't belong to a cluster yet.
impl Default for Digest {
    fn default() -> Self {
        Self::new(ClusterId(0), 0)
    }
}

impl Digest {
    /// Creates an empty digest for a cluster at a format level.
    pub fn new(cluster: ClusterId, level: u32) -> Self {
        let mut digest = Self {
            seed: cluster.0.into(),
            xxh3: Lanes::default(),
            sha256: Some(Lanes::default()),
        };
        digest.raise_level(level);
        digest
    }

    /// Switches to the algorithm for this format level, in constant time.
    pub fn raise_level(&mut self, level: u32) {
        self.sha256.take_if(|_| level >= FAST_DIGEST_LEVEL);
    }

    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.update(key, value, u64::wrapping_add);
    }

    /// Removes a row that was added earlier.
    pub fn remove(&mut self, key: &[u8], value: &[u8]) {
        self.update(key, value, u64::wrapping_sub);
    }

    #[must_use]
    pub fn with_rows(
        mut self,
        rows: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Self {
        for (key, value) in rows {
            self.add(key.as_ref(), value.as_ref());
        }
        self
    }

    /// Returns the algorithm that [`Self::to_bytes`] uses.
    pub fn algorithm(&self) -> DigestAlgorithm {
        match self.sha256 {
            Some(_) => DigestAlgorithm::Sha256,
            None => DigestAlgorithm::Xxh3,
        }
    }

    /// Returns the digest in the form that nodes compare.
    pub fn to_bytes(&self) -> [u8; 32] {
        let lanes = self.sha256.unwrap_or(self.xxh3).map(u64::to_be_bytes);
        let mut bytes = [0; 32];
        bytes.copy_from_slice(lanes.as_flattened());
        bytes
    }

    fn update(&mut self, key: &[u8], value: &[u8], operation: impl Fn(u64, u64) -> u64) {
        let combine = |sum: Lanes, row: Lanes| std::array::from_fn(|i| operation(sum[i], row[i]));
        self.xxh3 = combine(self.xxh3, xxh3(self.seed, key, value));
        self.sha256 = self.sha256.map(|sum| combine(sum, sha256(key, value)));
    }
}

/// Hashes a row into four 64-bit words: two for the 128-bit row hash, one for the key's hash, and
/// one for the value's length.
fn xxh3(seed: u64, key: &[u8], value: &[u8]) -> Lanes {
    let key_hash = XxHash3_64::oneshot_with_seed(seed, key);
    let hash = XxHash3_128::oneshot_with_seed(key_hash, value);
    [
        (hash >> 64) as u64,
        hash as u64,
        key_hash,
        value.len() as u64,
    ]
}

/// Hashes a row. The key is length-prefixed so that `("ab", "c")` and `("a", "bc")` hash
/// differently.
fn sha256(key: &[u8], value: &[u8]) -> Lanes {
    let mut context = Context::new(&SHA256);
    context.update(&(key.len() as u64).to_be_bytes());
    context.update(key);
    context.update(value);
    let hash = context.finish();
    std::array::from_fn(|lane| u64::from_be_bytes(hash.as_ref().as_chunks().0[lane]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LEVELS: [u32; 2] = [FAST_DIGEST_LEVEL - 1, FAST_DIGEST_LEVEL];

    fn digest(level: u32, rows: &[(&str, &str)]) -> Digest {
        Digest::new(ClusterId(7), level).with_rows(rows.iter().copied())
    }

    #[test]
    fn digest_ignores_row_order() {
        for level in LEVELS {
            let bytes = |rows: &[_]| digest(level, rows).to_bytes();
            let sorted = bytes(&[("a", "1"), ("b", "2")]);
            assert_eq!(sorted, bytes(&[("b", "2"), ("a", "1")]));
            assert_ne!(sorted, bytes(&[("a", "2"), ("b", "1")]));
            assert_ne!(bytes(&[("ab", "c")]), bytes(&[("a", "bc")]));
        }
    }

    #[test]
    fn removing_row_undoes_adding_it() {
        for level in LEVELS {
            let mut updated = digest(level, &[("a", "1"), ("b", "2")]);
            updated.remove(b"a", b"1");
            assert_eq!(updated.to_bytes(), digest(level, &[("b", "2")]).to_bytes());
        }
    }

    #[test]
    fn xxh3_digest_depends_on_the_cluster() {
        let other_cluster = Digest::new(ClusterId(8), FAST_DIGEST_LEVEL).with_rows([("a", "1")]);
        let this_cluster = digest(FAST_DIGEST_LEVEL, &[("a", "1")]);
        assert_ne!(
            this_cluster.to_bytes()[..16],
            other_cluster.to_bytes()[..16]
        );
    }

    /// The expected value comes from the reference implementation of XXH3.
    #[test]
    fn xxh3_digest_is_stable() {
        let rows = [("short", "1"), ("long", &"x".repeat(2_000))];
        assert_eq!(
            digest(FAST_DIGEST_LEVEL, &rows).xxh3,
            [
                0xc905_3118_3528_015b,
                0xa461_27a0_20da_5ec3,
                0x9b3d_ee37_ea66_3f4f,
                2_001
            ]
        );
    }

    proptest! {
        #[test]
        fn flipped_bit_changes_the_digest(
            row in prop::collection::vec(any::<u8>(), 9..1_200),
            bit: prop::sample::Index,
        ) {
            let mut corrupted = row.clone();
            let bit = bit.index(row.len() * 8);
            corrupted[bit / 8] ^= 1 << (bit % 8);
            for level in LEVELS {
                let bytes = |row: &[u8]| digest(level, &[]).with_rows([row.split_at(9)]).to_bytes();
                prop_assert_ne!(bytes(&row), bytes(&corrupted));
            }
        }
    }
}
