//! Tracks the reads that are waiting for a read-index round. Rounds overlap, so a read does not
//! have to wait for an earlier round to finish. Performs no I/O.

use crate::raft::cluster::gather::{Pickup, Pickups};
use curfew_model::domain::LogIndex;
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// The maximum number of queued reads. The channel that feeds the queue has the same capacity.
pub(crate) const WAITERS_MAX: usize = 16_384;

/// Delivers the read index once this node has applied it.
pub(crate) type Waiter = oneshot::Sender<(LogIndex, Pickup)>;

/// The waiting reads, oldest first.
#[derive(Default)]
pub(crate) struct Barriers {
    /// Each read is paired with the first round that starts after its arrival.
    waiting: VecDeque<(u64, Waiter)>,
    next_round: u64,
    /// Whether some waiting read may not be covered by a running round.
    needs_round: bool,
}

impl Barriers {
    pub(crate) fn has_room(&self) -> bool {
        self.waiting.len() < WAITERS_MAX
    }

    pub(crate) fn needs_round(&self) -> bool {
        self.needs_round
    }

    pub(crate) fn add(&mut self, waiter: Waiter) {
        self.waiting.push_back((self.next_round, waiter));
        self.needs_round = true;
    }

    /// Starts a round and returns its number.
    pub(crate) fn begin_round(&mut self) -> u64 {
        self.needs_round = false;
        self.next_round += 1;
        self.next_round - 1
    }

    /// Releases only the reads that arrived before the round started (G2).
    pub(crate) fn round_succeeded(&mut self, round: u64, index: LogIndex) -> Pickups {
        assert!(round < self.next_round, "a round ends before it begins");
        let (pickups, pickup) = Pickups::new();
        while let Some((_, waiter)) = self.waiting.pop_front_if(|(first, _)| *first <= round) {
            let _ = waiter.send((index, pickup.clone()));
        }
        self.needs_round &= !self.waiting.is_empty();
        pickups
    }

    /// Removes canceled reads and requests another round for the rest.
    pub(crate) fn round_failed(&mut self) {
        self.waiting.retain(|(_, waiter)| !waiter.is_closed());
        self.needs_round = !self.waiting.is_empty();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(barriers: &mut Barriers) -> impl FnMut() -> Option<LogIndex> + use<> {
        let (waiter, mut answer) = oneshot::channel();
        barriers.add(waiter);
        move || answer.try_recv().ok().map(|(index, _)| index)
    }

    #[test]
    fn g2_earlier_round_releases_no_later_read() {
        let mut barriers = Barriers::default();
        let mut early = read(&mut barriers);
        let first = barriers.begin_round();
        let mut late = read(&mut barriers);
        let pickups = barriers.round_succeeded(first, 7);
        assert!(!pickups.are_done());
        assert_eq!((early(), late()), (Some(7), None));
        assert!(barriers.needs_round() && pickups.are_done());
    }

    #[test]
    fn later_round_overtakes_a_stuck_one() {
        let mut barriers = Barriers::default();
        let mut answer = read(&mut barriers);
        let (_stuck, later) = (barriers.begin_round(), barriers.begin_round());
        barriers.round_succeeded(later, 9);
        assert_eq!(answer(), Some(9));
        barriers.round_failed();
        assert!(!barriers.needs_round());
    }

    #[test]
    fn waiting_reads_are_bounded_while_rounds_fail() {
        let (mut barriers, mut kept) = (Barriers::default(), Vec::new());
        for _ in 0..3 {
            while barriers.has_room() {
                kept.push(read(&mut barriers));
            }
            barriers.begin_round();
            barriers.round_failed();
            assert!(barriers.needs_round());
        }
        assert_eq!(kept.len(), WAITERS_MAX);
        drop(kept);
        barriers.round_failed();
        assert!(barriers.has_room() && !barriers.needs_round());
    }
}
