//! The simulation's state, event loop, and fault injection.

use crate::history::{EntryEffect, History};
use crate::machine::{MachineClocks, TrueTime};
use crate::mistakes::Mistake;
use crate::node::{NodeEvent, SimulatedNode};
use crate::queue::EventQueue;
use crate::random::Rng;
use crate::stream::SimulatedStream;
use crate::verifier::{SimulatedVerifier, VerifierEvent};
use curfew_model::domain::LogIndex;

pub(crate) const BEGINNING: TrueTime = 1_000_000_000;
/// The maximum clock drift that the protocol assumes.
const DRIFT_PPM: i64 = 500;
const WILD_DRIFT_PPM: i64 = 50_000;

pub(crate) enum PlannedEvent {
    /// Addressed by node and process number, and dropped if that process has been replaced.
    Node(usize, u32, NodeEvent),
    Verifier(usize, u32, VerifierEvent),
    /// A client proposes an entry, retrying while there is no leader.
    Propose(ClientProposal),
    /// The client's revocation is acknowledged. If it also needs confirmation, `confirmer` holds
    /// the node, its process number, and the bound in milliseconds.
    Acknowledge {
        index: LogIndex,
        by: Option<(usize, u32, u64)>,
    },
    Elect,
    Fault,
    Pause {
        machine: usize,
        until: TrueTime,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClientProposal {
    Revocation,
    Policy(u64),
    Removal(usize),
}

/// Activity counters that let tests rule out a vacuous pass.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct RunCounts {
    pub(crate) revocations: u64,
    pub(crate) local_reads: u64,
    pub(crate) local_accepts: u64,
    pub(crate) verifications: u64,
    pub(crate) verifier_accepts: u64,
    pub(crate) confirmed_early: u64,
    pub(crate) confirmed_late: u64,
    pub(crate) events: u64,
    pub(crate) faults: u64,
}

#[derive(Clone, Copy)]
pub(crate) struct Nature {
    pub(crate) mistake: Option<Mistake>,
    pub(crate) faults: bool,
}

pub(crate) struct LeaseSimulation {
    pub(crate) now: TrueTime,
    pub(crate) random: Rng,
    pub(crate) nature: Nature,
    pub(crate) machines: Vec<MachineClocks>,
    /// When each machine's process resumes after a process or machine pause.
    idle_until: Vec<TrueTime>,
    pub(crate) nodes: Vec<SimulatedNode>,
    pub(crate) verifiers: Vec<SimulatedVerifier>,
    pub(crate) streams: Vec<SimulatedStream>,
    pub(crate) history: History,
    pub(crate) leader: Option<usize>,
    pub(crate) term: u32,
    pub(crate) members: Vec<bool>,
    pub(crate) timing: Timing,
    pub(crate) counts: RunCounts,
    pub(crate) violation: Option<String>,
    pub(crate) reported: Option<Vec<String>>,
    queue: EventQueue<PlannedEvent>,
}

/// All values are in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub(crate) refresh: TrueTime,
    pub(crate) heartbeat: TrueTime,
    pub(crate) bound: TrueTime,
    end: TrueTime,
}

/// Appends a line to the trace, if tracing is enabled.
macro_rules! say {
    ($world:expr, $($what:tt)*) => {
        if let Some(reported) = &mut $world.reported {
            reported.push(format!("{:>9} {}", $world.now, format_args!($($what)*)));
        }
    };
}
pub(crate) use say;

