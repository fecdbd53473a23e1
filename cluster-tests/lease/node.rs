//! A simulated node. It requests the read index from the leader, applies entries, sends them to its
//! streams, sends heartbeats, and serves local reads. The production code makes the decisions; this
//! file only wires it up.

use crate::clocks::TrueTime;
use crate::confirmation::ConfirmationState;
use crate::history::EntryEffect;
use crate::injected_bugs::InjectedBug;
use crate::simulation::{ClientProposal, LeaseSimulation, ScheduledEvent, log_step};
use crate::stream::{AckResponse, ListResponse, NodeMessage};
use crate::verifier::VerifierEvent;
use curfew_consensus::feed::{FreshnessFields, FreshnessSample};
use curfew_consensus::raft::{Lease, LeaseRequest};
use curfew_model::domain::{LogIndex, Timestamp};
use curfew_platform::clock::{BootTime, Clock, ClockReading, ManualClock};
use std::sync::Arc;

/// How many microseconds a node waits for a round before it starts another.
const ROUND_TIMEOUT: TrueTime = 700_000;

/// A step of a node's process.
pub(crate) enum NodeEvent {
    /// The leader receives a proposal.
    Commit(ClientProposal),
    /// The node starts a read index round.
    StartRound,
    /// The leader receives a read index request.
    ReadIndex {
        requester: usize,
        process: u32,
        round: u32,
    },
    /// A quorum confirms the round. Ignored if the leader has since lost leadership.
    QuorumReached {
        requester: usize,
        process: u32,
        round: u32,
        index: LogIndex,
        term: u32,
    },
    ReadIndexResponse {
        round: u32,
        index: LogIndex,
    },
    /// The log up to this index has reached the node.
    Delivered(LogIndex),
    /// Applying takes three steps: entries become visible, are published to streams, and are marked
    /// as applied.
    MakeVisible,
    Publish(LogIndex),
    MarkApplied(LogIndex),
    /// A heartbeat takes two steps: reading the clock, then building and sending the message.
    StartHeartbeat,
    SendHeartbeat(ClockReading),
    /// A local read takes two steps: checking the lease, then looking up the session.
    StartRead,
    FinishRead {
        started_at: TrueTime,
        index_at_start: LogIndex,
    },
    /// The leader responds to the node that proposed a revocation.
    RespondToProposer {
        index: LogIndex,
        requester: usize,
        process: u32,
    },
    /// The node starts confirming a revocation. `bound_ms` is the leader's lease bound.
    Confirm {
        index: LogIndex,
        bound_ms: u64,
    },
    /// Asks a member to send a `MemberReport` once none of its verifiers can accept the session.
    ReportRequest {
        index: LogIndex,
        requester: usize,
        process: u32,
    },
    MemberReport {
        index: LogIndex,
        member: usize,
    },
    /// The node rechecks its pending confirmations and report requests.
    CheckConfirmations,
    StreamLost(usize),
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
    manual_clock: ManualClock,
    pub(crate) partitioned_until: TrueTime,
    /// The last local entry known to be committed. Survives restarts.
    pub(crate) committed_index: LogIndex,
    /// The last entry visible to reads.
    pub(crate) visible_index: LogIndex,
    pub(crate) published_index: LogIndex,
    pub(crate) applied_index: LogIndex,
    is_applying: bool,
    round: u32,
    lease_request: Option<(LeaseRequest, TrueTime)>,
    read_index: Option<LogIndex>,
    pub(crate) lease: Option<Lease>,
    sample: FreshnessSample,
    pub(crate) streams: Vec<usize>,
    pub(crate) confirmations: ConfirmationState,
}

impl SimulatedNode {
    pub(crate) fn new() -> Self {
        let (clock, manual_clock) = Clock::manual();
        let sample = FreshnessSample::initial(clock.read(), 0, Timestamp(0));
        Self {
            process: 0,
            boot: "".into(),
            clock,
            manual_clock,
            partitioned_until: 0,
            committed_index: 1,
            visible_index: 1,
            published_index: 1,
            applied_index: 1,
            is_applying: false,
            round: 0,
            lease_request: None,
            read_index: None,
            lease: None,
            sample,
            streams: Vec::new(),
            confirmations: ConfirmationState::default(),
        }
    }
}

