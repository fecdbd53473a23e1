//! Filters sudden jumps ("steps") out of the wall clock, to protect session expiry (guarantee G5).
//! The input is the "raw" clock and the output is the "fenced" clock. Callers supply all readings.

use super::BootTime;

/// A wall clock reading further than this from the expected time is a jump, and is ignored.
pub const STEP_MS: u64 = 5_000;
/// How far the fenced wall clock may run ahead of the members' lower median. Without this limit,
/// one clock could move cluster time through many small steps.
const LEAD_MAX_MS: u64 = 2_000;
/// With at least this many clocks, the median is correct even if one clock is wrong.
pub(super) const CLOCKS_MIN: usize = 3;
/// At startup, the wall clock is distrusted if it is more than 30 days ahead of cluster time.
pub(super) const OUTAGE_MAX_MS: u64 = 30 * 24 * 3_600_000;
/// A single node accepts a step once the kernel has reported a synchronized clock for this many
/// milliseconds of boot time.
pub(crate) const SYNC_DURATION_MIN_MS: u64 = 60_000;
/// The earliest plausible wall clock time (2026-01-01). This release was built after that date.
pub const WALL_FLOOR_MS: u64 = 1_767_225_600_000;
/// The command that an operator runs to confirm that a wall clock is correct.
pub const ACCEPT_COMMAND: &str = "curfew recover clock --accept";
/// The command that an operator runs to set cluster time back.
pub const SET_BACK_COMMAND: &str = "curfew recover clock";
/// The maximum gap between two kernel reports for synchronization to count as continuous.
const SYNC_GAP_MAX_MS: u64 = 5_000;

/// A filter that follows the machine's wall clock but ignores sudden jumps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Fence {
    at: BootTime,
    wall_ms: u64,
    raw_ms: u64,
    /// Whether the wall clock was too far ahead at startup. Only an operator or a committed entry
    /// can clear this flag; reports from members or the kernel cannot.
    is_distrusted: bool,
    /// How long the kernel has been reporting a synchronized clock without another jump.
    sync_period: Option<SyncPeriod>,
    median: Option<Median>,
}

/// The lower median of the members' wall clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Median {
    wall_ms: u64,
    sampled_at: BootTime,
    /// Whether this sample is trusted enough to slow down a local clock that runs ahead. An
    /// unreliable sample is only used to block forward jumps.
    is_reliable: bool,
}

impl Median {
    /// Returns the latest acceptable wall clock time at `at`: the members' median, plus the time
    /// elapsed since it was sampled, plus [`LEAD_MAX_MS`].
    fn upper_bound_ms(self, at: BootTime) -> u64 {
        (self.wall_ms).saturating_add(at.ms_since(self.sampled_at) + LEAD_MAX_MS)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SyncPeriod {
    since: BootTime,
    last: BootTime,
    step_ms: i64,
}

/// The reason that a node is ignoring its wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockRejection {
    /// The clock stepped by more than 5 s.
    Stepped,
    /// At startup, the clock was more than 30 days ahead of cluster time.
    LongOutage,
}

/// Reports that the node has started or stopped ignoring its wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FenceChange {
    None,
    /// The raw wall clock diverged by this many milliseconds. Positive values mean forward.
    Stepped(i64),
    /// The raw wall clock is trusted again.
    Rejoined,
}

impl Fence {
    /// Starts at the wall clock reading `raw_ms`, which is assumed to be correct.
    pub(super) fn new(at: BootTime, raw_ms: u64) -> Self {
        Self {
            at,
            wall_ms: raw_ms,
            raw_ms,
            is_distrusted: false,
            sync_period: None,
            median: None,
        }
    }

    /// Advances the filtered time to `raw_ms` if that is close to the expected time (the previous
    /// value plus the elapsed time). Otherwise, uses the expected time. If the members' median is
    /// reliable, the result is capped at [`LEAD_MAX_MS`] ahead of that median.
    pub(super) fn update(&mut self, at: BootTime, raw_ms: u64) -> FenceChange {
        let was_stepped = self.has_stepped();
        let at = at.max(self.at);
        // `self.at` advances by whole milliseconds so that the remainder carries over. Otherwise,
        // frequent readings would all round down to zero and the fenced clock would stop.
        let elapsed_ms = at.ms_since(self.at);
        let expected_ms = self.wall_ms.saturating_add(elapsed_ms);
        self.raw_ms = raw_ms;
        let is_drifting_ahead = self.median.is_some_and(|median| {
            !median.is_reliable && raw_ms > median.upper_bound_ms(at).max(expected_ms)
        });
        if expected_ms.abs_diff(raw_ms) <= STEP_MS && !is_drifting_ahead {
            self.at = at;
            self.wall_ms = raw_ms;
        } else {
            self.at = self.at.plus_ms(elapsed_ms);
            self.wall_ms = expected_ms;
        }
        if let Some(median) = self.median.filter(|median| median.is_reliable) {
            self.wall_ms = self.wall_ms.min(median.upper_bound_ms(at));
        }
        self.finish_update(was_stepped)
    }