impl LeaseSimulation {
    pub(crate) fn new(seed: u64, nature: Nature, tell: bool) -> Self {
        let mut random = Rng::new(seed);
        let bound_ms = random.pick(&[500, 800, 1_200, 2_000]);
        let bound = bound_ms * 1000;
        let timing = Timing {
            refresh: random.between(90_000, 240_000),
            heartbeat: random.between(90_000, 240_000),
            bound,
            end: BEGINNING + 800_000 + bound + random.between(bound, 2 * bound + 1),
        };
        let (nodes, verifiers) = (random.pick(&[3, 3, 4]), random.pick(&[1, 2, 3]));
        let mut world = Self {
            now: BEGINNING,
            random,
            nature,
            machines: Vec::new(),
            idle_until: vec![0; nodes + verifiers],
            nodes: Vec::new(),
            verifiers: Vec::new(),
            streams: Vec::new(),
            history: History::new(BEGINNING, bound_ms),
            leader: Some(0),
            term: 1,
            members: vec![true; nodes],
            timing,
            counts: RunCounts::default(),
            violation: None,
            reported: tell.then(Vec::new),
            queue: EventQueue::new(BEGINNING),
        };
        for _ in 0..nodes + verifiers {
            let machine = world.a_machine();
            world.machines.push(machine);
        }
        for node in 0..nodes {
            world.nodes.push(SimulatedNode::new());
            world.start_node(node);
        }
        for verifier in 0..verifiers {
            world.verifiers.push(SimulatedVerifier::new());
            world.start_verifier(verifier);
        }
        world.plan_the_course();
        world
    }

    fn a_machine(&mut self) -> MachineClocks {
        let (boot_us, ahead_us) = (
            self.random.between(1_000_000, 9_000_000_000),
            self.random.between(0, 120_000_000) as i64,
        );
        let ppm = self.a_rate();
        MachineClocks::new(self.now, boot_us, ahead_us, ppm)
    }

    /// Returns a clock drift, biased toward the extremes.
    fn a_rate(&mut self) -> i64 {
        let most = if self.nature.mistake == Some(Mistake::ClocksRunWild) {
            WILD_DRIFT_PPM
        } else {
            DRIFT_PPM
        };
        let between = self.random.between(0, 2 * most as u64 + 1) as i64 - most;
        self.random.pick(&[-most, most, between])
    }

    fn plan_the_course(&mut self) {
        let (from, end) = (BEGINNING + 600_000, self.timing.end - self.timing.bound);
        for _ in 0..self.random.between(2, 6) {
            let at = self.random.between(from, end);
            self.plan_at(at, PlannedEvent::Propose(ClientProposal::Revocation));
        }
        if self.nature.faults {
            for _ in 0..self.random.between(2, 8) {
                let at = self.random.between(from - 300_000, end);
                self.plan_at(at, PlannedEvent::Fault);
            }
        }
    }

    pub(crate) fn plan(&mut self, after: TrueTime, what: PlannedEvent) {
        self.plan_at(self.now + after, what);
    }

    fn plan_at(&mut self, at: TrueTime, what: PlannedEvent) {
        self.queue.push(at, what);
    }

    /// Schedules a step of a node's current process.
    pub(crate) fn plan_node(&mut self, after: TrueTime, node: usize, event: NodeEvent) {
        self.plan(
            after,
            PlannedEvent::Node(node, self.nodes[node].process, event),
        );
    }

    pub(crate) fn plan_verifier(&mut self, after: TrueTime, verifier: usize, event: VerifierEvent) {
        self.plan(
            after,
            PlannedEvent::Verifier(verifier, self.verifiers[verifier].process, event),
        );
    }

    /// Runs to the end, or to the first violation.
    pub(crate) fn run(&mut self) {
        while self.violation.is_none()
            && let Some((at, what)) = self.queue.pop()
            && at <= self.timing.end
        {
            self.now = at;
            self.counts.events += 1;
            match what {
                PlannedEvent::Node(node, ..) if self.idle_until[node] > at => {
                    self.plan_at(self.idle_until[node], what)
                }
                PlannedEvent::Verifier(it, ..) if self.idle_until[self.nodes.len() + it] > at => {
                    self.plan_at(self.idle_until[self.nodes.len() + it], what);
                }
                PlannedEvent::Node(node, process, event) if self.nodes[node].process == process => {
                    self.node(node, event)
                }
                PlannedEvent::Verifier(it, process, event)
                    if self.verifiers[it].process == process =>
                {
                    self.verifier(it, event)
                }
                PlannedEvent::Node(..) | PlannedEvent::Verifier(..) => {}
                PlannedEvent::Propose(change) => self.propose(change),
                PlannedEvent::Acknowledge { index, by } => self.acknowledge(index, by),
                PlannedEvent::Elect => self.elect(),
                PlannedEvent::Fault => self.fault(),
                PlannedEvent::Pause { machine, until } => self.pause_machine(machine, until),
            }
        }
    }

