//! A simulated node. It requests the read index from the leader, applies entries, sends them to its
//! streams, sends heartbeats, and serves local reads. The production code makes the decisions; this
//! file only wires it up.

use crate::confirm::Confirms;
use crate::history::EntryEffect;
use crate::machine::TrueTime;
use crate::mistakes::Mistake;
use crate::stream::{AckAnswer, ListAnswer, NodeMessage};
use crate::verifier::VerifierEvent;
use crate::world::{ClientProposal, LeaseSimulation, PlannedEvent, say};
use curfew_consensus::feed::{FreshnessFields, HeartbeatFacts};
use curfew_consensus::raft::{Lease, Question};
use curfew_model::domain::{LogIndex, Timestamp};
use curfew_platform::clock::{BootTime, Clock, ClockReading, ManualClock};
use std::sync::Arc;

/// In microseconds, matching the production timeout.
const ROUND: TrueTime = 700_000;

/// A step of a node's process.
pub(crate) enum NodeEvent {
    /// The leader receives a proposal.
    Commit(ClientProposal),
    /// The node starts a read index round.
    Round,
    /// The leader receives a read index request.
    ReadIndex {
        asker: usize,
        process: u32,
        round: u32,
    },
    /// A quorum confirms the round. Ignored if the leader has since lost leadership.
    Quorum {
        asker: usize,
        process: u32,
        round: u32,
        index: LogIndex,
        term: u32,
    },
    Answer {
        round: u32,
        index: LogIndex,
    },
    /// The log up to this index has reached the node.
    Delivered(LogIndex),
    /// Applying takes three steps: entries become visible, are published to streams, and are marked
    /// as applied.
    Show,
    Tell(LogIndex),
    Count(LogIndex),
    /// A heartbeat takes two steps: reading the clock, then building and sending the message.
    Beat,
    FreshnessFields(ClockReading),
    /// A local read takes two steps: checking the lease, then looking up the session.
    Read,
    Look {
        began: TrueTime,
        seen: LogIndex,
    },
    /// The leader responds to the node that proposed a revocation.
    Reply {
        index: LogIndex,
        asked_by: usize,
        process: u32,
    },
    /// The node starts confirming a revocation. `bound_ms` is the leader's lease bound.
    Confirm {
        index: LogIndex,
        bound_ms: u64,
    },
    /// Asks a member to send a `MemberReport` once none of its verifiers can accept the session.
    AskConfirm {
        index: LogIndex,
        by: usize,
        process: u32,
    },
    Vouched {
        index: LogIndex,
        member: usize,
    },
    /// The node rechecks its pending confirmations and report requests.
    LookAtConfirms,
    Lost(usize),
    /// A verifier requests the revocation list.
    List {
        verifier: usize,
        process: u32,
        nonce: u32,
    },
    Subscribe {
        stream: usize,
        nonce: u32,
    },
    Ack {
        stream: usize,
        nonce: u32,
        index: LogIndex,
    },
}

pub(crate) struct SimulatedNode {
    pub(crate) process: u32,
    pub(crate) boot: Arc<str>,
    clock: Clock,
    hands: ManualClock,
    pub(crate) cut_until: TrueTime,
    /// The last local entry known to be committed. Survives restarts.
    pub(crate) delivered: LogIndex,
    /// The last entry visible to reads.
    pub(crate) shown: LogIndex,
    pub(crate) reported: LogIndex,
    pub(crate) counted: LogIndex,
    applying: bool,
    round: u32,
    question: Option<(Question, TrueTime)>,
    answer: Option<LogIndex>,
    pub(crate) lease: Option<Lease>,
    facts: HeartbeatFacts,
    pub(crate) streams: Vec<usize>,
    pub(crate) confirms: Confirms,
}