    /// Records the offsets of the members' wall clocks from this node's raw wall clock, including 0
    /// for this node. The fence follows the raw clock again if both the lower median and at least
    /// one other member agree with it. The second condition matters with two members, where the
    /// lower median may be this node's own clock.
    pub(super) fn record_member_offsets(&mut self, offsets_ms: &[i64]) -> FenceChange {
        let agrees = |offset: i64| offset.unsigned_abs() <= STEP_MS;
        let peer_agrees = offsets_ms.iter().filter(|offset| agrees(**offset)).count() >= 2;
        let is_confirmed = peer_agrees && lower_median(offsets_ms).is_some_and(agrees);
        let change = self.accept_if(is_confirmed && !self.is_distrusted);
        let median = lower_median(offsets_ms).filter(|_| offsets_ms.len() > 1);
        self.median = median.map(|offset| {
            let wall_ms = self.raw_ms.saturating_add_signed(offset);
            // Don't slow down for members that are more than `STEP_MS` behind. Either their clocks
            // jumped, or an operator has declared this node's clock correct.
            let is_near = self.wall_ms.saturating_sub(wall_ms) <= STEP_MS;
            Median {
                wall_ms,
                sampled_at: self.at,
                is_reliable: is_near && offsets_ms.len() >= CLOCKS_MIN,
            }
        });
        change
    }

    /// Records the kernel's clock status in a single-node cluster. A wall clock jump is accepted
    /// once the clock has stayed synchronized for [`SYNC_DURATION_MIN_MS`] without jumping again.
    pub(super) fn record_kernel_status(&mut self, is_synchronized: bool) -> FenceChange {
        self.median = None;
        if !is_synchronized || !self.has_stepped() || self.is_distrusted {
            self.sync_period = None;
            return FenceChange::None;
        }
        let now = self.at;
        let step_ms = signed_diff(self.raw_ms, self.wall_ms);
        let period = self.sync_period.filter(|period| {
            now.ms_since(period.last) <= SYNC_GAP_MAX_MS
                && period.step_ms.abs_diff(step_ms) <= STEP_MS
        });
        let period = period.unwrap_or(SyncPeriod {
            since: now,
            last: now,
            step_ms,
        });
        self.sync_period = Some(SyncPeriod {
            last: now,
            ..period
        });
        self.accept_if(now.ms_since(period.since) >= SYNC_DURATION_MIN_MS)
    }

    /// Trusts a wall clock that seemed too far ahead at startup, if the timestamp of a committed
    /// log entry now agrees with that clock.
    pub(super) fn record_committed_time(&mut self, committed_ms: u64) -> FenceChange {
        self.accept_if(self.is_distrusted && committed_ms.abs_diff(self.raw_ms) <= STEP_MS)
    }

    /// Accepts the raw wall clock as correct, at an operator's request.
    pub(super) fn accept(&mut self) -> FenceChange {
        self.accept_if(true)
    }

    /// Discards earlier readings and restarts from `wall_ms`, or from the raw clock if they agree.
    pub(super) fn reset(&mut self, wall_ms: u64) -> FenceChange {
        let agrees = self.raw_ms.abs_diff(wall_ms) <= STEP_MS;
        // Without this check, a fast clock could gain 5 s on each restart.
        let is_ahead =
            (self.median).is_some_and(|median| self.raw_ms > median.upper_bound_ms(self.at));
        self.wall_ms = if agrees && !is_ahead {
            self.raw_ms
        } else {
            wall_ms
        };
        self.median = self.median.map(|median| Median {
            is_reliable: false,
            ..median
        });
        self.is_distrusted = self.raw_ms.saturating_sub(wall_ms) > OUTAGE_MAX_MS;
        self.finish_update(false)
    }

