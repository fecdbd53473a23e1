//! The wall clock fence (G5). It turns wall clock readings into a fenced wall clock, which is the
//! same time with steps filtered out. This code is pure and reads no clock itself.

use super::BootTime;

/// The threshold for a step. The fence ignores a wall clock reading that differs from the expected
/// time by more than this.
pub const STEP_MS: u64 = 5_000;
/// How far the fenced wall clock may run ahead of the members' lower median. Without this limit,
/// one clock could move cluster time through many small steps.
const LEAD_MAX_MS: u64 = 2_000;
/// The number of clocks needed so that a single wrong clock cannot be the lower median.
pub(super) const CLOCKS_MIN: usize = 3;
/// At startup, the wall clock is distrusted if it is more than 30 days ahead of cluster time.
pub(super) const MAX_OUTAGE_MS: u64 = 30 * 24 * 3_600_000;
/// A single node accepts a step once the kernel has reported a synchronized clock for this many
/// milliseconds of boot time.
pub(crate) const SYNCHRONISED_MS: u64 = 60_000;
/// The earliest plausible wall clock time (2026-01-01), because this release was built after that
/// date.
pub const WALL_FLOOR_MS: u64 = 1_767_225_600_000;
/// The command that an operator runs to confirm that a wall clock is correct.
pub const ACCEPT_COMMAND: &str = "curfew recover clock --accept";
/// The command that an operator runs to set cluster time back.
pub const SET_BACK_COMMAND: &str = "curfew recover clock";
/// The maximum gap between two kernel reports for synchronization to count as continuous.
const CHECKS_APART_MAX_MS: u64 = 5_000;

/// A wall clock that follows the raw wall clock but ignores steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Fence {
    at: BootTime,
    wall_ms: u64,
    real_ms: u64,
    /// Whether the wall clock was too far ahead at startup. Only an operator or a committed entry
    /// can clear this flag; reports from members or the kernel cannot.
    distrusted: bool,
    /// The period during which the kernel has reported a synchronized clock and the step has not
    /// changed.
    synchronised: Option<Synchronised>,
    median: Option<Median>,
}

/// The lower median of the members' wall clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Median {
    wall_ms: u64,
    taken: BootTime,
    /// Whether the median may slow down the fenced wall clock. If not, it only blocks forward
    /// steps.
    is_safe: bool,
}

impl Median {
    /// Returns the upper bound on the fenced wall clock at boot time `at`.
    fn latest_ms(self, at: BootTime) -> u64 {
        (self.wall_ms).saturating_add(at.ms_since(self.taken) + LEAD_MAX_MS)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Synchronised {
    since: BootTime,
    last: BootTime,
    step_ms: i64,
}

/// The reason that the fence is ignoring the raw wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockRejection {
    /// The clock stepped by more than 5 s.
    Stepped,
    /// At startup, the clock was more than 30 days ahead of cluster time.
    LongOutage,
}

/// A change in whether the fence follows the raw wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FenceChange {
    None,
    /// The raw wall clock diverged by this many milliseconds. Positive values mean forward.
    Stepped(i64),
    /// The fence is following the raw wall clock again.
    Rejoined,
}

impl Fence {
    /// Creates a fence that trusts its first reading.
    pub(super) fn new(at: BootTime, real_ms: u64) -> Self {
        Self {
            at,
            wall_ms: real_ms,
            real_ms,
            distrusted: false,
            synchronised: None,
            median: None,
        }
    }

    /// Updates the fence with a new reading. The reading is adopted if it matches the previous one
    /// plus the elapsed time. Otherwise the fence advances only by the elapsed time. It stays
    /// within [`LEAD_MAX_MS`] of the members' time.
    pub(super) fn read(&mut self, at: BootTime, real_ms: u64) -> FenceChange {
        let was_stepped = self.stepped();
        let at = at.max(self.at);
        // `self.at` advances by whole milliseconds so that the remainder carries over. Otherwise,
        // frequent readings would all round down to zero and the fenced clock would stop.
        let elapsed_ms = at.ms_since(self.at);
        let expected_ms = self.wall_ms.saturating_add(elapsed_ms);
        self.real_ms = real_ms;
        let creeps = self
            .median
            .is_some_and(|it| !it.is_safe && real_ms > it.latest_ms(at).max(expected_ms));
        if expected_ms.abs_diff(real_ms) <= STEP_MS && !creeps {
            (self.at, self.wall_ms) = (at, real_ms);
        } else {
            (self.at, self.wall_ms) = (self.at.plus_ms(elapsed_ms), expected_ms);
        }
        if let Some(median) = self.median.filter(|it| it.is_safe) {
            self.wall_ms = self.wall_ms.min(median.latest_ms(at));
        }
        self.change_from(was_stepped)
    }

