//! Estimates when the disk will be full at the current rate.
//!
//! Snapshots and compactions make the free space fluctuate, and another program may write one large
//! file. A time window therefore counts as a trend only if each of its quarters has a lower minimum
//! than the previous one.

use std::collections::VecDeque;

const SAMPLE_SECONDS: u64 = 5;
/// The number of samples per quarter, for windows of 1, 8, 64, and 512 minutes.
const SAMPLES_PER_QUARTER: [usize; 4] = [3, 24, 192, 1_536];
/// The forecast looks at most this many window lengths ahead, so that a short burst doesn't raise
/// an alarm.
const HORIZON_WINDOWS: u64 = 30;

/// Free-space samples from the last few hours.
#[derive(Default)]
pub(crate) struct DiskForecast {
    /// The minimum free bytes during each sample period, newest first.
    samples: VecDeque<u64>,
    sample_remaining_ms: u64,
}

impl DiskForecast {
    /// Records a free-space measurement that covers `duration_ms`.
    pub(crate) fn record(&mut self, free_bytes: u64, duration_ms: u64) {
        if self.sample_remaining_ms == 0 {
            self.samples.push_front(free_bytes);
            self.samples.truncate(4 * SAMPLES_PER_QUARTER[3]);
            self.sample_remaining_ms = SAMPLE_SECONDS * 1_000;
        }
        self.samples[0] = self.samples[0].min(free_bytes);
        self.sample_remaining_ms = self.sample_remaining_ms.saturating_sub(duration_ms);
    }

    /// Returns an estimate of at least one second, or `None` if the disk is already full or won't
    /// fill up soon.
    pub(crate) fn seconds_until_full(&self) -> Option<u64> {
        SAMPLES_PER_QUARTER
            .into_iter()
            .find_map(|quarter_len| self.estimate_for_window(quarter_len))
    }

    fn estimate_for_window(&self, quarter_len: usize) -> Option<u64> {
        self.samples.get(4 * quarter_len - 1)?;
        let quarter_min = |quarter: usize| {
            self.samples
                .range(quarter * quarter_len..(quarter + 1) * quarter_len)
                .min()
        };
        let minimums = [
            quarter_min(0)?,
            quarter_min(1)?,
            quarter_min(2)?,
            quarter_min(3)?,
        ];
        let min_decline = minimums
            .windows(2)
            .map(|pair| pair[1].saturating_sub(*pair[0]))
            .min()?;
        let decline =
            (minimums[3].saturating_sub(*minimums[0]) / 3).min(min_decline.saturating_mul(2));
        let quarter_seconds = quarter_len as u64 * SAMPLE_SECONDS;
        // Use the current free space, so that the warning clears as soon as an operator frees some.
        let free = self.samples.front().filter(|free| **free > 0)?;
        let seconds = free.saturating_mul(quarter_seconds).checked_div(decline)?;
        (seconds <= HORIZON_WINDOWS * 4 * quarter_seconds).then_some(seconds.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the forecast after `minutes`, given the free megabytes at each second.
    fn forecast_after(minutes: u64, free_mb: impl Fn(u64) -> u64) -> Option<u64> {
        let mut forecast = DiskForecast::default();
        (1..=minutes * 60).for_each(|second| forecast.record(free_mb(second) << 20, 1_000));
        forecast.seconds_until_full()
    }

    #[test]
    fn steady_growth_predicts_full_disk() {
        assert_eq!(forecast_after(1, |second| 660 - second), Some(600));
        let fluctuating = |second| 100_000 - second - second % 120 * 3;
        assert!(matches!(
            forecast_after(70, fluctuating),
            Some(95_000..96_000)
        ));
    }

    #[test]
    fn forecast_ignores_fluctuations_and_bursts() {
        assert_eq!(forecast_after(600, |second| 500 - second % 20 * 10), None);
        assert_eq!(
            forecast_after(10, |second| if second < 570 { 9_000 } else { 500 }),
            None
        );
        assert_eq!(forecast_after(2, |second| 80_000 - 10 * second), None);
    }

    #[test]
    fn forecast_clears_when_space_is_freed() {
        assert_eq!(
            forecast_after(9, |second| if second < 530 { 600 - second } else { 50_000 }),
            None
        );
    }
}
