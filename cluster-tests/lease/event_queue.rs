//! A time-ordered event queue. Simultaneous events run in insertion order.

use crate::clocks::TrueTime;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A run lasts under 2^24 us and schedules under 2^22 events, with under 2^18 pending at once, so
/// the time, sequence number, and slot fit in 64 bits.
const SEQUENCE_BITS: u32 = 22;
const SLOT_BITS: u32 = 18;

/// The heap holds only packed keys, while the events stay in `slots`.
pub(crate) struct EventQueue<T> {
    start_time: TrueTime,
    sequence: u64,
    heap: BinaryHeap<Reverse<u64>>,
    slots: Vec<Option<T>>,
    free_slots: Vec<usize>,
}

impl<T> EventQueue<T> {
    pub(crate) fn new(start_time: TrueTime) -> Self {
        Self {
            start_time,
            sequence: 0,
            heap: BinaryHeap::with_capacity(128),
            slots: Vec::with_capacity(128),
            free_slots: Vec::with_capacity(128),
        }
    }

    pub(crate) fn push(&mut self, at: TrueTime, event: T) {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        self.sequence += 1;
        assert!(self.sequence < 1 << SEQUENCE_BITS && slot < 1 << SLOT_BITS);
        self.heap.push(Reverse(
            (at - self.start_time) << (SEQUENCE_BITS + SLOT_BITS)
                | self.sequence << SLOT_BITS
                | slot as u64,
        ));
    }

    pub(crate) fn pop(&mut self) -> Option<(TrueTime, T)> {
        let Reverse(key) = self.heap.pop()?;
        let slot = (key & ((1 << SLOT_BITS) - 1)) as usize;
        self.free_slots.push(slot);
        let event = self.slots[slot]
            .take()
            .expect("a queued event's slot is occupied");
        Some((
            self.start_time + (key >> (SEQUENCE_BITS + SLOT_BITS)),
            event,
        ))
    }
}
