//! Simulates a cluster with manual clocks and a random leader, message order, and clock skew.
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
const REPORT_AGE_MAX_MS: u64 = 1_000;

struct TestNode {
    clock: Clock,
    manual: ManualClock,
    time: ClusterClock,
    /// How far the wall clock is ahead of the true time.
    skew_ms: i64,
    /// The skew that was last reported to the leader, and the time of that report.
    last_report: Option<(i64, Timestamp)>,
}

struct TestCluster {
    nodes: Vec<TestNode>,
    leader: usize,
    true_time: Timestamp,
    /// The stamp of the last entry.
    last_at: Option<Timestamp>,
}

impl TestCluster {
    fn new(skews_ms: &[i64]) -> Self {
        let true_time = Timestamp(Clock::manual().0.wall_ms());
        let node = |skew_ms: &i64| {
            let (clock, manual) = Clock::manual();
            manual.step_wall_ms(*skew_ms);
            TestNode {
                time: ClusterClock::new(clock.clone()),
                clock,
                manual,
                skew_ms: *skew_ms,
                last_report: None,
            }
        };
        Self {
            nodes: skews_ms.iter().map(node).collect(),
            leader: 0,
            true_time,
            last_at: None,
        }
    }

    fn advance(&mut self, ms: u64) {
        self.true_time = self.true_time.plus_ms(ms);
        self.nodes
            .iter()
            .for_each(|node| node.manual.advance_ms(ms));
    }

    /// Simulates NTP correcting a node's wall clock.
    fn correct_clock(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        node.manual.step_wall_ms(-std::mem::take(&mut node.skew_ms));
    }

    fn restart(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        node.time = ClusterClock::new(node.clock.clone());
        node.last_report = None;
        if let Some(last_at) = self.last_at {
            node.time.record_applied(last_at, 0);
        }
    }

    fn elect(&mut self, id: usize) {
        self.leader = id;
        self.nodes
            .iter_mut()
            .for_each(|node| node.last_report = None);
    }

    /// Returns the wall clocks reported to the leader, as millisecond offsets from the clock of
    /// `observer`.
    fn offsets(&self, observer: usize) -> Vec<i64> {
        let reported_skew = |(id, node): (usize, &TestNode)| match node.last_report {
            _ if id == self.leader => Some(node.skew_ms),
            Some((skew_ms, at)) if self.true_time.ms_since(at) <= REPORT_AGE_MAX_MS => {
                Some(skew_ms)
            }
            _ => None,
        };
        self.nodes
            .iter()
            .enumerate()
            .filter_map(reported_skew)
            .map(|skew_ms| skew_ms - self.nodes[observer].skew_ms)
            .collect()
    }

    /// Simulates a member's read-index request to the leader.
    fn request_read_index(&mut self, id: usize) {
        if id == self.leader {
            return;
        }
        self.nodes[id].last_report = Some((self.nodes[id].skew_ms, self.true_time));
        let leader = &self.nodes[self.leader].time;
        if leader.is_in_sync() {
            let time = &self.nodes[id].time;
            time.record_member_offsets(self.nodes[id].clock.read(), &self.offsets(id));
            time.adopt_leader_time(leader.current_stamp());
        }
    }

    /// Runs one leader round, which compares the clocks and writes an entry if needed.
    fn run_leader_round(&mut self) {
        let leader = &self.nodes[self.leader];
        let offsets = self.offsets(self.leader);
        if self.nodes.len() == 1 {
            leader.time.update_single_node();
        } else {
            leader
                .time
                .record_member_offsets(leader.clock.read(), &offsets);
        }
        let is_first_entry = self.last_at.is_none();
        match leader.time.check_leader_time(self.nodes.len()) {
            LeaderTime::Unknown | LeaderTime::Unconfirmed => {}
            LeaderTime::Ahead => self.commit_entry(),
            LeaderTime::InSync if is_first_entry => self.commit_entry(),
            LeaderTime::InSync => {}
        }
    }

    fn commit_entry(&mut self) {
        let time = &self.nodes[self.leader].time;
        assert!(time.can_stamp());
        let at = time.entry_stamp().at.max(self.last_at.unwrap_or_default());
        self.last_at = Some(at);
        self.nodes
            .iter()
            .for_each(|node| node.time.record_applied(at, 0));
    }

    /// Returns how far `at` is ahead of the true time.
    fn ahead_ms(&self, at: Timestamp) -> i64 {
        at.0.cast_signed() - self.true_time.0.cast_signed()
    }

    /// Runs the cluster for `ms` milliseconds. Every 100 ms, each member requests the read index
    /// and then the leader runs a round.
    fn run_ms(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            (0..self.nodes.len()).for_each(|id| self.request_read_index(id));
            self.run_leader_round();
            self.advance(100);
        }
    }

    fn assert_time_is_correct(&self) {
        for (id, node) in self.nodes.iter().enumerate() {
            let ahead_ms = self.ahead_ms(node.time.now());
            assert!(
                ahead_ms.unsigned_abs() <= STEP_MS,
                "node {id} is {ahead_ms} ms ahead"
            );
            let reports_skew =
                node.time.rejection().is_some() || node.time.offset_ms().unsigned_abs() > STEP_MS;
            assert_eq!(
                reports_skew,
                node.skew_ms.unsigned_abs() > STEP_MS,
                "node {id} must report whether its clock is skewed"
            );
        }
    }
}

