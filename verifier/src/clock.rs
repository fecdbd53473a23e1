//! Time sources and clock jump detection. No other module in this crate reads a clock.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// The threshold for a wall clock jump. If the wall clock gains more than this on the boot clock
/// between two readings, the VM may have been paused. A backward step of this size also counts if
/// the wall clock was ahead of cluster time, because resuming the VM may have corrected the clock.
#[doc(hidden)]
pub const JUMP_MS: u64 = 100;
/// Smaller changes in the offset between the two clocks are not stored. The wall clock has a
/// resolution of only 1 ms, and a normal reading should not write to shared memory. The jump
/// threshold is lowered by this amount to compensate.
const OFFSET_TOLERANCE_US: u64 = 5_000;
/// If reading the wall clock takes longer than this, the thread was preempted.
const READ_DURATION_MAX_US: u64 = 1_000;
const READ_ATTEMPTS: usize = 4;
const NEVER_READ: i64 = i64::MAX;

/// A source of time. Implement this trait to test a service with virtual time.
pub trait Clock: Send + Sync {
    /// Microseconds since an arbitrary origin. This clock must be monotonic and must keep counting
    /// while the machine is suspended.
    fn boot_us(&self) -> u64;
    /// The wall clock, in milliseconds since the Unix epoch.
    fn wall_ms(&self) -> u64;
}

