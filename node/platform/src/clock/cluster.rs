//! Cluster time, which determines when sessions expire and is recorded in every log entry.

use super::fence::{
    ACCEPT_COMMAND, CLOCKS_MIN, ClockRejection, Fence, FenceChange, MAX_OUTAGE_MS, STEP_MS,
    lower_median, signed_diff,
};
use super::{BootTime, Clock, ClockReading};
use curfew_model::domain::{Stamp, Timestamp};
use std::sync::{Arc, Mutex, MutexGuard};
use tracing::{info, warn};

const LOG_TARGET: &str = "curfew_base::clock::cluster";

/// How long a sample of the members' wall clocks stays valid.
const HEARD_LIFE_MS: u64 = 1_000;
/// How long an outage report from the leader stays valid. The leader renews it in each round until
/// it knows the time.
const OUTAGE_LIFE_MS: u64 = 2_000;

/// This node's view of cluster time (G5). Clones share the same state.
///
/// Cluster time is the latest time that this node learned from an applied entry or from the leader,
/// plus the time elapsed since. The node's fenced wall clock can move it ahead of that by at most 5
/// s. A larger jump, such as after an outage, takes effect only when a log entry replicates it to
/// every node.
///
/// While the process runs, cluster time never stops or goes backward, regardless of the wall clock.
/// The only exception is a clock recovery, in which an operator sets it back on every node through
/// a log entry.
///
/// The wall clock may be wrong at startup, so a node first compares it with those of the other
/// members. See [`Self::adopt_leader_time`] for followers and [`Self::check_leader_time`] for the
/// leader.
#[derive(Clone, Debug)]
pub struct ClusterClock {
    clock: Clock,
    face: Arc<Mutex<Face>>,
}

#[derive(Debug)]
struct Face {
    fence: Fence,
    /// The time from the last entry or from the leader, and when this node learned it.
    known: KnownTime,
    /// The latest timestamp that `now` returned.
    shown: Timestamp,
    /// The number of clock recoveries that this node has applied.
    recoveries: u16,
    /// The latest sample of the members' wall clocks.
    heard: Option<HeardTime>,
    /// Whether this node has compared its wall clock with the other members since startup.
    settled: bool,
    /// When this node, as leader, started waiting to adopt the members' median time.
    waits_since: Option<BootTime>,
    /// Set while the cluster does not know the time after an outage.
    unconfirmed: Option<Unconfirmed>,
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
    /// Returns a message for the operator that explains the problem and how to fix it.
    #[must_use]
    pub fn advice(self) -> String {
        let (why, remedy) = if self.wall.ms_since(self.last_at) > MAX_OUTAGE_MS {
            ("it appears to have been down for more than 30 days", "")
        } else {
            (
                "it was down, and the clocks of the running members disagree",
                " Start the members that are still down.",
            )
        };
        format!(
            "clock_unconfirmed: the cluster serves no sessions until it knows the time: {why}. \
             Its last entry is from {}, and this wall clock shows {}.{remedy} Correct all clocks \
             and run NTP. If this clock is correct, you can also run `{ACCEPT_COMMAND} \
             --data-dir DIR` on this machine",
            self.last_at, self.wall
        )
    }
}

/// Tracks when this node first and last saw that the clocks were unconfirmed.
#[derive(Clone, Copy, Debug)]
struct Unconfirmed {
    since: BootTime,
    last: BootTime,
    is_logged: bool,
}

/// The status of the leader's time, which determines what it must do before serving requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaderTime {
    /// Too few members have reported their clocks. The leader must wait.
    Unknown,
    /// The cluster has had an [`Outage`]. The leader must ask the voters whether they know the time
    /// or have synchronized clocks, and then call [`ClusterClock::resume`].
    Unconfirmed,
    /// The leader's time is more than 5 s ahead of cluster time. The leader must write an entry
    /// that carries the new time.
    Ahead,
    /// The leader's time matches cluster time.
    Common,
}

#[derive(Clone, Copy, Debug)]
struct KnownTime {
    moment: Timestamp,
    at: BootTime,
}

#[derive(Debug)]
struct HeardTime {
    at: BootTime,
    /// Each member's wall clock minus this node's raw wall clock at `at`, in milliseconds. Includes
    /// 0 for this node.
    offsets_ms: Vec<i64>,
    /// The raw wall clock of this node at `at`.
    own_ms: u64,
}

impl KnownTime {
    /// Returns whether this node has yet to learn a time from an entry or a leader.
    fn is_nothing(self) -> bool {
        self.moment == Timestamp(0)
    }

    fn at(self, boot: BootTime) -> Timestamp {
        self.moment.plus_ms(boot.ms_since(self.at))
    }

    fn raise(&mut self, moment: Timestamp, boot: BootTime) {
        if moment > self.at(boot) {
            *self = Self { moment, at: boot };
        }
    }
}

impl ClusterClock {
    /// Creates a clock that starts at the current wall clock time. If the store contains entries,
    /// call [`Self::record_applied`] with the last entry's time before calling [`Self::now`]. Time
    /// then continues from that entry until the wall clock has been compared with the other
    /// members.
    #[must_use]
    pub fn new(clock: Clock) -> Self {
        let reading = clock.reading();
        let fence = Fence::new(reading.boot, reading.wall_ms);
        let known = KnownTime {
            moment: Timestamp(0),
            at: reading.boot,
        };
        let face = Face {
            fence,
            known,
            shown: Timestamp(0),
            recoveries: 0,
            heard: None,
            settled: false,
            waits_since: None,
            unconfirmed: None,
        };
        Self {
            clock,
            face: Arc::new(Mutex::new(face)),
        }
    }

