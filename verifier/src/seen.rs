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

/// Slots in a set.
const WAYS: usize = 4;
/// How many bytes at the end of a JWT are hashed. They belong to its signature. Only verified JWTs
/// are cached, so an attacker who wants to fill one set needs valid signatures.
const HASHED_BYTES: usize = 24;

/// What the cache stores for a verified JWT.
pub trait Kept {
    /// The text of the JWT.
    fn jwt(&self) -> &str;

    /// In a full set, the entry with the lowest value makes room.
    fn priority(&self) -> u64;
}

/// What a verifier stores for a verified JWT.
pub(crate) struct Known {
    /// The epoch of the keys and the issuer at the check ([`Core`](crate::core::Core) counts it).
    pub(crate) epoch: u64,
    /// How often the memory had been cleared by then ([`Memory`](crate::memory::Memory) counts it).
    pub(crate) clears: u64,
    /// The claims, with the text of the JWT.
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

    /// When the JWT expires, in seconds since the epoch.
    fn priority(&self) -> u64 {
        self.claims.expires_at
    }
}

/// The cache.
pub struct Seen<T> {
    sets: Box<[Set<T>]>,
    spread: Spread,
}

/// A set fills one cache line of the processor.
#[repr(align(64))]
struct Set<T> {
    places: [ArcSwapOption<T>; WAYS],
    /// For each slot: the upper half of the hash, and the priority; 0 if the slot is empty.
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

/// To drop a slot, `arc_swap` visits each thread of the process. An empty slot owns nothing, so it is
/// forgotten instead.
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
    /// A cache with at least this many slots, a power of two. With 0 it stores nothing.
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

    /// The entry of this text.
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

    /// Deletes the entries with a priority below `least`, in one of `of` parts.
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

    /// Deletes all entries.
    pub(crate) fn clear(&self) {
        self.sweep_part(0, 1, u64::MAX);
    }

    /// How many entries there are.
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

/// The upper half of a hash or a label. For a hash it is never 0.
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
        /// For any strings and any number of slots, a lookup returns only the entry that was stored
        /// for the same string.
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
