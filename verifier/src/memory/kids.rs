//! Tracks withdrawn signing keys.

use super::{Full, Room, Until};
use arc_swap::ArcSwap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Withdrawn key IDs and their expiry times. Withdrawals are rare, so a list is enough.
#[derive(Default)]
pub(super) struct Kids {
    kids: ArcSwap<Vec<(String, Until)>>,
    count: AtomicUsize,
}

impl Kids {
    pub(super) fn put(&self, kid: &str, until: Until, room: &Room) -> Result<(), Full> {
        let mut kids = Vec::clone(&self.kids.load());
        match kids.iter_mut().find(|(known, _)| known == kid) {
            Some((_, known)) => *known = until.max(*known),
            None => {
                room.take()?;
                kids.push((kid.to_owned(), until));
            }
        }
        self.set(kids);
        Ok(())
    }

    pub(super) fn contains(&self, kid: &str) -> bool {
        self.count.load(Ordering::Acquire) > 0
            && self.kids.load().iter().any(|(known, _)| known == kid)
    }

    /// Deletes expired entries, except for keys that are still published.
    pub(super) fn sweep(&self, over: Until, published: &[String]) -> usize {
        let kids = self.kids.load();
        let left: Vec<_> = kids
            .iter()
            .filter(|(kid, until)| *until > over || published.contains(kid))
            .cloned()
            .collect();
        let forgotten = kids.len() - left.len();
        if forgotten > 0 {
            self.set(left);
        }
        forgotten
    }

    fn set(&self, kids: Vec<(String, Until)>) {
        let count = kids.len();
        self.kids.store(Arc::new(kids));
        self.count.store(count, Ordering::Release);
    }
}