impl LeaseSimulation {
    pub(crate) fn start_node(&mut self, node_id: usize) {
        let round_delay = self.rng.between(0, self.timing.refresh);
        let heartbeat_delay = self.rng.between(0, self.timing.heartbeat);
        let node = &mut self.nodes[node_id];
        node.process += 1;
        node.boot = format!("{node_id}.{}", node.process).into();
        let (clock, manual_clock) = Clock::manual();
        node.clock = clock;
        node.manual_clock = manual_clock;
        node.published_index = node.visible_index;
        node.applied_index = node.visible_index;
        node.is_applying = false;
        node.lease_request = None;
        node.read_index = None;
        node.lease = None;
        let reading = self.read_node_clock(node_id);
        let bound_ms = self
            .history
            .max_staleness_ms(self.nodes[node_id].visible_index);
        self.nodes[node_id].sample = FreshnessSample::initial(reading, bound_ms, Timestamp(0));
        self.init_confirmations(node_id, reading);
        self.schedule_node(round_delay, node_id, NodeEvent::StartRound);
        self.schedule_node(heartbeat_delay, node_id, NodeEvent::StartHeartbeat);
        if self.members[node_id] {
            let delay = self.network_delay()
                + self.nodes[node_id]
                    .partitioned_until
                    .saturating_sub(self.now);
            self.schedule_node(
                delay,
                node_id,
                NodeEvent::Delivered(self.history.last_index()),
            );
        }
        self.apply(node_id);
    }

    /// Restarts the process, whose state may then lag behind its log.
    pub(crate) fn restart_node(&mut self, node_id: usize) {
        if self.leader == Some(node_id) {
            self.step_down();
        }
        for stream in std::mem::take(&mut self.nodes[node_id].streams) {
            self.streams[stream].is_node_connected = false;
        }
        self.nodes[node_id].visible_index -= self
            .rng
            .between(0, self.nodes[node_id].visible_index.min(3));
        self.start_node(node_id);
    }

    pub(crate) fn read_node_clock(&mut self, node_id: usize) -> ClockReading {
        let machine = &self.machines[node_id];
        let node = &self.nodes[node_id];
        node.manual_clock.set(
            BootTime(machine.boot_us(self.now)),
            machine.wall_ms(self.now),
        );
        let reading = node.clock.read();
        let jumps = if self.config.bug == Some(InjectedBug::IgnoresClockJumps) {
            0
        } else {
            reading.jumps
        };
        ClockReading { jumps, ..reading }
    }

    pub(crate) fn handle_node_event(&mut self, node_id: usize, event: NodeEvent) {
        match event {
            NodeEvent::Commit(proposal) => self.commit(node_id, proposal),
            NodeEvent::StartRound => self.start_round(node_id),
            NodeEvent::ReadIndex {
                requester,
                process,
                round,
            } => self.on_read_index_request(node_id, requester, process, round),
            NodeEvent::QuorumReached {
                requester,
                process,
                round,
                index,
                term,
            } => self.on_quorum_reached(node_id, (requester, process, round), index, term),
            NodeEvent::ReadIndexResponse { round, index } => {
                self.on_read_index_response(node_id, round, index)
            }
            NodeEvent::Delivered(index) => {
                self.nodes[node_id].committed_index =
                    self.nodes[node_id].committed_index.max(index);
                self.apply(node_id);
            }
            NodeEvent::MakeVisible => self.make_visible(node_id),
            NodeEvent::Publish(index) => self.publish(node_id, index),
            NodeEvent::MarkApplied(index) => self.mark_applied(node_id, index),
            NodeEvent::StartHeartbeat => self.start_heartbeat(node_id),
            NodeEvent::SendHeartbeat(reading) => self.send_heartbeat(node_id, reading),
            NodeEvent::StartRead => self.start_read(node_id),
            NodeEvent::FinishRead {
                started_at,
                index_at_start,
            } => self.finish_read(node_id, started_at, index_at_start),
            NodeEvent::RespondToProposer {
                index,
                requester,
                process,
            } => self.respond_to_proposer(node_id, index, requester, process),
            NodeEvent::Confirm { index, bound_ms } => {
                self.start_confirmation(node_id, index, bound_ms)
            }
            NodeEvent::ReportRequest {
                index,
                requester,
                process,
            } => self.on_report_request(node_id, index, requester, process),
            NodeEvent::MemberReport { index, member } => {
                self.on_member_report(node_id, index, member)
            }
            NodeEvent::CheckConfirmations => self.check_confirmations(node_id),
            NodeEvent::StreamLost(stream) => self.on_stream_lost(node_id, stream),
            NodeEvent::List {
                verifier,
                process,
                nonce,
            } => self.on_list_request(node_id, verifier, process, nonce),
            NodeEvent::Subscribe { stream, nonce } => self.on_subscribe(node_id, stream, nonce),
            NodeEvent::Ack {
                stream,
                nonce,
                index,
            } => self.on_ack(node_id, stream, nonce, index),
        }
    }

