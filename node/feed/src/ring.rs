//! A ring buffer of the most recent frames, shared by all streams. Each stream stores only its
//! position in the ring.

use super::frame::{Frame, RevocationFrames};
use curfew_model::domain::LogIndex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone, Debug)]
pub(crate) enum RingItem {
    /// A log entry with revocations.
    Revocation(LogIndex, Arc<RevocationFrames>),
    /// A heartbeat, and the last index that was published before it.
    Heartbeat(LogIndex, Frame),
    /// The signing key or the published keys changed.
    SigningKeys(Frame),
    /// A request for acknowledgments.
    Confirm(Frame),
    /// Cluster time was set back, so every stream must send `resync`.
    ClockRollback,
    /// A snapshot replaced all entries up to this index; streams read its revocations from the
    /// state.
    SnapshotInstalled(LogIndex),
}

/// An item's sequence number, counted from process start.
pub(crate) type RingOffset = u64;

#[derive(Debug)]
pub(crate) struct Ring {
    items: VecDeque<RingItem>,
    /// The offset of the oldest item.
    first_offset: RingOffset,
    capacity: usize,
    head: SharedHead,
}

/// A shared copy of the ring's head offset that can be read without locking.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedHead(Arc<AtomicU64>);

impl SharedHead {
    /// Returns whether a reader at `offset` is caught up. To avoid missing an item, consume the
    /// wakeup signal before calling this.
    pub(crate) fn is_at(&self, offset: RingOffset) -> bool {
        self.0.load(Ordering::Acquire) == offset
    }
}

/// The ring has already dropped items that the stream needs.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Lagged;

impl Ring {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            items: VecDeque::new(),
            first_offset: 0,
            capacity: capacity.max(1),
            head: SharedHead::default(),
        }
    }

    /// Appends an item, dropping the oldest one if the ring is full.
    pub(crate) fn push(&mut self, item: RingItem) {
        if self.items.len() == self.capacity {
            self.items.pop_front();
            self.first_offset += 1;
        }
        self.items.push_back(item);
        self.head.0.store(self.head(), Ordering::Release);
    }

    pub(crate) fn shared_head(&self) -> SharedHead {
        self.head.clone()
    }

    /// Returns the offset just past the last item.
    pub(crate) fn head(&self) -> RingOffset {
        self.first_offset + self.items.len() as u64
    }

    /// Returns at most `max` items, starting at `from`.
    pub(crate) fn read(
        &self,
        from: RingOffset,
        max: usize,
    ) -> Result<impl Iterator<Item = &RingItem>, Lagged> {
        let skip = from.checked_sub(self.first_offset).ok_or(Lagged)?;
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        Ok(self.items.iter().skip(skip).take(max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn indexes(ring: &Ring, from: RingOffset, max: usize) -> Result<Vec<LogIndex>, Lagged> {
        let index = |item: &RingItem| {
            if let RingItem::SnapshotInstalled(index) = item {
                *index
            } else {
                0
            }
        };
        ring.read(from, max).map(|items| items.map(index).collect())
    }

    #[test]
    fn read_fails_only_if_items_were_dropped() {
        let mut ring = Ring::new(3);
        for index in 10..15 {
            ring.push(RingItem::SnapshotInstalled(index));
        }
        assert_eq!(ring.head(), 5);
        assert_eq!(indexes(&ring, 2, 9), Ok(vec![12, 13, 14]));
        assert_eq!(indexes(&ring, 3, 1), Ok(vec![13]));
        assert_eq!(indexes(&ring, 5, 9), Ok(vec![]));
        assert_eq!(indexes(&ring, 1, 9), Err(Lagged));
    }

    #[test]
    fn shared_head_advances_on_push() {
        let mut ring = Ring::new(2);
        let head = ring.shared_head();
        assert!(head.is_at(0));
        for offset in 1..5 {
            ring.push(RingItem::ClockRollback);
            assert!(head.is_at(offset) && head.is_at(ring.head()) && !head.is_at(offset - 1));
        }
    }
}
