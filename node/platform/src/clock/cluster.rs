//! Cluster time, which determines when sessions expire and is recorded in every log entry.

use super::fence::{
    ACCEPT_COMMAND, CLOCKS_MIN, ClockRejection, Fence, FenceChange, OUTAGE_MAX_MS, STEP_MS,
    lower_median, signed_diff,
};
use super::{BootTime, Clock, ClockReading};
use curfew_model::domain::{Stamp, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use tracing::{info, warn};

/// How long a sample of the members' wall clocks stays valid.
const SAMPLE_TTL_MS: u64 = 1_000;
/// How long this node remembers the leader's report of an outage. The leader keeps repeating the
/// report until cluster time is known.
const OUTAGE_TTL_MS: u64 = 2_000;

/// This node's view of cluster time. Clones share the same state.
///
/// Cluster time is the latest time from an applied entry or the leader, plus the time elapsed
/// since. This node's wall clock, with jumps filtered out, can add at most 5 s. A larger advance,
/// such as after an outage, takes effect only through a replicated log entry.
///
/// While the process runs, cluster time never stops or goes backward, so expired sessions stay
/// expired (guarantee G5). The only exception is a clock recovery, in which an operator sets the
/// time back on every node through a log entry.
///
/// The wall clock may be wrong at startup, so a node first compares it with those of the other
/// members. See [`Self::adopt_leader_time`] for followers and [`Self::check_leader_time`] for the
/// leader.
#[derive(Clone, Debug)]
pub struct ClusterClock {
    clock: Clock,
    state: Arc<Mutex<ClockState>>,
}

#[derive(Debug)]
struct ClockState {
    fence: Fence,
    /// The time from the last entry or from the leader, and when this node learned it.
    known: KnownTime,
    /// The latest timestamp that `now` returned.
    last_returned: Timestamp,
    /// How many times an operator has set cluster time back, according to the applied log.
    recoveries: u16,
    /// The latest sample of the members' wall clocks.
    sample: Option<ClockSample>,
    /// Whether this node has compared its wall clock with the other members since startup.
    is_settled: bool,
    /// When this node, as leader, started waiting to adopt the members' median time.
    waiting_since: Option<BootTime>,
    /// Set while the cluster does not know the time after an outage.
    unconfirmed: Option<UnconfirmedPeriod>,
}

/// An outage of unknown length. Either it appears to have lasted more than 30 days, or only two
/// clocks are available and they disagree. Cluster time is unknown until the clocks are confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outage {
    /// The time of the last entry.
    pub last_at: Timestamp,
    /// This node's wall clock time.
    pub wall: Timestamp,
}

impl Outage {
    /// The code at the start of [`Self::advice`]. Other members read it, so it must not change.
    pub const CODE: &str = "clock_unconfirmed";

    /// Returns a message for the operator that explains the problem and how to fix it.
    pub fn advice(self) -> String {
        let (reason, remedy) = if self.wall.ms_since(self.last_at) > OUTAGE_MAX_MS {
            ("it appears to have been down for more than 30 days", "")
        } else {
            (
                "it was down, and the clocks of the running members disagree",
                " Start the members that are still down.",
            )
        };
        format!(
            "{}: the cluster serves no sessions until it knows the time: {reason}. \
             Its last entry is from {}, and this wall clock shows {}.{remedy} Correct all clocks \
             and run NTP. If this clock is correct, you can also run `{ACCEPT_COMMAND} \
             --data-dir DIR` on this machine",
            Self::CODE,
            self.last_at,
            self.wall
        )
    }
}

/// Tracks when this node first and last saw that the clocks were unconfirmed.
#[derive(Clone, Copy, Debug)]
struct UnconfirmedPeriod {
    since: BootTime,
    last: BootTime,
    is_logged: bool,
}

/// The status of the leader's time, which determines what it must do before serving requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaderTime {
    /// Too few members have reported their clocks. The leader must wait.
    Unknown,
    /// Cluster time is uncertain after an [`Outage`]. The leader must ask the voters for a
    /// confirmed cluster time or synchronized clock readings, and then call
    /// [`ClusterClock::resume`].
    Unconfirmed,
    /// The leader's time is more than 5 s ahead of cluster time. The leader must write an entry
    /// that carries the new time.
    Ahead,
    /// The leader's time matches cluster time.
    InSync,
}

#[derive(Clone, Copy, Debug)]
struct KnownTime {
    time: Timestamp,
    learned_at: BootTime,
}

#[derive(Debug)]
struct ClockSample {
    at: BootTime,
    /// Each member's wall clock minus this node's raw wall clock at `at`, in milliseconds. Includes
    /// 0 for this node.
    offsets_ms: Vec<i64>,
    /// The raw wall clock of this node at `at`.
    local_wall_ms: u64,
}

impl KnownTime {
    /// Returns whether this node has yet to learn a time from an entry or a leader.
    fn is_unset(self) -> bool {
        self.time == Timestamp(0)
    }

    fn extrapolate(self, boot: BootTime) -> Timestamp {
        self.time.plus_ms(boot.ms_since(self.learned_at))
    }

    fn advance_to(&mut self, time: Timestamp, boot: BootTime) {
        if time > self.extrapolate(boot) {
            *self = Self {
                time,
                learned_at: boot,
            };
        }
    }
}

impl ClusterClock {
    /// Creates a clock that starts at the current wall clock time. If the store contains entries,
    /// call [`Self::record_applied`] with the last entry's time before calling [`Self::now`]. Time
    /// then continues from that entry until the wall clock has been compared with the other
    /// members.
    pub fn new(clock: Clock) -> Self {
        let reading = clock.read();
        let fence = Fence::new(reading.boot, reading.wall_ms);
        let known = KnownTime {
            time: Timestamp(0),
            learned_at: reading.boot,
        };
        let state = ClockState {
            fence,
            known,
            last_returned: Timestamp(0),
            recoveries: 0,
            sample: None,
            is_settled: false,
            waiting_since: None,
            unconfirmed: None,
        };
        Self {
            clock,
            state: Arc::new(Mutex::new(state)),
        }
    }