#[test]
fn leader_waits_one_second_for_third_clock_if_two_disagree() {
    for (skews, expected_offset) in [
        ([-HOUR_MS, 0, 0], -HOUR_MS),
        ([HOUR_MS, 0, 0], 0),
        ([0, 0, HOUR_MS], 0),
    ] {
        let mut cluster = TestCluster::new(&skews);
        for elapsed_ms in (0..=1_000).step_by(100) {
            cluster.request_read_index(1);
            cluster.run_leader_round();
            let agree = skews[0] == skews[1];
            assert_eq!(
                cluster.last_at.is_some(),
                agree || elapsed_ms == 1_000,
                "{skews:?} after {elapsed_ms} ms"
            );
            cluster.advance(100);
        }
        assert_eq!(
            cluster.ahead_ms(cluster.nodes[0].time.now()),
            expected_offset,
            "{skews:?}"
        );
    }
}

#[test]
fn majority_corrects_slow_leader_clock() {
    let mut cluster = TestCluster::new(&[-HOUR_MS]);
    cluster.run_ms(500);
    assert_eq!(
        cluster.ahead_ms(cluster.nodes[0].time.now()),
        -HOUR_MS,
        "a single node has no other clock to compare with"
    );
    cluster.nodes.append(&mut TestCluster::new(&[0, 0]).nodes);
    let lag_ms = cluster
        .true_time
        .ms_since(Timestamp(cluster.nodes[1].clock.wall_ms()));
    cluster.nodes[1..]
        .iter()
        .for_each(|node| node.manual.advance_ms(lag_ms));
    cluster.run_ms(900);
    assert_eq!(
        cluster.ahead_ms(cluster.nodes[0].time.now()),
        -HOUR_MS,
        "the majority must agree for a full second"
    );
    cluster.run_ms(400);
    cluster.assert_time_is_correct();
}

#[derive(Clone, Debug)]
enum ClockEvent {
    RequestReadIndex(usize),
    LeaderRound,
    Elect(usize),
    Restart(usize),
    RestartAll,
    CorrectClock,
}

fn any_event() -> impl Strategy<Value = ClockEvent> {
    prop_oneof![
        8 => (0usize..5).prop_map(ClockEvent::RequestReadIndex),
        8 => Just(ClockEvent::LeaderRound),
        2 => (0usize..5).prop_map(ClockEvent::Elect),
        1 => (0usize..5).prop_map(ClockEvent::Restart),
        1 => Just(ClockEvent::RestartAll),
        1 => Just(ClockEvent::CorrectClock),
    ]
}

fn any_skew_ms() -> impl Strategy<Value = i64> {
    prop_oneof![
        Just(-HOUR_MS),
        Just(90_000),
        -DECADE_MS..-10_000,
        10_000..DECADE_MS
    ]
}

proptest! {
    /// One wrong clock must not set the initial time, whichever node leads or reports first.
    #[test]
    fn first_entry_uses_majority_time(
        size in prop_oneof![Just(3usize), Just(5)],
        skewed_node in 0usize..5,
        skew_ms in any_skew_ms(),
        leader in 0usize..5,
        order in Just((0..5).collect::<Vec<usize>>()).prop_shuffle(),
        pause_ms in 0u64..190,
    ) {
        let mut skews = vec![0, 40, -300, 7, 900];
        skews.truncate(size);
        skews[skewed_node % size] = skew_ms;
        let mut cluster = TestCluster::new(&skews);
        cluster.elect(leader % size);
        cluster.run_leader_round();
        prop_assert!(cluster.last_at.is_none() && !cluster.nodes[leader % size].time.can_stamp(), "no peer has reported yet");
        for id in order.into_iter().filter(|id| *id < size) {
            cluster.request_read_index(id);
            cluster.run_leader_round();
            if let Some(last_at) = cluster.last_at {
                prop_assert!(cluster.ahead_ms(last_at).unsigned_abs() <= STEP_MS);
            }
            cluster.advance(pause_ms);
        }
        prop_assert!(cluster.last_at.is_some(), "all peers have reported");
    }

    /// Cluster time must survive any sequence of leader changes, restarts, and NTP corrections.
    #[test]
    fn one_skewed_clock_does_not_affect_cluster_time(
        size in prop_oneof![Just(3usize), Just(5)],
        skewed_node in 0usize..5,
        skew_ms in any_skew_ms(),
        events in prop::collection::vec((0u64..40, any_event()), 0..80),
    ) {
        let mut skews = vec![0, 40, -300, 7, 900];
        skews.truncate(size);
        skews[skewed_node % size] = skew_ms;
        let mut cluster = TestCluster::new(&skews);
        for (pause_ms, event) in events {
            cluster.advance(pause_ms);
            match event {
                ClockEvent::RequestReadIndex(id) => cluster.request_read_index(id % size),
                ClockEvent::LeaderRound => cluster.run_leader_round(),
                ClockEvent::Elect(id) => cluster.elect(id % size),
                ClockEvent::Restart(id) => cluster.restart(id % size),
                ClockEvent::RestartAll => (0..size).for_each(|id| cluster.restart(id)),
                ClockEvent::CorrectClock => cluster.correct_clock(skewed_node % size),
            }
            if let Some(last_at) = cluster.last_at {
                prop_assert!(cluster.ahead_ms(last_at) <= STEP_MS.cast_signed(), "an entry has a future timestamp");
            }
        }
        cluster.run_ms(2_500);
        cluster.assert_time_is_correct();
    }
}