    fn commit(&mut self, node_id: usize, proposal: ClientProposal) {
        if self.leader != Some(node_id) {
            return self.schedule(20_000, ScheduledEvent::Propose(proposal));
        }
        let receivers = self.members.clone();
        let index = match proposal {
            ClientProposal::Revocation => {
                let index = self.history.revoke(self.now);
                let delay = self.rng.between(0, 2_000);
                let requester = self.rng.below(self.nodes.len());
                if self.rng.chance(50) && self.members[requester] {
                    let process = self.nodes[requester].process;
                    self.schedule_node(
                        delay,
                        node_id,
                        NodeEvent::RespondToProposer {
                            index,
                            requester,
                            process,
                        },
                    );
                } else {
                    self.schedule(
                        delay,
                        ScheduledEvent::Acknowledge {
                            index,
                            confirmer: None,
                        },
                    );
                }
                index
            }
            ClientProposal::Policy(ms) => self.history.commit(self.now, EntryEffect::Policy(ms)),
            ClientProposal::Removal(node) if node == node_id => return,
            ClientProposal::Removal(node) => {
                self.members[node] = false;
                self.history.commit(self.now, EntryEffect::Removal(node))
            }
        };
        log_step!(self, "node {node_id} commits {proposal:?} at {index}");
        self.nodes[node_id].committed_index = index;
        self.apply(node_id);
        for node in (0..self.nodes.len()).filter(|node| *node != node_id && receivers[*node]) {
            let delay =
                self.network_delay() + self.nodes[node].partitioned_until.saturating_sub(self.now);
            self.schedule_node(delay, node, NodeEvent::Delivered(index));
        }
    }

    fn start_round(&mut self, node_id: usize) {
        self.schedule_node(self.timing.refresh, node_id, NodeEvent::StartRound);
        if self.nodes[node_id]
            .lease_request
            .is_some_and(|(_, requested_at)| self.now < requested_at + ROUND_TIMEOUT)
        {
            return;
        }
        let reading = self.read_node_clock(node_id);
        let bound_ms = self
            .history
            .max_staleness_ms(self.nodes[node_id].visible_index);
        let node = &mut self.nodes[node_id];
        node.round += 1;
        node.lease_request = Some((LeaseRequest::new(reading, bound_ms), self.now));
        node.read_index = None;
        let process = node.process;
        let round = node.round;
        let Some(leader) = self.leader else { return };
        if leader != node_id
            && (self.nodes[node_id].partitioned_until > self.now
                || self.nodes[leader].partitioned_until > self.now)
        {
            return;
        }
        let delay = if leader == node_id {
            0
        } else {
            self.network_delay()
        };
        self.schedule_node(
            delay,
            leader,
            NodeEvent::ReadIndex {
                requester: node_id,
                process,
                round,
            },
        );
    }

    fn on_read_index_request(
        &mut self,
        node_id: usize,
        requester: usize,
        process: u32,
        round: u32,
    ) {
        if self.leader == Some(node_id) {
            let index = self.history.last_index();
            let term = self.term;
            let delay = self.network_delay();
            self.schedule_node(
                delay,
                node_id,
                NodeEvent::QuorumReached {
                    requester,
                    process,
                    round,
                    index,
                    term,
                },
            );
            // Occasionally commit a revocation right after the read index is chosen.
            if self.config.inject_faults && self.rng.chance(2) {
                self.schedule_node(1, node_id, NodeEvent::Commit(ClientProposal::Revocation));
            }
        }
    }

    /// Returns the read index if the requester is still a member and the term is unchanged, which
    /// proves leadership at the time of the request.
    fn on_quorum_reached(
        &mut self,
        node_id: usize,
        (requester, process, round): (usize, u32, u32),
        index: LogIndex,
        term: u32,
    ) {
        let is_allowed =
            self.members[requester] || self.config.bug == Some(InjectedBug::ServesRemovedNode);
        if self.leader == Some(node_id) && self.term == term && is_allowed {
            let delay = if requester == node_id {
                0
            } else {
                self.network_delay()
                    + self.nodes[requester]
                        .partitioned_until
                        .saturating_sub(self.now)
            };
            self.schedule(
                delay,
                ScheduledEvent::Node(
                    requester,
                    process,
                    NodeEvent::ReadIndexResponse { round, index },
                ),
            );
        }
    }