    pub fn now(&self) -> Timestamp {
        self.current_stamp().at
    }

    /// Returns a time that the leader's clock has certainly reached. Unlike [`Self::now`], it ignores
    /// this node's wall clock.
    pub fn leader_time(&self) -> Timestamp {
        let (state, ClockReading { boot, .. }) = self.read();
        state.known.extrapolate(boot)
    }

    /// Returns cluster time and how often it was set back. The leader sends both to other nodes.
    pub fn current_stamp(&self) -> Stamp {
        let (mut state, ClockReading { boot, .. }) = self.read();
        Stamp {
            recoveries: state.recoveries,
            at: state.now(boot),
        }
    }

    /// Returns whether this node can timestamp log entries. It must first compare its wall clock
    /// with the other members. Otherwise sessions would start in the past, at the time of the last
    /// entry, and in a new cluster a single wall clock would set the time for all members.
    ///
    /// After an [`Outage`], an operator may have to confirm the clocks. Until then, the operator's
    /// repair entries use a time counted from the last entry. All other entries must wait for
    /// [`Self::is_settled`].
    pub fn can_stamp(&self) -> bool {
        let (state, now) = self.read();
        state.is_settled || state.outage(now).is_some() && !state.known.is_unset()
    }

    /// Returns this node's own estimate of the time, for a new log entry. If the estimate is ahead
    /// of cluster time, every node moves forward to it when applying the entry.
    pub fn entry_stamp(&self) -> Stamp {
        let (state, ClockReading { boot, .. }) = self.read();
        Stamp {
            recoveries: state.recoveries,
            at: state.local_time(boot).max(state.last_returned),
        }
    }

    /// Returns whether this node has compared its wall clock with the other members' clocks. Until
    /// then, it counts time from the last log entry's timestamp, which may be long past.
    pub fn is_settled(&self) -> bool {
        self.read().0.is_settled
    }

    /// Returns whether `is_settled` holds and this node's time is at most 5 s ahead of cluster
    /// time. Only then may a leader send its time to other nodes.
    pub fn is_in_sync(&self) -> bool {
        let (state, ClockReading { boot, .. }) = self.read();
        state.is_in_sync(boot)
    }

    /// Records the timestamp and recovery count of the last applied entry. The state machine calls
    /// this after each batch, before readers can see the new state. The entry is committed, so its
    /// time is always accepted.
    pub fn record_applied(&self, last_at: Timestamp, recoveries: u16) {
        let (mut state, ClockReading { boot, .. }) = self.read();
        if recoveries > state.recoveries {
            state.recoveries = recoveries;
            if !state.known.is_unset() {
                log_change(state.set_back(last_at, boot), "recovered");
            }
        }
        state.known.advance_to(last_at, boot);
        log_change(state.fence.record_committed_time(last_at.0), "committed");
    }

    /// Adopts the leader's time from a read-index response. Ignores a time more than 5 s ahead,
    /// because such a jump must go through the log. Also ignores it if `recoveries` differs,
    /// because one node has then set its time back and the other hasn't yet.
    ///
    /// A node that has just started continues from the leader's time, and follows its own wall
    /// clock only if the two agree.
    pub fn adopt_leader_time(&self, leader: Stamp) {
        let (mut state, ClockReading { boot, .. }) = self.read();
        if leader.recoveries != state.recoveries {
            return;
        }
        if !state.is_settled {
            state.settle(leader.at);
        }
        if leader.at.ms_since(state.local_time(boot)) <= STEP_MS {
            state.known.advance_to(leader.at, boot);
        }
    }

    /// Compares the leader's time with the members' wall clocks. The leader calls this in each
    /// round, after [`Self::record_member_offsets`] or [`Self::update_single_node`], and acts on
    /// the result before it responds on behalf of the cluster.
    ///
    /// A leader that has just started uses the lower median of the reported wall clocks, including
    /// its own, which requires reports from more than half of the `voters`. If more than half of
    /// them agree, it decides immediately. Otherwise, it waits one second for more reports. After
    /// an [`Outage`], the time stays unknown until the clocks are confirmed: see [`Self::resume`]
    /// and [`Self::accept`]. A time that is too early would revive expired sessions, and one that
    /// is too late, such as 2036, would expire every session.
    ///
    /// After that, the leader adopts the median only if more than half of the `voters` have agreed
    /// on it for a second and it is ahead of the leader's own time. This corrects a wall clock that
    /// was wrong when there was nothing to compare it with.
    pub fn check_leader_time(&self, voters: usize) -> LeaderTime {
        let (mut state, now) = self.read();
        state.maybe_adopt_median(voters, now);
        if !state.is_settled {
            return if state.outage(now).is_some() {
                LeaderTime::Unconfirmed
            } else {
                LeaderTime::Unknown
            };
        }
        if !state.is_in_sync(now.boot) {
            return LeaderTime::Ahead;
        }
        let local_time = state.local_time(now.boot).max(state.last_returned);
        state.known.advance_to(local_time, now.boot);
        LeaderTime::InSync
    }

    /// Returns details of the outage while the cluster is waiting for its clocks to be confirmed. A
    /// node that is merely waiting to receive the leader's time returns `None`.
    pub fn outage(&self) -> Option<Outage> {
        let (state, now) = self.read();
        state.outage(now)
    }

    /// Records that the leader doesn't know the time after an outage and has queried this node.
    pub fn record_outage(&self) {
        let (mut state, now) = self.read();
        if !state.is_settled {
            state.record_outage(now);
        }
    }

