//! The clock that the other modules use.

use super::fake::WallOffset;
use super::{BootTime, ManualClock, system};
use crate::faults;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// The wall clock may advance by this much more or less than the boot clock between two readings.
/// A larger step counts as a jump. Milliseconds.
pub(crate) const JUMP_MS: u64 = 100;

/// The longest time between the two boot readings around a wall reading, microseconds. If it took
/// longer, the thread was interrupted.
const TOGETHER_US: u64 = 1_000;
/// How many times an interrupted reading is tried.
const READING_TRIES: usize = 4;

/// Both clocks at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockReading {
    /// The boot clock.
    pub boot: BootTime,
    /// The raw wall clock, milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// How many jumps were counted so far. If the count has changed since a lease was gained, the
    /// lease is void.
    pub jumps: u64,
}

/// The clocks of this machine. Clones are the same clock.
#[derive(Clone, Debug)]
pub struct Clock(Arc<ClockParts>);

#[derive(Debug)]
struct ClockParts {
    source: ClockSource,
    /// The wall clock minus the boot clock at the last reading, microseconds; `NEVER_READ` before
    /// the first.
    ahead_us: AtomicI64,
    jumps: AtomicU64,
}

const NEVER_READ: i64 = i64::MAX;

#[derive(Debug)]
enum ClockSource {
    System,
    /// The system clocks, with a wall clock that a test has set wrong.
    Wrong(WallOffset),
    Manual(ManualClock),
}

impl Clock {
    /// The clock of the operating system.
    #[must_use]
    pub fn system() -> Self {
        let offset_file = faults::enabled().and_then(|faults| faults.wall_offset_file.clone());
        Self::over(offset_file.map_or(ClockSource::System, |file| {
            ClockSource::Wrong(WallOffset::in_file(file))
        }))
    }

    /// A clock for tests, and the handle that moves it.
    #[must_use]
    pub fn manual() -> (Self, ManualClock) {
        let hands = ManualClock::new();
        (Self::over(ClockSource::Manual(hands.clone())), hands)
    }

    fn over(source: ClockSource) -> Self {
        Self(Arc::new(ClockParts {
            source,
            ahead_us: AtomicI64::new(NEVER_READ),
            jumps: AtomicU64::new(0),
        }))
    }

    /// The boot clock: for measuring how long something takes.
    #[must_use]
    pub fn boot(&self) -> BootTime {
        self.0.source.boot()
    }

    /// The raw wall clock, milliseconds since the Unix epoch; 0 for any time before it. Nothing may
    /// be decided by it: use `ClusterClock`.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.0.source.wall_ms()
    }

    /// Whether the kernel reports that its wall clock is synchronized, usually by NTP. Returns
    /// `false` if the kernel provides no report.
    #[must_use]
    pub fn synchronised(&self) -> bool {
        self.0.source.synchronised()
    }

    /// Reads both clocks at one moment. `jumps` rises if the wall clock has stepped by over
    /// `JUMP_MS` since the last reading, as after the pause of a virtual machine. A step back counts
    /// too: a wall clock that was ahead may be set right at the end of a pause.
    #[must_use]
    pub fn reading(&self) -> ClockReading {
        let (boot, wall_ms) = self.0.source.both();
        let ahead_us = to_signed_us(wall_ms.saturating_mul(1000)) - to_signed_us(boot.0);
        // Count the jump before storing the new difference; then no lock is needed. A second thread
        // that reads at the same time either sees the jump itself, or finds the new difference, and
        // then also the raised count. Both threads may count the same jump, but no thread misses
        // it.
        let before = self.0.ahead_us.load(Ordering::SeqCst);
        if before != NEVER_READ && ahead_us.abs_diff(before) > JUMP_MS * 1000 {
            self.0.jumps.fetch_add(1, Ordering::SeqCst);
        }
        self.0.ahead_us.store(ahead_us, Ordering::SeqCst);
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
            Self::Manual(hands) => hands.boot(),
            _ => system::boot(),
        }
    }

    fn wall_ms(&self) -> u64 {
        match self {
            Self::Manual(hands) => hands.wall_ms(),
            Self::System => system::wall_ms(),
            Self::Wrong(offset) => {
                system::wall_ms().saturating_add_signed(offset.ms(system::boot()))
            }
        }
    }

    fn synchronised(&self) -> bool {
        match self {
            Self::Manual(hands) => hands.synchronised(),
            Self::System => system::synchronised(),
            Self::Wrong(offset) => offset
                .synchronised(system::boot())
                .unwrap_or_else(system::synchronised),
        }
    }

    /// Reads both clocks close together, so that an interrupted thread does not look like a jump.
    fn both(&self) -> (BootTime, u64) {
        let mut before = self.boot();
        for _ in 1..READING_TRIES {
            let wall_ms = self.wall_ms();
            let after = self.boot();
            if after.us_since(before) <= TOGETHER_US {
                return (after, wall_ms);
            }
            before = after;
        }
        let wall_ms = self.wall_ms();
        (self.boot(), wall_ms)
    }
}