    /// Returns a network latency, with occasional spikes if faults are enabled.
    pub(crate) fn a_hop(&mut self) -> TrueTime {
        if self.nature.faults && self.random.chance(2) {
            self.random.between(3_000, 400_000)
        } else {
            self.random.between(50, 3_000)
        }
    }

    /// Returns the delay between two steps of a process, with occasional long pauses if faults are
    /// enabled.
    pub(crate) fn a_step(&mut self) -> TrueTime {
        if self.nature.faults && self.random.chance(4) {
            self.random.between(100, 300_000)
        } else {
            self.random.between(0, 100)
        }
    }

    fn propose(&mut self, change: ClientProposal) {
        match self.leader {
            Some(leader) => self.plan_node(0, leader, NodeEvent::Commit(change)),
            None => self.plan(30_000, PlannedEvent::Propose(change)),
        }
    }

    fn acknowledge(&mut self, index: LogIndex, by: Option<(usize, u32, u64)>) {
        self.history.acknowledge(index, self.now);
        self.counts.revocations += 1;
        say!(self, "entry {index} is acknowledged");
        if let Some((node, process, bound_ms)) = by {
            self.plan(
                0,
                PlannedEvent::Node(node, process, NodeEvent::Confirm { index, bound_ms }),
            );
        }
        // Probe right after the bound elapses, and again at a random time.
        let EntryEffect::Revocation { bound_us, .. } = self.history.what(index) else {
            return;
        };
        self.try_everybody(bound_us);
        let somewhere = self.random.between(0, bound_us + bound_us / 2);
        self.try_everybody(somewhere);
    }

    /// Schedules a request to every node and verifier shortly after `delay`.
    pub(crate) fn try_everybody(&mut self, after: TrueTime) {
        for node in 0..self.nodes.len() {
            let at = after + self.random.between(1, 1_000);
            self.plan_node(at, node, NodeEvent::Read);
        }
        for it in 0..self.verifiers.len() {
            let at = after + self.random.between(1, 1_000);
            self.plan_verifier(at, it, VerifierEvent::Verify);
        }
    }

    /// Elects a leader, which may be the same node as before.
    fn elect(&mut self) {
        self.term += 1;
        let able: Vec<usize> = (0..self.nodes.len())
            .filter(|it| self.is_able(*it))
            .collect();
        self.leader = able.first().map(|_| able[self.random.below(able.len())]);
        say!(self, "term {}: the leader is {:?}", self.term, self.leader);
        match self.leader {
            // A new leader has all committed entries in its log.
            Some(leader) => self.nodes[leader].delivered = self.history.last(),
            None => self.plan(100_000, PlannedEvent::Elect),
        }
        if let Some(leader) = self.leader {
            self.apply(leader);
        }
    }

    fn is_able(&self, node: usize) -> bool {
        self.members[node]
            && self.idle_until[node] <= self.now
            && self.nodes[node].cut_until <= self.now
    }

    pub(crate) fn lead_no_more(&mut self) {
        self.leader = None;
        let after = self.random.between(50_000, 500_000);
        self.plan(after, PlannedEvent::Elect);
    }