    fn on_read_index_response(&mut self, node_id: usize, round: u32, index: LogIndex) {
        if self.nodes[node_id].round != round {
            return;
        }
        if self.config.bug == Some(InjectedBug::NodeLeaseStartsOnArrival)
            && let Some((_, requested_at)) = self.nodes[node_id].lease_request
        {
            let reading = self.read_node_clock(node_id);
            let bound_ms = self
                .history
                .max_staleness_ms(self.nodes[node_id].visible_index);
            self.nodes[node_id].lease_request =
                Some((LeaseRequest::new(reading, bound_ms), requested_at));
        }
        self.nodes[node_id].read_index = Some(index);
        self.try_renew_lease(node_id);
    }

    /// Renews the lease if the node has applied the log up to the read index.
    fn try_renew_lease(&mut self, node_id: usize) {
        let renews_early = self.config.bug == Some(InjectedBug::NodeRenewsBeforeVisible);
        let node = &mut self.nodes[node_id];
        let Some(((request, _), index)) = node.lease_request.zip(node.read_index) else {
            return;
        };
        let applied = if renews_early {
            node.committed_index
        } else {
            node.applied_index
        };
        if let Some(lease) = request.into_lease(index, applied) {
            node.lease = Some(lease);
            node.lease_request = None;
            node.read_index = None;
            log_step!(self, "node {node_id} is fresh as of index {index}");
        }
    }

    pub(crate) fn apply(&mut self, node_id: usize) {
        if !self.nodes[node_id].is_applying
            && self.nodes[node_id].visible_index < self.nodes[node_id].committed_index
        {
            self.nodes[node_id].is_applying = true;
            let delay = self.scheduler_delay();
            self.schedule_node(delay, node_id, NodeEvent::MakeVisible);
        }
    }

    fn make_visible(&mut self, node_id: usize) {
        let previous_index = self.nodes[node_id].visible_index;
        let index = self.nodes[node_id].committed_index;
        self.nodes[node_id].visible_index = index;
        self.record_removals(node_id, previous_index, index);
        if self.config.bug == Some(InjectedBug::AppliesBeforePublishing) {
            self.nodes[node_id].applied_index = index;
            self.try_renew_lease(node_id);
        }
        let delay = self.scheduler_delay();
        self.schedule_node(delay, node_id, NodeEvent::Publish(index));
    }

    fn publish(&mut self, node_id: usize, index: LogIndex) {
        self.record_bounds(node_id, index);
        self.nodes[node_id].published_index = index;
        log_step!(self, "node {node_id} has published up to {index}");
        for position in 0..self.nodes[node_id].streams.len() {
            let stream = self.nodes[node_id].streams[position];
            self.send_revocations(stream, index);
        }
        let delay = self.scheduler_delay();
        self.schedule_node(delay, node_id, NodeEvent::MarkApplied(index));
    }

    fn mark_applied(&mut self, node_id: usize, index: LogIndex) {
        let node = &mut self.nodes[node_id];
        node.applied_index = index;
        node.is_applying = false;
        self.try_renew_lease(node_id);
        self.check_confirmations(node_id);
        self.apply(node_id);
    }

    fn start_heartbeat(&mut self, node_id: usize) {
        self.schedule_node(self.timing.heartbeat, node_id, NodeEvent::StartHeartbeat);
        let reading = self.read_node_clock(node_id);
        let delay = self.scheduler_delay();
        self.schedule_node(delay, node_id, NodeEvent::SendHeartbeat(reading));
    }

    fn send_heartbeat(&mut self, node_id: usize, reading: ClockReading) {
        let bound_ms = self
            .history
            .max_staleness_ms(self.nodes[node_id].visible_index);
        let freshness = Lease::evaluate(self.nodes[node_id].lease.as_ref(), reading, bound_ms);
        let reading = if self.config.bug == Some(InjectedBug::LateHeartbeatTimestamp) {
            self.read_node_clock(node_id)
        } else {
            reading
        };
        let fresh = freshness.fresh;
        let staleness_ms = freshness.staleness_ms;
        let max_staleness_ms = freshness.max_staleness_ms;
        let node = &mut self.nodes[node_id];
        let sample = FreshnessSample {
            reading,
            fresh,
            staleness_ms,
            max_staleness_ms,
            now: Timestamp(0),
        };
        node.sample = sample;
        let freshness_fields = sample.heartbeat_fields(node.published_index, &node.boot);
        for position in 0..self.nodes[node_id].streams.len() {
            let stream = self.nodes[node_id].streams[position];
            self.send(stream, NodeMessage::Heartbeat(freshness_fields.clone()));
        }
    }