    /// Records the offsets of the members' wall clocks from this node's raw wall clock, including 0
    /// for this node. The fence follows the raw clock again if both the lower median and at least
    /// one other member agree with it. The second condition matters with two members, where the
    /// lower median may be this node's own clock.
    pub(super) fn ask(&mut self, offsets_ms: &[i64]) -> FenceChange {
        let agrees = |offset: i64| offset.unsigned_abs() <= STEP_MS;
        let not_alone = offsets_ms.iter().filter(|offset| agrees(**offset)).count() >= 2;
        let agreed = not_alone && lower_median(offsets_ms).is_some_and(agrees);
        let change = self.believe_if(agreed && !self.distrusted);
        let median = lower_median(offsets_ms).filter(|_| offsets_ms.len() > 1);
        self.median = median.map(|offset| {
            let wall_ms = self.real_ms.saturating_add_signed(offset);
            // If the members are further behind, their clocks have stepped, or an operator has overruled them.
            let is_near = self.wall_ms.saturating_sub(wall_ms) <= STEP_MS;
            Median {
                wall_ms,
                taken: self.at,
                is_safe: is_near && offsets_ms.len() >= CLOCKS_MIN,
            }
        });
        change
    }

    /// Processes the kernel's report on a single node. The fence follows the wall clock again once
    /// the kernel has continuously reported a synchronized clock for [`SYNC_DURATION_MIN_MS`] and
    /// the step has not changed in that time.
    pub(super) fn ask_kernel(&mut self, synchronised: bool) -> FenceChange {
        self.median = None;
        if !synchronised || !self.stepped() || self.distrusted {
            self.synchronised = None;
            return FenceChange::None;
        }
        let (now, step_ms) = (self.at, signed_diff(self.real_ms, self.wall_ms));
        let held = self.synchronised.filter(|it| {
            now.ms_since(it.last) <= CHECKS_APART_MAX_MS && it.step_ms.abs_diff(step_ms) <= STEP_MS
        });
        let held = held.unwrap_or(Synchronised {
            since: now,
            last: now,
            step_ms,
        });
        self.synchronised = Some(Synchronised { last: now, ..held });
        self.believe_if(now.ms_since(held.since) >= SYNCHRONISED_MS)
    }

    /// Records the time of a committed entry. A wall clock that was distrusted at startup is
    /// accepted once cluster time catches up with it.
    pub(super) fn hear_committed(&mut self, moment_ms: u64) -> FenceChange {
        self.believe_if(self.distrusted && moment_ms.abs_diff(self.real_ms) <= STEP_MS)
    }

    /// Accepts the raw wall clock as correct, at an operator's request.
    pub(super) fn accept(&mut self) -> FenceChange {
        self.believe_if(true)
    }

    /// Restarts from `wall_ms`, or from the raw wall clock if the two agree. Earlier readings are
    /// discarded.
    pub(super) fn begin(&mut self, wall_ms: u64) -> FenceChange {
        let agrees = self.real_ms.abs_diff(wall_ms) <= STEP_MS;
        // Without this check, a fast clock could gain 5 s on each restart.
        let leads = (self.median).is_some_and(|it| self.real_ms > it.latest_ms(self.at));
        self.wall_ms = if agrees && !leads {
            self.real_ms
        } else {
            wall_ms
        };
        self.median = self.median.map(|it| Median {
            is_safe: false,
            ..it
        });
        self.distrusted = self.real_ms.saturating_sub(wall_ms) > MAX_OUTAGE_MS;
        self.change_from(false)
    }

    /// Handles a clock recovery to `to_ms`. Follows the raw wall clock if it agrees. Otherwise
    /// continues from `to_ms` or the fenced wall clock, whichever is earlier.
    pub(super) fn set_back(&mut self, to_ms: u64) -> FenceChange {
        let was_stepped = self.stepped();
        (self.distrusted, self.synchronised) = (false, None);
        if self.real_ms.abs_diff(to_ms) <= STEP_MS {
            self.wall_ms = self.real_ms;
        } else {
            self.wall_ms = self.wall_ms.min(to_ms);
        }
        self.change_from(was_stepped)
    }

    /// Returns the fenced wall clock at the last reading, in Unix milliseconds.
    pub(super) fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// Returns the raw wall clock at the last reading, in Unix milliseconds.
    pub(super) fn real_ms(&self) -> u64 {
        self.real_ms
    }