impl SimulatedNode {
    pub(crate) fn new() -> Self {
        let (clock, hands) = Clock::manual();
        let facts = HeartbeatFacts::unknown(clock.reading(), 0, Timestamp(0));
        Self {
            process: 0,
            boot: "".into(),
            clock,
            hands,
            cut_until: 0,
            delivered: 1,
            shown: 1,
            reported: 1,
            counted: 1,
            applying: false,
            round: 0,
            question: None,
            answer: None,
            lease: None,
            facts,
            streams: Vec::new(),
            confirms: Confirms::default(),
        }
    }
}

impl LeaseSimulation {
    pub(crate) fn start_node(&mut self, it: usize) {
        let (after_round, after_beat) = (
            self.random.between(0, self.timing.refresh),
            self.random.between(0, self.timing.heartbeat),
        );
        let node = &mut self.nodes[it];
        node.process += 1;
        node.boot = format!("{it}.{}", node.process).into();
        let (clock, hands) = Clock::manual();
        (node.clock, node.hands) = (clock, hands);
        (node.reported, node.counted, node.applying) = (node.shown, node.shown, false);
        (node.question, node.answer, node.lease) = (None, None, None);
        let (reading, bound_ms) = (
            self.node_reading(it),
            self.history.policy_ms(self.nodes[it].shown),
        );
        self.nodes[it].facts = HeartbeatFacts::unknown(reading, bound_ms, Timestamp(0));
        self.start_confirms(it, reading);
        self.plan_node(after_round, it, NodeEvent::Round);
        self.plan_node(after_beat, it, NodeEvent::Beat);
        if self.members[it] {
            let after = self.a_hop() + self.nodes[it].cut_until.saturating_sub(self.now);
            self.plan_node(after, it, NodeEvent::Delivered(self.history.last()));
        }
        self.apply(it);
    }

    /// Restarts the process, whose state may then lag behind its log.
    pub(crate) fn restart_node(&mut self, it: usize) {
        if self.leader == Some(it) {
            self.lead_no_more();
        }
        for stream in std::mem::take(&mut self.nodes[it].streams) {
            self.streams[stream].served = false;
        }
        self.nodes[it].shown -= self.random.between(0, self.nodes[it].shown.min(3));
        self.start_node(it);
    }

    pub(crate) fn node_reading(&mut self, it: usize) -> ClockReading {
        let (machine, node) = (&self.machines[it], &self.nodes[it]);
        node.hands.show(
            BootTime(machine.boot_us(self.now)),
            machine.wall_ms(self.now),
        );
        let reading = node.clock.reading();
        let jumps = if self.nature.mistake == Some(Mistake::IgnoresJumps) {
            0
        } else {
            reading.jumps
        };
        ClockReading { jumps, ..reading }
    }

    pub(crate) fn node(&mut self, it: usize, event: NodeEvent) {
        match event {
            NodeEvent::Commit(change) => self.commit(it, change),
            NodeEvent::Round => self.round(it),
            NodeEvent::ReadIndex {
                asker,
                process,
                round,
            } => self.read_index(it, asker, process, round),
            NodeEvent::Quorum {
                asker,
                process,
                round,
                index,
                term,
            } => self.quorum(it, (asker, process, round), index, term),
            NodeEvent::Answer { round, index } => self.answered(it, round, index),
            NodeEvent::Delivered(index) => {
                self.nodes[it].delivered = self.nodes[it].delivered.max(index);
                self.apply(it);
            }
            NodeEvent::Show => self.show(it),
            NodeEvent::Tell(index) => self.tell(it, index),
            NodeEvent::Count(index) => self.count(it, index),
            NodeEvent::Beat => self.beat(it),
            NodeEvent::FreshnessFields(reading) => self.freshness_fields(it, reading),
            NodeEvent::Read => self.read(it),
            NodeEvent::Look { began, seen } => self.look(it, began, seen),
            NodeEvent::Reply {
                index,
                asked_by,
                process,
            } => self.reply(it, index, asked_by, process),
            NodeEvent::Confirm { index, bound_ms } => self.confirm(it, index, bound_ms),
            NodeEvent::AskConfirm { index, by, process } => {
                self.ask_confirm(it, index, by, process)
            }
            NodeEvent::Vouched { index, member } => self.vouched(it, index, member),
            NodeEvent::LookAtConfirms => self.look_at_confirms(it),
            NodeEvent::Lost(stream) => self.stream_lost(it, stream),
            NodeEvent::List {
                verifier,
                process,
                nonce,
            } => self.list(it, verifier, process, nonce),
            NodeEvent::Subscribe { stream, nonce } => self.subscribe(it, stream, nonce),
            NodeEvent::Ack {
                stream,
                nonce,
                index,
            } => self.acked(it, stream, nonce, index),
        }
    }

