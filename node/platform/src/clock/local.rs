//! Reads this machine's boot clock and wall clock, and detects wall clock jumps.

use super::fake::WallOffset;
use super::{BootTime, ManualClock, system};
use crate::faults;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// The wall clock has jumped if it drifts from the boot clock by more than this between two
/// readings.
pub(crate) const JUMP_THRESHOLD_MS: u64 = 100;

/// If reading both clocks takes longer than this, the thread is assumed to have been preempted.
const READ_DURATION_MAX_US: u64 = 1_000;
const READ_ATTEMPTS_MAX: usize = 4;

/// A simultaneous reading of the boot clock and the wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockReading {
    pub boot: BootTime,
    /// The raw wall clock, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// The number of jumps detected so far. A lease is invalid if this has changed since the lease
    /// was acquired.
    pub jumps: u64,
}

/// This machine's boot clock and wall clock. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Clock(Arc<ClockInner>);

#[derive(Debug)]
struct ClockInner {
    source: ClockSource,
    /// The wall clock minus the boot clock at the last reading, or `NEVER_READ`.
    wall_offset_us: AtomicI64,
    jumps: AtomicU64,
}

const NEVER_READ: i64 = i64::MAX;

#[derive(Debug)]
enum ClockSource {
    System,
    /// The system clocks, with a wall clock offset injected by a test.
    Skewed(WallOffset),
    Manual(ManualClock),
}

impl Clock {
    /// Creates a clock backed by the operating system.
    pub fn system() -> Self {
        let offset_file = faults::enabled().and_then(|faults| faults.wall_offset_file.clone());
        Self::with_source(offset_file.map_or(ClockSource::System, |file| {
            ClockSource::Skewed(WallOffset::from_file(file))
        }))
    }

    /// Creates a test clock and a handle that controls it.
    pub fn manual() -> (Self, ManualClock) {
        let manual = ManualClock::new();
        (
            Self::with_source(ClockSource::Manual(manual.clone())),
            manual,
        )
    }

    fn with_source(source: ClockSource) -> Self {
        Self(Arc::new(ClockInner {
            source,
            wall_offset_us: AtomicI64::new(NEVER_READ),
            jumps: AtomicU64::new(0),
        }))
    }

    /// Returns the boot time, for measuring durations.
    pub fn boot(&self) -> BootTime {
        self.0.source.boot()
    }

    /// Returns the raw wall clock in Unix milliseconds, or 0 before the epoch. Don't base decisions
    /// on this value; use `ClusterClock` instead.
    pub fn wall_ms(&self) -> u64 {
        self.0.source.wall_ms()
    }

    /// Returns whether the kernel reports that its wall clock is synchronized, usually by NTP.
    /// Returns `false` if the status is unavailable.
    pub fn is_synchronized(&self) -> bool {
        self.0.source.is_synchronized()
    }

    /// Reads both clocks. Increments `jumps` if the wall clock has stepped by more than
    /// `JUMP_THRESHOLD_MS` since the last reading, as happens after a VM pause. Backward steps
    /// count too, because a fast wall clock may be corrected when the VM resumes.
    pub fn read(&self) -> ClockReading {
        let (boot, wall_ms) = self.0.source.read_both();
        let wall_offset_us = to_signed_us(wall_ms.saturating_mul(1000)) - to_signed_us(boot.0);
        // Counting the jump before storing the new offset avoids a lock. A concurrent reader either
        // detects the jump itself, or sees the new offset and therefore the new count. A jump may
        // be counted twice, but it is never missed.
        let previous_offset_us = self.0.wall_offset_us.load(Ordering::SeqCst);
        if previous_offset_us != NEVER_READ
            && wall_offset_us.abs_diff(previous_offset_us) > JUMP_THRESHOLD_MS * 1000
        {
            self.0.jumps.fetch_add(1, Ordering::SeqCst);
        }
        self.0
            .wall_offset_us
            .store(wall_offset_us, Ordering::SeqCst);
        ClockReading {
            boot,
            wall_ms,
            jumps: self.0.jumps.load(Ordering::SeqCst),
        }
    }
}

impl ClockSource {
    fn boot(&self) -> BootTime {
        match self {
            Self::Manual(manual) => manual.boot(),
            _ => system::boot(),
        }
    }

    fn wall_ms(&self) -> u64 {
        match self {
            Self::Manual(manual) => manual.wall_ms(),
            Self::System => system::wall_ms(),
            Self::Skewed(offset) => {
                system::wall_ms().saturating_add_signed(offset.offset_ms(system::boot()))
            }
        }
    }