    /// Resumes cluster time on the leader after an outage, if a majority of the `voters` have
    /// synchronized clocks that agree. `synchronized_ms` contains the offsets of those clocks from
    /// this node's raw wall clock at `sampled_at`.
    pub fn resume(&self, voters: usize, sampled_at: ClockReading, synchronized_ms: &[i64]) {
        let (mut state, now) = self.read();
        let offsets = ClockSample {
            at: sampled_at.boot,
            local_wall_ms: sampled_at.wall_ms,
            offsets_ms: synchronized_ms.to_vec(),
        }
        .offsets_at(now);
        let Some(median) = lower_median(&offsets).filter(|_| !state.is_settled) else {
            return;
        };
        if offsets
            .iter()
            .filter(|offset| offset.abs_diff(median) <= STEP_MS)
            .count()
            > voters / 2
        {
            state.settle(Timestamp(now.wall_ms.saturating_add_signed(median)));
        }
    }

    /// Resumes cluster time on the leader from a member that still knows the time.
    pub fn resume_from_member(&self, member: Stamp) {
        let (mut state, _) = self.read();
        if !state.is_settled && member.recoveries == state.recoveries {
            state.settle(member.at);
        }
    }

    /// Records the offsets of the members' wall clocks from this node's raw wall clock at
    /// `sampled_at`. The offsets must include 0 for this node and be at most a second old. A step
    /// of the local wall clock is accepted if both the lower median and at least one other member
    /// agree with the new time.
    ///
    /// The offsets are corrected for any local clock jump since `sampled_at`. Otherwise, the
    /// members would appear to agree with the time after the jump.
    pub fn record_member_offsets(&self, sampled_at: ClockReading, offsets_ms: &[i64]) {
        let (mut state, now) = self.read();
        let sample = ClockSample {
            at: sampled_at.boot,
            local_wall_ms: sampled_at.wall_ms,
            offsets_ms: offsets_ms.to_vec(),
        };
        let change = state.fence.record_member_offsets(&sample.offsets_at(now));
        state.sample = Some(sample);
        log_change(change, "members");
    }

    /// Replaces [`Self::record_member_offsets`] in a single-node cluster. A wall clock step is
    /// accepted once the kernel has reported a synchronized clock for a minute. Call this at least
    /// every few seconds.
    pub fn update_single_node(&self) {
        let (mut state, now) = self.read();
        state.sample = Some(ClockSample {
            at: now.boot,
            local_wall_ms: now.wall_ms,
            offsets_ms: vec![0],
        });
        let is_synchronized = state.fence.has_stepped() && self.clock.is_synchronized();
        log_change(state.fence.record_kernel_status(is_synchronized), "kernel");
    }

    /// Returns how far each member's wall clock is ahead of this node's raw wall clock, including 0
    /// for this node. The result is empty if the last sample is more than a second old.
    pub fn member_offsets_ms(&self) -> Vec<i64> {
        let (state, now) = self.read();
        let sample = state
            .sample
            .as_ref()
            .filter(|sample| now.boot.ms_since(sample.at) <= SAMPLE_TTL_MS);
        sample.map_or_else(Vec::new, |sample| sample.offsets_at(now))
    }

    /// Accepts the raw wall clock as correct, at an operator's request. This also ends an outage.
    /// Returns the adjustment in milliseconds, or `None` if the clock was already trusted.
    pub fn accept(&self) -> Option<i64> {
        let (mut state, now) = self.read();
        if let Some(Outage { last_at, wall }) = state.outage(now) {
            state.settle(wall);
            return Some(signed_diff(wall.0, last_at.0));
        }
        let moved_ms = signed_diff(state.fence.raw_ms(), state.fence.wall_ms());
        let has_stepped = state.fence.has_stepped();
        log_change(state.fence.accept(), "operator");
        has_stepped.then_some(moved_ms)
    }

    /// Returns why this node is ignoring its wall clock (reported as `clock_stepped`). Returns
    /// `None` if the wall clock is within 5 s of the expected time.
    pub fn rejection(&self) -> Option<ClockRejection> {
        let (state, _) = self.read();
        state.fence.rejection()
    }

    /// Returns the raw wall clock minus cluster time.
    pub fn offset_ms(&self) -> i64 {
        let (mut state, ClockReading { boot, wall_ms, .. }) = self.read();
        signed_diff(wall_ms, state.now(boot).0)
    }

    /// Reads the clock and updates the jump filter. The lock keeps concurrent readings in order.
    fn read(&self) -> (MutexGuard<'_, ClockState>, ClockReading) {
        let mut state = self.state.lock();
        let reading = self.clock.read();
        log_change(
            state.fence.update(reading.boot, reading.wall_ms),
            "it agrees again",
        );
        (state, reading)
    }
}

impl ClockSample {
    /// Returns the offsets relative to this node's current wall clock.
    fn offsets_at(&self, now: ClockReading) -> Vec<i64> {
        let elapsed_ms = i64::try_from(now.boot.ms_since(self.at)).unwrap_or(i64::MAX);
        let stepped_ms = signed_diff(now.wall_ms, self.local_wall_ms).saturating_sub(elapsed_ms);
        self.offsets_ms
            .iter()
            .map(|offset| offset.saturating_sub(stepped_ms))
            .collect()
    }
}

impl ClockState {
    fn now(&mut self, boot: BootTime) -> Timestamp {
        let local_time = self.local_time(boot);
        if self.known.is_unset() {
            // There is no cluster time yet, so monotonicity doesn't apply.
            return local_time;
        }
        self.last_returned = self
            .last_returned
            .max(local_time.min(self.known.extrapolate(boot).plus_ms(STEP_MS)));
        self.last_returned
    }

    /// Returns this node's own estimate of the time, which may be far ahead of cluster time.
    fn local_time(&self, boot: BootTime) -> Timestamp {
        let use_wall_clock = self.is_settled || self.known.is_unset();
        let fenced = if use_wall_clock {
            Timestamp(0).plus_ms(self.fence.wall_ms())
        } else {
            Timestamp(0)
        };
        fenced.max(self.known.extrapolate(boot))
    }

    fn is_in_sync(&self, boot: BootTime) -> bool {
        self.is_settled
            && (self.known.is_unset()
                || self.local_time(boot).ms_since(self.known.extrapolate(boot)) <= STEP_MS)
    }