    /// Returns the heartbeat fields for the current time.
    fn current_freshness(&mut self, node_id: usize, index: LogIndex) -> FreshnessFields {
        let reading = self.read_node_clock(node_id);
        let node = &self.nodes[node_id];
        node.sample.fields_at(reading, index, &node.boot)
    }

    fn start_read(&mut self, node_id: usize) {
        self.counts.local_reads += 1;
        let started_at = self.now;
        let index_at_start = self.nodes[node_id].visible_index;
        if self.config.bug == Some(InjectedBug::NodeChecksLeaseLast) || self.is_fresh(node_id) {
            let delay = self.scheduler_delay();
            self.schedule_node(
                delay,
                node_id,
                NodeEvent::FinishRead {
                    started_at,
                    index_at_start,
                },
            );
        }
    }

    fn is_fresh(&mut self, node_id: usize) -> bool {
        let reading = self.read_node_clock(node_id);
        let bound_ms = self
            .history
            .max_staleness_ms(self.nodes[node_id].visible_index);
        Lease::evaluate(self.nodes[node_id].lease.as_ref(), reading, bound_ms).fresh
    }

    fn finish_read(&mut self, node_id: usize, started_at: TrueTime, index_at_start: LogIndex) {
        let checks_lease_last = self.config.bug == Some(InjectedBug::NodeChecksLeaseLast);
        if checks_lease_last && !self.is_fresh(node_id) {
            return;
        }
        self.counts.local_accepts += 1;
        let known_index = if checks_lease_last {
            index_at_start
        } else {
            self.nodes[node_id].visible_index
        };
        let violation = self
            .history
            .revocations_after(known_index)
            .find_map(|index| {
                Some((
                    index,
                    self.history.violation_if_accepted(index, started_at)?,
                ))
            });
        if let Some((index, reason)) = violation {
            self.record_violation(&format!("node {node_id}"), index, &reason);
        }
    }

    fn on_list_request(&mut self, node_id: usize, verifier: usize, process: u32, nonce: u32) {
        let published_index = self.nodes[node_id].published_index;
        let freshness_fields = self.current_freshness(node_id, published_index);
        let delay = self.network_delay();
        self.schedule(
            delay,
            ScheduledEvent::Verifier(
                verifier,
                process,
                VerifierEvent::ListReceived(Box::new(ListResponse {
                    nonce,
                    freshness_fields,
                    position: published_index,
                })),
            ),
        );
    }

    fn on_subscribe(&mut self, node_id: usize, stream: usize, nonce: u32) {
        let published_index = self.nodes[node_id].published_index;
        let position = self.streams[stream].position;
        let mut freshness_fields = self.current_freshness(node_id, position.min(published_index));
        let needs_resync = self.config.inject_faults && self.rng.chance(2);
        freshness_fields.fresh &= position >= published_index && !needs_resync;
        self.streams[stream].is_node_connected = true;
        self.nodes[node_id].streams.push(stream);
        if !self.streams[stream].is_verifier_connected {
            self.disconnect(stream);
        }
        self.open_lease(
            node_id,
            stream,
            if needs_resync {
                0
            } else {
                position.min(published_index)
            },
        );
        self.send(
            stream,
            NodeMessage::Hello {
                id: (!needs_resync).then_some(position),
                nonce,
                freshness_fields,
            },
        );
        if needs_resync {
            self.streams[stream].position = published_index;
            self.send(stream, NodeMessage::Resync(published_index));
        } else {
            self.send_revocations(stream, published_index);
        }
        if self.nodes[node_id].confirmations.has_report_requests() {
            self.send(stream, NodeMessage::Confirm(published_index));
        }
    }

    fn on_ack(&mut self, node_id: usize, stream: usize, nonce: u32, index: LogIndex) {
        let published_index = self.nodes[node_id].published_index;
        if !self.streams[stream].is_node_connected || index > published_index {
            return;
        }
        self.nodes[node_id].confirmations.record_ack(stream, index);
        self.check_confirmations(node_id);
        let freshness_fields = self.current_freshness(node_id, published_index);
        let delay = self.network_delay();
        let verifier = self.streams[stream].verifier;
        let process = self.streams[stream].process;
        let response = Box::new(AckResponse {
            stream,
            nonce,
            freshness_fields,
        });
        self.schedule(
            delay,
            ScheduledEvent::Verifier(
                verifier,
                process,
                VerifierEvent::AckResponseReceived(response),
            ),
        );
    }
}