    fn commit(&mut self, it: usize, change: ClientProposal) {
        if self.leader != Some(it) {
            return self.plan(20_000, PlannedEvent::Propose(change));
        }
        let receivers = self.members.clone();
        let index = match change {
            ClientProposal::Revocation => {
                let (index, after) = (self.history.revoke(self.now), self.random.between(0, 2_000));
                let asked_by = self.random.below(self.nodes.len());
                if self.random.chance(50) && self.members[asked_by] {
                    let process = self.nodes[asked_by].process;
                    self.plan_node(
                        after,
                        it,
                        NodeEvent::Reply {
                            index,
                            asked_by,
                            process,
                        },
                    );
                } else {
                    self.plan(after, PlannedEvent::Acknowledge { index, by: None });
                }
                index
            }
            ClientProposal::Policy(ms) => self.history.commit(self.now, EntryEffect::Policy(ms)),
            ClientProposal::Removal(node) if node == it => return,
            ClientProposal::Removal(node) => {
                self.members[node] = false;
                self.history.commit(self.now, EntryEffect::Removal(node))
            }
        };
        say!(self, "node {it} commits {change:?} at {index}");
        self.nodes[it].delivered = index;
        self.apply(it);
        for node in (0..self.nodes.len()).filter(|node| *node != it && receivers[*node]) {
            let after = self.a_hop() + self.nodes[node].cut_until.saturating_sub(self.now);
            self.plan_node(after, node, NodeEvent::Delivered(index));
        }
    }

    fn round(&mut self, it: usize) {
        self.plan_node(self.timing.refresh, it, NodeEvent::Round);
        if self.nodes[it]
            .question
            .is_some_and(|(_, asked)| self.now < asked + ROUND)
        {
            return;
        }
        let (reading, bound_ms) = (
            self.node_reading(it),
            self.history.policy_ms(self.nodes[it].shown),
        );
        let node = &mut self.nodes[it];
        node.round += 1;
        (node.question, node.answer) = (Some((Question::new(reading, bound_ms), self.now)), None);
        let (process, round) = (node.process, node.round);
        let Some(leader) = self.leader else { return };
        if leader != it
            && (self.nodes[it].cut_until > self.now || self.nodes[leader].cut_until > self.now)
        {
            return;
        }
        let after = if leader == it { 0 } else { self.a_hop() };
        self.plan_node(
            after,
            leader,
            NodeEvent::ReadIndex {
                asker: it,
                process,
                round,
            },
        );
    }

    fn read_index(&mut self, it: usize, asker: usize, process: u32, round: u32) {
        if self.leader == Some(it) {
            let (index, term, after) = (self.history.last(), self.term, self.a_hop());
            self.plan_node(
                after,
                it,
                NodeEvent::Quorum {
                    asker,
                    process,
                    round,
                    index,
                    term,
                },
            );
            // Occasionally commit a revocation right after the read index is chosen.
            if self.nature.faults && self.random.chance(2) {
                self.plan_node(1, it, NodeEvent::Commit(ClientProposal::Revocation));
            }
        }
    }

    /// Returns the read index if the requester is still a member and the term is unchanged, which
    /// proves leadership at the time of the request.
    fn quorum(
        &mut self,
        it: usize,
        (asker, process, round): (usize, u32, u32),
        index: LogIndex,
        term: u32,
    ) {
        let may_ask =
            self.members[asker] || self.nature.mistake == Some(Mistake::RemovedIsAnswered);
        if self.leader == Some(it) && self.term == term && may_ask {
            let after = if asker == it {
                0
            } else {
                self.a_hop() + self.nodes[asker].cut_until.saturating_sub(self.now)
            };
            self.plan(
                after,
                PlannedEvent::Node(asker, process, NodeEvent::Answer { round, index }),
            );
        }
    }

