//! Reads the clocks of the operating system, with the same code as the verifiers.

use curfew_verifier::clock::{Clock, SystemClock};

/// The assumed limit on clock drift. Every bound that depends on two clocks relies on it. Nodes and
/// verifiers use the same value.
pub use curfew_verifier::DRIFT_PPM;

pub(super) fn boot() -> BootTime {
    BootTime(SystemClock.boot_us())
}

/// Returns the wall clock in Unix milliseconds, or 0 before the epoch.
pub(super) fn wall_ms() -> u64 {
    SystemClock.wall_ms()
}

/// Returns whether the kernel considers its wall clock synchronized. This becomes `false` when the
/// clock is set manually or has not been adjusted for a long time.
#[cfg(target_os = "linux")]
pub(super) fn is_synchronized() -> bool {
    use rtime_clock::adjtime::{Timex, adjtimex};
    // adjtimex(2): "5 TIME_ERROR: the system clock is not synchronized to a reliable server". With
    // no mode bits set, the call is read-only.
    const TIME_ERROR: i32 = 5;
    adjtimex(&mut Timex::new()).is_ok_and(|state| state != TIME_ERROR)
}

/// Always returns `false`, because macOS is supported only for development.
#[cfg(not(target_os = "linux"))]
pub(super) fn is_synchronized() -> bool {
    false
}

/// A `CLOCK_BOOTTIME` reading in microseconds (macOS uses the monotonic clock instead). It includes
/// time spent suspended and cannot be set. Values are not comparable across machines or reboots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BootTime(pub u64);

impl BootTime {
    /// Adds `ms` milliseconds, saturating on overflow.
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms.saturating_mul(1000)))
    }

    /// Returns the microseconds elapsed since `earlier`, saturating at 0.
    pub fn us_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the whole milliseconds elapsed since `earlier`, saturating at 0.
    pub fn ms_since(self, earlier: Self) -> u64 {
        self.us_since(earlier) / 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_time_arithmetic_saturates() {
        let start = BootTime(5_000_000);
        assert_eq!(start.plus_ms(1500).ms_since(start), 1500);
        assert_eq!(start.plus_ms(1500).us_since(start), 1_500_000);
        assert_eq!(start.ms_since(start.plus_ms(1)), 0);
        assert_eq!(start.plus_ms(u64::MAX), BootTime(u64::MAX));
    }
}
