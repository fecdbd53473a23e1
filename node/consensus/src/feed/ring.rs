//! A ring buffer of the most recent frames, shared by all streams. Each stream stores only its
//! position in the ring.

use super::frame::{Frame, RevocationFrames};
use curfew_model::domain::LogIndex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone, Debug)]
pub(super) enum RingItem {
    /// A log entry with revocations.
    Revocation(LogIndex, Arc<RevocationFrames>),
    /// A log entry that revokes only the older JWTs of an active session. It is sent only to
    /// subscribers that support session changes.
    Change(LogIndex, Arc<RevocationFrames>),
    /// A heartbeat, and the last index that was published before it.
    Heartbeat(LogIndex, Frame),
    /// The signing key or the published keys changed.
    SigningKeys(Frame),
    /// A request for acknowledgments.
    Confirm(Frame),
    /// Cluster time was set back, so every stream must send `resync`.
    SetBack,
    /// A snapshot replaced all entries up to this index; streams read its revocations from the
    /// state.
    Installed(LogIndex),
}

/// An item's sequence number, counted from process start.
pub(super) type Place = u64;

#[derive(Debug)]
pub(super) struct Ring {
    items: VecDeque<RingItem>,
    /// The offset of the oldest item.
    first: Place,
    max: usize,
    head: Head,
}

/// A shared copy of the ring's head offset that can be read without locking.
#[derive(Clone, Debug, Default)]
pub(super) struct Head(Arc<AtomicU64>);

impl Head {
    /// Returns whether a reader at `offset` is caught up. To avoid missing an item, consume the
    /// wakeup signal before calling this.
    pub(super) fn is_at(&self, place: Place) -> bool {
        self.0.load(Ordering::Acquire) == place
    }
}

/// The ring has already dropped items that the stream needs.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Overtaken;

impl Ring {
    pub(super) fn new(max: usize) -> Self {
        Self {
            items: VecDeque::new(),
            first: 0,
            max: max.max(1),
            head: Head::default(),
        }
    }

    /// Appends an item, dropping the oldest one if the ring is full.
    pub(super) fn push(&mut self, item: RingItem) {
        if self.items.len() == self.max {
            self.items.pop_front();
            self.first += 1;
        }
        self.items.push_back(item);
        self.head.0.store(self.head(), Ordering::Release);
    }

    pub(super) fn head_for_all(&self) -> Head {
        self.head.clone()
    }

    /// Returns the offset just past the last item.
    pub(super) fn head(&self) -> Place {
        self.first + self.items.len() as u64
    }

    /// Returns at most `max` items, starting at `from`.
    pub(super) fn read(
        &self,
        from: Place,
        max: usize,
    ) -> Result<impl Iterator<Item = &RingItem>, Overtaken> {
        let skip = from.checked_sub(self.first).ok_or(Overtaken)?;
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        Ok(self.items.iter().skip(skip).take(max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn indexes(ring: &Ring, from: Place, max: usize) -> Result<Vec<LogIndex>, Overtaken> {
        let index = |item: &RingItem| {
            if let RingItem::Installed(index) = item {
                *index
            } else {
                0
            }
        };
        ring.read(from, max).map(|items| items.map(index).collect())
    }

    #[test]
    fn reader_gets_every_item_or_an_overtaken_error() {
        let mut ring = Ring::new(3);
        for index in 10..15 {
            ring.push(RingItem::Installed(index));
        }
        assert_eq!(ring.head(), 5);
        assert_eq!(indexes(&ring, 2, 9), Ok(vec![12, 13, 14]));
        assert_eq!(indexes(&ring, 3, 1), Ok(vec![13]));
        assert_eq!(indexes(&ring, 5, 9), Ok(vec![]));
        assert_eq!(indexes(&ring, 1, 9), Err(Overtaken));
    }

    #[test]
    fn caught_up_reader_needs_no_lock() {
        let mut ring = Ring::new(2);
        let head = ring.head_for_all();
        assert!(head.is_at(0));
        for place in 1..5 {
            ring.push(RingItem::SetBack);
            assert!(head.is_at(place) && head.is_at(ring.head()) && !head.is_at(place - 1));
        }
    }
}
