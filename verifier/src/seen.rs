//! A cache of verified JWTs. Identical strings have the same signature and claims, so those are not
//! checked again. Timestamps and revocations are checked every time.
//!
//! The cache has a fixed number of slots, in sets of four. A hit takes no lock and allocates
//! nothing. A hash selects the set, and then the entire JWT is compared.

use crate::jwt::{Claims, JWT_MAX_BYTES};
use crate::memory::{CheckedGeneration, FastHashBuilder};
use arc_swap::ArcSwapOption;
use std::fmt;
use std::hash::{BuildHasher as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const SLOTS_PER_SET: usize = 4;
/// The number of trailing JWT bytes that are hashed, all of which are in the signature. Only
/// verified JWTs are cached, so an attacker needs valid signatures to flood a set.
const HASHED_BYTES: usize = 24;

/// A cache entry for a verified JWT.
pub trait Kept {
    /// Returns the encoded JWT.
    fn jwt(&self) -> &str;

    /// Returns the entry's priority. A full set evicts the entry with the lowest priority.
    fn priority(&self) -> u64;
}

pub(crate) struct CachedJwt {
    /// The version of the keys and issuer in [`Core`](crate::core::Core) when the JWT was verified.
    pub(crate) epoch: u64,
    /// How many times the [`Memory`](crate::memory::Memory) had been cleared when the JWT was
    /// verified.
    pub(crate) clear_count: u64,
    /// The claims, which also hold the encoded JWT.
    pub(crate) claims: Claims,
    pub(crate) last_lookup: CheckedGeneration,
}

impl CachedJwt {
    pub(crate) fn new(epoch: u64, clear_count: u64, claims: Claims) -> Self {
        Self {
            epoch,
            clear_count,
            claims,
            last_lookup: CheckedGeneration::default(),
        }
    }
}

impl Kept for CachedJwt {
    fn jwt(&self) -> &str {
        self.claims.all.jwt()
    }

    /// The JWT that expires first is evicted first.
    fn priority(&self) -> u64 {
        self.claims.expires_at
    }
}

/// A set-associative cache of verified JWTs.
pub struct Seen<T> {
    sets: Box<[Set<T>]>,
    hash_builder: FastHashBuilder,
}

/// A group of slots that fills one CPU cache line.
#[repr(align(64))]
struct Set<T> {
    slots: [ArcSwapOption<T>; SLOTS_PER_SET],
    /// Each label packs the upper half of the entry's hash with its priority, or is 0 for an empty
    /// slot.
    labels: [AtomicU64; SLOTS_PER_SET],
}

impl<T> Default for Set<T> {
    fn default() -> Self {
        Self {
            slots: Default::default(),
            labels: Default::default(),
        }
    }
}

/// Dropping an `ArcSwap` visits every thread in the process. Empty slots own nothing, so their
/// destructors are skipped.
impl<T> Drop for Seen<T> {
    fn drop(&mut self) {
        let sets = std::mem::take(&mut self.sets).into_vec();
        let slots = sets.into_iter().flat_map(|set| set.slots);
        slots
            .filter(|slot| slot.load().is_none())
            .for_each(std::mem::forget);
    }
}

impl<T> fmt::Debug for Seen<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seen").finish_non_exhaustive()
    }
}

impl<T: Kept> Seen<T> {
    /// Looks up the entry for an encoded JWT.
    pub fn find(&self, jwt: &str) -> Option<arc_swap::Guard<Option<Arc<T>>>> {
        self.find_by_key(jwt.as_bytes(), |entry| entry.jwt() == jwt)
    }

    /// Stores a verified JWT.
    pub fn put(&self, entry: Arc<T>) {
        self.put_by_key(entry.jwt().as_bytes(), entry.priority(), entry.clone());
    }
}

