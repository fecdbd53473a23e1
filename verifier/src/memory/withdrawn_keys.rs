//! Tracks withdrawn signing keys.

use super::{Capacity, Expiry, Full};
use arc_swap::ArcSwap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Withdrawn key IDs and their expiry times. Withdrawals are rare, so a list is enough.
#[derive(Default)]
pub(super) struct WithdrawnKeys {
    kids: ArcSwap<Vec<(String, Expiry)>>,
    count: AtomicUsize,
}

impl WithdrawnKeys {
    pub(super) fn insert(&self, kid: &str, until: Expiry, capacity: &Capacity) -> Result<(), Full> {
        let mut kids = Vec::clone(&self.kids.load());
        match kids.iter_mut().find(|(stored_kid, _)| stored_kid == kid) {
            Some((_, expiry)) => *expiry = until.max(*expiry),
            None => {
                capacity.reserve()?;
                kids.push((kid.to_owned(), until));
            }
        }
        self.set(kids);
        Ok(())
    }

    pub(super) fn contains(&self, kid: &str) -> bool {
        self.count.load(Ordering::Acquire) > 0
            && self
                .kids
                .load()
                .iter()
                .any(|(stored_kid, _)| stored_kid == kid)
    }

    /// Deletes expired entries, except for keys that are still published.
    pub(super) fn sweep(&self, expired_until: Expiry, published: &[String]) -> usize {
        let kids = self.kids.load();
        let remaining: Vec<_> = kids
            .iter()
            .filter(|(kid, until)| *until > expired_until || published.contains(kid))
            .cloned()
            .collect();
        let removed = kids.len() - remaining.len();
        if removed > 0 {
            self.set(remaining);
        }
        removed
    }

    fn set(&self, kids: Vec<(String, Expiry)>) {
        let count = kids.len();
        self.kids.store(Arc::new(kids));
        self.count.store(count, Ordering::Release);
    }
}
