//! Simulates confirmed revocations by wiring up the production code that tracks verifier leases,
//! former members, and staleness bounds.

use crate::history::{EntryEffect, to_timestamp};
use crate::injected_bugs::InjectedBug;
use crate::node::NodeEvent;
use crate::simulation::{LeaseSimulation, ScheduledEvent, log_step};
use crate::stream::NodeMessage;
use curfew_consensus::feed::{
    AckStatus, CLOSED_STREAMS_MAX, Leases, StaleMode, StalenessBounds, lease_ms,
};
use curfew_consensus::raft::MemberHistory;
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::{BootTime, ClockReading};
use std::collections::BTreeSet;

pub(crate) struct ConfirmationState {
    leases: Leases,
    bounds: StalenessBounds,
    member_history: MemberHistory,
    /// Requests to report when this node's verifiers reject a session, as (log index, requesting
    /// node, process).
    report_requests: Vec<(LogIndex, usize, u32)>,
    /// The last index for which this node requested acknowledgments.
    ack_requested_index: LogIndex,
    /// The confirmations that this node coordinates.
    pending: Vec<PendingConfirmation>,
}

struct PendingConfirmation {
    index: LogIndex,
    deadline: BootTime,
    bound_ms: u64,
    /// The members that must report, or `None` until this node applies the entry.
    members: Option<BTreeSet<NodeId>>,
    reported_members: BTreeSet<NodeId>,
}

impl Default for ConfirmationState {
    fn default() -> Self {
        let leases = Leases::new(BootTime(0), CLOSED_STREAMS_MAX);
        let member_history = MemberHistory::new(BTreeSet::new(), BootTime(0));
        Self {
            leases,
            bounds: StalenessBounds::new(0),
            member_history,
            report_requests: Vec::new(),
            ack_requested_index: 0,
            pending: Vec::new(),
        }
    }
}

impl ConfirmationState {
    pub(crate) fn has_report_requests(&self) -> bool {
        !self.report_requests.is_empty()
    }

    pub(crate) fn record_ack(&mut self, stream: usize, index: LogIndex) {
        self.leases.ack(&stream.to_string(), index);
    }
}

impl LeaseSimulation {
    pub(crate) fn init_confirmations(
        &mut self,
        node_id: usize,
        ClockReading { boot, .. }: ClockReading,
    ) {
        let visible_index = self.nodes[node_id].visible_index;
        let node_count = self.members.len();
        // The stored policy includes the bounds from before the restart.
        let active_policy = self.history.active_policy(visible_index);
        let mut bounds =
            StalenessBounds::new(active_policy.max_staleness_ms(to_timestamp(self.now)));
        bounds.update(active_policy.policy.max_staleness_ms, boot);
        let ignores_old_leases = self.config.bug == Some(InjectedBug::IgnoresLeasesAfterRestart);
        let leases = Leases::new(
            if ignores_old_leases {
                BootTime(0)
            } else {
                boot
            },
            CLOSED_STREAMS_MAX,
        );
        let member_history = MemberHistory::new(
            self.history.members(visible_index, node_count),
            if ignores_old_leases {
                BootTime(0)
            } else {
                boot
            },
        );
        self.nodes[node_id].confirmations = ConfirmationState {
            leases,
            bounds,
            member_history,
            ..ConfirmationState::default()
        };
    }

    pub(crate) fn record_removals(
        &mut self,
        node_id: usize,
        previous_index: LogIndex,
        last_index: LogIndex,
    ) {
        for index in previous_index + 1..=last_index {
            if matches!(self.history.effect(index), EntryEffect::Removal(_)) {
                let boot = self.read_node_clock(node_id).boot;
                let members = self.history.members(index, self.members.len());
                self.nodes[node_id]
                    .confirmations
                    .member_history
                    .record_change(members, boot);
            }
        }
    }

    /// Like `Hub::publish`, records every bound in a batch of entries, and not only the last.
    pub(crate) fn record_bounds(&mut self, node_id: usize, last_index: LogIndex) {
        let boot = self.read_node_clock(node_id).boot;
        let node = &mut self.nodes[node_id];
        for index in node.published_index + 1..=last_index {
            if let EntryEffect::Policy(bound_ms) = self.history.effect(index) {
                node.confirmations.bounds.update(bound_ms, boot);
            }
        }
    }

