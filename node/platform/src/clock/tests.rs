//! Simulates a cluster with manual clocks. The leader, message order, and clock skew are
//! randomized.
//!
//! The simulation models the read-index and maintenance code in `consensus/src/raft/cluster/`.
//! Members include their wall clocks in read-index requests. The leader compares the clocks in each
//! round, and writes the first entry once it knows the time.

use super::{Clock, ClusterClock, LeaderTime, ManualClock, STEP_MS};
use curfew_model::domain::Timestamp;
use proptest::prelude::*;

const HOUR_MS: i64 = 3_600_000;
const DECADE_MS: i64 = 87_600 * HOUR_MS;
/// The maximum age of a clock report that the leader uses, as in the consensus crate.
const HEARD_MAX_MS: u64 = 1_000;

struct ClockedNode {
    clock: Clock,
    hands: ManualClock,
    time: ClusterClock,
    /// How far the wall clock is ahead of the true time.
    wrong_ms: i64,
    /// The skew that was last reported to the leader, and the time of that report.
    reported: Option<(i64, Timestamp)>,
}

struct ClockedNodes {
    nodes: Vec<ClockedNode>,
    leader: usize,
    right: Timestamp,
    /// The stamp of the last entry.
    last_at: Option<Timestamp>,
}

impl ClockedNodes {
    fn new(wrong_ms: &[i64]) -> Self {
        let right = Timestamp(Clock::manual().0.wall_ms());
        let node = |wrong_ms: &i64| {
            let (clock, hands) = Clock::manual();
            hands.step_wall_ms(*wrong_ms);
            ClockedNode {
                time: ClusterClock::new(clock.clone()),
                clock,
                hands,
                wrong_ms: *wrong_ms,
                reported: None,
            }
        };
        Self {
            nodes: wrong_ms.iter().map(node).collect(),
            leader: 0,
            right,
            last_at: None,
        }
    }

    fn advance(&mut self, ms: u64) {
        self.right = self.right.plus_ms(ms);
        self.nodes.iter().for_each(|node| node.hands.advance_ms(ms));
    }

    /// Simulates NTP correcting a node's wall clock.
    fn correct(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        node.hands.step_wall_ms(-std::mem::take(&mut node.wrong_ms));
    }

    fn restart(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        node.time = ClusterClock::new(node.clock.clone());
        node.reported = None;
        if let Some(last_at) = self.last_at {
            node.time.applied(last_at, 0);
        }
    }

    fn elect(&mut self, id: usize) {
        self.leader = id;
        self.nodes.iter_mut().for_each(|node| node.reported = None);
    }

    /// Returns the wall clocks reported to the leader, as millisecond offsets from the clock of
    /// `observer`.
    fn offsets(&self, to: usize) -> Vec<i64> {
        let heard = |(id, node): (usize, &ClockedNode)| match node.reported {
            _ if id == self.leader => Some(node.wrong_ms),
            Some((wrong_ms, at)) if self.right.ms_since(at) <= HEARD_MAX_MS => Some(wrong_ms),
            _ => None,
        };
        self.nodes
            .iter()
            .enumerate()
            .filter_map(heard)
            .map(|wrong_ms| wrong_ms - self.nodes[to].wrong_ms)
            .collect()
    }

    /// Simulates a member's read-index request to the leader.
    fn ask(&mut self, id: usize) {
        if id == self.leader {
            return;
        }
        self.nodes[id].reported = Some((self.nodes[id].wrong_ms, self.right));
        let leader = &self.nodes[self.leader].time;
        if leader.is_common() {
            let time = &self.nodes[id].time;
            time.members(self.nodes[id].clock.reading(), &self.offsets(id));
            time.adopt(leader.reported());
        }
    }

    /// Runs one leader round, which compares the clocks and writes an entry if needed.
    fn round(&mut self) {
        let (leader, offsets) = (&self.nodes[self.leader], self.offsets(self.leader));
        if self.nodes.len() == 1 {
            leader.time.alone();
        } else {
            leader.time.members(leader.clock.reading(), &offsets);
        }
        let first = self.last_at.is_none();
        match leader.time.lead(self.nodes.len()) {
            LeaderTime::Unknown | LeaderTime::Unconfirmed => {}
            LeaderTime::Ahead => self.entry(),
            LeaderTime::Common if first => self.entry(),
            LeaderTime::Common => {}
        }
    }

    fn entry(&mut self) {
        let time = &self.nodes[self.leader].time;
        assert!(time.can_stamp());
        let at = time.stamp().at.max(self.last_at.unwrap_or_default());
        self.last_at = Some(at);
        self.nodes.iter().for_each(|node| node.time.applied(at, 0));
    }

    /// Returns how far `at` is ahead of the true time.
    fn ahead_ms(&self, at: Timestamp) -> i64 {
        at.0.cast_signed() - self.right.0.cast_signed()
    }

    /// Runs the cluster for `ms` milliseconds. Every 100 ms, each member requests the read index
    /// and then the leader runs a round.
    fn run_ms(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            (0..self.nodes.len()).for_each(|id| self.ask(id));
            self.round();
            self.advance(100);
        }
    }

    fn assert_right(&self) {
        for (id, node) in self.nodes.iter().enumerate() {
            let ahead_ms = self.ahead_ms(node.time.now());
            assert!(
                ahead_ms.unsigned_abs() <= STEP_MS,
                "node {id} is {ahead_ms} ms ahead"
            );
            let says_so =
                node.time.disbelief().is_some() || node.time.offset_ms().unsigned_abs() > STEP_MS;
            assert_eq!(
                says_so,
                node.wrong_ms.unsigned_abs() > STEP_MS,
                "node {id} says whether its wall is wrong"
            );
        }
    }
}

