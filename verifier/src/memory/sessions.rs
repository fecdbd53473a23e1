//! Sessions that were individually revoked or changed.

use super::shards::{FastHashBuilder, Shards};
use super::{Capacity, Expiry, Full};
use crate::SessionId;
use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};

/// A value and an expiration time for each tracked session.
pub(super) struct SessionTable<V> {
    shards: Shards<HashMap<SessionKey, V, FastHashBuilder>>,
    count: AtomicUsize,
}

/// A value in a [`SessionTable`].
pub(super) trait Entry: Copy {
    fn expiry(self) -> Expiry;
    /// Merges this entry with a later one for the same session.
    fn merge(self, later: Self) -> Self;
}

/// A revoked session needs only an expiry.
impl Entry for Expiry {
    fn expiry(self) -> Expiry {
        self
    }

    fn merge(self, later: Self) -> Self {
        self.max(later)
    }
}

/// The latest change to an active session.
#[derive(Clone, Copy)]
pub(super) struct LastChange {
    pub(super) index: u64,
    pub(super) until: Expiry,
}

impl Entry for LastChange {
    fn expiry(self) -> Expiry {
        self.until
    }

    fn merge(self, later: Self) -> Self {
        Self {
            index: self.index.max(later.index),
            until: self.until.max(later.until),
        }
    }
}

#[derive(PartialEq, Eq)]
struct SessionKey([u8; 16]);

impl Hash for SessionKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(u64::from_le_bytes(
            self.0[..8].try_into().expect("slice has 8 bytes"),
        ));
        state.write_u64(u64::from_le_bytes(
            self.0[8..].try_into().expect("slice has 8 bytes"),
        ));
    }
}

impl<V> Default for SessionTable<V> {
    fn default() -> Self {
        Self {
            shards: Shards::default(),
            count: AtomicUsize::new(0),
        }
    }
}

impl<V: Entry> SessionTable<V> {
    pub(super) fn insert(&self, id: &SessionId, entry: V, capacity: &Capacity) -> Result<(), Full> {
        let mut shard = self.shards.write(id.0[15]);
        if let Some(existing) = shard.get_mut(&SessionKey(id.0)) {
            *existing = existing.merge(entry);
            return Ok(());
        }
        capacity.reserve()?;
        // Increment the count before inserting, so that a lookup that reads 0 can skip the table.
        self.count.fetch_add(1, Ordering::Release);
        shard.insert(SessionKey(id.0), entry);
        Ok(())
    }

    pub(super) fn get(&self, id: &SessionId) -> Option<V> {
        if self.count.load(Ordering::Acquire) == 0 {
            return None;
        }
        self.shards.read(id.0[15]).get(&SessionKey(id.0)).copied()
    }

    /// Deletes a shard's entries that expire at or before `expired_until`, and returns their
    /// number.
    pub(super) fn sweep(&self, shard_index: usize, expired_until: Expiry) -> usize {
        let mut shard = self.shards.write(shard_index as u8);
        let removed = remove_expired(&mut shard, |entry| entry.expiry() <= expired_until);
        self.count.fetch_sub(removed, Ordering::Release);
        removed
    }

    pub(super) fn clear(&self) -> usize {
        let removed = self
            .shards
            .write_each()
            .map(|mut shard| std::mem::take(&mut *shard).len())
            .sum();
        self.count.fetch_sub(removed, Ordering::Release);
        removed
    }
}

/// Removes expired entries, and shrinks the table if it is less than 3/8 full to bound the memory
/// per entry.
pub(super) fn remove_expired<K: Eq + Hash, V>(
    table: &mut HashMap<K, V, FastHashBuilder>,
    is_expired: impl Fn(&V) -> bool,
) -> usize {
    let old_len = table.len();
    table.retain(|_, value| !is_expired(value));
    if table.len() < table.capacity() / 8 * 3 {
        table.shrink_to_fit();
    }
    old_len - table.len()
}
