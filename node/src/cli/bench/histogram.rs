//! A latency histogram that computes percentiles in bounded memory.

use serde::Serialize;

/// With this precision, percentiles are overestimated by less than 1%.
const SIGNIFICANT_DIGITS: u8 = 2;
/// Larger samples are clamped to this value (about 71 minutes).
const SAMPLE_MAX_US: u64 = (1 << 32) - 1;

#[derive(Clone, Debug)]
pub(super) struct Histogram {
    samples: hdrhistogram::Histogram<u64>,
    /// The exact maximum, which `samples` would round up.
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

impl Default for Histogram {
    fn default() -> Self {
        let samples = hdrhistogram::Histogram::new_with_max(SAMPLE_MAX_US, SIGNIFICANT_DIGITS);
        Self {
            samples: samples.expect("the bounds are valid"),
            max_us: 0,
        }
    }
}

impl Histogram {
    pub(super) fn record(&mut self, us: u64) {
        self.samples.saturating_record(us);
        self.max_us = self.max_us.max(us);
    }

    pub(super) fn count(&self) -> u64 {
        self.samples.len()
    }

    /// Returns the percentile, rounded up to the end of its bucket, or 0 if there are no samples.
    pub(super) fn percentile_us(&self, percent: u8) -> u64 {
        let us = self.samples.value_at_percentile(f64::from(percent));
        us.min(self.max_us)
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
        self.samples.iter_recorded().map(|bucket| Bucket {
            from_us: self.samples.lowest_equivalent(bucket.value_iterated_to()),
            to_us: self.samples.next_non_equivalent(bucket.value_iterated_to()),
            count: bucket.count_at_value(),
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

#[cfg(test)]
mod tests {
    use super::*;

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
            (50.0..50.8).contains(&p50_ms) && (99.0..99.9).contains(&p99_ms),
            "{p50_ms} {p99_ms}"
        );
        assert_eq!(max_ms, 100.0);
    }

    #[test]
    fn buckets_contain_their_samples() {
        let histogram: Histogram = [0, 1_000, 1_001, u64::MAX].into_iter().collect();
        let buckets = histogram.buckets();
        let buckets: Vec<_> = buckets.map(|b| (b.from_us, b.to_us, b.count)).collect();
        assert_eq!(buckets[..2], [(0, 1, 1), (1_000, 1_004, 2)]);
        assert!((buckets[2].0..buckets[2].1).contains(&SAMPLE_MAX_US));
    }
}