#[test]
fn silent_members_hold_up_forming_for_a_second() {
    for (walls, off_by) in [
        ([-HOUR_MS, 0, 0], -HOUR_MS),
        ([HOUR_MS, 0, 0], 0),
        ([0, 0, HOUR_MS], 0),
    ] {
        let mut cluster = ClockedNodes::new(&walls);
        for elapsed_ms in (0..=1_000).step_by(100) {
            cluster.ask(1);
            cluster.round();
            let agree = walls[0] == walls[1];
            assert_eq!(
                cluster.last_at.is_some(),
                agree || elapsed_ms == 1_000,
                "{walls:?} after {elapsed_ms} ms"
            );
            cluster.advance(100);
        }
        assert_eq!(
            cluster.ahead_ms(cluster.nodes[0].time.now()),
            off_by,
            "{walls:?}"
        );
    }
}

#[test]
fn two_right_members_correct_a_slow_leader() {
    let mut cluster = ClockedNodes::new(&[-HOUR_MS]);
    cluster.run_ms(500);
    assert_eq!(
        cluster.ahead_ms(cluster.nodes[0].time.now()),
        -HOUR_MS,
        "alone it has nothing to compare with"
    );
    cluster.nodes.append(&mut ClockedNodes::new(&[0, 0]).nodes);
    let behind = cluster
        .right
        .ms_since(Timestamp(cluster.nodes[1].clock.wall_ms()));
    cluster.nodes[1..]
        .iter()
        .for_each(|node| node.hands.advance_ms(behind));
    cluster.run_ms(900);
    assert_eq!(
        cluster.ahead_ms(cluster.nodes[0].time.now()),
        -HOUR_MS,
        "walls that were heard once may be of before a correction"
    );
    cluster.run_ms(400);
    cluster.assert_right();
}

#[derive(Clone, Debug)]
enum ClockEvent {
    Ask(usize),
    Round,
    Elect(usize),
    Restart(usize),
    RestartAll,
    Correct,
}

fn event() -> impl Strategy<Value = ClockEvent> {
    prop_oneof![
        8 => (0usize..5).prop_map(ClockEvent::Ask),
        8 => Just(ClockEvent::Round),
        2 => (0usize..5).prop_map(ClockEvent::Elect),
        1 => (0usize..5).prop_map(ClockEvent::Restart),
        1 => Just(ClockEvent::RestartAll),
        1 => Just(ClockEvent::Correct),
    ]
}

fn wrong_ms() -> impl Strategy<Value = i64> {
    prop_oneof![
        Just(-HOUR_MS),
        Just(90_000),
        -DECADE_MS..-10_000,
        10_000..DECADE_MS
    ]
}

proptest! {
    /// Checks G5 for every initial leader and every order in which the others report to it.
    #[test]
    fn first_entry_has_the_time_of_most_members(
        size in prop_oneof![Just(3usize), Just(5)],
        wrong in 0usize..5,
        wrong_ms in wrong_ms(),
        leader in 0usize..5,
        order in Just((0..5).collect::<Vec<usize>>()).prop_shuffle(),
        pause_ms in 0u64..190,
    ) {
        let mut walls = vec![0, 40, -300, 7, 900];
        walls.truncate(size);
        walls[wrong % size] = wrong_ms;
        let mut cluster = ClockedNodes::new(&walls);
        cluster.elect(leader % size);
        cluster.round();
        prop_assert!(cluster.last_at.is_none() && !cluster.nodes[leader % size].time.can_stamp(), "nobody else was heard");
        for id in order.into_iter().filter(|id| *id < size) {
            cluster.ask(id);
            cluster.round();
            if let Some(last_at) = cluster.last_at {
                prop_assert!(cluster.ahead_ms(last_at).unsigned_abs() <= STEP_MS);
            }
            cluster.advance(pause_ms);
        }
        prop_assert!(cluster.last_at.is_some(), "all were heard");
    }

    /// Checks G5 under any sequence of leader changes, restarts, and NTP corrections.
    #[test]
    fn one_wrong_clock_moves_no_time(
        size in prop_oneof![Just(3usize), Just(5)],
        wrong in 0usize..5,
        wrong_ms in wrong_ms(),
        events in prop::collection::vec((0u64..40, event()), 0..80),
    ) {
        let mut walls = vec![0, 40, -300, 7, 900];
        walls.truncate(size);
        walls[wrong % size] = wrong_ms;
        let mut cluster = ClockedNodes::new(&walls);
        for (pause_ms, event) in events {
            cluster.advance(pause_ms);
            match event {
                ClockEvent::Ask(id) => cluster.ask(id % size),
                ClockEvent::Round => cluster.round(),
                ClockEvent::Elect(id) => cluster.elect(id % size),
                ClockEvent::Restart(id) => cluster.restart(id % size),
                ClockEvent::RestartAll => (0..size).for_each(|id| cluster.restart(id)),
                ClockEvent::Correct => cluster.correct(wrong % size),
            }
            if let Some(last_at) = cluster.last_at {
                prop_assert!(cluster.ahead_ms(last_at) <= STEP_MS.cast_signed(), "an entry of the future");
            }
        }
        cluster.run_ms(2_500);
        cluster.assert_right();
    }
}