    fn answered(&mut self, it: usize, round: u32, index: LogIndex) {
        if self.nodes[it].round != round {
            return;
        }
        if self.nature.mistake == Some(Mistake::NodeCountsFromArrival)
            && let Some((_, asked)) = self.nodes[it].question
        {
            let (reading, bound_ms) = (
                self.node_reading(it),
                self.history.policy_ms(self.nodes[it].shown),
            );
            self.nodes[it].question = Some((Question::new(reading, bound_ms), asked));
        }
        self.nodes[it].answer = Some(index);
        self.gain(it);
    }

    /// Renews the lease if the node has applied the log up to the read index.
    fn gain(&mut self, it: usize) {
        let renews_early = self.nature.mistake == Some(Mistake::NodeRenewsBeforeVisible);
        let node = &mut self.nodes[it];
        let Some(((question, _), index)) = node.question.zip(node.answer) else {
            return;
        };
        let applied = if renews_early {
            node.delivered
        } else {
            node.counted
        };
        if let Some(lease) = question.answered(index, applied) {
            (node.lease, node.question, node.answer) = (Some(lease), None, None);
            say!(self, "node {it} is fresh by index {index}");
        }
    }

    pub(crate) fn apply(&mut self, it: usize) {
        if !self.nodes[it].applying && self.nodes[it].shown < self.nodes[it].delivered {
            self.nodes[it].applying = true;
            let after = self.a_step();
            self.plan_node(after, it, NodeEvent::Show);
        }
    }

    fn show(&mut self, it: usize) {
        let (before, index) = (self.nodes[it].shown, self.nodes[it].delivered);
        self.nodes[it].shown = index;
        self.note_removals(it, before, index);
        if self.nature.mistake == Some(Mistake::CountsBeforeTold) {
            self.nodes[it].counted = index;
            self.gain(it);
        }
        let after = self.a_step();
        self.plan_node(after, it, NodeEvent::Tell(index));
    }

    fn tell(&mut self, it: usize, index: LogIndex) {
        self.nodes[it].reported = index;
        self.note_bound(it);
        say!(self, "node {it} has told up to {index}");
        for at in 0..self.nodes[it].streams.len() {
            let stream = self.nodes[it].streams[at];
            self.send_revocations(stream, index);
        }
        let after = self.a_step();
        self.plan_node(after, it, NodeEvent::Count(index));
    }

    fn count(&mut self, it: usize, index: LogIndex) {
        let node = &mut self.nodes[it];
        (node.counted, node.applying) = (index, false);
        self.gain(it);
        self.look_at_confirms(it);
        self.apply(it);
    }

    fn beat(&mut self, it: usize) {
        self.plan_node(self.timing.heartbeat, it, NodeEvent::Beat);
        let (reading, after) = (self.node_reading(it), self.a_step());
        self.plan_node(after, it, NodeEvent::FreshnessFields(reading));
    }

    fn freshness_fields(&mut self, it: usize, reading: ClockReading) {
        let bound_ms = self.history.policy_ms(self.nodes[it].shown);
        let freshness = Lease::evaluate(self.nodes[it].lease.as_ref(), reading, bound_ms);
        let reading = if self.nature.mistake == Some(Mistake::HeartbeatReadsLate) {
            self.node_reading(it)
        } else {
            reading
        };
        let (fresh, staleness_ms, max_staleness_ms) = (
            freshness.fresh,
            freshness.staleness_ms,
            freshness.max_staleness_ms,
        );
        let node = &mut self.nodes[it];
        let facts = HeartbeatFacts {
            reading,
            fresh,
            staleness_ms,
            max_staleness_ms,
            now: Timestamp(0),
        };
        node.facts = facts;
        let freshness_fields = facts.heartbeat(node.reported, &node.boot);
        for at in 0..self.nodes[it].streams.len() {
            let stream = self.nodes[it].streams[at];
            self.send(stream, NodeMessage::Heartbeat(freshness_fields.clone()));
        }
    }