    /// Returns the largest bound that an outstanding lease may have.
    fn lease_bound_ms(&self, node_id: usize, now: BootTime) -> u64 {
        match self.config.bug {
            Some(InjectedBug::IgnoresPreviousBound) => self
                .history
                .max_staleness_ms(self.nodes[node_id].visible_index),
            _ => self.nodes[node_id]
                .confirmations
                .bounds
                .effective_bound(now),
        }
    }

    pub(crate) fn open_lease(&mut self, node_id: usize, stream: usize, acked_index: LogIndex) {
        let boot = self.read_node_clock(node_id).boot;
        self.nodes[node_id].confirmations.leases.open(
            &stream.to_string(),
            "app",
            StaleMode::FailClosed,
            acked_index,
            boot,
        );
    }

    /// Handles a verifier's disconnection.
    pub(crate) fn on_stream_lost(&mut self, node_id: usize, stream: usize) {
        if std::mem::replace(&mut self.streams[stream].is_node_connected, false) {
            let boot = self.read_node_clock(node_id).boot;
            let bound_ms = self.lease_bound_ms(node_id, boot);
            let node = &mut self.nodes[node_id];
            node.streams.retain(|open_stream| *open_stream != stream);
            if self.config.bug == Some(InjectedBug::IgnoresDisconnectedVerifiers) {
                node.confirmations
                    .leases
                    .ack(&stream.to_string(), LogIndex::MAX);
            }
            node.confirmations
                .leases
                .close(&stream.to_string(), boot, bound_ms);
            self.check_confirmations(node_id);
        }
    }

    /// Acknowledges a revocation with the leader's lease bound, once the leader has applied and
    /// published the entry.
    pub(crate) fn respond_to_proposer(
        &mut self,
        node_id: usize,
        index: LogIndex,
        requester: usize,
        process: u32,
    ) {
        if self.nodes[node_id].published_index < index {
            return self.schedule_node(
                300,
                node_id,
                NodeEvent::RespondToProposer {
                    index,
                    requester,
                    process,
                },
            );
        }
        let boot = self.read_node_clock(node_id).boot;
        let bound_ms = self.lease_bound_ms(node_id, boot);
        let delay = self.network_delay();
        self.schedule(
            delay,
            ScheduledEvent::Acknowledge {
                index,
                confirmer: Some((requester, process, bound_ms)),
            },
        );
    }

    pub(crate) fn start_confirmation(&mut self, node_id: usize, index: LogIndex, bound_ms: u64) {
        let boot = self.read_node_clock(node_id).boot;
        let bound_ms = self.lease_bound_ms(node_id, boot).max(bound_ms);
        let deadline = boot.plus_ms(lease_ms(bound_ms));
        self.nodes[node_id]
            .confirmations
            .pending
            .push(PendingConfirmation {
                index,
                deadline,
                bound_ms,
                members: None,
                reported_members: BTreeSet::new(),
            });
        self.schedule_confirmation_check(node_id, boot, deadline);
        self.check_confirmations(node_id);
    }

    /// Schedules a check for local time `at`. Clock drift may make it slightly early or late.
    fn schedule_confirmation_check(&mut self, node_id: usize, boot: BootTime, at: BootTime) {
        let delay = at.us_since(boot) + 1;
        self.schedule_node(delay, node_id, NodeEvent::CheckConfirmations);
    }

    pub(crate) fn on_report_request(
        &mut self,
        node_id: usize,
        index: LogIndex,
        requester: usize,
        process: u32,
    ) {
        self.nodes[node_id]
            .confirmations
            .report_requests
            .push((index, requester, process));
        self.check_confirmations(node_id);
    }

    pub(crate) fn on_member_report(&mut self, node_id: usize, index: LogIndex, member: usize) {
        if let Some(confirmation) = self.nodes[node_id]
            .confirmations
            .pending
            .iter_mut()
            .find(|confirmation| confirmation.index == index)
        {
            confirmation.reported_members.insert(member as NodeId);
        }
        self.check_confirmations(node_id);
    }

