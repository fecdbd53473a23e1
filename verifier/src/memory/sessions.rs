//! Sessions that were individually revoked or changed.

use super::shards::{Shards, Spread};
use super::{Full, Room, Until};
use crate::SessionId;
use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};

/// A value and an expiration time for each tracked session.
pub(super) struct Sessions<V> {
    shards: Shards<HashMap<RandomPart, V, Spread>>,
    count: AtomicUsize,
}

/// A value in a [`SessionTable`].
pub(super) trait Entry: Copy {
    fn until(self) -> Until;
    /// Merges this entry with a later one for the same session.
    fn and(self, later: Self) -> Self;
}

/// A revoked session needs only an expiry.
impl Entry for Until {
    fn until(self) -> Until {
        self
    }

    fn and(self, later: Self) -> Self {
        self.max(later)
    }
}

/// The latest change to an active session.
#[derive(Clone, Copy)]
pub(super) struct LastChange {
    pub(super) index: u64,
    pub(super) until: Until,
}

impl Entry for LastChange {
    fn until(self) -> Until {
        self.until
    }

    fn and(self, later: Self) -> Self {
        Self {
            index: self.index.max(later.index),
            until: self.until.max(later.until),
        }
    }
}

/// A session ID used as a hash key.
#[derive(PartialEq, Eq)]
struct RandomPart([u8; 16]);

impl Hash for RandomPart {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let [_, .., _] = self.0;
        state.write_u64(u64::from_le_bytes(
            self.0[..8].try_into().expect("half of 16 bytes are 8"),
        ));
        state.write_u64(u64::from_le_bytes(
            self.0[8..].try_into().expect("half of 16 bytes are 8"),
        ));
    }
}

impl<V> Default for Sessions<V> {
    fn default() -> Self {
        Self {
            shards: Shards::default(),
            count: AtomicUsize::new(0),
        }
    }
}

impl<V: Entry> Sessions<V> {
    pub(super) fn put(&self, id: &SessionId, entry: V, room: &Room) -> Result<(), Full> {
        let mut part = self.shards.write(id.0[15]);
        if let Some(known) = part.get_mut(&RandomPart(id.0)) {
            *known = known.and(entry);
            return Ok(());
        }
        room.take()?;
        // Increment the count before inserting, so that a lookup that reads 0 can skip the table.
        self.count.fetch_add(1, Ordering::Release);
        part.insert(RandomPart(id.0), entry);
        Ok(())
    }

    pub(super) fn get(&self, id: &SessionId) -> Option<V> {
        if self.count.load(Ordering::Acquire) == 0 {
            return None;
        }
        self.shards.read(id.0[15]).get(&RandomPart(id.0)).copied()
    }

    /// Deletes a shard's entries that expire at or before `expired_until`, and returns their
    /// number.
    pub(super) fn sweep(&self, part: usize, over: Until) -> usize {
        let mut part = self.shards.write(part as u8);
        let forgotten = forget(&mut part, |entry| entry.until() <= over);
        self.count.fetch_sub(forgotten, Ordering::Release);
        forgotten
    }

    pub(super) fn clear(&self) -> usize {
        let forgotten = self
            .shards
            .each()
            .map(|mut part| std::mem::take(&mut *part).len())
            .sum();
        self.count.fetch_sub(forgotten, Ordering::Release);
        forgotten
    }
}

/// Removes expired entries, and shrinks the table if it is less than 3/8 full to bound the memory
/// per entry.
pub(super) fn forget<K: Eq + Hash, V>(
    table: &mut HashMap<K, V, Spread>,
    is_over: impl Fn(&V) -> bool,
) -> usize {
    let before = table.len();
    table.retain(|_, value| !is_over(value));
    if table.len() < table.capacity() / 8 * 3 {
        table.shrink_to_fit();
    }
    before - table.len()
}
