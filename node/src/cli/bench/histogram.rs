//! A latency histogram that computes percentiles in bounded memory.

use serde::Serialize;
use std::collections::BTreeMap;

/// With this precision, percentiles are overestimated by at most 1/64.
const SIGNIFICANT_BITS: u32 = 7;
/// Larger samples are clamped to this value (about 71 minutes).
const SAMPLE_MAX_US: u64 = (1 << 32) - 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Histogram {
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
pub(super) struct Bucket {
    pub(super) from_us: u64,
    /// Exclusive upper bound.
    pub(super) to_us: u64,
    pub(super) count: u64,
}

impl Histogram {
    pub(super) fn record(&mut self, us: u64) {
        *self
            .counts
            .entry(bucket_bounds(us.min(SAMPLE_MAX_US)).0)
            .or_default() += 1;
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
        let mut cumulative_count = 0;
        let bucket = self.counts.iter().find(|(_, count)| {
            cumulative_count += *count;
            cumulative_count >= rank
        });
        bucket.map_or(0, |(from, _)| (bucket_bounds(*from).1 - 1).min(self.max_us))
    }

    pub(super) fn summary(&self) -> Summary {
        Summary {
            p50_ms: us_to_ms(self.percentile_us(50)),
            p99_ms: us_to_ms(self.percentile_us(99)),
            max_ms: us_to_ms(self.max_us),
        }
    }

    /// Returns the non-empty buckets in ascending order.
    pub(super) fn buckets(&self) -> impl Iterator<Item = Bucket> + '_ {
        self.counts.iter().map(|(from, count)| Bucket {
            from_us: *from,
            to_us: bucket_bounds(*from).1,
            count: *count,
        })
    }
}

impl FromIterator<u64> for Histogram {
    fn from_iter<I: IntoIterator<Item = u64>>(samples: I) -> Self {
        let mut histogram = Self::default();
        samples.into_iter().for_each(|us| histogram.record(us));
        histogram
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "delays of one run are far below 2^52 microseconds"
)]
pub(super) fn us_to_ms(us: u64) -> f64 {
    us as f64 / 1_000.0
}

/// Returns the half-open range of the bucket that contains `us`.
fn bucket_bounds(us: u64) -> (u64, u64) {
    let dropped_bits = (us.checked_ilog2().unwrap_or(0) + 1).saturating_sub(SIGNIFICANT_BITS);
    let start = us >> dropped_bits << dropped_bits;
    (start, start + (1 << dropped_bits))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn computes_percentiles_of_known_samples() {
        let histogram: Histogram = [30, 10, 20].into_iter().collect();
        assert_eq!(
            (
                histogram.percentile_us(50),
                histogram.percentile_us(99),
                histogram.percentile_us(100),
                histogram.count()
            ),
            (20, 30, 30, 3)
        );
        assert_eq!(Histogram::default().percentile_us(99), 0);
        assert_eq!(Histogram::default().summary(), Summary::default());
        let histogram: Histogram = (1..=100).map(|ms| ms * 1_000).collect();
        let Summary {
            p50_ms,
            p99_ms,
            max_ms,
        } = histogram.summary();
        assert!(
            (50.0..50.8).contains(&p50_ms) && (99.0..100.0).contains(&p99_ms),
            "{p50_ms} {p99_ms}"
        );
        assert_eq!(max_ms, 100.0);
    }

    #[test]
    fn bucket_count_is_bounded_for_large_values() {
        let histogram: Histogram = [1, u64::MAX].into_iter().collect();
        assert_eq!((histogram.count(), histogram.buckets().count()), (2, 2));
        assert!(histogram.percentile_us(99) >= SAMPLE_MAX_US - SAMPLE_MAX_US / 64);
        let histogram: Histogram = (0..=SAMPLE_MAX_US).step_by(1 << 12).collect();
        assert!(histogram.counts.len() < 2_000, "{}", histogram.counts.len());
    }

    proptest! {
        #[test]
        fn percentile_error_is_bounded(mut samples in prop::collection::vec(0..=SAMPLE_MAX_US, 1..200), percent in 1_u64..=100) {
            let histogram: Histogram = samples.iter().copied().collect();
            samples.sort_unstable();
            let rank = (samples.len() as u64 * percent).div_ceil(100).max(1);
            let exact = samples[usize::try_from(rank).unwrap() - 1];
            let reported = histogram.percentile_us(percent);
            prop_assert!(reported >= exact && reported <= exact + exact / 64, "{reported} for {exact}");
        }

        #[test]
        fn buckets_are_contiguous_and_contain_their_samples(us in 0..=SAMPLE_MAX_US) {
            let (from, to) = bucket_bounds(us);
            prop_assert!(from <= us && us < to);
            prop_assert_eq!(bucket_bounds(to).0, to);
        }
    }
}