    fn outage(&self, now: ClockReading) -> Option<Outage> {
        let is_recent = self
            .unconfirmed
            .is_some_and(|period| now.boot.ms_since(period.last) <= OUTAGE_TTL_MS);
        (is_recent && !self.is_settled).then(|| self.outage_at(now))
    }

    fn outage_at(&self, now: ClockReading) -> Outage {
        Outage {
            last_at: self.known.time,
            wall: Timestamp(now.wall_ms),
        }
    }

    /// Logs the outage only after a delay, because synchronized clocks confirm the time quickly.
    fn record_outage(&mut self, now: ClockReading) {
        let outage = self.outage_at(now);
        let mut period = self.unconfirmed.unwrap_or(UnconfirmedPeriod {
            since: now.boot,
            last: now.boot,
            is_logged: false,
        });
        period.last = now.boot;
        if !period.is_logged && now.boot.ms_since(period.since) >= SAMPLE_TTL_MS {
            period.is_logged = true;
            warn!(last_entry = %outage.last_at, wall = %outage.wall, command = ACCEPT_COMMAND, "{}", outage.advice());
        }
        self.unconfirmed = Some(period);
    }

    /// Returns whether the length of the downtime is uncertain. `has_majority` means that most
    /// voters agree on `median_time`. Without a majority, the clock furthest ahead is checked,
    /// because a slow clock could hide a long outage. With two clocks, the median is the slow one.
    fn is_outage(
        &self,
        now: ClockReading,
        median_time: Timestamp,
        has_majority: bool,
        offsets: &[i64],
    ) -> bool {
        let latest = offsets
            .iter()
            .max()
            .filter(|_| !has_majority)
            .map_or(median_time, |offset| {
                Timestamp(now.wall_ms.saturating_add_signed(*offset))
            });
        let is_long = latest.ms_since(self.known.extrapolate(now.boot)) > OUTAGE_MAX_MS;
        let is_undecided = !has_majority && offsets.len() < CLOCKS_MIN;
        !self.known.is_unset() && (is_long || is_undecided)
    }

    /// Adopts the members' median time if the conditions in [`ClusterClock::check_leader_time`] are
    /// met.
    fn maybe_adopt_median(&mut self, voters: usize, now: ClockReading) {
        let offsets = self
            .sample
            .as_ref()
            .map(|sample| sample.offsets_at(now))
            .unwrap_or_default();
        let Some(median) = lower_median(&offsets).filter(|_| offsets.len() > voters / 2) else {
            self.waiting_since = self.waiting_since.filter(|_| !self.is_settled);
            return;
        };
        let agreeing = offsets
            .iter()
            .filter(|offset| offset.abs_diff(median) <= STEP_MS)
            .count();
        let has_majority = agreeing > voters / 2;
        // A single node is a majority by itself, but confirming a clock jump takes a second clock.
        let is_confirmed = has_majority && agreeing >= 2;
        let median_time = Timestamp(now.wall_ms.saturating_add_signed(median));
        let behind_ms = median_time.ms_since(self.local_time(now.boot));
        if self.is_settled && !(is_confirmed && behind_ms > STEP_MS && behind_ms <= OUTAGE_MAX_MS) {
            self.waiting_since = None;
            return;
        }
        let since = *self.waiting_since.get_or_insert(now.boot);
        let skip_wait = has_majority && !self.is_settled;
        if !skip_wait && now.boot.ms_since(since) < SAMPLE_TTL_MS {
            return;
        }
        if !self.is_settled && self.is_outage(now, median_time, has_majority, &offsets) {
            return self.record_outage(now);
        }
        if !has_majority {
            warn!(time = %median_time, walls_ahead_ms = ?offsets, "the clocks of the members disagree; the cluster follows their lower median");
        }
        self.settle(median_time);
    }

    /// Resets cluster time to `to`, discarding any later time that was returned, committed, or
    /// received from a leader.
    fn set_back(&mut self, to: Timestamp, boot: BootTime) -> FenceChange {
        warn!(from = %self.now(boot), %to, "cluster time was set back");
        self.known = KnownTime {
            time: to,
            learned_at: boot,
        };
        self.last_returned = Timestamp(0);
        self.waiting_since = None;
        self.fence.set_back(to.0)
    }

    /// Marks the clock as settled and continues from `at`, ignoring earlier wall clock readings.
    fn settle(&mut self, at: Timestamp) {
        self.is_settled = true;
        self.waiting_since = None;
        if self
            .unconfirmed
            .take()
            .is_some_and(|period| period.is_logged)
        {
            info!(time = %at, "the cluster knows the time again");
        }
        let change = self.fence.reset(at.0);
        if self.fence.rejection() == Some(ClockRejection::LongOutage) {
            warn!(time = %at, wall = %Timestamp(self.fence.raw_ms()), command = ACCEPT_COMMAND,
                "clock_stepped: the wall clock is more than 30 days ahead of cluster time, so \
                 this node is ignoring it; if the clock is correct, run the command shown"
            );
        } else {
            log_change(change, "start");
        }
    }
}