    /// Returns the current cluster time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.reported().at
    }

    /// Returns cluster time and the recovery count, as the leader sends them to other nodes.
    #[must_use]
    pub fn reported(&self) -> Stamp {
        let (mut face, ClockReading { boot, .. }) = self.read();
        Stamp {
            recoveries: face.recoveries,
            at: face.now(boot),
        }
    }

    /// Returns whether this node can timestamp log entries. It must first compare its wall clock
    /// with the other members. Otherwise sessions would start in the past, at the time of the last
    /// entry, and in a new cluster a single wall clock would set the time for all members.
    ///
    /// After an [`Outage`], the comparison may require an operator. In the meantime, entries get
    /// the old time so that the operator can make repairs. All other entries require
    /// [`Self::is_settled`].
    #[must_use]
    pub fn can_stamp(&self) -> bool {
        let (face, now) = self.read();
        face.settled || face.outage(now).is_some() && !face.known.is_nothing()
    }

    /// Returns the stamp for a new log entry. It may be far ahead of cluster time, in which case
    /// applying the entry advances cluster time.
    #[must_use]
    pub fn stamp(&self) -> Stamp {
        let (face, ClockReading { boot, .. }) = self.read();
        Stamp {
            recoveries: face.recoveries,
            at: face.own(boot).max(face.shown),
        }
    }

    /// Returns whether this node has compared its wall clock with the other members. Until then,
    /// time continues from the last entry, which may be old.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.read().0.settled
    }

    /// Returns whether this node's clock is settled and matches cluster time. Only then may a
    /// leader send its time to other nodes.
    #[must_use]
    pub fn is_common(&self) -> bool {
        let (face, ClockReading { boot, .. }) = self.read();
        face.is_common(boot)
    }

    /// Records the timestamp and recovery count of the last applied entry. The state machine calls
    /// this after each batch, before readers can see the new state. The entry is committed, so its
    /// time is always accepted.
    pub fn applied(&self, last_at: Timestamp, recoveries: u16) {
        let (mut face, ClockReading { boot, .. }) = self.read();
        if recoveries > face.recoveries {
            face.recoveries = recoveries;
            if !face.known.is_nothing() {
                log_change(face.set_back(last_at, boot), "recovered");
            }
        }
        face.known.raise(last_at, boot);
        log_change(face.fence.hear_committed(last_at.0), "committed");
    }

    /// Adopts the leader's time from a read-index response. A time more than 5 s ahead of this
    /// node's is ignored, because such a jump must go through the log. So is a time with a
    /// different recovery count, because the two times are not comparable.
    ///
    /// A node that has just started continues from the leader's time, and follows its own wall
    /// clock only if the two agree.
    pub fn adopt(&self, leader: Stamp) {
        let (mut face, ClockReading { boot, .. }) = self.read();
        if leader.recoveries != face.recoveries {
            return;
        }
        if !face.settled {
            face.begin(leader.at);
        }
        if leader.at.ms_since(face.own(boot)) <= STEP_MS {
            face.known.raise(leader.at, boot);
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
    pub fn lead(&self, voters: usize) -> LeaderTime {
        let (mut face, now) = self.read();
        face.compare(voters, now);
        if !face.settled {
            return if face.outage(now).is_some() {
                LeaderTime::Unconfirmed
            } else {
                LeaderTime::Unknown
            };
        }
        if !face.is_common(now.boot) {
            return LeaderTime::Ahead;
        }
        let own = face.own(now.boot).max(face.shown);
        face.known.raise(own, now.boot);
        LeaderTime::Common
    }

    /// Returns the outage that prevents the cluster from knowing the time. Returns `None` if the
    /// time is known, or if only this node has yet to learn it.
    #[must_use]
    pub fn outage(&self) -> Option<Outage> {
        let (face, now) = self.read();
        face.outage(now)
    }

    /// Records that the leader queried this node's clocks because it doesn't know the time after an
    /// outage.
    pub fn note_outage(&self) {
        let (mut face, now) = self.read();
        if !face.settled {
            face.note_outage(now);
        }
    }

    /// Resumes cluster time on the leader after an outage, if a majority of the `voters` have
    /// synchronized clocks that agree. `synchronized_ms` contains the offsets of those clocks from
    /// this node's raw wall clock at `sampled_at`.
    pub fn resume(&self, voters: usize, taken: ClockReading, synchronised_ms: &[i64]) {
        let (mut face, now) = self.read();
        let offsets = HeardTime {
            at: taken.boot,
            own_ms: taken.wall_ms,
            offsets_ms: synchronised_ms.to_vec(),
        }
        .offsets_at(now);
        let Some(median) = lower_median(&offsets).filter(|_| !face.settled) else {
            return;
        };
        if offsets
            .iter()
            .filter(|offset| offset.abs_diff(median) <= STEP_MS)
            .count()
            > voters / 2
        {
            face.begin(Timestamp(now.wall_ms.saturating_add_signed(median)));
        }
    }

    /// Resumes cluster time on the leader from a member that still knows the time.
    pub fn resume_from(&self, member: Stamp) {
        let (mut face, _) = self.read();
        if !face.settled && member.recoveries == face.recoveries {
            face.begin(member.at);
        }
    }

    /// Records the offsets of the members' wall clocks from this node's raw wall clock at
    /// `sampled_at`. The offsets must include 0 for this node and be at most a second old. A step
    /// of the local wall clock is accepted if both the lower median and at least one other member
    /// agree with the new time.
    ///
    /// If the local wall clock has stepped since `sampled_at`, the offsets are adjusted so that
    /// they cannot falsely confirm that step.
    pub fn members(&self, taken: ClockReading, offsets_ms: &[i64]) {
        let (mut face, now) = self.read();
        let heard = HeardTime {
            at: taken.boot,
            own_ms: taken.wall_ms,
            offsets_ms: offsets_ms.to_vec(),
        };
        let change = face.fence.ask(&heard.offsets_at(now));
        face.heard = Some(heard);
        log_change(change, "members");
    }

    /// Replaces [`Self::record_member_offsets`] in a single-node cluster. A wall clock step is
    /// accepted once the kernel has reported a synchronized clock for a minute. Call this at least
    /// every few seconds.
    pub fn alone(&self) {
        let (mut face, now) = self.read();
        face.heard = Some(HeardTime {
            at: now.boot,
            own_ms: now.wall_ms,
            offsets_ms: vec![0],
        });
        let synchronised = face.fence.stepped() && self.clock.synchronised();
        log_change(face.fence.ask_kernel(synchronised), "kernel");
    }

    /// Returns how far each member's wall clock is ahead of this node's raw wall clock, including 0
    /// for this node. The result is empty if the last sample is more than a second old.
    #[must_use]
    pub fn walls_ahead_ms(&self) -> Vec<i64> {
        let (face, now) = self.read();
        let heard = face
            .heard
            .as_ref()
            .filter(|heard| now.boot.ms_since(heard.at) <= HEARD_LIFE_MS);
        heard.map_or_else(Vec::new, |heard| heard.offsets_at(now))
    }

    /// Accepts the raw wall clock as correct, at an operator's request. This also ends an outage.
    /// Returns how many milliseconds the fenced wall clock moved, or `None` if it was already
    /// following the raw wall clock.
    #[must_use]
    pub fn accept(&self) -> Option<i64> {
        let (mut face, now) = self.read();
        if let Some(Outage { last_at, wall }) = face.outage(now) {
            face.begin(wall);
            return Some(signed_diff(wall.0, last_at.0));
        }
        let moved_ms = signed_diff(face.fence.real_ms(), face.fence.wall_ms());
        let stepped = face.fence.stepped();
        log_change(face.fence.accept(), "operator");
        stepped.then_some(moved_ms)
    }

    /// Returns the reason that the raw wall clock is being ignored (`clock_stepped`), if it differs
    /// from the fenced clock by more than 5 s.
    #[must_use]
    pub fn disbelief(&self) -> Option<ClockRejection> {
        let (face, _) = self.read();
        face.fence.disbelief()
    }

    /// Returns how far the raw wall clock is ahead of cluster time. The result is negative if it is
    /// behind.
    #[must_use]
    pub fn offset_ms(&self) -> i64 {
        let (mut face, ClockReading { boot, wall_ms, .. }) = self.read();
        signed_diff(wall_ms, face.now(boot).0)
    }

    /// Reads the clock and passes the reading to the fence. Reads under the lock, so that readings
    /// arrive in order.
    fn read(&self) -> (MutexGuard<'_, Face>, ClockReading) {
        let mut face = self
            .face
            .lock()
            .expect("nothing panics while it holds the clock's face");
        let reading = self.clock.reading();
        log_change(
            face.fence.read(reading.boot, reading.wall_ms),
            "it agrees again",
        );
        (face, reading)
    }
}

impl HeardTime {
    /// Returns the offsets relative to this node's current wall clock.
    fn offsets_at(&self, now: ClockReading) -> Vec<i64> {
        let elapsed_ms = i64::try_from(now.boot.ms_since(self.at)).unwrap_or(i64::MAX);
        let stepped_ms = signed_diff(now.wall_ms, self.own_ms).saturating_sub(elapsed_ms);
        self.offsets_ms
            .iter()
            .map(|offset| offset.saturating_sub(stepped_ms))
            .collect()
    }
}

impl Face {
    fn now(&mut self, boot: BootTime) -> Timestamp {
        let own = self.own(boot);
        if self.known.is_nothing() {
            // There is no cluster time yet, so monotonicity doesn't apply.
            return own;
        }
        self.shown = self
            .shown
            .max(own.min(self.known.at(boot).plus_ms(STEP_MS)));
        self.shown
    }

    /// Returns this node's own estimate of the time, which may be far ahead of cluster time.
    fn own(&self, boot: BootTime) -> Timestamp {
        let counts = self.settled || self.known.is_nothing();
        let fenced = if counts {
            Timestamp(0).plus_ms(self.fence.wall_ms())
        } else {
            Timestamp(0)
        };
        fenced.max(self.known.at(boot))
    }

    fn is_common(&self, boot: BootTime) -> bool {
        self.settled
            && (self.known.is_nothing() || self.own(boot).ms_since(self.known.at(boot)) <= STEP_MS)
    }

    fn outage(&self, now: ClockReading) -> Option<Outage> {
        let is_recent = self
            .unconfirmed
            .is_some_and(|it| now.boot.ms_since(it.last) <= OUTAGE_LIFE_MS);
        (is_recent && !self.settled).then(|| self.outage_at(now))
    }

    fn outage_at(&self, now: ClockReading) -> Outage {
        Outage {
            last_at: self.known.moment,
            wall: Timestamp(now.wall_ms),
        }
    }

    /// Logs the outage only after a delay, because synchronized clocks confirm the time quickly.
    fn note_outage(&mut self, now: ClockReading) {
        let outage = self.outage_at(now);
        let mut it = self.unconfirmed.unwrap_or(Unconfirmed {
            since: now.boot,
            last: now.boot,
            is_logged: false,
        });
        it.last = now.boot;
        if !it.is_logged && now.boot.ms_since(it.since) >= HEARD_LIFE_MS {
            it.is_logged = true;
            warn!(target: LOG_TARGET, last_entry = %outage.last_at, wall = %outage.wall, command = ACCEPT_COMMAND, "{}", outage.advice());
        }
        self.unconfirmed = Some(it);
    }

    /// Returns whether the length of the downtime is uncertain. `has_majority` means that most
    /// voters agree on `median_time`. Without a majority, the clock that indicates a short outage
    /// may be the wrong one, and with only two clocks it is also the lower median.
    fn is_outage(
        &self,
        now: ClockReading,
        shown: Timestamp,
        majority: bool,
        offsets: &[i64],
    ) -> bool {
        let latest = offsets
            .iter()
            .max()
            .filter(|_| !majority)
            .map_or(shown, |offset| {
                Timestamp(now.wall_ms.saturating_add_signed(*offset))
            });
        let is_long = latest.ms_since(self.known.at(now.boot)) > MAX_OUTAGE_MS;
        let is_undecided = !majority && offsets.len() < CLOCKS_MIN;
        !self.known.is_nothing() && (is_long || is_undecided)
    }

    /// Adopts the members' median time if the conditions in [`ClusterClock::check_leader_time`] are
    /// met.
    fn compare(&mut self, voters: usize, now: ClockReading) {
        let offsets = self
            .heard
            .as_ref()
            .map(|heard| heard.offsets_at(now))
            .unwrap_or_default();
        let Some(median) = lower_median(&offsets).filter(|_| offsets.len() > voters / 2) else {
            self.waits_since = self.waits_since.filter(|_| !self.settled);
            return;
        };
        let agreeing = offsets
            .iter()
            .filter(|offset| offset.abs_diff(median) <= STEP_MS)
            .count();
        let majority = agreeing > voters / 2;
        // A single node is a majority by itself, but cannot confirm that its own clock stepped
        // correctly.
        let is_confirmed = majority && agreeing >= 2;
        let shown = Timestamp(now.wall_ms.saturating_add_signed(median));
        let behind_ms = shown.ms_since(self.own(now.boot));
        if self.settled && !(is_confirmed && behind_ms > STEP_MS && behind_ms <= MAX_OUTAGE_MS) {
            self.waits_since = None;
            return;
        }
        let since = *self.waits_since.get_or_insert(now.boot);
        let at_once = majority && !self.settled;
        if !at_once && now.boot.ms_since(since) < HEARD_LIFE_MS {
            return;
        }
        if !self.settled && self.is_outage(now, shown, majority, &offsets) {
            return self.note_outage(now);
        }
        if !majority {
            warn!(target: LOG_TARGET, time = %shown, walls_ahead_ms = ?offsets, "the clocks of the members disagree; the cluster follows their lower median");
        }
        self.begin(shown);
    }

    /// Resets cluster time to `to`, discarding any later time that was returned, committed, or
    /// received from a leader.
    fn set_back(&mut self, to: Timestamp, boot: BootTime) -> FenceChange {
        warn!(target: LOG_TARGET, from = %self.now(boot), %to, "cluster time was set back");
        self.known = KnownTime {
            moment: to,
            at: boot,
        };
        (self.shown, self.waits_since) = (Timestamp(0), None);
        self.fence.set_back(to.0)
    }

    /// Marks the clock as settled and continues from `at`, ignoring earlier wall clock readings.
    fn begin(&mut self, at: Timestamp) {
        (self.settled, self.waits_since) = (true, None);
        if self.unconfirmed.take().is_some_and(|it| it.is_logged) {
            info!(target: LOG_TARGET, time = %at, "the cluster knows the time again");
        }
        let change = self.fence.begin(at.0);
        if self.fence.disbelief() == Some(ClockRejection::LongOutage) {
            warn!(target: LOG_TARGET, time = %at, wall = %Timestamp(self.fence.real_ms()), command = ACCEPT_COMMAND,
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
        FenceChange::Stepped(step_ms) => warn!(target: LOG_TARGET, step_ms,
            "the wall clock jumped, so this node is ignoring it"
        ),
        FenceChange::Rejoined => {
            info!(target: LOG_TARGET, because, "this node follows its wall clock again")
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

    fn stepped(clock: &ClusterClock) -> bool {
        clock.disbelief().is_some()
    }

    fn reported(at: Timestamp) -> Stamp {
        Stamp { recoveries: 0, at }
    }

    /// Returns the clock of a newly started node, its manual control, and its wall clock time.
    fn started() -> (ClusterClock, ManualClock, Timestamp) {
        let (clock, hands) = Clock::manual();
        let start = Timestamp(clock.wall_ms());
        (ClusterClock::new(clock), hands, start)
    }

    /// Returns the clock of a running node that has just applied an entry.
    fn cluster_clock() -> (ClusterClock, ManualClock, Timestamp) {
        let (clock, hands, start) = started();
        clock.applied(start, 0);
        settled_alone(&clock);
        (clock, hands, start)
    }

    fn settled_alone(clock: &ClusterClock) {
        clock.alone();
        clock.lead(1);
    }

    /// Runs a round on the leader of three voters, given the clock offsets of its peers.
    fn hears(clock: &ClusterClock, others: &[i64]) {
        let offsets: Vec<i64> = others.iter().copied().chain([0]).collect();
        clock.members(clock.clock.reading(), &offsets);
        clock.lead(3);
    }

    /// Commits an entry, as the leader does when its time is ahead of cluster time.
    fn carry(clock: &ClusterClock) {
        clock.applied(clock.stamp().at, 0);
    }

    #[test]
    fn cluster_time_follows_a_correct_wall() {
        let (clock, hands, start) = cluster_clock();
        assert_eq!(clock.now(), start);
        hands.advance_ms(90_000);
        assert_eq!(clock.now(), start.plus_ms(90_000));
        assert_eq!((stepped(&clock), clock.offset_ms()), (false, 0));
    }

    #[test]
    fn a_jump_to_another_decade_is_not_followed() {
        let (clock, hands, start) = cluster_clock();
        hands.step_wall_ms(10 * 365 * 24 * HOUR_MS);
        hands.advance_ms(1_000);
        assert_eq!(clock.now(), start.plus_ms(1_000));
        assert!(stepped(&clock));
        assert_eq!(clock.offset_ms(), 10 * 365 * 24 * HOUR_MS);
    }

    #[test]
    fn small_steps_of_one_clock_do_not_add_up() {
        for (step_ms, others, moved_ms) in [
            (10, 2, 2_000),
            (4_000, 2, 2_000),
            (10, 1, 5_000),
            (4_000, 1, 4_000),
        ] {
            let (clock, hands, start) = cluster_clock();
            let mut ahead_ms = 0;
            while ahead_ms < 60_000 {
                hears(&clock, &[-ahead_ms; 2][..others]);
                carry(&clock);
                hands.step_wall_ms(step_ms);
                ahead_ms += step_ms;
            }
            assert_eq!(
                (clock.now(), stepped(&clock)),
                (start.plus_ms(moved_ms), true)
            );
            hands.step_wall_ms(-ahead_ms);
            assert!(!stepped(&clock));
        }
    }

    #[test]
    fn restart_adds_nothing_to_the_lead_of_a_clock() {
        for others in [&[-8_000, 0][..], &[-8_000, -8_000, 0]] {
            let (clock, hands, start) = started();
            let cluster_time = Timestamp(start.0 - 4_000);
            clock.applied(cluster_time, 0);
            for _ in 0..3 {
                clock.members(clock.clock.reading(), others);
                clock.adopt(reported(cluster_time));
                hands.advance_ms(100);
            }
            assert_eq!(clock.stamp().at, cluster_time.plus_ms(300), "{others:?}");
        }
    }

    #[test]
    fn other_of_two_clocks_holds_back_no_time() {
        let (clock, hands, start) = cluster_clock();
        for second in 0..60 {
            hears(&clock, &[-second * 1_000]);
            carry(&clock);
            hands.advance_ms(1_000);
        }
        assert_eq!(
            (clock.now(), stepped(&clock)),
            (start.plus_ms(60_000), false)
        );
    }

    #[test]
    fn small_steps_of_all_clocks_are_followed() {
        let (clock, hands, start) = cluster_clock();
        for _ in 0..10 {
            hands.step_wall_ms(4_000);
            hears(&clock, &[0, 0]);
        }
        assert_eq!(
            (clock.now(), stepped(&clock)),
            (start.plus_ms(40_000), false)
        );
    }

    #[test]
    fn operator_overrules_members_that_are_behind() {
        let (clock, hands, start) = cluster_clock();
        hears(&clock, &[0, 0]);
        hands.step_wall_ms(HOUR_MS);
        hears(&clock, &[-HOUR_MS, -HOUR_MS]);
        assert_eq!(clock.accept(), Some(HOUR_MS));
        hears(&clock, &[-HOUR_MS, -HOUR_MS]);
        assert_eq!(clock.stamp().at, start.plus_ms(3_600_000));
    }

    #[test]
    fn a_step_back_neither_stops_nor_reverses_time() {
        let (clock, hands, start) = cluster_clock();
        hands.step_wall_ms(-HOUR_MS);
        hands.advance_ms(1_000);
        assert_eq!(clock.now(), start.plus_ms(1_000));
        assert!(stepped(&clock));
        clock.members(clock.clock.reading(), &[0, 0, 12]);
        assert!(!stepped(&clock), "the others agree with the new wall");
        assert_eq!(
            clock.now(),
            start.plus_ms(1_000),
            "time stands rather than go back"
        );
    }

    #[test]
    fn offsets_from_before_a_step_confirm_nothing() {
        let (clock, hands, start) = cluster_clock();
        let before = clock.clock.reading();
        hands.step_wall_ms(10 * 365 * 24 * HOUR_MS);
        clock.members(before, &[0, 0, 12]);
        assert!(stepped(&clock));
        assert_eq!(clock.now(), start);
    }

    #[test]
    fn suspended_time_counts() {
        let (clock, hands, start) = cluster_clock();
        hands.advance_ms(3 * 3_600_000);
        assert_eq!(clock.now(), start.plus_ms(3 * 3_600_000));
        assert!(!stepped(&clock));
    }

    #[test]
    fn committed_time_is_accepted_and_continues() {
        let (clock, hands, start) = cluster_clock();
        clock.applied(start.plus_ms(DAY_MS), 0);
        assert_eq!(clock.now(), start.plus_ms(DAY_MS));
        hands.advance_ms(5_000);
        assert_eq!(clock.now(), start.plus_ms(DAY_MS + 5_000));
        assert!(
            clock.offset_ms() < 0,
            "the wall is behind, and that is said"
        );
        clock.applied(start.plus_ms(7), 0);
        assert_eq!(
            clock.now(),
            start.plus_ms(DAY_MS + 5_000),
            "an entry with an earlier time changes nothing"
        );
    }

    #[test]
    fn leader_time_over_five_seconds_ahead_is_ignored() {
        let (clock, _, start) = cluster_clock();
        clock.adopt(reported(start.plus_ms(5_001)));
        assert_eq!(clock.now(), start);
        clock.adopt(reported(start.plus_ms(5_000)));
        assert_eq!(clock.now(), start.plus_ms(5_000));
    }

    #[test]
    fn g5_start_with_wrong_wall_uses_leader_time() {
        for wrong_ms in [HOUR_MS, -HOUR_MS, 3_650 * DAY_MS as i64] {
            let (clock, hands, start) = started();
            let right = Timestamp(start.0.saturating_add_signed(-wrong_ms));
            clock.applied(Timestamp(right.0 - 7_200_000), 0);
            assert_eq!(
                (clock.now(), clock.is_settled()),
                (Timestamp(right.0 - 7_200_000), false),
                "the wall counts for nothing yet"
            );
            assert!(!clock.can_stamp(), "an entry would be two hours old");
            clock.adopt(reported(right));
            hands.advance_ms(2_000);
            assert_eq!(
                (clock.now(), stepped(&clock)),
                (right.plus_ms(2_000), true),
                "{wrong_ms}"
            );
            assert_eq!(clock.stamp().at, right.plus_ms(2_000), "should it lead now");
            hands.step_wall_ms(-wrong_ms);
            assert!(!stepped(&clock));
        }
    }

    #[test]
    fn g5_cluster_forms_at_the_majority_time() {
        let decade = 3_650 * DAY_MS as i64;
        for (others, off_by) in [
            ([3, -20], 0),
            ([-decade, 12 - decade], -decade),
            ([decade, 5], 0),
            ([7, -decade], 0),
        ] {
            let (clock, _, start) = started();
            hears(&clock, &others[..0]);
            assert!(!clock.is_settled(), "nobody else was heard");
            hears(&clock, &others);
            assert!(clock.is_settled() && clock.is_common(), "{others:?}");
            assert!(
                clock
                    .stamp()
                    .at
                    .0
                    .abs_diff(start.0.saturating_add_signed(off_by))
                    < 20,
                "{others:?}"
            );
            assert_eq!(stepped(&clock), off_by != 0);
        }
    }

    #[test]
    fn new_cluster_takes_the_earlier_of_two_clocks() {
        let (clock, hands, start) = started();
        hears(&clock, &[-11_000]);
        hands.advance_ms(999);
        hears(&clock, &[-11_000]);
        assert!(!clock.is_settled());
        hands.advance_ms(1);
        hears(&clock, &[-11_000]);
        assert_eq!(
            (clock.now(), clock.is_settled()),
            (Timestamp(start.0 + 1_000 - 11_000), true)
        );
    }

    #[test]
    fn g5_far_future_time_waits_for_an_entry() {
        let (clock, hands, start) = cluster_clock();
        hands.step_wall_ms(60 * DAY_MS as i64);
        assert!(clock.accept().is_some());
        assert_eq!(
            (clock.now(), clock.is_common()),
            (start.plus_ms(STEP_MS), false),
            "another may lead before that entry comes"
        );
        carry(&clock);
        assert_eq!(
            (clock.now(), clock.is_common()),
            (start.plus_ms(60 * DAY_MS), true)
        );
    }

    /// Returns the clock of a leader that starts 31 days after the last entry.
    fn after_long_outage() -> (ClusterClock, ManualClock, Timestamp) {
        let (clock, hands, start) = started();
        clock.applied(Timestamp(start.0 - 31 * DAY_MS), 0);
        (clock, hands, start)
    }

    #[test]
    fn time_is_unknown_after_a_long_outage() {
        let (clock, hands, start) = after_long_outage();
        for _ in 0..30 {
            hears(&clock, &[-3, 5]);
            hands.advance_ms(100);
        }
        let outage = clock.outage().expect("nobody has confirmed the clocks");
        assert_eq!(
            (outage.wall, clock.is_settled(), clock.is_common()),
            (start.plus_ms(3_000), false, false)
        );
        assert_eq!(clock.accept(), Some(31 * DAY_MS as i64 + 3_000));
        assert_eq!(
            (clock.outage(), clock.is_common()),
            (None, false),
            "an entry must carry the time first"
        );
        carry(&clock);
        assert_eq!(
            (clock.now(), clock.disbelief(), clock.accept()),
            (start.plus_ms(3_000), None, None)
        );
    }

    #[test]
    fn synchronised_majority_ends_a_long_outage() {
        let month = 31 * DAY_MS as i64;
        for (synchronised, off_by) in [
            (&[0, 7][..], Some(0)),
            (&[0], None),
            (&[], None),
            (&[0, -month], None),
            (&[-month, 12 - month], Some(-month)),
        ] {
            let (clock, _, start) = after_long_outage();
            hears(&clock, &[4, 9]);
            clock.resume(3, clock.clock.reading(), synchronised);
            let resumed = clock
                .is_settled()
                .then(|| clock.stamp().at.0.cast_signed() - start.0.cast_signed());
            assert_eq!(resumed, off_by, "{synchronised:?}");
        }
    }

    #[test]
    fn running_member_knows_the_time() {
        let (clock, _, start) = after_long_outage();
        hears(&clock, &[-(DAY_MS as i64)]);
        clock.resume_from(Stamp {
            recoveries: 1,
            at: start,
        });
        assert!(
            !clock.is_settled(),
            "this node has yet to set its time back"
        );
        clock.resume_from(reported(Timestamp(start.0 - DAY_MS)));
        assert_eq!(
            (clock.stamp().at, clock.is_common()),
            (Timestamp(start.0 - DAY_MS), false)
        );
    }

    #[test]
    fn corrected_clock_ends_a_long_outage() {
        let (clock, hands, start) = after_long_outage();
        settled_alone(&clock);
        assert!(clock.outage().is_some());
        hands.step_wall_ms(-31 * DAY_MS as i64 + HOUR_MS);
        settled_alone(&clock);
        assert_eq!(
            (clock.outage(), clock.stamp().at),
            (None, Timestamp(start.0 - 31 * DAY_MS + HOUR_MS as u64))
        );
    }

    /// A machine without a clock battery boots with an old time, which makes the outage look short.
    #[test]
    fn two_clocks_a_month_apart_confirm_nothing() {
        let month = 31 * DAY_MS as i64;
        for own_ms in [0, -month] {
            let (clock, hands, start) = after_long_outage();
            hands.step_wall_ms(own_ms);
            for _ in 0..20 {
                hears(&clock, &[-month - 2 * own_ms]);
                hands.advance_ms(100);
            }
            assert!(clock.outage().is_some(), "{own_ms}");
            hears(&clock, &[-month - 2 * own_ms, -month - own_ms]);
            assert_eq!(
                (clock.outage(), clock.stamp().at),
                (None, Timestamp(start.0 - month as u64).plus_ms(2_000)),
                "two of three agree"
            );
        }
    }

    /// Returns the clock of a leader that starts two hours after the last entry and has a report
    /// from only one peer. One of the two clocks is off by `skew_ms`.
    fn with_two_clocks(own_is_wrong: bool, wrong_ms: i64) -> (ClusterClock, i64, Timestamp) {
        let (clock, hands, start) = started();
        clock.applied(Timestamp(start.0 - 7_200_000), 0);
        let own_ms = if own_is_wrong { wrong_ms } else { 0 };
        hands.step_wall_ms(own_ms);
        for _ in 0..20 {
            hears(&clock, &[wrong_ms - 2 * own_ms]);
            hands.advance_ms(100);
        }
        (clock, own_ms, start.plus_ms(2_000))
    }

    #[test]
    fn g5_third_clock_decides_between_two_after_an_outage() {
        for wrong_ms in [-3 * HOUR_MS, -HOUR_MS, -5_001, 5_001, HOUR_MS] {
            for own_is_wrong in [true, false] {
                let (clock, own_ms, right) = with_two_clocks(own_is_wrong, wrong_ms);
                let outage = clock.outage().expect("either clock may be the wrong one");
                assert!(outage.advice().contains("disagree"), "{outage:?}");
                assert!(!clock.is_settled());
                hears(&clock, &[wrong_ms - 2 * own_ms, -own_ms]);
                assert_eq!((clock.outage(), clock.stamp().at), (None, right));
            }
        }
    }

    #[test]
    fn two_clocks_within_five_seconds_end_an_outage() {
        for wrong_ms in [-5_000, 5_000] {
            assert!(with_two_clocks(false, wrong_ms).0.is_settled());
        }
    }

    #[test]
    fn three_disagreeing_clocks_settle_on_the_middle_one() {
        let (clock, _, right) = with_two_clocks(false, -HOUR_MS);
        hears(&clock, &[-HOUR_MS, HOUR_MS]);
        assert_eq!((clock.outage(), clock.stamp().at), (None, right));
    }

    #[test]
    fn committed_time_ends_distrust_of_the_wall() {
        let (clock, hands, start) = started();
        clock.applied(Timestamp(start.0 - 60 * DAY_MS), 0);
        clock.adopt(reported(Timestamp(start.0 - 60 * DAY_MS)));
        hands.advance_ms(1_000);
        assert!(stepped(&clock));
        clock.applied(Timestamp(start.0 - DAY_MS), 0);
        assert!(stepped(&clock));
        clock.applied(Timestamp(start.0 - 2_000), 0);
        assert_eq!(
            (clock.now(), stepped(&clock)),
            (start.plus_ms(1_000), false)
        );
    }

    #[test]
    fn single_node_trusts_the_kernel_after_a_minute() {
        let (clock, hands, start) = cluster_clock();
        hands.step_wall_ms(HOUR_MS);
        let waits = |seconds| {
            (0..seconds).for_each(|_| {
                hands.advance_ms(1_000);
                settled_alone(&clock);
            });
            carry(&clock);
            clock.now()
        };
        assert_eq!(
            waits(300),
            start.plus_ms(300_000),
            "nobody keeps that clock"
        );
        hands.synchronise(true);
        assert_eq!(waits(60), start.plus_ms(360_000));
        assert_eq!(waits(1), start.plus_ms(361_000).plus_ms(HOUR_MS as u64));
        assert!(!stepped(&clock));
    }

    #[test]
    fn time_continues_from_where_it_was_set_back() {
        let (clock, hands, start) = cluster_clock();
        let decade = 10 * 365 * DAY_MS;
        hands.step_wall_ms(-(decade as i64));
        clock.applied(start, 0);
        clock.adopt(reported(start.plus_ms(40)));
        assert_eq!(clock.now(), start.plus_ms(40));
        let right = Timestamp(start.0 - decade);
        clock.applied(right, 1);
        assert_eq!((clock.now(), stepped(&clock)), (right, false));
        clock.adopt(reported(start.plus_ms(80)));
        clock.applied(right, 1);
        hands.advance_ms(500);
        assert_eq!(
            clock.now(),
            right.plus_ms(500),
            "a leader that has not heard of it yet says the time that was wrong"
        );
        assert_eq!(
            clock.stamp(),
            Stamp {
                recoveries: 1,
                at: right.plus_ms(500)
            }
        );
    }

    #[test]
    fn wrong_wall_is_ignored_after_a_set_back() {
        let (clock, hands, start) = cluster_clock();
        clock.applied(start, 0);
        assert_eq!(clock.now(), start);
        let right = Timestamp(start.0 - 400 * DAY_MS);
        clock.applied(right, 1);
        hands.advance_ms(3_000);
        assert_eq!(
            (clock.now(), clock.disbelief()),
            (right.plus_ms(3_000), Some(ClockRejection::Stepped))
        );
    }

    #[test]
    fn restart_does_not_set_time_back_again() {
        let (clock, _, start) = started();
        clock.applied(Timestamp(start.0 - 1_000), 3);
        settled_alone(&clock);
        assert_eq!(
            clock.stamp(),
            Stamp {
                recoveries: 3,
                at: start
            }
        );
        clock.applied(Timestamp(start.0 - 500), 3);
        assert_eq!(clock.now(), start);
    }

    #[test]
    fn member_walls_older_than_a_second_are_dropped() {
        let (clock, hands, _) = cluster_clock();
        clock.members(clock.clock.reading(), &[0, 700, -(DAY_MS as i64)]);
        assert_eq!(clock.walls_ahead_ms(), [0, 700, -(DAY_MS as i64)]);
        hands.step_wall_ms(HOUR_MS);
        assert_eq!(
            clock.walls_ahead_ms()[1],
            700 - HOUR_MS,
            "the own wall is another since"
        );
        hands.advance_ms(1_001);
        assert!(clock.walls_ahead_ms().is_empty());
    }

    #[test]
    fn joining_node_has_leader_time_during_catch_up() {
        let (clock, hands, start) = started();
        clock.adopt(reported(start.plus_ms(40)));
        clock.applied(Timestamp(start.0 - 60 * DAY_MS), 0);
        hands.advance_ms(10);
        assert_eq!((clock.now(), stepped(&clock)), (start.plus_ms(50), false));
    }

    #[test]
    fn week_long_outage_is_accepted_at_start() {
        let (clock, _, start) = started();
        clock.applied(Timestamp(start.0 - 7 * DAY_MS), 0);
        hears(&clock, &[200, -90]);
        assert_eq!(
            (clock.stamp().at, clock.is_common(), stepped(&clock)),
            (start, false, false)
        );
        carry(&clock);
        assert_eq!(clock.now(), start);
    }

    #[derive(Clone, Debug)]
    enum ClockAct {
        Advance(u64),
        Step(i64),
        Applied(i64),
        Adopt(i64),
        Members(Vec<i64>),
        Alone(bool),
        Accept,
    }

    fn act() -> impl Strategy<Value = ClockAct> {
        prop_oneof![
            (0u64..100_000).prop_map(ClockAct::Advance),
            (-100 * HOUR_MS..100 * HOUR_MS).prop_map(ClockAct::Step),
            (-60_000i64..60_000).prop_map(ClockAct::Applied),
            (-60_000i64..60_000).prop_map(ClockAct::Adopt),
            prop::collection::vec(-10_000i64..10_000, 0..6).prop_map(ClockAct::Members),
            any::<bool>().prop_map(ClockAct::Alone),
            Just(ClockAct::Accept),
        ]
    }

    proptest! {
        #[test]
        fn time_never_goes_back_and_never_stops(acts in prop::collection::vec(act(), 1..80)) {
            let (clock, hands, _) = cluster_clock();
            let mut before = clock.now();
            for act in acts {
                match act {
                    ClockAct::Advance(ms) => hands.advance_ms(ms),
                    ClockAct::Step(ms) => hands.step_wall_ms(ms),
                    ClockAct::Applied(ms) => clock.applied(Timestamp(before.0.saturating_add_signed(ms)), 0),
                    ClockAct::Adopt(ms) => clock.adopt(reported(Timestamp(before.0.saturating_add_signed(ms)))),
                    ClockAct::Members(offsets) => clock.members(clock.clock.reading(), &offsets),
                    ClockAct::Alone(synchronised) => {
                        hands.synchronise(synchronised);
                        clock.alone();
                    }
                    ClockAct::Accept => drop(clock.accept()),
                }
                let now = clock.now();
                prop_assert!(now >= before);
                before = now;
            }
        }

        #[test]
        fn unconfirmed_steps_do_not_move_time(plays in prop::collection::vec((1u64..60_000, 5_001i64..100 * HOUR_MS), 1..40)) {
            let (clock, hands, start) = cluster_clock();
            let mut elapsed = 0;
            for (ms, step) in plays {
                hands.step_wall_ms(step);
                hands.advance_ms(ms);
                elapsed += ms;
                prop_assert_eq!(clock.now(), start.plus_ms(elapsed));
            }
        }
    }
}
