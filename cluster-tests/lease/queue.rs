//! A time-ordered event queue. Simultaneous events run in insertion order.

use crate::machine::TrueTime;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A run lasts under 2^24 us and schedules under 2^22 events, with under 2^18 pending at once, so
/// the time, sequence number, and slot fit in 64 bits.
const ORDER_BITS: u32 = 22;
const PLACE_BITS: u32 = 18;

/// The heap holds only packed keys, while the events stay in `slots`.
pub(crate) struct EventQueue<T> {
    beginning: TrueTime,
    planned: u64,
    heap: BinaryHeap<Reverse<u64>>,
    places: Vec<Option<T>>,
    free: Vec<usize>,
}

impl<T> EventQueue<T> {
    pub(crate) fn new(beginning: TrueTime) -> Self {
        Self {
            beginning,
            planned: 0,
            heap: BinaryHeap::with_capacity(128),
            places: Vec::with_capacity(128),
            free: Vec::with_capacity(128),
        }
    }

    pub(crate) fn push(&mut self, at: TrueTime, what: T) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.places.push(None);
            self.places.len() - 1
        });
        self.places[place] = Some(what);
        self.planned += 1;
        assert!(self.planned < 1 << ORDER_BITS && place < 1 << PLACE_BITS);
        self.heap.push(Reverse(
            (at - self.beginning) << (ORDER_BITS + PLACE_BITS)
                | self.planned << PLACE_BITS
                | place as u64,
        ));
    }

    pub(crate) fn pop(&mut self) -> Option<(TrueTime, T)> {
        let Reverse(key) = self.heap.pop()?;
        let place = (key & ((1 << PLACE_BITS) - 1)) as usize;
        self.free.push(place);
        let what = self.places[place]
            .take()
            .expect("what is planned is in its place");
        Some((self.beginning + (key >> (ORDER_BITS + PLACE_BITS)), what))
    }
}
