//! A cache of verified JWTs. Identical strings have the same signature and claims, so those are not
//! checked again. Timestamps and revocations are checked every time.
//!
//! The cache has a fixed number of slots, in sets of four. A hit takes no lock and allocates
//! nothing. A hash selects the set, and then the entire JWT is compared.

use crate::jwt::{Claims, JWT_MAX_BYTES};
use crate::memory::{Alive, Spread};
use arc_swap::ArcSwapOption;
use std::fmt;
use std::hash::{BuildHasher as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const WAYS: usize = 4;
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

pub(crate) struct Known {
    /// The epoch of the [`Core`](crate::core::Core) when the JWT was verified.
    pub(crate) epoch: u64,
    /// How many times the [`Memory`](crate::memory::Memory) had been cleared when the JWT was
    /// verified.
    pub(crate) clears: u64,
    /// The claims, which also hold the encoded JWT.
    pub(crate) claims: Claims,
    pub(crate) alive: Alive,
}

impl Known {
    pub(crate) fn new(epoch: u64, clears: u64, claims: Claims) -> Self {
        Self {
            epoch,
            clears,
            claims,
            alive: Alive::default(),
        }
    }
}

impl Kept for Known {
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
    spread: Spread,
}

/// A group of slots that fills one CPU cache line.
#[repr(align(64))]
struct Set<T> {
    places: [ArcSwapOption<T>; WAYS],
    /// Each label packs the upper half of the entry's hash with its priority, or is 0 for an empty
    /// slot.
    labels: [AtomicU64; WAYS],
}

impl<T> Default for Set<T> {
    fn default() -> Self {
        Self {
            places: Default::default(),
            labels: Default::default(),
        }
    }
}

/// Dropping an `ArcSwap` visits every thread in the process. Empty slots own nothing, so their
/// destructors are skipped.
impl<T> Drop for Seen<T> {
    fn drop(&mut self) {
        let sets = std::mem::take(&mut self.sets).into_vec();
        let places = sets.into_iter().flat_map(|set| set.places);
        places
            .filter(|place| place.load().is_none())
            .for_each(std::mem::forget);
    }
}

impl<T> fmt::Debug for Seen<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seen").finish_non_exhaustive()
    }
}

impl<T: Kept> Seen<T> {
    /// Creates a cache with `capacity` slots, rounded up to a power of two. Zero disables caching.
    #[must_use]
    pub fn new(places: usize) -> Self {
        let sets = if places == 0 {
            0
        } else {
            places.div_ceil(WAYS).next_power_of_two()
        };
        Self {
            sets: (0..sets).map(|_| Set::default()).collect(),
            spread: Spread::default(),
        }
    }

    /// Looks up the entry for an encoded JWT.
    pub fn find(&self, text: &str) -> Option<arc_swap::Guard<Option<Arc<T>>>> {
        let hash = self.hash(text);
        let set = self.set(hash)?;
        let labelled = set
            .labels
            .iter()
            .zip(&set.places)
            .filter(|(label, _)| tag(label.load(Ordering::Acquire)) == tag(hash));
        labelled
            .map(|(_, place)| place.load())
            .find(|known| known.as_ref().is_some_and(|known| known.jwt() == text))
    }

    /// Stores a verified JWT.
    pub fn put(&self, known: Arc<T>) {
        let hash = self.hash(known.jwt());
        let Some(set) = self.set(hash) else { return };
        let same = |place: &usize| tag(set.labels[*place].load(Ordering::Relaxed)) == tag(hash);
        // Start at a different slot for each hash. Otherwise, among entries with the same priority,
        // the first one would always be replaced.
        let first = (hash >> 40) as usize;
        let lowest = || {
            (first..first + WAYS)
                .map(|place| place % WAYS)
                .min_by_key(|place| priority(set.labels[*place].load(Ordering::Relaxed)))
        };
        let Some(place) = (0..WAYS).find(same).or_else(lowest) else {
            return;
        };
        let label = tag(hash) | u64::from(u32::try_from(known.priority()).unwrap_or(u32::MAX));
        set.places[place].store(Some(known));
        set.labels[place].store(label, Ordering::Release);
    }