    /// Handles an operator setting cluster time back to `to_ms`. Uses the raw wall clock if it is
    /// close to `to_ms`. Otherwise, caps the filtered time at `to_ms`.
    pub(super) fn set_back(&mut self, to_ms: u64) -> FenceChange {
        let was_stepped = self.has_stepped();
        self.is_distrusted = false;
        self.sync_period = None;
        if self.raw_ms.abs_diff(to_ms) <= STEP_MS {
            self.wall_ms = self.raw_ms;
        } else {
            self.wall_ms = self.wall_ms.min(to_ms);
        }
        self.finish_update(was_stepped)
    }

    /// Returns the latest wall clock reading with jumps filtered out, in Unix milliseconds.
    pub(super) fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// Returns the raw wall clock at the last reading, in Unix milliseconds.
    pub(super) fn raw_ms(&self) -> u64 {
        self.raw_ms
    }

    /// Returns whether the raw wall clock has jumped away from the filtered time.
    pub(super) fn has_stepped(&self) -> bool {
        self.wall_ms.abs_diff(self.raw_ms) > STEP_MS
    }

    /// Returns the reason that the raw wall clock is being ignored, if any.
    pub(super) fn rejection(&self) -> Option<ClockRejection> {
        let reason = if self.is_distrusted {
            ClockRejection::LongOutage
        } else {
            ClockRejection::Stepped
        };
        self.has_stepped().then_some(reason)
    }

    fn accept_if(&mut self, is_confirmed: bool) -> FenceChange {
        let was_stepped = self.has_stepped();
        if is_confirmed {
            self.wall_ms = self.raw_ms;
            self.median = None;
        }
        self.finish_update(was_stepped)
    }