    /// Returns the heartbeat fields for the current time.
    fn current_freshness(&mut self, it: usize, index: LogIndex) -> FreshnessFields {
        let reading = self.node_reading(it);
        let node = &self.nodes[it];
        node.facts.at(reading, index, &node.boot)
    }

    fn read(&mut self, it: usize) {
        self.counts.local_reads += 1;
        let (began, seen) = (self.now, self.nodes[it].shown);
        if self.nature.mistake == Some(Mistake::NodeLooksFirst) || self.is_fresh(it) {
            let after = self.a_step();
            self.plan_node(after, it, NodeEvent::Look { began, seen });
        }
    }

    fn is_fresh(&mut self, it: usize) -> bool {
        let (reading, bound_ms) = (
            self.node_reading(it),
            self.history.policy_ms(self.nodes[it].shown),
        );
        Lease::evaluate(self.nodes[it].lease.as_ref(), reading, bound_ms).fresh
    }

    fn look(&mut self, it: usize, began: TrueTime, seen: LogIndex) {
        let looks_first = self.nature.mistake == Some(Mistake::NodeLooksFirst);
        if looks_first && !self.is_fresh(it) {
            return;
        }
        self.counts.local_accepts += 1;
        let known = if looks_first {
            seen
        } else {
            self.nodes[it].shown
        };
        let broken = self
            .history
            .revocations(known)
            .find_map(|index| Some((index, self.history.forbids(index, began)?)));
        if let Some((index, why)) = broken {
            self.violated(&format!("node {it}"), index, &why);
        }
    }

    fn list(&mut self, it: usize, verifier: usize, process: u32, nonce: u32) {
        let reported = self.nodes[it].reported;
        let freshness_fields = self.current_freshness(it, reported);
        let after = self.a_hop();
        self.plan(
            after,
            PlannedEvent::Verifier(
                verifier,
                process,
                VerifierEvent::Listed(Box::new(ListAnswer {
                    nonce,
                    freshness_fields,
                    position: reported,
                })),
            ),
        );
    }

    fn subscribe(&mut self, it: usize, stream: usize, nonce: u32) {
        let (reported, position) = (self.nodes[it].reported, self.streams[stream].position);
        let mut freshness_fields = self.current_freshness(it, position.min(reported));
        let lost = self.nature.faults && self.random.chance(2);
        freshness_fields.fresh &= position >= reported && !lost;
        self.streams[stream].served = true;
        self.nodes[it].streams.push(stream);
        if !self.streams[stream].read {
            self.leave(stream);
        }
        self.open_lease(it, stream, if lost { 0 } else { position.min(reported) });
        self.send(
            stream,
            NodeMessage::Hello {
                id: (!lost).then_some(position),
                nonce,
                freshness_fields,
            },
        );
        if lost {
            self.streams[stream].position = reported;
            self.send(stream, NodeMessage::Resync(reported));
        } else {
            self.send_revocations(stream, reported);
        }
        if self.nodes[it].confirms.is_asked() {
            self.send(stream, NodeMessage::Confirm(reported));
        }
    }

    fn acked(&mut self, it: usize, stream: usize, nonce: u32, index: LogIndex) {
        let reported = self.nodes[it].reported;
        if !self.streams[stream].served || index > reported {
            return;
        }
        self.nodes[it].confirms.acked(stream, index);
        self.look_at_confirms(it);
        let freshness_fields = self.current_freshness(it, reported);
        let (after, verifier, process) = (
            self.a_hop(),
            self.streams[stream].verifier,
            self.streams[stream].process,
        );
        let answer = Box::new(AckAnswer {
            stream,
            nonce,
            freshness_fields,
        });
        self.plan(
            after,
            PlannedEvent::Verifier(verifier, process, VerifierEvent::Acknowledged(answer)),
        );
    }
}