    /// Removes the entries with a priority below `min_priority` from one shard.
    pub fn sweep_part(&self, part: usize, of: usize, least: u64) {
        for set in self.sets.iter().skip(part % of).step_by(of) {
            for (label, place) in set.labels.iter().zip(&set.places) {
                let found = label.load(Ordering::Relaxed);
                if found != 0 && priority(found) < least {
                    label.store(0, Ordering::Relaxed);
                    place.store(None);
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

    fn set(&self, hash: u64) -> Option<&Set<T>> {
        let mask = self.sets.len().checked_sub(1)?;
        self.sets.get(hash as usize & mask)
    }

    fn hash(&self, text: &str) -> u64 {
        let bytes = text.as_bytes();
        let mut hasher = self.spread.build_hasher();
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
    "what is kept of one JWT is bounded by its length"
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SessionId;
    use crate::jwt::AllClaims;
    use proptest::prelude::*;

    fn known(text: &str, expires_at: u64) -> Arc<Known> {
        let claims = Claims {
            session_id: SessionId([0; 16]),
            user_id: "u".into(),
            rev: 1,
            kid: "k".into(),
            issued_at: 0,
            not_before: None,
            expires_at,
            jwt_id: text.into(),
            audience: std::iter::empty().collect(),
            all: AllClaims::from_decoded(text.as_bytes().to_vec(), 0).unwrap(),
        };
        Arc::new(Known::new(0, 0, claims))
    }

    fn found(seen: &Seen<Known>, text: &str) -> Option<String> {
        seen.find(text)
            .as_deref()?
            .as_ref()
            .map(|known| known.claims.jwt_id.to_string())
    }

    #[test]
    fn the_whole_text_is_compared() {
        let seen = Seen::new(64);
        let tail = "x".repeat(HASHED_BYTES);
        let [one, other] = ["a", "b"].map(|head| format!("{head}.{tail}"));
        seen.put(known(&one, 10));
        assert_eq!(
            (
                found(&seen, &one),
                found(&seen, &other),
                found(&seen, &tail)
            ),
            (Some(one.clone()), None, None)
        );
        seen.put(known(&other, 10));
        assert_eq!(
            (found(&seen, &one), found(&seen, &other)),
            (None, Some(other)),
            "of two that end alike one is kept"
        );
    }

    #[test]
    fn full_set_replaces_the_lowest_priority() {
        let seen = Seen::new(WAYS);
        for n in [50, 20, 40, 30, 60] {
            seen.put(known(&format!("jwt-{n}"), n));
        }
        let kept: Vec<u64> = [20, 30, 40, 50, 60]
            .into_iter()
            .filter(|n| found(&seen, &format!("jwt-{n}")).is_some())
            .collect();
        assert_eq!((kept, seen.len()), (vec![30, 40, 50, 60], WAYS));
        seen.sweep_part(0, 1, 40);
        assert_eq!((found(&seen, "jwt-30"), seen.len()), (None, 3));
        assert!(found(&seen, "jwt-40").is_some());
        seen.clear();
        assert_eq!((found(&seen, "jwt-60"), seen.len()), (None, 0));
    }

    #[test]
    fn dropped_cache_frees_its_entries() {
        let (seen, entry) = (Seen::new(64), known("jwt", 10));
        seen.put(entry.clone());
        drop(seen);
        assert_eq!(Arc::strong_count(&entry), 1);
    }

    #[test]
    fn cache_without_slots_stores_nothing() {
        let seen = Seen::new(0);
        seen.put(known("jwt", 10));
        assert_eq!((found(&seen, "jwt"), seen.len()), (None, 0));
    }

    proptest! {
        #[test]
        fn lookup_finds_only_its_own_text(texts in prop::collection::vec("[ab]{0,6}", 0..40), places in 0usize..16) {
            let seen = Seen::new(places);
            for (n, text) in texts.iter().enumerate() {
                seen.put(known(text, n as u64));
                for text in &texts {
                    prop_assert!(found(&seen, text).is_none_or(|it| it == *text));
                }
                prop_assert!(places == 0 || found(&seen, text).is_some(), "the newest is there");
            }
            prop_assert!(seen.len() <= places.div_ceil(WAYS).next_power_of_two() * WAYS);
        }
    }
}
