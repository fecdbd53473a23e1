//! Detects whether a measurement grows over time.
//!
//! Snapshots and restarts give most measurements a sawtooth shape, so the samples are split into
//! windows that are each represented by their median. The slope is the median of the slopes between
//! all pairs of windows (the Theil-Sen estimator).

use crate::stats::Summary;
use serde::Serialize;

const WINDOWS: usize = 10;
const SAMPLES_MIN: usize = 3 * WINDOWS;
/// The fraction of window pairs that must increase to indicate growth. In a slow sawtooth, about
/// half do.
const RISING_PAIRS_MIN: f64 = 0.75;
const HOUR_SECONDS: f64 = 3_600.0;

/// The allowed increase over the whole run. The larger of the two limits applies.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tolerance {
    /// Absolute increase, in the metric's unit.
    pub(super) amount: f64,
    /// Increase relative to the median.
    pub(super) percent: f64,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Trend {
    pub(super) median: f64,
    pub(super) max: f64,
    /// The slope, in the metric's unit per hour.
    pub(super) per_hour: f64,
    pub(super) is_growing: bool,
}

impl Trend {
    /// Fits a trend to chronological `(second, value)` pairs. Returns `None` if there are too few.
    pub(super) fn fit(samples: &[(f64, f64)], tolerance: Tolerance) -> Option<Self> {
        if samples.len() < SAMPLES_MIN {
            return None;
        }
        let window = |index: usize| {
            let chunk =
                &samples[index * samples.len() / WINDOWS..(index + 1) * samples.len() / WINDOWS];
            let (seconds, values) = chunk.iter().copied().unzip();
            Some((
                Summary::from_values(seconds)?.median,
                Summary::from_values(values)?.median,
            ))
        };
        let windows: Vec<(f64, f64)> = (0..WINDOWS).map(window).collect::<Option<_>>()?;
        let mut slopes = Vec::new();
        for (index, later) in windows.iter().enumerate() {
            let earlier = windows[..index]
                .iter()
                .filter(|earlier| earlier.0 < later.0);
            slopes.extend(earlier.map(|earlier| (later.1 - earlier.1) / (later.0 - earlier.0)));
        }
        let rising_share =
            slopes.iter().filter(|slope| **slope > 0.0).count() as f64 / slopes.len() as f64;
        let slope = Summary::from_values(slopes)?.median;
        let values = Summary::from_values(samples.iter().map(|sample| sample.1).collect())?;
        let rise = slope * (samples.last()?.0 - samples.first()?.0);
        Some(Self {
            median: values.median,
            max: values.max,
            per_hour: slope * HOUR_SECONDS,
            is_growing: rise
                > tolerance
                    .amount
                    .max(values.median * tolerance.percent / 100.0)
                && rising_share >= RISING_PAIRS_MIN,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOLERANCE: Tolerance = Tolerance {
        amount: 16.0,
        percent: 10.0,
    };

    /// Fits a trend to 50 minutes of samples taken every five seconds.
    fn trend(value: impl Fn(f64) -> f64) -> Trend {
        let seconds = (0..600).map(|index| f64::from(index) * 5.0);
        let samples: Vec<_> = seconds.map(|second| (second, value(second))).collect();
        Trend::fit(&samples, TOLERANCE).unwrap()
    }

    #[test]
    fn sawtooth_is_not_reported_as_growth() {
        for period in [35.0, 130.0, 300.0, 600.0, 900.0, 1_400.0] {
            let trend = trend(|second| 1_000.0 + 1_000.0 * (second % period) / period);
            assert!(!trend.is_growing, "{period}: {trend:?}");
        }
    }

    #[test]
    fn detects_leak_hidden_by_sawtooth() {
        let trend = trend(|second| 1_000.0 + 10.0 * (second % 60.0) + second / 10.0);
        assert!(trend.is_growing);
        assert!((trend.per_hour - 360.0).abs() < 18.0, "{trend:?}");
    }

    #[test]
    fn single_spike_does_not_affect_slope() {
        let trend = trend(|second| if second > 2_700.0 { 9_000.0 } else { 100.0 });
        assert_eq!(
            (trend.per_hour, trend.max, trend.is_growing),
            (0.0, 9_000.0, false)
        );
    }

    #[test]
    fn only_increases_above_tolerance_count_as_growth() {
        assert!(!trend(|second| 10.0 + second / 300.0).is_growing);
        assert!(!trend(|second| 10_000.0 + second / 10.0).is_growing);
        assert!(!trend(|second| 5_000.0 - second).is_growing);
        assert!(trend(|second| 10.0 + second / 100.0).is_growing);
    }

    #[test]
    fn fit_returns_none_with_too_few_samples() {
        assert_eq!(Trend::fit(&[(0.0, 1.0), (5.0, 900.0)], TOLERANCE), None);
    }
}
