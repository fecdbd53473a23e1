//! Tracks the reads that are waiting for a read-index round. Rounds overlap, so a read does not
//! have to wait for an earlier round to finish. Performs no I/O.

use crate::raft::cluster::batching::{DeliveryGuard, DeliveryTracker};
use curfew_model::domain::LogIndex;
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// The maximum number of queued reads. The channel that feeds the queue has the same capacity.
pub(crate) const WAITERS_MAX: usize = 16_384;

/// Delivers the read index once this node has applied it.
pub(crate) type Waiter = oneshot::Sender<(LogIndex, DeliveryGuard)>;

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
    pub(crate) fn has_capacity(&self) -> bool {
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
    pub(crate) fn complete_round(&mut self, round: u64, index: LogIndex) -> DeliveryTracker {
        assert!(round < self.next_round, "a round ends before it begins");
        let (deliveries, delivery_guard) = DeliveryTracker::new();
        while let Some((_, waiter)) = self
            .waiting
            .pop_front_if(|(first_round, _)| *first_round <= round)
        {
            let _ = waiter.send((index, delivery_guard.clone()));
        }
        self.needs_round &= !self.waiting.is_empty();
        deliveries
    }

    /// Removes canceled reads and requests another round for the rest.
    pub(crate) fn fail_round(&mut self) {
        self.waiting.retain(|(_, waiter)| !waiter.is_closed());
        self.needs_round = !self.waiting.is_empty();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_read(barriers: &mut Barriers) -> impl FnMut() -> Option<LogIndex> + use<> {
        let (waiter, mut receiver) = oneshot::channel();
        barriers.add(waiter);
        move || receiver.try_recv().ok().map(|(index, _)| index)
    }

    #[test]
    fn round_does_not_release_reads_that_arrived_after_it_started() {
        let mut barriers = Barriers::default();
        let mut early = add_read(&mut barriers);
        let first = barriers.begin_round();
        let mut late = add_read(&mut barriers);
        let deliveries = barriers.complete_round(first, 7);
        assert!(!deliveries.is_complete());
        assert_eq!((early(), late()), (Some(7), None));
        assert!(barriers.needs_round() && deliveries.is_complete());
    }

    #[test]
    fn stuck_round_does_not_block_reads() {
        let mut barriers = Barriers::default();
        let mut poll_read = add_read(&mut barriers);
        let _stuck = barriers.begin_round();
        let later = barriers.begin_round();
        barriers.complete_round(later, 9);
        assert_eq!(poll_read(), Some(9));
        barriers.fail_round();
        assert!(!barriers.needs_round());
    }

    #[test]
    fn waiting_reads_are_bounded_while_rounds_fail() {
        let mut barriers = Barriers::default();
        let mut reads = Vec::new();
        for _ in 0..3 {
            while barriers.has_capacity() {
                reads.push(add_read(&mut barriers));
            }
            barriers.begin_round();
            barriers.fail_round();
            assert!(barriers.needs_round());
        }
        assert_eq!(reads.len(), WAITERS_MAX);
        drop(reads);
        barriers.fail_round();
        assert!(barriers.has_capacity() && !barriers.needs_round());
    }
}