fn log_change(change: FenceChange, because: &'static str) {
    match change {
        FenceChange::None => {}
        FenceChange::Stepped(step_ms) => warn!(
            step_ms,
            "the wall clock jumped, so this node is ignoring it"
        ),
        FenceChange::Rejoined => {
            info!(because, "this node follows its wall clock again")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ManualClock;
    use proptest::prelude::*;

    const HOUR_MS: i64 = 3_600_000;
    const DAY_MS: u64 = 86_400_000;

    fn has_stepped(clock: &ClusterClock) -> bool {
        clock.rejection().is_some()
    }

    fn stamp_at(at: Timestamp) -> Stamp {
        Stamp { recoveries: 0, at }
    }

    /// Returns the clock of a newly started node, its manual control, and its wall clock time.
    fn unsettled_clock() -> (ClusterClock, ManualClock, Timestamp) {
        let (clock, manual) = Clock::manual();
        let start = Timestamp(clock.wall_ms());
        (ClusterClock::new(clock), manual, start)
    }

    /// Returns the clock of a running node that has just applied an entry.
    fn settled_clock() -> (ClusterClock, ManualClock, Timestamp) {
        let (clock, manual, start) = unsettled_clock();
        clock.record_applied(start, 0);
        run_single_node_round(&clock);
        (clock, manual, start)
    }

    fn run_single_node_round(clock: &ClusterClock) {
        clock.update_single_node();
        clock.check_leader_time(1);
    }

    /// Runs a round on the leader of three voters, given the clock offsets of its peers.
    fn run_leader_round(clock: &ClusterClock, peer_offsets: &[i64]) {
        let offsets: Vec<i64> = peer_offsets.iter().copied().chain([0]).collect();
        clock.record_member_offsets(clock.clock.read(), &offsets);
        clock.check_leader_time(3);
    }

    /// Commits an entry, as the leader does when its time is ahead of cluster time.
    fn commit_entry(clock: &ClusterClock) {
        clock.record_applied(clock.entry_stamp().at, 0);
    }

    #[test]
    fn cluster_time_follows_correct_wall_clock() {
        let (clock, manual, start) = settled_clock();
        assert_eq!(clock.now(), start);
        manual.advance_ms(90_000);
        assert_eq!(clock.now(), start.plus_ms(90_000));
        assert_eq!((has_stepped(&clock), clock.offset_ms()), (false, 0));
    }

    #[test]
    fn ignores_large_forward_jump() {
        let (clock, manual, start) = settled_clock();
        manual.step_wall_ms(10 * 365 * 24 * HOUR_MS);
        manual.advance_ms(1_000);
        assert_eq!(clock.now(), start.plus_ms(1_000));
        assert!(has_stepped(&clock));
        assert_eq!(clock.offset_ms(), 10 * 365 * 24 * HOUR_MS);
    }

    #[test]
    fn small_steps_on_one_clock_do_not_accumulate() {
        for (step_ms, peer_count, moved_ms) in [
            (10, 2, 2_000),
            (4_000, 2, 2_000),
            (10, 1, 5_000),
            (4_000, 1, 4_000),
        ] {
            let (clock, manual, start) = settled_clock();
            let mut ahead_ms = 0;
            while ahead_ms < 60_000 {
                run_leader_round(&clock, &[-ahead_ms; 2][..peer_count]);
                commit_entry(&clock);
                manual.step_wall_ms(step_ms);
                ahead_ms += step_ms;
            }
            assert_eq!(
                (clock.now(), has_stepped(&clock)),
                (start.plus_ms(moved_ms), true)
            );
            manual.step_wall_ms(-ahead_ms);
            assert!(!has_stepped(&clock));
        }
    }

    #[test]
    fn restart_with_fast_clock_does_not_advance_cluster_time() {
        for peer_offsets in [&[-8_000, 0][..], &[-8_000, -8_000, 0]] {
            let (clock, manual, start) = unsettled_clock();
            let cluster_time = Timestamp(start.0 - 4_000);
            clock.record_applied(cluster_time, 0);
            for _ in 0..3 {
                clock.record_member_offsets(clock.clock.read(), peer_offsets);
                clock.adopt_leader_time(stamp_at(cluster_time));
                manual.advance_ms(100);
            }
            assert_eq!(
                clock.entry_stamp().at,
                cluster_time.plus_ms(300),
                "{peer_offsets:?}"
            );
        }
    }

    #[test]
    fn single_slow_peer_does_not_slow_cluster_time() {
        let (clock, manual, start) = settled_clock();
        for second in 0..60 {
            run_leader_round(&clock, &[-second * 1_000]);
            commit_entry(&clock);
            manual.advance_ms(1_000);
        }
        assert_eq!(
            (clock.now(), has_stepped(&clock)),
            (start.plus_ms(60_000), false)
        );
    }

    #[test]
    fn follows_small_steps_when_all_clocks_agree() {
        let (clock, manual, start) = settled_clock();
        for _ in 0..10 {
            manual.step_wall_ms(4_000);
            run_leader_round(&clock, &[0, 0]);
        }
        assert_eq!(
            (clock.now(), has_stepped(&clock)),
            (start.plus_ms(40_000), false)
        );
    }

    #[test]
    fn operator_can_accept_step_despite_lagging_members() {
        let (clock, manual, start) = settled_clock();
        run_leader_round(&clock, &[0, 0]);
        manual.step_wall_ms(HOUR_MS);
        run_leader_round(&clock, &[-HOUR_MS, -HOUR_MS]);
        assert_eq!(clock.accept(), Some(HOUR_MS));
        run_leader_round(&clock, &[-HOUR_MS, -HOUR_MS]);
        assert_eq!(clock.entry_stamp().at, start.plus_ms(3_600_000));
    }

    #[test]
    fn backward_step_does_not_stop_or_reverse_time() {
        let (clock, manual, start) = settled_clock();
        manual.step_wall_ms(-HOUR_MS);
        manual.advance_ms(1_000);
        assert_eq!(clock.now(), start.plus_ms(1_000));
        assert!(has_stepped(&clock));
        clock.record_member_offsets(clock.clock.read(), &[0, 0, 12]);
        assert!(!has_stepped(&clock), "the peers agree with the new time");
        assert_eq!(
            clock.now(),
            start.plus_ms(1_000),
            "time must not go backward"
        );
    }

    #[test]
    fn stale_offsets_do_not_confirm_step() {
        let (clock, manual, start) = settled_clock();
        let before = clock.clock.read();
        manual.step_wall_ms(10 * 365 * 24 * HOUR_MS);
        clock.record_member_offsets(before, &[0, 0, 12]);
        assert!(has_stepped(&clock));
        assert_eq!(clock.now(), start);
    }

    #[test]
    fn time_advances_during_suspend() {
        let (clock, manual, start) = settled_clock();
        manual.advance_ms(3 * 3_600_000);
        assert_eq!(clock.now(), start.plus_ms(3 * 3_600_000));
        assert!(!has_stepped(&clock));
    }

    #[test]
    fn time_continues_from_committed_entry() {
        let (clock, manual, start) = settled_clock();
        clock.record_applied(start.plus_ms(DAY_MS), 0);
        assert_eq!(clock.now(), start.plus_ms(DAY_MS));
        manual.advance_ms(5_000);
        assert_eq!(clock.now(), start.plus_ms(DAY_MS + 5_000));
        assert!(
            clock.offset_ms() < 0,
            "the offset shows that the wall clock is behind"
        );
        clock.record_applied(start.plus_ms(7), 0);
        assert_eq!(
            clock.now(),
            start.plus_ms(DAY_MS + 5_000),
            "an entry with an earlier time changes nothing"
        );
    }

    #[test]
    fn leader_time_over_five_seconds_ahead_is_ignored() {
        let (clock, _, start) = settled_clock();
        clock.adopt_leader_time(stamp_at(start.plus_ms(5_001)));
        assert_eq!(clock.now(), start);
        clock.adopt_leader_time(stamp_at(start.plus_ms(5_000)));
        assert_eq!(clock.now(), start.plus_ms(5_000));
    }

    #[test]
    fn node_started_with_wrong_clock_adopts_leader_time() {
        for skew_ms in [HOUR_MS, -HOUR_MS, 3_650 * DAY_MS as i64] {
            let (clock, manual, start) = unsettled_clock();
            let true_time = Timestamp(start.0.saturating_add_signed(-skew_ms));
            clock.record_applied(Timestamp(true_time.0 - 7_200_000), 0);
            assert_eq!(
                (clock.now(), clock.is_settled()),
                (Timestamp(true_time.0 - 7_200_000), false),
                "the wall clock is not trusted yet"
            );
            assert!(!clock.can_stamp(), "an entry would be two hours old");
            clock.adopt_leader_time(stamp_at(true_time));
            manual.advance_ms(2_000);
            assert_eq!(
                (clock.now(), has_stepped(&clock)),
                (true_time.plus_ms(2_000), true),
                "{skew_ms}"
            );
            assert_eq!(
                clock.entry_stamp().at,
                true_time.plus_ms(2_000),
                "if it becomes leader"
            );
            manual.step_wall_ms(-skew_ms);
            assert!(!has_stepped(&clock));
        }
    }

    #[test]
    fn new_cluster_adopts_majority_time() {
        let decade = 3_650 * DAY_MS as i64;
        for (peer_offsets, expected_offset) in [
            ([3, -20], 0),
            ([-decade, 12 - decade], -decade),
            ([decade, 5], 0),
            ([7, -decade], 0),
        ] {
            let (clock, _, start) = unsettled_clock();
            run_leader_round(&clock, &peer_offsets[..0]);
            assert!(!clock.is_settled(), "no peer has reported yet");
            run_leader_round(&clock, &peer_offsets);
            assert!(clock.is_settled() && clock.is_in_sync(), "{peer_offsets:?}");
            assert!(
                clock
                    .entry_stamp()
                    .at
                    .0
                    .abs_diff(start.0.saturating_add_signed(expected_offset))
                    < 20,
                "{peer_offsets:?}"
            );
            assert_eq!(has_stepped(&clock), expected_offset != 0);
        }
    }

    #[test]
    fn new_cluster_takes_the_earlier_of_two_clocks() {
        let (clock, manual, start) = unsettled_clock();
        run_leader_round(&clock, &[-11_000]);
        manual.advance_ms(999);
        run_leader_round(&clock, &[-11_000]);
        assert!(!clock.is_settled());
        manual.advance_ms(1);
        run_leader_round(&clock, &[-11_000]);
        assert_eq!(
            (clock.now(), clock.is_settled()),
            (Timestamp(start.0 + 1_000 - 11_000), true)
        );
    }

    #[test]
    fn large_jump_takes_effect_only_after_commit() {
        let (clock, manual, start) = settled_clock();
        manual.step_wall_ms(60 * DAY_MS as i64);
        assert!(clock.accept().is_some());
        assert_eq!(
            (clock.now(), clock.is_in_sync()),
            (start.plus_ms(STEP_MS), false),
            "the leader may change before the entry commits"
        );
        commit_entry(&clock);
        assert_eq!(
            (clock.now(), clock.is_in_sync()),
            (start.plus_ms(60 * DAY_MS), true)
        );
    }

    /// Returns the clock of a leader that starts 31 days after the last entry.
    fn clock_after_long_outage() -> (ClusterClock, ManualClock, Timestamp) {
        let (clock, manual, start) = unsettled_clock();
        clock.record_applied(Timestamp(start.0 - 31 * DAY_MS), 0);
        (clock, manual, start)
    }

    #[test]
    fn time_is_unknown_after_a_long_outage() {
        let (clock, manual, start) = clock_after_long_outage();
        for _ in 0..30 {
            run_leader_round(&clock, &[-3, 5]);
            manual.advance_ms(100);
        }
        let outage = clock.outage().expect("nobody has confirmed the clocks");
        assert_eq!(
            (outage.wall, clock.is_settled(), clock.is_in_sync()),
            (start.plus_ms(3_000), false, false)
        );
        assert_eq!(clock.accept(), Some(31 * DAY_MS as i64 + 3_000));
        assert_eq!(
            (clock.outage(), clock.is_in_sync()),
            (None, false),
            "an entry must carry the time first"
        );
        commit_entry(&clock);
        assert_eq!(
            (clock.now(), clock.rejection(), clock.accept()),
            (start.plus_ms(3_000), None, None)
        );
    }

    #[test]
    fn synchronized_majority_resumes_time_after_long_outage() {
        let month = 31 * DAY_MS as i64;
        for (synchronized_offsets, expected_offset) in [
            (&[0, 7][..], Some(0)),
            (&[0], None),
            (&[], None),
            (&[0, -month], None),
            (&[-month, 12 - month], Some(-month)),
        ] {
            let (clock, _, start) = clock_after_long_outage();
            run_leader_round(&clock, &[4, 9]);
            clock.resume(3, clock.clock.read(), synchronized_offsets);
            let resumed = clock
                .is_settled()
                .then(|| clock.entry_stamp().at.0.cast_signed() - start.0.cast_signed());
            assert_eq!(resumed, expected_offset, "{synchronized_offsets:?}");
        }
    }

    #[test]
    fn leader_resumes_time_from_running_member() {
        let (clock, _, start) = clock_after_long_outage();
        run_leader_round(&clock, &[-(DAY_MS as i64)]);
        clock.resume_from_member(Stamp {
            recoveries: 1,
            at: start,
        });
        assert!(
            !clock.is_settled(),
            "this node has not applied the recovery yet"
        );
        clock.resume_from_member(stamp_at(Timestamp(start.0 - DAY_MS)));
        assert_eq!(
            (clock.entry_stamp().at, clock.is_in_sync()),
            (Timestamp(start.0 - DAY_MS), false)
        );
    }

    #[test]
    fn correcting_wall_clock_clears_outage() {
        let (clock, manual, start) = clock_after_long_outage();
        run_single_node_round(&clock);
        assert!(clock.outage().is_some());
        manual.step_wall_ms(-31 * DAY_MS as i64 + HOUR_MS);
        run_single_node_round(&clock);
        assert_eq!(
            (clock.outage(), clock.entry_stamp().at),
            (None, Timestamp(start.0 - 31 * DAY_MS + HOUR_MS as u64))
        );
    }

    /// A machine without a clock battery boots with an old time, which makes the outage look short.
    #[test]
    fn time_stays_unknown_when_two_clocks_differ_by_a_month() {
        let month = 31 * DAY_MS as i64;
        for local_skew_ms in [0, -month] {
            let (clock, manual, start) = clock_after_long_outage();
            manual.step_wall_ms(local_skew_ms);
            for _ in 0..20 {
                run_leader_round(&clock, &[-month - 2 * local_skew_ms]);
                manual.advance_ms(100);
            }
            assert!(clock.outage().is_some(), "{local_skew_ms}");
            run_leader_round(
                &clock,
                &[-month - 2 * local_skew_ms, -month - local_skew_ms],
            );
            assert_eq!(
                (clock.outage(), clock.entry_stamp().at),
                (None, Timestamp(start.0 - month as u64).plus_ms(2_000)),
                "two of three agree"
            );
        }
    }

    /// Returns the clock of a leader that starts two hours after the last entry and has a report
    /// from only one peer. One of the two clocks is off by `skew_ms`.
    fn leader_with_one_peer(
        is_leader_skewed: bool,
        skew_ms: i64,
    ) -> (ClusterClock, i64, Timestamp) {
        let (clock, manual, start) = unsettled_clock();
        clock.record_applied(Timestamp(start.0 - 7_200_000), 0);
        let local_skew_ms = if is_leader_skewed { skew_ms } else { 0 };
        manual.step_wall_ms(local_skew_ms);
        for _ in 0..20 {
            run_leader_round(&clock, &[skew_ms - 2 * local_skew_ms]);
            manual.advance_ms(100);
        }
        (clock, local_skew_ms, start.plus_ms(2_000))
    }

    #[test]
    fn third_clock_breaks_tie_after_outage() {
        for skew_ms in [-3 * HOUR_MS, -HOUR_MS, -5_001, 5_001, HOUR_MS] {
            for is_leader_skewed in [true, false] {
                let (clock, local_skew_ms, true_time) =
                    leader_with_one_peer(is_leader_skewed, skew_ms);
                let outage = clock.outage().expect("either clock may be the wrong one");
                assert!(outage.advice().contains("disagree"), "{outage:?}");
                assert!(!clock.is_settled());
                run_leader_round(&clock, &[skew_ms - 2 * local_skew_ms, -local_skew_ms]);
                assert_eq!((clock.outage(), clock.entry_stamp().at), (None, true_time));
            }
        }
    }

    #[test]
    fn time_resumes_when_two_clocks_agree_within_five_seconds() {
        for skew_ms in [-5_000, 5_000] {
            assert!(leader_with_one_peer(false, skew_ms).0.is_settled());
        }
    }

    #[test]
    fn uses_median_when_three_clocks_disagree() {
        let (clock, _, true_time) = leader_with_one_peer(false, -HOUR_MS);
        run_leader_round(&clock, &[-HOUR_MS, HOUR_MS]);
        assert_eq!((clock.outage(), clock.entry_stamp().at), (None, true_time));
    }

    #[test]
    fn wall_clock_is_trusted_once_committed_time_catches_up() {
        let (clock, manual, start) = unsettled_clock();
        clock.record_applied(Timestamp(start.0 - 60 * DAY_MS), 0);
        clock.adopt_leader_time(stamp_at(Timestamp(start.0 - 60 * DAY_MS)));
        manual.advance_ms(1_000);
        assert!(has_stepped(&clock));
        clock.record_applied(Timestamp(start.0 - DAY_MS), 0);
        assert!(has_stepped(&clock));
        clock.record_applied(Timestamp(start.0 - 2_000), 0);
        assert_eq!(
            (clock.now(), has_stepped(&clock)),
            (start.plus_ms(1_000), false)
        );
    }

    #[test]
    fn single_node_accepts_step_after_a_minute_of_ntp_sync() {
        let (clock, manual, start) = settled_clock();
        manual.step_wall_ms(HOUR_MS);
        let run_seconds = |seconds| {
            (0..seconds).for_each(|_| {
                manual.advance_ms(1_000);
                run_single_node_round(&clock);
            });
            commit_entry(&clock);
            clock.now()
        };
        assert_eq!(
            run_seconds(300),
            start.plus_ms(300_000),
            "the clock is not synchronized"
        );
        manual.set_synchronized(true);
        assert_eq!(run_seconds(60), start.plus_ms(360_000));
        assert_eq!(
            run_seconds(1),
            start.plus_ms(361_000).plus_ms(HOUR_MS as u64)
        );
        assert!(!has_stepped(&clock));
    }

    #[test]
    fn time_continues_from_recovery_timestamp() {
        let (clock, manual, start) = settled_clock();
        let decade = 10 * 365 * DAY_MS;
        manual.step_wall_ms(-(decade as i64));
        clock.record_applied(start, 0);
        clock.adopt_leader_time(stamp_at(start.plus_ms(40)));
        assert_eq!(clock.now(), start.plus_ms(40));
        let true_time = Timestamp(start.0 - decade);
        clock.record_applied(true_time, 1);
        assert_eq!((clock.now(), has_stepped(&clock)), (true_time, false));
        clock.adopt_leader_time(stamp_at(start.plus_ms(80)));
        clock.record_applied(true_time, 1);
        manual.advance_ms(500);
        assert_eq!(
            clock.now(),
            true_time.plus_ms(500),
            "a leader that has not applied the recovery is ignored"
        );
        assert_eq!(
            clock.entry_stamp(),
            Stamp {
                recoveries: 1,
                at: true_time.plus_ms(500)
            }
        );
    }

    #[test]
    fn wrong_wall_clock_is_ignored_after_recovery() {
        let (clock, manual, start) = settled_clock();
        clock.record_applied(start, 0);
        assert_eq!(clock.now(), start);
        let true_time = Timestamp(start.0 - 400 * DAY_MS);
        clock.record_applied(true_time, 1);
        manual.advance_ms(3_000);
        assert_eq!(
            (clock.now(), clock.rejection()),
            (true_time.plus_ms(3_000), Some(ClockRejection::Stepped))
        );
    }

    #[test]
    fn restart_does_not_set_time_back_again() {
        let (clock, _, start) = unsettled_clock();
        clock.record_applied(Timestamp(start.0 - 1_000), 3);
        run_single_node_round(&clock);
        assert_eq!(
            clock.entry_stamp(),
            Stamp {
                recoveries: 3,
                at: start
            }
        );
        clock.record_applied(Timestamp(start.0 - 500), 3);
        assert_eq!(clock.now(), start);
    }

    #[test]
    fn member_offsets_expire_after_one_second() {
        let (clock, manual, _) = settled_clock();
        clock.record_member_offsets(clock.clock.read(), &[0, 700, -(DAY_MS as i64)]);
        assert_eq!(clock.member_offsets_ms(), [0, 700, -(DAY_MS as i64)]);
        manual.step_wall_ms(HOUR_MS);
        assert_eq!(
            clock.member_offsets_ms()[1],
            700 - HOUR_MS,
            "offsets account for the local step"
        );
        manual.advance_ms(1_001);
        assert!(clock.member_offsets_ms().is_empty());
    }

    #[test]
    fn joining_node_uses_leader_time_while_catching_up() {
        let (clock, manual, start) = unsettled_clock();
        clock.adopt_leader_time(stamp_at(start.plus_ms(40)));
        clock.record_applied(Timestamp(start.0 - 60 * DAY_MS), 0);
        manual.advance_ms(10);
        assert_eq!(
            (clock.now(), has_stepped(&clock)),
            (start.plus_ms(50), false)
        );
    }

    #[test]
    fn week_long_outage_is_accepted_at_start() {
        let (clock, _, start) = unsettled_clock();
        clock.record_applied(Timestamp(start.0 - 7 * DAY_MS), 0);
        run_leader_round(&clock, &[200, -90]);
        assert_eq!(
            (
                clock.entry_stamp().at,
                clock.is_in_sync(),
                has_stepped(&clock)
            ),
            (start, false, false)
        );
        commit_entry(&clock);
        assert_eq!(clock.now(), start);
    }

    #[derive(Clone, Debug)]
    enum ClockAction {
        Advance(u64),
        Step(i64),
        Apply(i64),
        Adopt(i64),
        RecordOffsets(Vec<i64>),
        UpdateSingleNode(bool),
        Accept,
    }

    fn any_action() -> impl Strategy<Value = ClockAction> {
        prop_oneof![
            (0u64..100_000).prop_map(ClockAction::Advance),
            (-100 * HOUR_MS..100 * HOUR_MS).prop_map(ClockAction::Step),
            (-60_000i64..60_000).prop_map(ClockAction::Apply),
            (-60_000i64..60_000).prop_map(ClockAction::Adopt),
            prop::collection::vec(-10_000i64..10_000, 0..6).prop_map(ClockAction::RecordOffsets),
            any::<bool>().prop_map(ClockAction::UpdateSingleNode),
            Just(ClockAction::Accept),
        ]
    }

    proptest! {
        #[test]
        fn cluster_time_is_monotonic(actions in prop::collection::vec(any_action(), 1..80)) {
            let (clock, manual, _) = settled_clock();
            let mut before = clock.now();
            for action in actions {
                match action {
                    ClockAction::Advance(ms) => manual.advance_ms(ms),
                    ClockAction::Step(ms) => manual.step_wall_ms(ms),
                    ClockAction::Apply(ms) => clock.record_applied(Timestamp(before.0.saturating_add_signed(ms)), 0),
                    ClockAction::Adopt(ms) => clock.adopt_leader_time(stamp_at(Timestamp(before.0.saturating_add_signed(ms)))),
                    ClockAction::RecordOffsets(offsets) => clock.record_member_offsets(clock.clock.read(), &offsets),
                    ClockAction::UpdateSingleNode(is_synchronized) => {
                        manual.set_synchronized(is_synchronized);
                        clock.update_single_node();
                    }
                    ClockAction::Accept => drop(clock.accept()),
                }
                let now = clock.now();
                prop_assert!(now >= before);
                before = now;
            }
        }

        #[test]
        fn unconfirmed_steps_do_not_move_time(steps in prop::collection::vec((1u64..60_000, 5_001i64..100 * HOUR_MS), 1..40)) {
            let (clock, manual, start) = settled_clock();
            let mut elapsed = 0;
            for (ms, step) in steps {
                manual.step_wall_ms(step);
                manual.advance_ms(ms);
                elapsed += ms;
                prop_assert_eq!(clock.now(), start.plus_ms(elapsed));
            }
        }
    }
}
