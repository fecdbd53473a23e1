//! Counts the JWTs that this node signed in each interval of the last hour.

use curfew_model::domain::Timestamp;
use curfew_state::{ACTIVITY_INTERVAL_MS, ACTIVITY_INTERVALS};
use parking_lot::Mutex;

/// A ring buffer of (interval number, count) pairs that covers one hour.
pub(super) struct SignedJwtCounter(Mutex<Vec<(u64, u64)>>);

impl SignedJwtCounter {
    pub(super) fn new() -> Self {
        Self(Mutex::new(vec![(0, 0); ACTIVITY_INTERVALS]))
    }

    pub(super) fn increment(&self, now: Timestamp) {
        let (interval, index) = locate_interval(now);
        let mut ring = self.0.lock();
        let (stored_interval, count) = ring[index];
        ring[index] = (
            interval,
            if stored_interval == interval {
                count + 1
            } else {
                1
            },
        );
    }

    /// Returns the count for the interval containing `at`.
    pub(super) fn count_at(&self, at: Timestamp) -> u64 {
        let (interval, index) = locate_interval(at);
        let (stored_interval, count) = self.0.lock()[index];
        if stored_interval == interval {
            count
        } else {
            0
        }
    }
}

/// Returns the interval number and ring buffer index for `at`.
fn locate_interval(at: Timestamp) -> (u64, usize) {
    let interval = at.0 / ACTIVITY_INTERVAL_MS;
    (interval, (interval % ACTIVITY_INTERVALS as u64) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_overwritten_after_an_hour() {
        let counter = SignedJwtCounter::new();
        let at = Timestamp(7_200_000);
        let hour_later = at.plus_ms(3_600_000);
        counter.increment(at);
        counter.increment(at.plus_ms(9_999));
        counter.increment(at.plus_ms(10_000));
        assert_eq!((counter.count_at(at), counter.count_at(hour_later)), (2, 0));
        counter.increment(hour_later);
        assert_eq!((counter.count_at(at), counter.count_at(hour_later)), (0, 1));
    }
}
