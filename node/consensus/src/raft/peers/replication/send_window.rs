//! Decides how much of a snapshot may be in flight.
//!
//! TCP alone would fill the queue in front of a slow link, and heartbeats would wait in that queue.
//! The window is therefore what the link delivers in one round trip plus a short queuing delay.

use curfew_platform::clock::BootTime;
use std::collections::VecDeque;

const CHUNK_BYTES_MIN: u64 = 8 << 10;
const CHUNK_BYTES_MAX: u64 = 256 << 10;
const CHUNKS_PER_WINDOW: u64 = 8;
const WINDOW_BYTES_MIN: u64 = 2 * CHUNK_BYTES_MIN;
pub(super) const INITIAL_WINDOW_BYTES: u64 = 32 << 10;
/// Bounds the sender's memory.
const WINDOW_BYTES_MAX: u64 = 16 << 20;
/// The target queuing delay, unless half a round trip is longer.
const QUEUE_DELAY_US: u64 = 100_000;

pub(super) struct SendWindow {
    limit_bytes: u64,
    /// How long an acknowledgment takes if this transfer has nothing else queued.
    base_latency_us: u64,
    /// Oldest first.
    in_flight: VecDeque<SentChunk>,
}

struct SentChunk {
    at: BootTime,
    bytes: u64,
    /// The bytes in flight when this chunk was sent, including its own.
    in_flight_bytes: u64,
}

impl SendWindow {
    pub(super) fn new() -> Self {
        Self {
            limit_bytes: INITIAL_WINDOW_BYTES,
            base_latency_us: u64::MAX,
            in_flight: VecDeque::new(),
        }
    }

    /// Reserves space for the next chunk and returns its size, or `None` if the window is full.
    pub(super) fn reserve(&mut self, now: BootTime) -> Option<usize> {
        let bytes = (self.limit_bytes / CHUNKS_PER_WINDOW).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        let in_flight_bytes = bytes + self.in_flight.iter().map(|chunk| chunk.bytes).sum::<u64>();
        if in_flight_bytes > self.limit_bytes {
            return None;
        }
        self.in_flight.push_back(SentChunk {
            at: now,
            bytes,
            in_flight_bytes,
        });
        Some(usize::try_from(bytes).expect("a chunk is at most 256 KiB"))
    }

    /// Releases the oldest chunk, if there is one, and adapts the window to its latency.
    pub(super) fn acknowledge(&mut self, now: BootTime) {
        let Some(chunk) = self.in_flight.pop_front() else {
            return;
        };
        let latency_us = now.us_since(chunk.at).max(1);
        // A delay that persists at the smallest window is caused by the route or by other traffic.
        if latency_us < self.base_latency_us || chunk.in_flight_bytes <= WINDOW_BYTES_MIN {
            self.base_latency_us = latency_us;
        }
        let target_us = self.base_latency_us + QUEUE_DELAY_US.max(self.base_latency_us / 2);
        let estimate = chunk.in_flight_bytes.saturating_mul(target_us) / latency_us;
        // The first chunks of a burst underestimate the link, so only late ones shrink the window.
        if estimate > self.limit_bytes || latency_us > target_us {
            self.limit_bytes = estimate.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RTT_US: u64 = 80_000;

    #[derive(Default, Debug)]
    struct Transfer {
        round_trips: u64,
        queued_bytes_max: u64,
        in_flight_bytes_max: u64,
    }

    /// Models a link with an unlimited queue. `rtt_us` receives the number of bytes sent so far.
    fn transfer(total_bytes: u64, mbits: u64, rtt_us: impl Fn(u64) -> u64) -> Transfer {
        let mut window = SendWindow::new();
        let mut result = Transfer::default();
        let mut acks = VecDeque::new();
        let (mut now, mut idle_at, mut sent, mut acked) = (0_u64, 0_u64, 0, 0);
        while acked < total_bytes {
            while let Some(bytes) = window.reserve(BootTime(now)) {
                sent += bytes as u64;
                idle_at = idle_at.max(now) + bytes as u64 * 8 / mbits;
                acks.push_back((idle_at + rtt_us(sent), sent));
                result.queued_bytes_max = result.queued_bytes_max.max((idle_at - now) * mbits / 8);
                result.in_flight_bytes_max = result.in_flight_bytes_max.max(sent - acked);
            }
            (now, acked) = acks.pop_front().expect("a chunk is in flight");
            window.acknowledge(BootTime(now));
        }
        result.round_trips = now.div_ceil(rtt_us(sent));
        result
    }

    #[test]
    fn fast_link_needs_few_round_trips_and_bounded_memory() {
        let result = transfer(50_000_000, 1_000, |_| RTT_US);
        assert!(result.round_trips <= 14, "{result:?}");
        assert!(result.in_flight_bytes_max <= WINDOW_BYTES_MAX, "{result:?}");
    }

    #[test]
    fn slow_link_is_filled_with_a_short_queue() {
        for mbits in [1, 2, 10, 100] {
            let bytes_per_round_trip = RTT_US * mbits / 8;
            let result = transfer(500 * bytes_per_round_trip, mbits, |_| RTT_US);
            assert!(result.round_trips <= 510, "{result:?}");
            let allowed = INITIAL_WINDOW_BYTES.max(2 * bytes_per_round_trip);
            assert!(result.queued_bytes_max <= allowed, "{result:?}");
        }
    }

    #[test]
    fn window_recovers_after_latency_increases() {
        let rtt_us = |sent| if sent < 1_000_000 { 1_000 } else { 300_000 };
        let result = transfer(200_000_000, 1_000, rtt_us);
        assert!(result.round_trips <= 50, "{result:?}");
    }
}
