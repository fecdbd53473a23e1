//! Measures the round-trip time to the other nodes, and derives how much to extend timeouts.

use curfew_model::domain::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};

/// The number of samples retained per node. Only the minimum is used, because the others include
/// scheduling delays or retransmissions.
const SAMPLES_MAX: usize = 32;
/// With fewer samples, a load spike could be mistaken for network latency.
const RELIABLE_SAMPLES_MIN: usize = 8;
/// The longest intercontinental round-trip time, assumed for nodes that have not been measured.
pub(crate) const WORST_CASE_RTT_MS: u64 = 350;
/// Allows for two lost packets, given TCP's minimum retransmission timeout of 200 ms.
const RETRANSMISSIONS_MS: u64 = 400;

/// Recent round-trip times to each node, in microseconds.
#[derive(Default)]
pub(crate) struct RoundTripTimes(Mutex<BTreeMap<NodeId, VecDeque<u64>>>);

impl RoundTripTimes {
    pub(crate) fn record(&self, id: NodeId, rtt_us: u64) {
        let mut nodes = self.0.lock();
        let samples = nodes.entry(id).or_default();
        samples.push_front(rtt_us);
        samples.truncate(SAMPLES_MAX);
    }

    /// Seeds an unmeasured node with the handshake's round-trip time, so that the first request to
    /// a distant node doesn't time out.
    pub(crate) fn record_initial(&self, id: NodeId, rtt_us: u64) {
        self.0.lock().entry(id).or_insert_with(|| [rtt_us].into());
    }

    /// Returns the round-trip time to a node, or `None` if it has not been measured.
    pub(crate) fn rtt_us(&self, id: NodeId) -> Option<u64> {
        self.0.lock().get(&id)?.iter().min().copied()
    }

    /// Returns the round-trip time rounded down to milliseconds, which is 0 on a LAN.
    pub(crate) fn rtt_ms(&self, id: NodeId) -> Option<u64> {
        self.rtt_us(id).map(|us| us / 1000)
    }

    /// Returns the round-trip time once there are enough samples to justify a leadership transfer
    /// or a warning.
    pub(crate) fn reliable_rtt_us(&self, id: NodeId) -> Option<u64> {
        let is_reliable = self.0.lock().get(&id)?.len() >= RELIABLE_SAMPLES_MIN;
        self.rtt_us(id).filter(|_| is_reliable)
    }

    /// Like [`Self::rtt_ms`], but uses only the newest samples, so it follows an increase sooner.
    pub(crate) fn recent_rtt_ms(&self, id: NodeId) -> Option<u64> {
        let nodes = self.0.lock();
        let newest = nodes.get(&id)?.iter().take(RELIABLE_SAMPLES_MIN);
        newest.min().map(|us| us / 1000)
    }

    pub(crate) fn extra_timeout_ms(&self, id: NodeId) -> u64 {
        self.rtt_ms(id).map_or(0, extra_timeout_ms)
    }
}

/// Returns how much to extend a LAN timeout for a given round-trip time. This covers the four round
/// trips of a new connection and, from 20 ms up, two lost packets. The function is continuous, so a
/// slightly inflated measurement has little effect.
pub(crate) const fn extra_timeout_ms(round_trip_ms: u64) -> u64 {
    let retransmit_ms = round_trip_ms.saturating_mul(20);
    let retransmit_ms = if retransmit_ms < RETRANSMISSIONS_MS {
        retransmit_ms
    } else {
        RETRANSMISSIONS_MS
    };
    round_trip_ms
        .saturating_mul(4)
        .saturating_add(retransmit_ms)
}

/// Estimates a write's network latency from the leader's RTTs to the other voters: the average RTT
/// for forwarding, plus the RTT to a quorum.
pub(crate) fn write_latency_us(rtts_us: Vec<u64>) -> u64 {
    rtts_us.iter().sum::<u64>() / (rtts_us.len() as u64 + 1) + quorum_rtt(rtts_us)
}

/// Returns the leader's RTT to a quorum, given its RTTs to the other voters.
pub(crate) fn quorum_rtt(mut rtts: Vec<u64>) -> u64 {
    rtts.push(0);
    rtts.sort_unstable();
    rtts[rtts.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_rtt_follows_a_lasting_increase_first() {
        let rtts = RoundTripTimes::default();
        rtts.record(1, 90_000);
        for _ in 0..RELIABLE_SAMPLES_MIN {
            assert_eq!(rtts.recent_rtt_ms(1), Some(90));
            rtts.record(1, 330_000);
        }
        assert_eq!(
            (rtts.recent_rtt_ms(1), rtts.rtt_ms(1)),
            (Some(330), Some(90))
        );
    }

    #[test]
    fn slow_responses_do_not_inflate_rtt() {
        let rtts = RoundTripTimes::default();
        assert_eq!((rtts.rtt_us(2), rtts.extra_timeout_ms(2)), (None, 0));
        for rtt_us in [90_000, 300, 2_000_000] {
            rtts.record(2, rtt_us);
        }
        assert_eq!((rtts.rtt_us(2), rtts.extra_timeout_ms(2)), (Some(300), 0));
        assert_eq!(rtts.reliable_rtt_us(2), None);
    }

    #[test]
    fn write_latency_uses_the_nearest_quorum() {
        assert_eq!(
            (write_latency_us(vec![]), write_latency_us(vec![210, 90])),
            (0, 100 + 90)
        );
        assert_eq!(write_latency_us(vec![10, 20, 30, 440]), 100 + 20);
    }

    #[test]
    fn new_samples_replace_old_ones() {
        let rtts = RoundTripTimes::default();
        rtts.record(2, 300);
        (0..SAMPLES_MAX).for_each(|_| rtts.record(2, 80_400));
        assert_eq!((rtts.rtt_ms(2), rtts.extra_timeout_ms(2)), (Some(80), 720));
    }
}
