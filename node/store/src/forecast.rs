//! Estimates when the disk will be full at the current rate.
//!
//! Snapshots and compactions make the free space fluctuate, and another program may write one large
//! file. A time window therefore counts as a trend only if each of its quarters has a lower minimum
//! than the previous one.

use std::collections::VecDeque;

const SAMPLE_SECONDS: u64 = 5;
/// The number of samples per quarter, for windows of 1, 8, 64, and 512 minutes.
const QUARTER_SAMPLES: [usize; 4] = [3, 24, 192, 1_536];
/// The forecast looks at most this many window lengths ahead, so that a short burst doesn't raise
/// an alarm.
const HORIZON_WINDOWS: u64 = 30;

/// Free-space samples from the last few hours.
#[derive(Default)]
pub(crate) struct DiskForecast {
    /// The minimum free bytes during each sample period, newest first.
    lows: VecDeque<u64>,
    open_ms: u64,
}

impl DiskForecast {
    /// Records a free-space measurement that covers `duration_ms`.
    pub(crate) fn note(&mut self, free: u64, ms: u64) {
        if self.open_ms == 0 {
            self.lows.push_front(free);
            self.lows.truncate(4 * QUARTER_SAMPLES[3]);
            self.open_ms = SAMPLE_SECONDS * 1_000;
        }
        self.lows[0] = self.lows[0].min(free);
        self.open_ms = self.open_ms.saturating_sub(ms);
    }

    /// Returns an estimate of at least one second, or `None` if the disk is already full or won't
    /// fill up soon.
    pub(crate) fn full_in_seconds(&self) -> Option<u64> {
        QUARTER_SAMPLES
            .into_iter()
            .find_map(|quarter| self.by_window(quarter))
    }

    fn by_window(&self, quarter: usize) -> Option<u64> {
        self.lows.get(4 * quarter - 1)?;
        let low = |number: usize| {
            self.lows
                .range(number * quarter..(number + 1) * quarter)
                .min()
        };
        let lows = [low(0)?, low(1)?, low(2)?, low(3)?];
        let least_fall = lows
            .windows(2)
            .map(|pair| pair[1].saturating_sub(*pair[0]))
            .min()?;
        let fall = (lows[3].saturating_sub(*lows[0]) / 3).min(least_fall.saturating_mul(2));
        let quarter_seconds = quarter as u64 * SAMPLE_SECONDS;
        // Use the current free space, so that the warning clears as soon as an operator frees some.
        let free = self.lows.front().filter(|free| **free > 0)?;
        let seconds = free.saturating_mul(quarter_seconds).checked_div(fall)?;
        (seconds <= HORIZON_WINDOWS * 4 * quarter_seconds).then_some(seconds.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the forecast after `minutes`, given the free megabytes at each second.
    fn after(minutes: u64, free: impl Fn(u64) -> u64) -> Option<u64> {
        let mut forecast = DiskForecast::default();
        (1..=minutes * 60).for_each(|second| forecast.note(free(second) << 20, 1_000));
        forecast.full_in_seconds()
    }

    #[test]
    fn steady_growth_has_a_forecast() {
        assert_eq!(after(1, |second| 660 - second), Some(600));
        let swinging = |second| 100_000 - second - second % 120 * 3;
        assert!(matches!(after(70, swinging), Some(95_000..96_000)));
    }

    #[test]
    fn swings_steps_and_bursts_have_no_forecast() {
        assert_eq!(after(600, |second| 500 - second % 20 * 10), None);
        assert_eq!(
            after(10, |second| if second < 570 { 9_000 } else { 500 }),
            None
        );
        assert_eq!(after(2, |second| 80_000 - 10 * second), None);
    }

    #[test]
    fn forecast_ends_when_space_is_freed() {
        assert_eq!(
            after(9, |second| if second < 530 { 600 - second } else { 50_000 }),
            None
        );
    }
}
