//! The simulation's state, event loop, and fault injection.

use crate::clocks::{MachineClocks, TrueTime};
use crate::event_queue::EventQueue;
use crate::history::{EntryEffect, History};
use crate::injected_bugs::InjectedBug;
use crate::node::{NodeEvent, SimulatedNode};
use crate::random::Rng;
use crate::stream::SimulatedStream;
use crate::verifier::{SimulatedVerifier, VerifierEvent};
use curfew_model::domain::LogIndex;

pub(crate) const START_TIME: TrueTime = 1_000_000_000;
/// The maximum clock drift that the protocol assumes.
const DRIFT_PPM: i64 = 500;
const EXCESSIVE_DRIFT_PPM: i64 = 50_000;

pub(crate) enum ScheduledEvent {
    /// Addressed by node and process number, and dropped if that process has been replaced.
    Node(usize, u32, NodeEvent),
    Verifier(usize, u32, VerifierEvent),
    /// A client proposes an entry, retrying while there is no leader.
    Propose(ClientProposal),
    /// The client's revocation is acknowledged. If it also needs confirmation, `confirmer` holds
    /// the node, its process number, and the bound in milliseconds.
    Acknowledge {
        index: LogIndex,
        confirmer: Option<(usize, u32, u64)>,
    },
    Elect,
    Fault,
    PauseMachine {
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
pub(crate) struct SimulationConfig {
    pub(crate) bug: Option<InjectedBug>,
    pub(crate) inject_faults: bool,
}

pub(crate) struct LeaseSimulation {
    pub(crate) now: TrueTime,
    pub(crate) rng: Rng,
    pub(crate) config: SimulationConfig,
    pub(crate) machines: Vec<MachineClocks>,
    /// When each machine's process resumes after a process or machine pause.
    paused_until: Vec<TrueTime>,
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
    pub(crate) trace: Option<Vec<String>>,
    queue: EventQueue<ScheduledEvent>,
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
macro_rules! log_step {
    ($world:expr, $($args:tt)*) => {
        if let Some(trace) = &mut $world.trace {
            trace.push(format!("{:>9} {}", $world.now, format_args!($($args)*)));
        }
    };
}
pub(crate) use log_step;

impl LeaseSimulation {
    pub(crate) fn new(seed: u64, config: SimulationConfig, enable_trace: bool) -> Self {
        let mut rng = Rng::new(seed);
        let bound_ms = rng.pick(&[500, 800, 1_200, 2_000]);
        let bound = bound_ms * 1000;
        let timing = Timing {
            refresh: rng.between(90_000, 240_000),
            heartbeat: rng.between(90_000, 240_000),
            bound,
            end: START_TIME + 800_000 + bound + rng.between(bound, 2 * bound + 1),
        };
        let nodes = rng.pick(&[3, 3, 4]);
        let verifiers = rng.pick(&[1, 2, 3]);
        let mut world = Self {
            now: START_TIME,
            rng,
            config,
            machines: Vec::new(),
            paused_until: vec![0; nodes + verifiers],
            nodes: Vec::new(),
            verifiers: Vec::new(),
            streams: Vec::new(),
            history: History::new(START_TIME, bound_ms),
            leader: Some(0),
            term: 1,
            members: vec![true; nodes],
            timing,
            counts: RunCounts::default(),
            violation: None,
            trace: enable_trace.then(Vec::new),
            queue: EventQueue::new(START_TIME),
        };
        for _ in 0..nodes + verifiers {
            let machine = world.random_clocks();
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
        world.schedule_workload();
        world
    }

    fn random_clocks(&mut self) -> MachineClocks {
        let boot_us = self.rng.between(1_000_000, 9_000_000_000);
        let wall_offset_us = self.rng.between(0, 120_000_000) as i64;
        let ppm = self.random_drift_ppm();
        MachineClocks::new(self.now, boot_us, wall_offset_us, ppm)
    }

    /// Returns a clock drift, biased toward the extremes.
    fn random_drift_ppm(&mut self) -> i64 {
        let limit = if self.config.bug == Some(InjectedBug::ExcessiveDrift) {
            EXCESSIVE_DRIFT_PPM
        } else {
            DRIFT_PPM
        };
        let uniform = self.rng.between(0, 2 * limit as u64 + 1) as i64 - limit;
        self.rng.pick(&[-limit, limit, uniform])
    }

    fn schedule_workload(&mut self) {
        let start = START_TIME + 600_000;
        let end = self.timing.end - self.timing.bound;
        for _ in 0..self.rng.between(2, 6) {
            let at = self.rng.between(start, end);
            self.schedule_at(at, ScheduledEvent::Propose(ClientProposal::Revocation));
        }
        if self.config.inject_faults {
            for _ in 0..self.rng.between(2, 8) {
                let at = self.rng.between(start - 300_000, end);
                self.schedule_at(at, ScheduledEvent::Fault);
            }
        }
    }

    pub(crate) fn schedule(&mut self, delay: TrueTime, event: ScheduledEvent) {
        self.schedule_at(self.now + delay, event);
    }

    fn schedule_at(&mut self, at: TrueTime, event: ScheduledEvent) {
        self.queue.push(at, event);
    }

    /// Schedules a step of a node's current process.
    pub(crate) fn schedule_node(&mut self, delay: TrueTime, node: usize, event: NodeEvent) {
        self.schedule(
            delay,
            ScheduledEvent::Node(node, self.nodes[node].process, event),
        );
    }

    pub(crate) fn schedule_verifier(
        &mut self,
        delay: TrueTime,
        verifier: usize,
        event: VerifierEvent,
    ) {
        self.schedule(
            delay,
            ScheduledEvent::Verifier(verifier, self.verifiers[verifier].process, event),
        );
    }

    /// Runs to the end, or to the first violation.
    pub(crate) fn run(&mut self) {
        while self.violation.is_none()
            && let Some((at, event)) = self.queue.pop()
            && at <= self.timing.end
        {
            self.now = at;
            self.counts.events += 1;
            match event {
                ScheduledEvent::Node(node, ..) if self.paused_until[node] > at => {
                    self.schedule_at(self.paused_until[node], event)
                }
                ScheduledEvent::Verifier(verifier, ..)
                    if self.paused_until[self.nodes.len() + verifier] > at =>
                {
                    self.schedule_at(self.paused_until[self.nodes.len() + verifier], event);
                }
                ScheduledEvent::Node(node, process, event)
                    if self.nodes[node].process == process =>
                {
                    self.handle_node_event(node, event)
                }
                ScheduledEvent::Verifier(verifier, process, event)
                    if self.verifiers[verifier].process == process =>
                {
                    self.handle_verifier_event(verifier, event)
                }
                ScheduledEvent::Node(..) | ScheduledEvent::Verifier(..) => {}
                ScheduledEvent::Propose(proposal) => self.propose(proposal),
                ScheduledEvent::Acknowledge { index, confirmer } => {
                    self.acknowledge(index, confirmer)
                }
                ScheduledEvent::Elect => self.elect(),
                ScheduledEvent::Fault => self.inject_fault(),
                ScheduledEvent::PauseMachine { machine, until } => {
                    self.pause_machine(machine, until)
                }
            }
        }
    }

    /// Returns a network latency, with occasional spikes if faults are enabled.
    pub(crate) fn network_delay(&mut self) -> TrueTime {
        if self.config.inject_faults && self.rng.chance(2) {
            self.rng.between(3_000, 400_000)
        } else {
            self.rng.between(50, 3_000)
        }
    }

    /// Returns the delay between two steps of a process, with occasional long pauses if faults are
    /// enabled.
    pub(crate) fn scheduler_delay(&mut self) -> TrueTime {
        if self.config.inject_faults && self.rng.chance(4) {
            self.rng.between(100, 300_000)
        } else {
            self.rng.between(0, 100)
        }
    }

    fn propose(&mut self, proposal: ClientProposal) {
        match self.leader {
            Some(leader) => self.schedule_node(0, leader, NodeEvent::Commit(proposal)),
            None => self.schedule(30_000, ScheduledEvent::Propose(proposal)),
        }
    }

    fn acknowledge(&mut self, index: LogIndex, confirmer: Option<(usize, u32, u64)>) {
        self.history.acknowledge(index, self.now);
        self.counts.revocations += 1;
        log_step!(self, "entry {index} is acknowledged");
        if let Some((node, process, bound_ms)) = confirmer {
            self.schedule(
                0,
                ScheduledEvent::Node(node, process, NodeEvent::Confirm { index, bound_ms }),
            );
        }
        // Probe right after the bound elapses, and again at a random time.
        let EntryEffect::Revocation { bound_us, .. } = self.history.effect(index) else {
            return;
        };
        self.probe_all(bound_us);
        let random_delay = self.rng.between(0, bound_us + bound_us / 2);
        self.probe_all(random_delay);
    }

    /// Schedules a request to every node and verifier shortly after `delay`.
    pub(crate) fn probe_all(&mut self, delay: TrueTime) {
        for node in 0..self.nodes.len() {
            let jittered_delay = delay + self.rng.between(1, 1_000);
            self.schedule_node(jittered_delay, node, NodeEvent::StartRead);
        }
        for verifier in 0..self.verifiers.len() {
            let jittered_delay = delay + self.rng.between(1, 1_000);
            self.schedule_verifier(jittered_delay, verifier, VerifierEvent::Verify);
        }
    }

    /// Elects a leader, which may be the same node as before.
    fn elect(&mut self) {
        self.term += 1;
        let candidates: Vec<usize> = (0..self.nodes.len())
            .filter(|node| self.can_lead(*node))
            .collect();
        self.leader = candidates
            .first()
            .map(|_| candidates[self.rng.below(candidates.len())]);
        log_step!(self, "term {}: the leader is {:?}", self.term, self.leader);
        match self.leader {
            // A new leader has all committed entries in its log.
            Some(leader) => self.nodes[leader].committed_index = self.history.last_index(),
            None => self.schedule(100_000, ScheduledEvent::Elect),
        }
        if let Some(leader) = self.leader {
            self.apply(leader);
        }
    }

    fn can_lead(&self, node: usize) -> bool {
        self.members[node]
            && self.paused_until[node] <= self.now
            && self.nodes[node].partitioned_until <= self.now
    }

    pub(crate) fn step_down(&mut self) {
        self.leader = None;
        let delay = self.rng.between(50_000, 500_000);
        self.schedule(delay, ScheduledEvent::Elect);
    }

    fn inject_fault(&mut self) {
        self.counts.faults += 1;
        let node_count = self.nodes.len();
        let machine_count = self.machines.len();
        let node = self.rng.below(node_count);
        let machine = self.rng.below(machine_count);
        let bound = self.timing.bound;
        match self.rng.below(14) {
            0 | 1 => {
                let until = self.now + self.rng.between(20_000, 2 * bound);
                self.paused_until[machine] = until.max(self.paused_until[machine]);
                log_step!(self, "process {machine} is paused until {until}");
            }
            2 | 3 => {
                let until = self.now + self.rng.between(150_000, 2 * bound);
                self.pause_machine(machine, until);
            }
            4 => {
                let until = self.now + self.rng.between(100_000, 2 * bound);
                self.partition(node, until);
            }
            5 | 6 => drop(self.stall_random_stream()),
            13 => self.stall_stream_and_pause_node(),
            7 => self.break_random_stream(),
            8 => self.step_down(),
            9 => self.disturb_clocks(machine),
            10 => {
                let ms = self.rng.pick(&[500, 800, 1_200, 2_000]);
                self.schedule(0, ScheduledEvent::Propose(ClientProposal::Policy(ms)));
            }
            11 if self.members.iter().filter(|is_member| **is_member).count() > 2 => {
                self.schedule(0, ScheduledEvent::Propose(ClientProposal::Removal(node)))
            }
            _ if machine < node_count => {
                log_step!(self, "node {node} is restarted");
                self.restart_node(node);
            }
            _ => {
                log_step!(self, "verifier {} is restarted", machine - node_count);
                self.start_verifier(machine - node_count);
            }
        }
    }

    /// Stalls a stream and pauses its node, which then responds to an acknowledgment before the
    /// stalled messages arrive.
    fn stall_stream_and_pause_node(&mut self) {
        let Some((stream, until)) = self
            .stall_random_stream()
            .filter(|(_, until)| *until > self.now + 600_000)
        else {
            return;
        };
        let node = self.streams[stream].node;
        let pause_delay = self.rng.between(50_000, 300_000);
        let resume_at = until - 200_000;
        self.schedule(
            pause_delay,
            ScheduledEvent::PauseMachine {
                machine: node,
                until: resume_at,
            },
        );
        self.schedule_verifier(
            resume_at - self.now,
            self.streams[stream].verifier,
            VerifierEvent::SendAck,
        );
        if self.rng.chance(50) {
            self.partition(node, until + self.timing.bound);
        }
    }

    fn partition(&mut self, node: usize, until: TrueTime) {
        self.nodes[node].partitioned_until = until;
        log_step!(self, "node {node} is partitioned until {until}");
        if self.leader == Some(node) {
            self.step_down();
        }
    }

    /// Pauses a machine. Its boot clock stops, but its wall clock keeps running. The pause is long
    /// enough that a process cannot mistake it for a wall clock correction.
    fn pause_machine(&mut self, machine: usize, until: TrueTime) {
        let until = until.max(self.now.max(self.paused_until[machine]) + 150_000);
        self.paused_until[machine] = until;
        self.machines[machine].pause(self.now, until);
        log_step!(self, "machine {machine} is paused until {until}");
    }

    /// Changes a machine's drift and steps its wall clock. The process reads the clocks before and
    /// after, so that a backward step cannot hide a pause. Such hidden pauses are a documented
    /// limitation.
    fn disturb_clocks(&mut self, machine: usize) {
        let rate = self.random_drift_ppm();
        let step = self.rng.between(0, 4_000_000) as i64 - 2_000_000;
        self.machines[machine].set_drift(self.now, rate);
        log_step!(self, "the clock of machine {machine} runs {rate} ppm fast");
        if self.paused_until[machine] <= self.now {
            self.read_clock(machine);
            self.machines[machine].step_wall_clock(step);
            self.read_clock(machine);
            log_step!(self, "its wall clock steps by {step} us");
        }
    }

    fn read_clock(&mut self, machine: usize) {
        match machine.checked_sub(self.nodes.len()) {
            None => drop(self.read_node_clock(machine)),
            Some(verifier) => drop(self.read_verifier_clock(verifier)),
        }
    }

    pub(crate) fn record_violation(&mut self, process: &str, index: LogIndex, reason: &str) {
        let violation =
            format!("{process} accepted the session revoked by entry {index}, {reason}");
        log_step!(self, "{violation}");
        self.violation.get_or_insert(violation);
    }
}

impl RunCounts {
    pub(crate) fn add(&mut self, other: &Self) {
        self.revocations += other.revocations;
        self.local_reads += other.local_reads;
        self.local_accepts += other.local_accepts;
        self.verifications += other.verifications;
        self.verifier_accepts += other.verifier_accepts;
        self.confirmed_early += other.confirmed_early;
        self.confirmed_late += other.confirmed_late;
        self.events += other.events;
        self.faults += other.faults;
    }
}