    fn finish_update(&mut self, was_stepped: bool) -> FenceChange {
        let has_stepped = self.has_stepped();
        if !has_stepped {
            self.is_distrusted = false;
            self.sync_period = None;
        }
        match (was_stepped, has_stepped) {
            (false, true) => FenceChange::Stepped(signed_diff(self.raw_ms, self.wall_ms)),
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

/// Returns the median, using the lower middle value if the count is even.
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
    fn follows_small_adjustments() {
        let mut fence = Fence::new(START, WALL);
        assert_eq!(
            fence.update(START.plus_ms(1_000), WALL + 5_900),
            FenceChange::None
        );
        assert_eq!(fence.wall_ms(), WALL + 5_900);
        assert_eq!(
            fence.update(START.plus_ms(2_000), WALL + 1_900),
            FenceChange::None
        );
        assert_eq!(fence.wall_ms(), WALL + 1_900);
    }

    #[test]
    fn ignores_step_until_clock_is_corrected() {
        let ten_years = 315_000_000_000;
        let mut fence = Fence::new(START, WALL);
        assert_eq!(
            fence.update(START.plus_ms(1_000), WALL + ten_years),
            FenceChange::Stepped(i64::try_from(ten_years).unwrap() - 1_000)
        );
        assert_eq!(
            fence.update(START.plus_ms(2_000), WALL + ten_years + 1_000),
            FenceChange::None,
            "a step is reported only once"
        );
        assert_eq!(
            (fence.wall_ms(), fence.rejection()),
            (WALL + 2_000, Some(ClockRejection::Stepped))
        );
        assert_eq!(
            fence.update(START.plus_ms(3_000), WALL + 3_000),
            FenceChange::Rejoined
        );
        assert_eq!(fence.rejection(), None);
    }

    fn stepped_fence() -> Fence {
        let mut fence = Fence::new(START, WALL);
        fence.update(START, WALL + HOUR);
        fence
    }

    #[test]
    fn accepts_step_only_if_members_agree() {
        for (offsets, accepted) in [
            (&[0, 0, 0][..], true),
            (&[0, 200, -3_600_000], true),
            (&[0, -3_600_000, -3_600_000], false),
            (&[0, -3_600_000], false),
            (&[0, 315_360_000_000], false),
            (&[0], false),
            (&[], false),
        ] {
            let mut fence = stepped_fence();
            fence.record_member_offsets(offsets);
            assert_eq!(!fence.has_stepped(), accepted, "{offsets:?}");
            assert_eq!(fence.wall_ms(), if accepted { WALL + HOUR } else { WALL });
        }
    }

    /// Simulates `ms` milliseconds after a one-hour wall clock jump, with a kernel report every
    /// second. Returns whether the jump was accepted.
    fn run_kernel_checks(fence: &mut Fence, from_ms: u64, ms: u64, is_synchronized: bool) -> bool {
        let mut rejoined = false;
        for now in (from_ms..from_ms + ms).step_by(1_000) {
            fence.update(START.plus_ms(now), WALL + HOUR + now);
            rejoined |= fence.record_kernel_status(is_synchronized) == FenceChange::Rejoined;
        }
        rejoined
    }

    #[test]
    fn accepts_step_after_a_minute_of_ntp_sync() {
        let mut fence = stepped_fence();
        assert!(
            !run_kernel_checks(&mut fence, 0, 60_000, true),
            "not before the minute is over"
        );
        assert!(run_kernel_checks(&mut fence, 60_000, 1_000, true));
        assert_eq!(fence.wall_ms(), WALL + HOUR + 60_000);
        assert!(
            !run_kernel_checks(&mut stepped_fence(), 0, 600_000, false),
            "an unsynchronized clock is never accepted"
        );
    }

    #[test]
    fn pause_or_new_step_resets_sync_timer() {
        let almost_accepted_fence = || {
            let mut fence = stepped_fence();
            assert!(!run_kernel_checks(&mut fence, 0, 59_000, true));
            fence
        };
        let mut unsynchronized = almost_accepted_fence();
        unsynchronized.record_kernel_status(false);
        assert!(!run_kernel_checks(
            &mut unsynchronized,
            59_000,
            60_000,
            true
        ));
        assert!(run_kernel_checks(&mut unsynchronized, 119_000, 1_000, true));

        let mut paused = almost_accepted_fence();
        assert!(
            !run_kernel_checks(&mut paused, 58_000 + SYNC_GAP_MAX_MS + 1, 60_000, true),
            "the gap between reports exceeded five seconds"
        );

        let mut stepped_twice = almost_accepted_fence();
        stepped_twice.update(START.plus_ms(59_500), WALL + 3 * HOUR);
        assert_eq!(stepped_twice.record_kernel_status(true), FenceChange::None);
        stepped_twice.update(START.plus_ms(60_500), WALL + 3 * HOUR + 1_000);
        assert_eq!(
            stepped_twice.record_kernel_status(true),
            FenceChange::None,
            "a new step resets the timer"
        );
    }

    #[test]
    fn only_operator_or_committed_entry_confirms_distrusted_clock() {
        let distrusted_fence = || {
            let mut fence = Fence::new(START, WALL + HOUR);
            fence.reset(WALL + HOUR - OUTAGE_MAX_MS - 1);
            fence
        };
        let mut fence = distrusted_fence();
        assert_eq!(fence.record_member_offsets(&[0, 0, 0]), FenceChange::None);
        assert!(!run_kernel_checks(&mut fence, 0, 120_000, true));
        assert_eq!(fence.rejection(), Some(ClockRejection::LongOutage));
        assert_eq!(
            fence.record_committed_time(WALL + 60_000),
            FenceChange::None
        );
        assert_eq!(
            fence.record_committed_time(fence.raw_ms() - STEP_MS),
            FenceChange::Rejoined
        );
        assert_eq!(
            (distrusted_fence().accept(), fence.rejection()),
            (FenceChange::Rejoined, None)
        );
        assert_eq!(
            stepped_fence().record_committed_time(WALL + HOUR),
            FenceChange::None,
            "a committed entry does not confirm a step at runtime"
        );
    }

    #[test]
    fn recovery_follows_wall_clock_if_it_agrees() {
        let mut correct = Fence::new(START, WALL + HOUR);
        correct.update(START, WALL);
        assert_eq!(correct.set_back(WALL - 20), FenceChange::Rejoined);
        assert_eq!(correct.wall_ms(), WALL);
        let mut ahead = Fence::new(START, WALL + HOUR);
        assert_eq!(ahead.set_back(WALL), FenceChange::Stepped(HOUR as i64));
        assert_eq!(ahead.wall_ms(), WALL);
        let mut behind = Fence::new(START, WALL - HOUR);
        assert_eq!(
            behind.set_back(WALL),
            FenceChange::None,
            "a wall clock that is behind is still followed"
        );
    }

    proptest! {
        /// Whatever the wall clock does, one reading moves the fenced wall clock by at most the
        /// elapsed time plus or minus 5 s.
        #[test]
        fn fenced_clock_never_jumps(readings in prop::collection::vec((0u64..20_000_000, 0u64..4_000_000_000_000), 1..60)) {
            let mut fence = Fence::new(START, WALL);
            let mut now = START;
            for (pause_us, raw_ms) in readings {
                let before = fence.wall_ms();
                let elapsed_ms = pause_us / 1000 + 1;
                now = BootTime(now.0 + pause_us);
                fence.update(now, raw_ms);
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
                fence.update(now, 0);
            }
            prop_assert_eq!(fence.wall_ms(), WALL + now.ms_since(START));
        }
    }
}