/// The operating system's `CLOCK_BOOTTIME` and `CLOCK_REALTIME`. macOS, which is supported for
/// development, uses `CLOCK_MONOTONIC` as the boot clock. Windows uses its performance counter.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[cfg(not(unix))]
    #[allow(clippy::disallowed_methods, reason = "all clock reads go here")]
    fn boot_us(&self) -> u64 {
        use std::{sync::LazyLock, time::Instant};
        /// Leaves room for timestamps that precede the first reading.
        const ORIGIN_US: u64 = 1 << 40;
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        ORIGIN_US.saturating_add(u64::try_from(START.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    #[cfg(unix)]
    fn boot_us(&self) -> u64 {
        #[cfg(target_os = "linux")]
        const BOOT: rustix::time::ClockId = rustix::time::ClockId::Boottime;
        #[cfg(not(target_os = "linux"))]
        const BOOT: rustix::time::ClockId = rustix::time::ClockId::Monotonic;
        timespec_to_micros(rustix::time::clock_gettime(BOOT))
    }

    // Call libc, which rustix bypasses, so that libfaketime can change this clock.
    #[allow(clippy::disallowed_methods, reason = "all clock reads go here")]
    fn wall_ms(&self) -> u64 {
        let since_epoch = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }
}

/// Converts to microseconds, clamping negative values to zero.
#[cfg(unix)]
fn timespec_to_micros(time: rustix::time::Timespec) -> u64 {
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds
        .saturating_mul(1_000_000)
        .saturating_add(nanos / 1000)
}

/// A simultaneous reading of both clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reading {
    /// The boot clock, in microseconds.
    pub boot_us: u64,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// The number of wall clock jumps detected so far. A jump invalidates all earlier leases.
    pub jumps: u64,
}

/// A clock that counts wall clock jumps. Clones share the count.
#[derive(Clone)]
#[doc(hidden)]
pub struct MonitoredClock(Arc<JumpDetector>);

struct JumpDetector {
    clock: Arc<dyn Clock>,
    /// The last stored value of the wall clock minus the boot clock.
    wall_offset_us: AtomicI64,
    /// Cluster time minus the boot clock. Until a node reports a time, the wall clock is assumed to
    /// be ahead of cluster time.
    cluster_offset_us: AtomicI64,
    jumps: AtomicU64,
}

impl MonitoredClock {
    /// Watches a clock for jumps.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self(Arc::new(JumpDetector {
            clock,
            wall_offset_us: AtomicI64::new(NEVER_READ),
            cluster_offset_us: AtomicI64::new(i64::MIN),
            jumps: AtomicU64::new(0),
        }))
    }

    /// Records that cluster time was `now_ms` at `reading`.
    pub(crate) fn set_cluster_time(&self, now_ms: u64, reading: Reading) {
        let offset_us = clock_offset_us(reading.boot_us, now_ms);
        self.0.cluster_offset_us.store(offset_us, Ordering::SeqCst);
    }

    /// Reads both clocks.
    pub fn reading(&self) -> Reading {
        let boot_us = self.0.clock.boot_us();
        let wall_ms = self.0.clock.wall_ms();
        let is_offset_unchanged = clock_offset_us(boot_us, wall_ms)
            .abs_diff(self.0.wall_offset_us.load(Ordering::SeqCst))
            <= OFFSET_TOLERANCE_US;
        if is_offset_unchanged {
            self.with_jumps(boot_us, wall_ms)
        } else {
            self.read_and_detect_jump()
        }
    }

    /// Handles a change in the clock offset, which means that either the wall clock jumped or the
    /// thread was preempted between the two reads.
    #[cold]
    fn read_and_detect_jump(&self) -> Reading {
        let (boot_us, wall_ms) = self.read_both_clocks();
        let offset_us = clock_offset_us(boot_us, wall_ms);
        // Count the jump before storing the new offset, so that a concurrent reader either detects
        // the jump itself or sees the incremented count.
        let previous_offset = self.0.wall_offset_us.load(Ordering::SeqCst);
        let cluster_offset = self.0.cluster_offset_us.load(Ordering::SeqCst);
        let exceeds =
            |a: i64, b: i64| a.saturating_sub(b) > to_signed(JUMP_MS * 1000 - OFFSET_TOLERANCE_US);
        let is_corrected =
            exceeds(previous_offset, offset_us) && exceeds(previous_offset, cluster_offset);
        if previous_offset != NEVER_READ && (exceeds(offset_us, previous_offset) || is_corrected) {
            self.0.jumps.fetch_add(1, Ordering::SeqCst);
        }
        self.0.wall_offset_us.store(offset_us, Ordering::SeqCst);
        self.with_jumps(boot_us, wall_ms)
    }

    fn with_jumps(&self, boot_us: u64, wall_ms: u64) -> Reading {
        Reading {
            boot_us,
            wall_ms,
            jumps: self.0.jumps.load(Ordering::SeqCst),
        }
    }

    fn read_both_clocks(&self) -> (u64, u64) {
        let clock = &self.0.clock;
        let mut before = clock.boot_us();
        for _ in 1..READ_ATTEMPTS {
            let wall_ms = clock.wall_ms();
            let after = clock.boot_us();
            if after.saturating_sub(before) <= READ_DURATION_MAX_US {
                return (after, wall_ms);
            }
            before = after;
        }
        let wall_ms = clock.wall_ms();
        (clock.boot_us(), wall_ms)
    }
}

impl fmt::Debug for MonitoredClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MonitoredClock")
            .field(&self.reading())
            .finish()
    }
}

fn clock_offset_us(boot_us: u64, wall_ms: u64) -> i64 {
    to_signed(wall_ms.saturating_mul(1000)).saturating_sub(to_signed(boot_us))
}