/// Converts microseconds. Values that do not fit become `i64::MAX - 1`, because `i64::MAX` is
/// `NEVER_READ`. No real clock gets there.
fn to_signed_us(us: u64) -> i64 {
    i64::try_from(us).unwrap_or(i64::MAX - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_wall_does_not_jump() {
        let (clock, hands) = Clock::manual();
        let first = clock.reading();
        hands.advance_ms(3 * 3_600_000);
        let second = clock.reading();
        assert_eq!(second.jumps, first.jumps);
        assert_eq!(second.boot.ms_since(first.boot), 3 * 3_600_000);
        assert_eq!(second.wall_ms - first.wall_ms, 3 * 3_600_000);
    }

    #[test]
    fn paused_machine_is_counted_once() {
        let (clock, hands) = Clock::manual();
        let before = clock.reading().jumps;
        hands.step_wall_ms(100);
        assert_eq!(clock.reading().jumps, before, "100 ms are within the bound");
        hands.step_wall_ms(101);
        assert_eq!(
            clock.clone().reading().jumps,
            before + 1,
            "clones are the same clock"
        );
        assert_eq!(clock.reading().jumps, before + 1);
    }

    #[test]
    fn step_back_is_a_jump() {
        let (clock, hands) = Clock::manual();
        let before = clock.reading().jumps;
        hands.step_wall_ms(-100);
        assert_eq!(clock.reading().jumps, before, "100 ms are within the bound");
        hands.step_wall_ms(-101);
        assert_eq!(clock.reading().jumps, before + 1);
    }

    #[test]
    fn concurrent_readers_both_see_the_jump() {
        const ROUNDS: u64 = 20_000;
        // The race needs both threads on a core at once. On a busy machine, each round instead
        // waits for the scheduler, so the test runs fewer rounds.
        let budget = crate::clock::wait::Deadline::after(std::time::Duration::from_secs(2));
        let last_round = AtomicU64::new(ROUNDS);
        let (clock, hands) = Clock::manual();
        let (arrived, stepped, missed) = (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
        let reach = |count: &AtomicU64, least: u64| {
            while count.load(Ordering::SeqCst) < least {
                std::hint::spin_loop();
            }
        };
        let read = |steps: bool| {
            for round in 1..=ROUNDS {
                let before = clock.reading().jumps;
                arrived.fetch_add(1, Ordering::SeqCst);
                reach(&arrived, 2 * round);
                if steps {
                    if budget.has_passed() {
                        last_round.store(round, Ordering::SeqCst);
                    }
                    hands.step_wall_ms(200);
                    stepped.store(round, Ordering::SeqCst);
                }
                reach(&stepped, round);
                missed.fetch_add(u64::from(clock.reading().jumps <= before), Ordering::SeqCst);
                if round == last_round.load(Ordering::SeqCst) {
                    break;
                }
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(|| read(true));
            scope.spawn(|| read(false));
        });
        assert_eq!(
            missed.into_inner(),
            0,
            "readings after a jump that show the number from before it"
        );
    }

    #[test]
    fn system_clock_moves_forward_and_shows_this_century() {
        let clock = Clock::system();
        let first = clock.reading();
        let second = clock.reading();
        assert!(second.boot >= first.boot);
        assert!(first.wall_ms > 1_700_000_000_000);
    }

    #[test]
    fn a_wall_before_the_epoch_shows_zero() {
        let (clock, hands) = Clock::manual();
        hands.step_wall_ms(-9_000_000_000_000);
        assert_eq!(clock.reading().wall_ms, 0);
    }
}