    /// Returns whether the raw wall clock has diverged from the fenced one.
    pub(super) fn stepped(&self) -> bool {
        self.wall_ms.abs_diff(self.real_ms) > STEP_MS
    }

    /// Returns the reason that the raw wall clock is being ignored, if any.
    pub(super) fn disbelief(&self) -> Option<ClockRejection> {
        let why = if self.distrusted {
            ClockRejection::LongOutage
        } else {
            ClockRejection::Stepped
        };
        self.stepped().then_some(why)
    }

    fn believe_if(&mut self, vouched_for: bool) -> FenceChange {
        let was_stepped = self.stepped();
        if vouched_for {
            (self.wall_ms, self.median) = (self.real_ms, None);
        }
        self.change_from(was_stepped)
    }

    fn change_from(&mut self, was_stepped: bool) -> FenceChange {
        let stepped = self.stepped();
        if !stepped {
            (self.distrusted, self.synchronised) = (false, None);
        }
        match (was_stepped, stepped) {
            (false, true) => FenceChange::Stepped(signed_diff(self.real_ms, self.wall_ms)),
            (true, false) => FenceChange::Rejoined,
            _ => FenceChange::None,
        }
    }
}

/// Returns `a - b`, saturating on overflow.
pub(super) fn signed_diff(a: u64, b: u64) -> i64 {
    let magnitude = i64::try_from(a.abs_diff(b)).unwrap_or(i64::MAX);
    if a >= b { magnitude } else { -magnitude }
}

