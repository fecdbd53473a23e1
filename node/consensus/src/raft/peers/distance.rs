//! Measures the round-trip time to the other nodes, and derives how much to extend timeouts.

use curfew_model::domain::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// How many measurements of one node count. Only the shortest is used: the others have also waited
/// for a processor or a lost packet.
const SAMPLES_MAX: usize = 32;
/// With fewer measurements, a busy moment can look like distance.
const SAMPLES_CERTAIN: usize = 8;
/// The longest round trip on earth, milliseconds. It stands in for one that is not measured yet.
pub(crate) const EARTH_MS: u64 = 350;
/// TCP waits at least 200 ms before it sends a packet again. This is the time for two losses.
const RETRANSMISSIONS_MS: u64 = 400;

/// The last round trips to each node, microseconds.
#[derive(Default)]
pub(crate) struct RoundTrips(Mutex<BTreeMap<NodeId, VecDeque<u64>>>);

impl RoundTrips {
    pub(crate) fn note(&self, id: NodeId, took_us: u64) {
        let mut all = self.lock();
        let samples = all.entry(id).or_default();
        samples.push_front(took_us);
        samples.truncate(SAMPLES_MAX);
    }

    /// Notes the round trip of a handshake, unless there is a measurement. So the first request to a far
    /// node has enough time.
    pub(crate) fn note_first(&self, id: NodeId, took_us: u64) {
        self.lock().entry(id).or_insert_with(|| [took_us].into());
    }

    /// The round trip to a node, microseconds; `None` before the first measurement.
    pub(crate) fn us_to(&self, id: NodeId) -> Option<u64> {
        self.lock().get(&id)?.iter().min().copied()
    }

    /// The same in whole milliseconds, so that it is 0 within one LAN.
    pub(crate) fn ms_to(&self, id: NodeId) -> Option<u64> {
        self.us_to(id).map(|us| us / 1000)
    }

    /// The round trip in microseconds, once it is certain enough to move the leader, or to warn.
    pub(crate) fn certain_us_to(&self, id: NodeId) -> Option<u64> {
        let is_certain = self.lock().get(&id)?.len() >= SAMPLES_CERTAIN;
        self.us_to(id).filter(|_| is_certain)
    }

    /// The [`slack_ms`] for a node.
    pub(crate) fn slack_ms_to(&self, id: NodeId) -> u64 {
        self.ms_to(id).map_or(0, slack_ms)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, VecDeque<u64>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How much to extend a LAN timeout for a given round-trip time, in milliseconds. This covers the
/// four round trips of a new connection and, from 20 ms up, two lost packets. The function is
/// continuous, so a slightly inflated measurement on a busy machine has little effect.
pub(crate) const fn slack_ms(round_trip_ms: u64) -> u64 {
    let for_losses = round_trip_ms.saturating_mul(20);
    let for_losses = if for_losses < RETRANSMISSIONS_MS {
        for_losses
    } else {
        RETRANSMISSIONS_MS
    };
    round_trip_ms.saturating_mul(4).saturating_add(for_losses)
}

/// What the network adds to a write at an average voter, under a leader with these round trips to the
/// other voters: the way to the leader, and the leader's way to a majority.
pub(crate) fn write_us(trips_us: Vec<u64>) -> u64 {
    trips_us.iter().sum::<u64>() / (trips_us.len() as u64 + 1) + majority_trip(trips_us)
}

/// The round trip in which a leader reaches a majority, from those to the other voters.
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
