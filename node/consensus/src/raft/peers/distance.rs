//! Measures the round-trip time to the other nodes, and derives how much to extend timeouts.

use curfew_model::domain::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The number of samples retained per node. Only the minimum is used, because the others include
/// scheduling delays or retransmissions.
const SAMPLES_MAX: usize = 32;
/// With fewer samples, a load spike could be mistaken for network latency.
const SAMPLES_CERTAIN: usize = 8;
/// The longest intercontinental round-trip time, assumed for nodes that have not been measured.
pub(crate) const EARTH_MS: u64 = 350;
/// Allows for two lost packets, given TCP's minimum retransmission timeout of 200 ms.
const RETRANSMISSIONS_MS: u64 = 400;

/// Recent round-trip times to each node, in microseconds.
#[derive(Default)]
pub(crate) struct RoundTrips(Mutex<BTreeMap<NodeId, VecDeque<u64>>>);

impl RoundTrips {
    pub(crate) fn note(&self, id: NodeId, took_us: u64) {
        let mut all = self.lock();
        let samples = all.entry(id).or_default();
        samples.push_front(took_us);
        samples.truncate(SAMPLES_MAX);
    }

    /// Seeds an unmeasured node with the handshake's round-trip time, so that the first request to
    /// a distant node doesn't time out.
    pub(crate) fn note_first(&self, id: NodeId, took_us: u64) {
        self.lock().entry(id).or_insert_with(|| [took_us].into());
    }

    /// Returns the round-trip time to a node, or `None` if it has not been measured.
    pub(crate) fn us_to(&self, id: NodeId) -> Option<u64> {
        self.lock().get(&id)?.iter().min().copied()
    }

    /// Returns the round-trip time rounded down to milliseconds, which is 0 on a LAN.
    pub(crate) fn ms_to(&self, id: NodeId) -> Option<u64> {
        self.us_to(id).map(|us| us / 1000)
    }

    /// Returns the round-trip time once there are enough samples to justify a leadership transfer
    /// or a warning.
    pub(crate) fn certain_us_to(&self, id: NodeId) -> Option<u64> {
        let is_certain = self.lock().get(&id)?.len() >= SAMPLES_CERTAIN;
        self.us_to(id).filter(|_| is_certain)
    }

    pub(crate) fn slack_ms_to(&self, id: NodeId) -> u64 {
        self.ms_to(id).map_or(0, slack_ms)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, VecDeque<u64>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns how much to extend a LAN timeout for a given round-trip time. This covers the four round
/// trips of a new connection and, from 20 ms up, two lost packets. The function is continuous, so a
/// slightly inflated measurement has little effect.
pub(crate) const fn slack_ms(round_trip_ms: u64) -> u64 {
    let for_losses = round_trip_ms.saturating_mul(20);
    let for_losses = if for_losses < RETRANSMISSIONS_MS {
        for_losses
    } else {
        RETRANSMISSIONS_MS
    };
    round_trip_ms.saturating_mul(4).saturating_add(for_losses)
}

/// Estimates a write's network latency from the leader's RTTs to the other voters: the average RTT
/// for forwarding, plus the RTT to a quorum.
pub(crate) fn write_us(trips_us: Vec<u64>) -> u64 {
    trips_us.iter().sum::<u64>() / (trips_us.len() as u64 + 1) + majority_trip(trips_us)
}

/// Returns the leader's RTT to a quorum, given its RTTs to the other voters.
pub(crate) fn majority_trip(mut trips: Vec<u64>) -> u64 {
    trips.push(0);
    trips.sort_unstable();
    trips[trips.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_answers_add_no_distance() {
        let trips = RoundTrips::default();
        assert_eq!((trips.us_to(2), trips.slack_ms_to(2)), (None, 0));
        for took_us in [90_000, 300, 2_000_000] {
            trips.note(2, took_us);
        }
        assert_eq!((trips.us_to(2), trips.slack_ms_to(2)), (Some(300), 0));
        assert_eq!(trips.certain_us_to(2), None);
    }

    #[test]
    fn write_waits_for_the_nearest_majority() {
        assert_eq!((write_us(vec![]), write_us(vec![210, 90])), (0, 100 + 90));
        assert_eq!(write_us(vec![10, 20, 30, 440]), 100 + 20);
    }

    #[test]
    fn node_that_moved_away_is_measured_anew() {
        let trips = RoundTrips::default();
        trips.note(2, 300);
        (0..SAMPLES_MAX).for_each(|_| trips.note(2, 80_400));
        assert_eq!((trips.ms_to(2), trips.slack_ms_to(2)), (Some(80), 720));
    }
}