    pub(crate) fn check_confirmations(&mut self, node_id: usize) {
        let state = &self.nodes[node_id].confirmations;
        if state.report_requests.is_empty() && state.pending.is_empty() {
            return;
        }
        let boot = self.read_node_clock(node_id).boot;
        self.send_ready_reports(node_id, boot);
        let mut pending = std::mem::take(&mut self.nodes[node_id].confirmations.pending);
        pending.retain_mut(|confirmation| !self.try_confirm(node_id, confirmation, boot));
        self.nodes[node_id].confirmations.pending = pending;
    }

    /// Responds to each report request once none of this node's verifiers can accept the session.
    fn send_ready_reports(&mut self, node_id: usize, boot: BootTime) {
        let bound_ms = self.lease_bound_ms(node_id, boot);
        let mut requests = std::mem::take(&mut self.nodes[node_id].confirmations.report_requests);
        requests.retain(|(index, requester, process)| {
            if self.nodes[node_id].applied_index < *index {
                return true;
            }
            match self.nodes[node_id]
                .confirmations
                .leases
                .ack_status(*index, boot, bound_ms)
            {
                AckStatus::Complete => {
                    let delay = if *requester == node_id {
                        0
                    } else {
                        self.network_delay()
                    };
                    self.schedule(
                        delay,
                        ScheduledEvent::Node(
                            *requester,
                            *process,
                            NodeEvent::MemberReport {
                                index: *index,
                                member: node_id,
                            },
                        ),
                    );
                    false
                }
                AckStatus::AwaitingAcks => {
                    self.request_acks(node_id, *index);
                    true
                }
                AckStatus::WaitUntil(at) => {
                    self.schedule_confirmation_check(node_id, boot, at);
                    true
                }
            }
        });
        self.nodes[node_id].confirmations.report_requests = requests;
    }

    fn request_acks(&mut self, node_id: usize, index: LogIndex) {
        if self.nodes[node_id].confirmations.ack_requested_index >= index {
            return;
        }
        let published_index = self.nodes[node_id].published_index;
        self.nodes[node_id].confirmations.ack_requested_index = published_index;
        for position in 0..self.nodes[node_id].streams.len() {
            let stream = self.nodes[node_id].streams[position];
            self.send(stream, NodeMessage::Confirm(published_index));
        }
    }

    /// Returns `true` once the revocation is confirmed. That happens at the deadline, or earlier if
    /// all members have reported and none left recently.
    fn try_confirm(
        &mut self,
        node_id: usize,
        confirmation: &mut PendingConfirmation,
        boot: BootTime,
    ) -> bool {
        if confirmation.members.is_none() && self.nodes[node_id].applied_index >= confirmation.index
        {
            let members = self.nodes[node_id]
                .confirmations
                .member_history
                .members()
                .clone();
            let process = self.nodes[node_id].process;
            for member in &members {
                let delay = self.network_delay();
                let member = *member as usize;
                self.schedule_node(
                    delay,
                    member,
                    NodeEvent::ReportRequest {
                        index: confirmation.index,
                        requester: node_id,
                        process,
                    },
                );
            }
            confirmation.members = Some(members);
        }
        let former_lease_expiry = match self.config.bug {
            Some(InjectedBug::IgnoresRemovedMembers) => None,
            _ => self.nodes[node_id]
                .confirmations
                .member_history
                .leases_expire_at(boot, confirmation.bound_ms),
        };
        let all_reported = confirmation
            .members
            .as_ref()
            .is_some_and(|members| members.is_subset(&confirmation.reported_members));
        let is_early = all_reported && former_lease_expiry.is_none();
        if is_early || boot >= confirmation.deadline {
            self.history.confirm(confirmation.index, self.now);
            log_step!(
                self,
                "node {node_id} confirms entry {}, {}",
                confirmation.index,
                if is_early { "early" } else { "by the timer" }
            );
            self.counts.confirmed_early += u64::from(is_early);
            self.counts.confirmed_late += u64::from(!is_early);
            self.probe_all(0);
            return true;
        }
        if let Some(at) =
            former_lease_expiry.filter(|at| all_reported && *at < confirmation.deadline)
        {
            self.schedule_confirmation_check(node_id, boot, at);
        } else if all_reported || boot.plus_ms(10) >= confirmation.deadline {
            self.schedule_confirmation_check(node_id, boot, confirmation.deadline);
        }
        false
    }
}
