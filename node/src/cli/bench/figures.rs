//! A latency histogram that computes percentiles in bounded memory.

use serde::Serialize;
use std::collections::BTreeMap;

/// With this precision, percentiles are overestimated by at most 1/64.
const KEPT_BITS: u32 = 7;
/// Larger samples are clamped to this value (about 71 minutes).
const LARGEST_US: u64 = (1 << 32) - 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Delays {
    /// Sample counts, keyed by each bucket's lower bound.
    counts: BTreeMap<u64, u64>,
    count: u64,
    max_us: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(super) struct Summary {
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) max_ms: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DelayRange {
    pub(super) from_us: u64,
    /// Exclusive upper bound.
    pub(super) to_us: u64,
    pub(super) count: u64,
}

impl Delays {
    pub(super) fn note(&mut self, us: u64) {
        *self.counts.entry(range(us.min(LARGEST_US)).0).or_default() += 1;
        self.count += 1;
        self.max_us = self.max_us.max(us);
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the nearest-rank percentile, rounded up to the end of its bucket, or 0 if there are
    /// no samples.
    pub(super) fn percentile_us(&self, percent: u64) -> u64 {
        let rank = (self.count * percent).div_ceil(100).max(1);
        let mut seen = 0;
        let found = self.counts.iter().find(|(_, count)| {
            seen += *count;
            seen >= rank
        });
        found.map_or(0, |(from, _)| (range(*from).1 - 1).min(self.max_us))
    }

    pub(super) fn summary(&self) -> Summary {
        Summary {
            p50_ms: ms(self.percentile_us(50)),
            p99_ms: ms(self.percentile_us(99)),
            max_ms: ms(self.max_us),
        }
    }

    /// Returns the non-empty buckets in ascending order.
    pub(super) fn buckets(&self) -> impl Iterator<Item = DelayRange> + '_ {
        self.counts.iter().map(|(from, count)| DelayRange {
            from_us: *from,
            to_us: range(*from).1,
            count: *count,
        })
    }
}

impl FromIterator<u64> for Delays {
    fn from_iter<I: IntoIterator<Item = u64>>(all: I) -> Self {
        let mut delays = Self::default();
        all.into_iter().for_each(|us| delays.note(us));
        delays
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "delays of one run are far below 2^52 microseconds"
)]
pub(super) fn ms(us: u64) -> f64 {
    us as f64 / 1_000.0
}

/// Returns the half-open range of the bucket that contains `us`.
fn range(us: u64) -> (u64, u64) {
    let dropped_bits = (us.checked_ilog2().unwrap_or(0) + 1).saturating_sub(KEPT_BITS);
    let first = us >> dropped_bits << dropped_bits;
    (first, first + (1 << dropped_bits))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn few_delays_are_reported_exactly() {
        let delays: Delays = [30, 10, 20].into_iter().collect();
        assert_eq!(
            (
                delays.percentile_us(50),
                delays.percentile_us(99),
                delays.percentile_us(100),
                delays.count()
            ),
            (20, 30, 30, 3)
        );
        assert_eq!(Delays::default().percentile_us(99), 0);
        assert_eq!(Delays::default().summary(), Summary::default());
        let hundred: Delays = (1..=100).map(|it| it * 1_000).collect();
        let Summary {
            p50_ms,
            p99_ms,
            max_ms,
        } = hundred.summary();
        assert!(
            (50.0..50.8).contains(&p50_ms) && (99.0..100.0).contains(&p99_ms),
            "{p50_ms} {p99_ms}"
        );
        assert_eq!(max_ms, 100.0);
    }

    #[test]
    fn huge_delay_is_counted_in_bounded_memory() {
        let delays: Delays = [1, u64::MAX].into_iter().collect();
        assert_eq!((delays.count(), delays.buckets().count()), (2, 2));
        assert!(delays.percentile_us(99) >= LARGEST_US - LARGEST_US / 64);
        let many: Delays = (0..=LARGEST_US).step_by(1 << 12).collect();
        assert!(many.counts.len() < 2_000, "{}", many.counts.len());
    }

    proptest! {
        #[test]
        fn percentile_is_at_most_one_part_too_large(mut all in prop::collection::vec(0..=LARGEST_US, 1..200), percent in 1_u64..=100) {
            let delays: Delays = all.iter().copied().collect();
            all.sort_unstable();
            let rank = (all.len() as u64 * percent).div_ceil(100).max(1);
            let right = all[usize::try_from(rank).unwrap() - 1];
            let reported = delays.percentile_us(percent);
            prop_assert!(reported >= right && reported <= right + right / 64, "{reported} for {right}");
        }

        #[test]
        fn delay_is_in_its_bucket_without_gaps(us in 0..=LARGEST_US) {
            let (from, to) = range(us);
            prop_assert!(from <= us && us < to);
            prop_assert_eq!(range(to).0, to);
        }
    }
}