impl<T> Seen<T> {
    /// Creates a cache with `capacity` slots, rounded up to a power of two. Zero disables caching.
    pub fn new(capacity: usize) -> Self {
        let sets = if capacity == 0 {
            0
        } else {
            capacity.div_ceil(SLOTS_PER_SET).next_power_of_two()
        };
        Self {
            sets: (0..sets).map(|_| Set::default()).collect(),
            hash_builder: FastHashBuilder::default(),
        }
    }

    /// Looks up an entry. `key` only selects candidates, so `is_match` must compare the whole
    /// credential.
    pub fn find_by_key(
        &self,
        key: &[u8],
        is_match: impl Fn(&T) -> bool,
    ) -> Option<arc_swap::Guard<Option<Arc<T>>>> {
        let hash = self.hash(key);
        let set = self.set_for_hash(hash)?;
        let candidates = set
            .labels
            .iter()
            .zip(&set.slots)
            .filter(|(label, _)| tag(label.load(Ordering::Acquire)) == tag(hash));
        candidates
            .map(|(_, slot)| slot.load())
            .find(|entry| entry.as_deref().is_some_and(&is_match))
    }

    /// Stores an entry. `key` must end with a signature or a hash.
    pub fn put_by_key(&self, key: &[u8], entry_priority: u64, entry: Arc<T>) {
        let hash = self.hash(key);
        let Some(set) = self.set_for_hash(hash) else {
            return;
        };
        let has_same_tag =
            |slot: &usize| tag(set.labels[*slot].load(Ordering::Relaxed)) == tag(hash);
        // Start at a different slot for each hash. Otherwise, among entries with the same priority,
        // the first one would always be replaced.
        let first = (hash >> 40) as usize;
        let lowest_priority_slot = || {
            (first..first + SLOTS_PER_SET)
                .map(|slot| slot % SLOTS_PER_SET)
                .min_by_key(|slot| priority(set.labels[*slot].load(Ordering::Relaxed)))
        };
        let Some(slot) = (0..SLOTS_PER_SET)
            .find(has_same_tag)
            .or_else(lowest_priority_slot)
        else {
            return;
        };
        let label = tag(hash) | u64::from(u32::try_from(entry_priority).unwrap_or(u32::MAX));
        set.slots[slot].store(Some(entry));
        set.labels[slot].store(label, Ordering::Release);
    }

    /// Removes the entries with a priority below `min_priority` from one shard.
    pub fn sweep_part(&self, shard: usize, shard_count: usize, min_priority: u64) {
        for set in self
            .sets
            .iter()
            .skip(shard % shard_count)
            .step_by(shard_count)
        {
            for (label, slot) in set.labels.iter().zip(&set.slots) {
                let value = label.load(Ordering::Relaxed);
                if value != 0 && priority(value) < min_priority {
                    label.store(0, Ordering::Relaxed);
                    slot.store(None);
                }
            }
        }
    }

    pub(crate) fn clear(&self) {
        self.sweep_part(0, 1, u64::MAX);
    }

    pub(crate) fn len(&self) -> usize {
        self.sets
            .iter()
            .flat_map(|set| &set.labels)
            .filter(|label| label.load(Ordering::Relaxed) != 0)
            .count()
    }

    fn set_for_hash(&self, hash: u64) -> Option<&Set<T>> {
        let mask = self.sets.len().checked_sub(1)?;
        self.sets.get(hash as usize & mask)
    }

    fn hash(&self, bytes: &[u8]) -> u64 {
        let mut hasher = self.hash_builder.build_hasher();
        hasher.write(&bytes[bytes.len().saturating_sub(HASHED_BYTES)..]);
        hasher.finish() | (1 << 63)
    }
}

/// Returns the upper half of a hash or label. The tag of a hash is never 0.
fn tag(word: u64) -> u64 {
    word & !u64::from(u32::MAX)
}

fn priority(label: u64) -> u64 {
    label & u64::from(u32::MAX)
}

