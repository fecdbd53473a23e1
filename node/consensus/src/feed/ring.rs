//! A ring buffer of the most recent frames, shared by all streams. Each stream stores only its
//! position in the ring.

use super::frame::{Frame, RevocationFrames};
use curfew_model::domain::LogIndex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// An item of the ring; streams send them in this order.
#[derive(Clone, Debug)]
pub(super) enum RingItem {
    /// A log entry with revocations.
    Revocation(LogIndex, Arc<RevocationFrames>),
    /// A log entry that ends only the older JWTs of a session that continues. Subscribers that do
    /// not know such revocations do not get it.
    Change(LogIndex, Arc<RevocationFrames>),
    /// A heartbeat, and the last index that was published before it.
    Heartbeat(LogIndex, Frame),
    /// The signing key or the published keys changed.
    SigningKeys(Frame),
    /// A caller waits for acknowledgements.
    Confirm(Frame),
    /// Cluster time was set back: every stream must send `resync`.
    SetBack,
    /// A snapshot replaced all entries up to this index; streams read its revocations from the
    /// state.
    Installed(LogIndex),
}

/// The number of the next item that a stream reads; counts from the start of the process.
pub(super) type Place = u64;

/// The most recent items, at most `max`.
#[derive(Debug)]
pub(super) struct Ring {
    items: VecDeque<RingItem>,
    /// The place of the oldest item in the ring.
    first: Place,
    max: usize,
    head: Head,
}

/// The place after the last item, readable without locking the ring. Clones share the value.
#[derive(Clone, Debug, Default)]
pub(super) struct Head(Arc<AtomicU64>);

impl Head {
    /// Whether there is no item at or after `place`. A caller that first marks its wake-up as seen
    /// misses no later item.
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

    /// Adds an item; drops the oldest one if the ring is full.
    pub(super) fn push(&mut self, item: RingItem) {
        if self.items.len() == self.max {
            self.items.pop_front();
            self.first += 1;
        }
        self.items.push_back(item);
        self.head.0.store(self.head(), Ordering::Release);
    }

    /// The place after the last item, for streams that have not locked the ring.
    pub(super) fn head_for_all(&self) -> Head {
        self.head.clone()
    }

    /// The place after the last item.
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
