//! Shares the pages of a revoked application's sessions between older verifiers. They all request
//! the same pages at once, and building a copy for each would delay the node's other requests.

use super::encoded_list::EncodedList;
use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// About 60 MB at the largest page size.
const PAGES_MAX: usize = 256;

/// Everything that determines the contents of a page.
#[derive(PartialEq, Eq)]
pub(crate) struct PageKey {
    pub(crate) index: LogIndex,
    pub(crate) from: LogIndex,
    pub(crate) limit: usize,
    pub(crate) is_redacted: bool,
    pub(crate) until: Timestamp,
}

/// The revocations, and the `from` of the next page, if any.
type Page = (Arc<EncodedList>, Option<LogIndex>);
type Slots = VecDeque<(PageKey, Arc<OnceLock<Page>>)>;

#[derive(Default)]
pub(crate) struct PageCache(Mutex<Slots>);

impl PageCache {
    pub(crate) fn get_or_build(&self, key: PageKey, build: impl FnOnce() -> Page) -> Page {
        let mut slots = self.slots();
        let position = slots.iter().position(|(other, _)| *other == key);
        let existing = position.and_then(|position| slots.remove(position));
        let slot = existing.map(|(_, slot)| slot).unwrap_or_default();
        slots.push_front((key, slot.clone()));
        slots.truncate(PAGES_MAX);
        drop(slots);
        slot.get_or_init(build).clone()
    }

    pub(crate) fn remove_expired(&self, now: Timestamp) {
        self.slots().retain(|(key, _)| key.until >= now);
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_is_rebuilt_only_after_eviction_or_expiry() {
        let cache = PageCache::default();
        let is_built = |from| {
            let mut was_called = false;
            let key = PageKey {
                index: 1,
                from,
                limit: 1,
                is_redacted: false,
                until: Timestamp(5),
            };
            cache.get_or_build(key, || {
                was_called = true;
                Page::default()
            });
            was_called
        };
        assert!((0..=PAGES_MAX as u64).all(is_built));
        assert_eq!([1, 0, 1].map(is_built), [false, true, false]);
        cache.remove_expired(Timestamp(5));
        assert!(!is_built(1));
        cache.remove_expired(Timestamp(6));
        assert!(is_built(1));
    }
}