const _: () = assert!(
    JWT_MAX_BYTES <= 8192,
    "the JWT size limit bounds the size of a cache entry"
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SessionId;
    use crate::jwt::AllClaims;
    use proptest::prelude::*;

    fn new_entry(jwt: &str, expires_at: u64) -> Arc<CachedJwt> {
        let claims = Claims {
            session_id: SessionId([0; 16]),
            user_id: "u".into(),
            rev: 1,
            kid: "k".into(),
            issued_at: 0,
            not_before: None,
            expires_at,
            jwt_id: jwt.into(),
            audience: std::iter::empty().collect(),
            all: AllClaims::from_decoded(jwt.as_bytes().to_vec(), 0).unwrap(),
        };
        Arc::new(CachedJwt::new(0, 0, claims))
    }

    fn lookup(cache: &Seen<CachedJwt>, jwt: &str) -> Option<String> {
        cache
            .find(jwt)
            .as_deref()?
            .as_ref()
            .map(|entry| entry.claims.jwt_id.to_string())
    }

    #[test]
    fn lookup_compares_the_entire_jwt() {
        let cache = Seen::new(64);
        let tail = "x".repeat(HASHED_BYTES);
        let [first, second] = ["a", "b"].map(|head| format!("{head}.{tail}"));
        cache.put(new_entry(&first, 10));
        assert_eq!(
            (
                lookup(&cache, &first),
                lookup(&cache, &second),
                lookup(&cache, &tail)
            ),
            (Some(first.clone()), None, None)
        );
        cache.put(new_entry(&second, 10));
        assert_eq!(
            (lookup(&cache, &first), lookup(&cache, &second)),
            (None, Some(second)),
            "a JWT replaces one with the same suffix"
        );
    }

    #[test]
    fn full_set_evicts_lowest_priority_entry() {
        let cache = Seen::new(SLOTS_PER_SET);
        for n in [50, 20, 40, 30, 60] {
            cache.put(new_entry(&format!("jwt-{n}"), n));
        }
        let retained: Vec<u64> = [20, 30, 40, 50, 60]
            .into_iter()
            .filter(|n| lookup(&cache, &format!("jwt-{n}")).is_some())
            .collect();
        assert_eq!(
            (retained, cache.len()),
            (vec![30, 40, 50, 60], SLOTS_PER_SET)
        );
        cache.sweep_part(0, 1, 40);
        assert_eq!((lookup(&cache, "jwt-30"), cache.len()), (None, 3));
        assert!(lookup(&cache, "jwt-40").is_some());
        cache.clear();
        assert_eq!((lookup(&cache, "jwt-60"), cache.len()), (None, 0));
    }

    #[test]
    fn dropped_cache_frees_its_entries() {
        let cache = Seen::new(64);
        let entry = new_entry("jwt", 10);
        cache.put(entry.clone());
        drop(cache);
        assert_eq!(Arc::strong_count(&entry), 1);
    }

    #[test]
    fn cache_without_slots_stores_nothing() {
        let cache = Seen::new(0);
        cache.put(new_entry("jwt", 10));
        assert_eq!((lookup(&cache, "jwt"), cache.len()), (None, 0));
    }

    proptest! {
        #[test]
        fn lookup_never_returns_a_different_jwt(texts in prop::collection::vec("[ab]{0,6}", 0..40), capacity in 0usize..16) {
            let cache = Seen::new(capacity);
            for (n, text) in texts.iter().enumerate() {
                cache.put(new_entry(text, n as u64));
                for text in &texts {
                    prop_assert!(lookup(&cache, text).is_none_or(|hit| hit == *text));
                }
                prop_assert!(capacity == 0 || lookup(&cache, text).is_some(), "the newest entry should be cached");
            }
            prop_assert!(cache.len() <= capacity.div_ceil(SLOTS_PER_SET).next_power_of_two() * SLOTS_PER_SET);
        }
    }
}