    fn fault(&mut self) {
        self.counts.faults += 1;
        let (nodes, all) = (self.nodes.len(), self.machines.len());
        let (node, anybody) = (self.random.below(nodes), self.random.below(all));
        let bound = self.timing.bound;
        match self.random.below(14) {
            0 | 1 => {
                let until = self.now + self.random.between(20_000, 2 * bound);
                self.idle_until[anybody] = until.max(self.idle_until[anybody]);
                say!(self, "process {anybody} is paused until {until}");
            }
            2 | 3 => {
                let until = self.now + self.random.between(150_000, 2 * bound);
                self.pause_machine(anybody, until);
            }
            4 => {
                let until = self.now + self.random.between(100_000, 2 * bound);
                self.cut_off(node, until);
            }
            5 | 6 => drop(self.hold_a_stream()),
            13 => self.hold_over_a_pause(),
            7 => self.cut_a_stream(),
            8 => self.lead_no_more(),
            9 => self.rates_and_walls(anybody),
            10 => {
                let ms = self.random.pick(&[500, 800, 1_200, 2_000]);
                self.plan(0, PlannedEvent::Propose(ClientProposal::Policy(ms)));
            }
            11 if self.members.iter().filter(|it| **it).count() > 2 => {
                self.plan(0, PlannedEvent::Propose(ClientProposal::Removal(node)))
            }
            _ if anybody < nodes => {
                say!(self, "node {node} is restarted");
                self.restart_node(node);
            }
            _ => {
                say!(self, "verifier {} is restarted", anybody - nodes);
                self.start_verifier(anybody - nodes);
            }
        }
    }

    /// Stalls a stream and pauses its node, which then responds to an acknowledgment before the
    /// stalled messages arrive.
    fn hold_over_a_pause(&mut self) {
        let Some((stream, until)) = self
            .hold_a_stream()
            .filter(|(_, until)| *until > self.now + 600_000)
        else {
            return;
        };
        let (node, before, after) = (
            self.streams[stream].node,
            self.random.between(50_000, 300_000),
            until - 200_000,
        );
        self.plan(
            before,
            PlannedEvent::Pause {
                machine: node,
                until: after,
            },
        );
        self.plan_verifier(
            after - self.now,
            self.streams[stream].verifier,
            VerifierEvent::Ack,
        );
        if self.random.chance(50) {
            self.cut_off(node, until + self.timing.bound);
        }
    }

    fn cut_off(&mut self, node: usize, until: TrueTime) {
        self.nodes[node].cut_until = until;
        say!(self, "node {node} is cut off from its peers until {until}");
        if self.leader == Some(node) {
            self.lead_no_more();
        }
    }

    /// Pauses a machine. Its boot clock stops, but its wall clock keeps running. The pause is long
    /// enough that a process cannot mistake it for a wall clock correction.
    fn pause_machine(&mut self, machine: usize, until: TrueTime) {
        let until = until.max(self.now.max(self.idle_until[machine]) + 150_000);
        self.idle_until[machine] = until;
        self.machines[machine].pause(self.now, until);
        say!(self, "machine {machine} is paused until {until}");
    }

    /// Changes a machine's drift and steps its wall clock. The process reads the clocks before and
    /// after, so that a backward step cannot hide a pause. Such hidden pauses are a documented
    /// limitation.
    fn rates_and_walls(&mut self, machine: usize) {
        let (rate, step) = (
            self.a_rate(),
            self.random.between(0, 4_000_000) as i64 - 2_000_000,
        );
        self.machines[machine].set_rate(self.now, rate);
        say!(self, "the clock of machine {machine} runs {rate} ppm fast");
        if self.idle_until[machine] <= self.now {
            self.reading(machine);
            self.machines[machine].step(step);
            self.reading(machine);
            say!(self, "its wall steps by {step} us");
        }
    }

    fn reading(&mut self, machine: usize) {
        match machine.checked_sub(self.nodes.len()) {
            None => drop(self.node_reading(machine)),
            Some(verifier) => drop(self.verifier_reading(verifier)),
        }
    }

    pub(crate) fn violated(&mut self, who: &str, index: LogIndex, why: &str) {
        let violation = format!("{who} accepts what entry {index} has ended, {why}");
        say!(self, "{violation}");
        self.violation.get_or_insert(violation);
    }
}

impl RunCounts {
    pub(crate) fn add(&mut self, more: &Self) {
        self.revocations += more.revocations;
        self.local_reads += more.local_reads;
        self.local_accepts += more.local_accepts;
        self.verifications += more.verifications;
        self.verifier_accepts += more.verifier_accepts;
        self.confirmed_early += more.confirmed_early;
        self.confirmed_late += more.confirmed_late;
        self.events += more.events;
        self.faults += more.faults;
    }
}