    fn is_synchronized(&self) -> bool {
        match self {
            Self::Manual(manual) => manual.is_synchronized(),
            Self::System => system::is_synchronized(),
            Self::Skewed(offset) => offset
                .sync_override(system::boot())
                .unwrap_or_else(system::is_synchronized),
        }
    }

    /// Reads both clocks, and retries if the thread was preempted in between, because that would
    /// look like a jump.
    fn read_both(&self) -> (BootTime, u64) {
        let mut before = self.boot();
        for _ in 1..READ_ATTEMPTS_MAX {
            let wall_ms = self.wall_ms();
            let after = self.boot();
            if after.us_since(before) <= READ_DURATION_MAX_US {
                return (after, wall_ms);
            }
            before = after;
        }
        let wall_ms = self.wall_ms();
        (self.boot(), wall_ms)
    }
}

/// Converts to `i64`. Values that don't fit become `i64::MAX - 1`, because `i64::MAX` is reserved
/// for `NEVER_READ`. Real clocks never reach this limit.
fn to_signed_us(us: u64) -> i64 {
    i64::try_from(us).unwrap_or(i64::MAX - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_clock_reports_no_jumps() {
        let (clock, manual) = Clock::manual();
        let first = clock.read();
        manual.advance_ms(3 * 3_600_000);
        let second = clock.read();
        assert_eq!(second.jumps, first.jumps);
        assert_eq!(second.boot.ms_since(first.boot), 3 * 3_600_000);
        assert_eq!(second.wall_ms - first.wall_ms, 3 * 3_600_000);
    }

    #[test]
    fn forward_jump_is_counted_once() {
        let (clock, manual) = Clock::manual();
        let before = clock.read().jumps;
        manual.step_wall_ms(100);
        assert_eq!(clock.read().jumps, before, "100 ms is within the threshold");
        manual.step_wall_ms(101);
        assert_eq!(clock.clone().read().jumps, before + 1, "clones share state");
        assert_eq!(clock.read().jumps, before + 1);
    }

    #[test]
    fn backward_step_counts_as_jump() {
        let (clock, manual) = Clock::manual();
        let before = clock.read().jumps;
        manual.step_wall_ms(-100);
        assert_eq!(clock.read().jumps, before, "100 ms is within the threshold");
        manual.step_wall_ms(-101);
        assert_eq!(clock.read().jumps, before + 1);
    }

    #[test]
    fn concurrent_readers_both_see_the_jump() {
        const ROUNDS: u64 = 20_000;
        // The race needs both threads on a core at once. On a busy machine, each round instead
        // waits for the scheduler, so the test runs fewer rounds.
        let budget = crate::clock::wait::Deadline::after(std::time::Duration::from_secs(2));
        let last_round = AtomicU64::new(ROUNDS);
        let (clock, manual) = Clock::manual();
        let arrived = AtomicU64::new(0);
        let stepped = AtomicU64::new(0);
        let missed = AtomicU64::new(0);
        let spin_until = |count: &AtomicU64, target: u64| {
            while count.load(Ordering::SeqCst) < target {
                std::hint::spin_loop();
            }
        };
        let read = |steps_clock: bool| {
            for round in 1..=ROUNDS {
                let before = clock.read().jumps;
                arrived.fetch_add(1, Ordering::SeqCst);
                spin_until(&arrived, 2 * round);
                if steps_clock {
                    if budget.has_passed() {
                        last_round.store(round, Ordering::SeqCst);
                    }
                    manual.step_wall_ms(200);
                    stepped.store(round, Ordering::SeqCst);
                }
                spin_until(&stepped, round);
                missed.fetch_add(u64::from(clock.read().jumps <= before), Ordering::SeqCst);
                if round == last_round.load(Ordering::SeqCst) {
                    break;
                }
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(|| read(true));
            scope.spawn(|| read(false));
        });
        assert_eq!(missed.into_inner(), 0, "some readings missed a jump");
    }

    #[test]
    fn system_clock_is_monotonic_and_plausible() {
        let clock = Clock::system();
        let first = clock.read();
        let second = clock.read();
        assert!(second.boot >= first.boot);
        assert!(first.wall_ms > 1_700_000_000_000);
    }

    #[test]
    fn wall_clock_before_epoch_reads_as_zero() {
        let (clock, manual) = Clock::manual();
        manual.step_wall_ms(-9_000_000_000_000);
        assert_eq!(clock.read().wall_ms, 0);
    }
}