/// Returns the median, using the lower middle value if the count is even. Returns `None` for an
/// empty slice.
#[must_use]
pub fn lower_median(values: &[i64]) -> Option<i64> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len().checked_sub(1)? / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const START: BootTime = BootTime(7_000_000);
    const WALL: u64 = 1_767_261_600_000;
    const HOUR: u64 = 3_600_000;

    #[test]
    fn slewed_wall_is_followed() {
        let mut fence = Fence::new(START, WALL);
        assert_eq!(
            fence.read(START.plus_ms(1_000), WALL + 5_900),
            FenceChange::None
        );
        assert_eq!(fence.wall_ms(), WALL + 5_900);
        assert_eq!(
            fence.read(START.plus_ms(2_000), WALL + 1_900),
            FenceChange::None
        );
        assert_eq!(fence.wall_ms(), WALL + 1_900);
    }

    #[test]
    fn step_is_not_followed_but_a_return_is() {
        let ten_years = 315_000_000_000;
        let mut fence = Fence::new(START, WALL);
        assert_eq!(
            fence.read(START.plus_ms(1_000), WALL + ten_years),
            FenceChange::Stepped(i64::try_from(ten_years).unwrap() - 1_000)
        );
        assert_eq!(
            fence.read(START.plus_ms(2_000), WALL + ten_years + 1_000),
            FenceChange::None,
            "a step is said once"
        );
        assert_eq!(
            (fence.wall_ms(), fence.disbelief()),
            (WALL + 2_000, Some(ClockRejection::Stepped))
        );
        assert_eq!(
            fence.read(START.plus_ms(3_000), WALL + 3_000),
            FenceChange::Rejoined
        );
        assert_eq!(fence.disbelief(), None);
    }

    fn stepped() -> Fence {
        let mut fence = Fence::new(START, WALL);
        fence.read(START, WALL + HOUR);
        fence
    }

    #[test]
    fn step_needs_agreement_of_the_members() {
        for (offsets, accepted) in [
            (&[0, 0, 0][..], true),
            (&[0, 200, -3_600_000], true),
            (&[0, -3_600_000, -3_600_000], false),
            (&[0, -3_600_000], false),
            (&[0, 315_360_000_000], false),
            (&[0], false),
            (&[], false),
        ] {
            let mut fence = stepped();
            fence.ask(offsets);
            assert_eq!(!fence.stepped(), accepted, "{offsets:?}");
            assert_eq!(fence.wall_ms(), if accepted { WALL + HOUR } else { WALL });
        }
    }

    /// Advances a fence that is an hour behind its wall clock by `ms`, with a kernel report every
    /// second. Returns whether the fence accepted the step.
    fn runs(fence: &mut Fence, from_ms: u64, ms: u64, synchronised: bool) -> bool {
        let mut rejoined = false;
        for now in (from_ms..from_ms + ms).step_by(1_000) {
            fence.read(START.plus_ms(now), WALL + HOUR + now);
            rejoined |= fence.ask_kernel(synchronised) == FenceChange::Rejoined;
        }
        rejoined
    }

    #[test]
    fn single_node_follows_step_after_synchronised_minute() {
        let mut fence = stepped();
        assert!(
            !runs(&mut fence, 0, 60_000, true),
            "not before the minute is over"
        );
        assert!(runs(&mut fence, 60_000, 1_000, true));
        assert_eq!(fence.wall_ms(), WALL + HOUR + 60_000);
        assert!(
            !runs(&mut stepped(), 0, 600_000, false),
            "a clock that nobody sets is not believed, however long"
        );
    }

    #[test]
    fn pause_or_new_step_restarts_the_minute() {
        let begun = || {
            let mut fence = stepped();
            assert!(!runs(&mut fence, 0, 59_000, true));
            fence
        };
        let mut contradicted = begun();
        contradicted.ask_kernel(false);
        assert!(!runs(&mut contradicted, 59_000, 60_000, true));
        assert!(runs(&mut contradicted, 119_000, 1_000, true));

        let mut paused = begun();
        assert!(
            !runs(&mut paused, 58_000 + CHECKS_APART_MAX_MS + 1, 60_000, true),
            "nobody looked for longer than five seconds"
        );

        let mut again = begun();
        again.read(START.plus_ms(59_500), WALL + 3 * HOUR);
        assert_eq!(again.ask_kernel(true), FenceChange::None);
        again.read(START.plus_ms(60_500), WALL + 3 * HOUR + 1_000);
        assert_eq!(
            again.ask_kernel(true),
            FenceChange::None,
            "it is another step"
        );
    }

    #[test]
    fn only_operator_or_log_ends_distrust() {
        let distrusted = || {
            let mut fence = Fence::new(START, WALL + HOUR);
            fence.begin(WALL + HOUR - MAX_OUTAGE_MS - 1);
            fence
        };
        let mut fence = distrusted();
        assert_eq!(fence.ask(&[0, 0, 0]), FenceChange::None);
        assert!(!runs(&mut fence, 0, 120_000, true));
        assert_eq!(fence.disbelief(), Some(ClockRejection::LongOutage));
        assert_eq!(fence.hear_committed(WALL + 60_000), FenceChange::None);
        assert_eq!(
            fence.hear_committed(fence.real_ms() - STEP_MS),
            FenceChange::Rejoined
        );
        assert_eq!(
            (distrusted().accept(), fence.disbelief()),
            (FenceChange::Rejoined, None)
        );
        assert_eq!(
            stepped().hear_committed(WALL + HOUR),
            FenceChange::None,
            "a step while it runs is for the members and the kernel"
        );
    }

    #[test]
    fn set_back_follows_the_wall_if_it_agrees() {
        let mut right = Fence::new(START, WALL + HOUR);
        right.read(START, WALL);
        assert_eq!(right.set_back(WALL - 20), FenceChange::Rejoined);
        assert_eq!(right.wall_ms(), WALL);
        let mut wrong = Fence::new(START, WALL + HOUR);
        assert_eq!(wrong.set_back(WALL), FenceChange::Stepped(HOUR as i64));
        assert_eq!(wrong.wall_ms(), WALL);
        let mut behind = Fence::new(START, WALL - HOUR);
        assert_eq!(
            behind.set_back(WALL),
            FenceChange::None,
            "a wall that is behind is followed as before"
        );
    }

    proptest! {
        /// Whatever the wall clock does, one reading moves the fenced wall clock by at most the
        /// elapsed time plus or minus 5 s.
        #[test]
        fn a_fenced_wall_never_steps(readings in prop::collection::vec((0u64..20_000_000, 0u64..4_000_000_000_000), 1..60)) {
            let mut fence = Fence::new(START, WALL);
            let mut now = START;
            for (pause_us, real_ms) in readings {
                let before = fence.wall_ms();
                let elapsed_ms = pause_us / 1000 + 1;
                now = BootTime(now.0 + pause_us);
                fence.read(now, real_ms);
                let moved = signed_diff(fence.wall_ms(), before);
                prop_assert!(moved >= -i64::try_from(STEP_MS).unwrap());
                prop_assert!(moved <= i64::try_from(elapsed_ms + STEP_MS).unwrap());
            }
        }

        /// While the raw wall clock is ignored, the fenced clock advances exactly with the boot
        /// clock, no matter how often it is read.
        #[test]
        fn elapsed_time_is_not_lost_between_readings(pauses_us in prop::collection::vec(0u64..3_000, 1..400)) {
            let mut fence = Fence::new(START, WALL);
            let mut now = START;
            for pause_us in pauses_us {
                now = BootTime(now.0 + pause_us);
                fence.read(now, 0);
            }
            prop_assert_eq!(fence.wall_ms(), WALL + now.ms_since(START));
        }
    }
}