fn to_signed(us: u64) -> i64 {
    i64::try_from(us).unwrap_or(i64::MAX - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{ManualClock, NOW_SECONDS};
    use proptest::prelude::*;
    use std::sync::atomic::AtomicU64;

    const WALL_MS: u64 = NOW_SECONDS * 1000;

    #[test]
    fn forward_wall_clock_step_is_a_jump() {
        for (wall_ms, jumps) in [
            (WALL_MS + 101, 1),
            (WALL_MS + 3_600_000, 1),
            (WALL_MS + 90, 0),
            (WALL_MS - 3_600_000, 0),
        ] {
            let clock = ManualClock::new();
            let initial_jumps = 0;
            let monitor = MonitoredClock::new(clock.clone());
            assert_eq!(
                monitor.reading().jumps,
                initial_jumps,
                "the first reading is not a jump"
            );
            monitor.set_cluster_time(WALL_MS, monitor.reading());
            clock.set_wall_ms(wall_ms);
            assert_eq!(
                (monitor.reading().jumps, monitor.reading().jumps),
                (jumps, jumps),
                "{wall_ms}"
            );
        }
    }

    #[test]
    fn corrected_wall_clock_counts_as_a_jump() {
        let clock = ManualClock::new();
        let monitor = MonitoredClock::new(clock.clone());
        monitor.set_cluster_time(WALL_MS, monitor.reading());
        let jumps = [-600_000, 0, 0, 600_000, 599_910, 3_000, 0, -3_000].map(|offset_ms| {
            clock.set_wall_ms(WALL_MS.saturating_add_signed(offset_ms));
            monitor.reading().jumps
        });
        assert_eq!(jumps, [0, 1, 1, 2, 2, 3, 4, 4]);
    }

    #[test]
    fn step_back_without_cluster_time_is_a_jump() {
        let clock = ManualClock::new();
        let monitor = MonitoredClock::new(clock.clone());
        let _ = monitor.reading();
        clock.set_wall_ms(WALL_MS - 101);
        assert_eq!(monitor.reading().jumps, 1);
    }

    #[test]
    fn clones_see_the_same_jumps() {
        let clock = ManualClock::new();
        let monitor = MonitoredClock::new(clock.clone());
        let clone = monitor.clone();
        let _ = monitor.reading();
        clock.set_wall_ms(WALL_MS + 1_000);
        assert_eq!((clone.reading().jumps, monitor.reading().jumps), (1, 1));
    }

    /// Simulates a thread that is preempted just before it reads the wall clock.
    struct DelayedClock {
        boot_us: AtomicU64,
        delay_us: AtomicU64,
    }

    impl Clock for DelayedClock {
        fn boot_us(&self) -> u64 {
            self.boot_us.load(Ordering::SeqCst)
        }

        fn wall_ms(&self) -> u64 {
            let delay_us = self.delay_us.swap(0, Ordering::SeqCst);
            (self.boot_us.fetch_add(delay_us, Ordering::SeqCst) + delay_us) / 1000
        }
    }

    #[test]
    fn thread_preemption_is_not_a_jump() {
        let clock = Arc::new(DelayedClock {
            boot_us: AtomicU64::new(1_000_000),
            delay_us: AtomicU64::new(0),
        });
        let monitor = MonitoredClock::new(clock.clone());
        let _ = monitor.reading();
        for delay_us in [150_000, 10_000_000] {
            clock.delay_us.store(delay_us, Ordering::SeqCst);
            let reading = monitor.reading();
            assert_eq!(
                (reading.jumps, reading.wall_ms),
                (0, reading.boot_us / 1000),
                "{delay_us}"
            );
        }
    }

    #[test]
    fn system_clocks_advance() {
        let monitor = MonitoredClock::new(Arc::new(SystemClock));
        let first = monitor.reading();
        let second = monitor.reading();
        assert!(
            first.boot_us > 0
                && second.boot_us >= first.boot_us
                && first.wall_ms > 1_700_000_000_000
        );
    }

    proptest! {
        /// Earlier small steps must not mask a jump.
        #[test]
        fn every_jump_over_100_ms_is_detected(steps in prop::collection::vec((0u64..100, 0u64..104), 0..40), jump_ms in 101u64..10_000) {
            let clock = ManualClock::new();
            let monitor = MonitoredClock::new(clock.clone());
            let _ = monitor.reading();
            for (boot_ms, wall_ms) in steps {
                clock.advance_ms(boot_ms);
                clock.set_wall_ms(clock.wall_ms() - boot_ms + wall_ms);
                let _ = monitor.reading();
            }
            let before = monitor.reading().jumps;
            clock.set_wall_ms(clock.wall_ms() + jump_ms);
            prop_assert_eq!(monitor.reading().jumps, before + 1);
        }
    }
}
