//! Simulates confirmed revocations by wiring up the production code that tracks verifier leases,
//! former members, and staleness bounds.

use crate::history::{EntryEffect, moment};
use crate::mistakes::Mistake;
use crate::node::NodeEvent;
use crate::stream::NodeMessage;
use crate::world::{LeaseSimulation, PlannedEvent, say};
use curfew_consensus::feed::{AckStatus, GONE_MAX, Leases, StaleMode, StalenessBounds, lease_ms};
use curfew_consensus::raft::MemberHistory;
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::{BootTime, ClockReading};
use std::collections::BTreeSet;

pub(crate) struct Confirms {
    leases: Leases,
    widest: StalenessBounds,
    seats: MemberHistory,
    /// Requests to report when this node's verifiers reject a session, as (log index, requesting
    /// node, process).
    asked: Vec<(LogIndex, usize, u32)>,
    /// The last index for which this node requested acknowledgments.
    confirming: LogIndex,
    /// The confirmations that this node coordinates.
    conducted: Vec<Conducted>,
}

struct Conducted {
    index: LogIndex,
    until: BootTime,
    bound_ms: u64,
    /// The members that must report, or `None` until this node applies the entry.
    members: Option<BTreeSet<NodeId>>,
    vouched: BTreeSet<NodeId>,
}

impl Default for Confirms {
    fn default() -> Self {
        let (leases, seats) = (
            Leases::new(BootTime(0), GONE_MAX),
            MemberHistory::new(BTreeSet::new(), BootTime(0)),
        );
        Self {
            leases,
            widest: StalenessBounds::new(0),
            seats,
            asked: Vec::new(),
            confirming: 0,
            conducted: Vec::new(),
        }
    }
}

impl Confirms {
    pub(crate) fn is_asked(&self) -> bool {
        !self.asked.is_empty()
    }

    pub(crate) fn acked(&mut self, stream: usize, index: LogIndex) {
        self.leases.ack(&stream.to_string(), index);
    }
}

impl LeaseSimulation {
    pub(crate) fn start_confirms(&mut self, it: usize, ClockReading { boot, .. }: ClockReading) {
        let (shown, nodes) = (self.nodes[it].shown, self.members.len());
        // The stored policy includes the bounds from before the restart.
        let row = self.history.policy_row(shown);
        let mut widest = StalenessBounds::new(row.max_staleness_ms(moment(self.now)));
        widest.note(row.policy.max_staleness_ms, boot);
        let young_vouches = self.nature.mistake == Some(Mistake::YoungVouches);
        let leases = Leases::new(if young_vouches { BootTime(0) } else { boot }, GONE_MAX);
        let seats = MemberHistory::new(
            self.history.members(shown, nodes),
            if young_vouches { BootTime(0) } else { boot },
        );
        self.nodes[it].confirms = Confirms {
            leases,
            widest,
            seats,
            ..Confirms::default()
        };
    }

    pub(crate) fn note_removals(&mut self, it: usize, before: LogIndex, upto: LogIndex) {
        for index in before + 1..=upto {
            if matches!(self.history.what(index), EntryEffect::Removal(_)) {
                let (boot, members) = (
                    self.node_reading(it).boot,
                    self.history.members(index, self.members.len()),
                );
                self.nodes[it].confirms.seats.changed(members, boot);
            }
        }
    }

    pub(crate) fn note_bound(&mut self, it: usize) {
        let (boot, bound_ms) = (
            self.node_reading(it).boot,
            self.history.policy_ms(self.nodes[it].shown),
        );
        self.nodes[it].confirms.widest.note(bound_ms, boot);
    }

    /// Returns the largest bound that an outstanding lease may have.
    fn lease_bound_ms(&self, it: usize, now: BootTime) -> u64 {
        match self.nature.mistake {
            Some(Mistake::ForgetsLoweredBound) => self.history.policy_ms(self.nodes[it].shown),
            _ => self.nodes[it].confirms.widest.at(now),
        }
    }

    pub(crate) fn open_lease(&mut self, it: usize, stream: usize, has: LogIndex) {
        let boot = self.node_reading(it).boot;
        self.nodes[it].confirms.leases.open(
            &stream.to_string(),
            "app",
            StaleMode::FailClosed,
            has,
            boot,
        );
    }

    /// Handles a verifier's disconnection.
    pub(crate) fn stream_lost(&mut self, it: usize, stream: usize) {
        if std::mem::replace(&mut self.streams[stream].served, false) {
            let boot = self.node_reading(it).boot;
            let bound_ms = self.lease_bound_ms(it, boot);
            let node = &mut self.nodes[it];
            node.streams.retain(|it| *it != stream);
            if self.nature.mistake == Some(Mistake::ForgetsVanished) {
                node.confirms.leases.ack(&stream.to_string(), LogIndex::MAX);
            }
            node.confirms
                .leases
                .close(&stream.to_string(), boot, bound_ms);
            self.look_at_confirms(it);
        }
    }

    /// Acknowledges a revocation with the leader's lease bound, once the leader has applied and
    /// published the entry.
    pub(crate) fn reply(&mut self, it: usize, index: LogIndex, asked_by: usize, process: u32) {
        if self.nodes[it].reported < index {
            return self.plan_node(
                300,
                it,
                NodeEvent::Reply {
                    index,
                    asked_by,
                    process,
                },
            );
        }
        let boot = self.node_reading(it).boot;
        let (bound_ms, after) = (self.lease_bound_ms(it, boot), self.a_hop());
        self.plan(
            after,
            PlannedEvent::Acknowledge {
                index,
                by: Some((asked_by, process, bound_ms)),
            },
        );
    }

    pub(crate) fn confirm(&mut self, it: usize, index: LogIndex, bound_ms: u64) {
        let boot = self.node_reading(it).boot;
        let bound_ms = self.lease_bound_ms(it, boot).max(bound_ms);
        let until = boot.plus_ms(lease_ms(bound_ms));
        self.nodes[it].confirms.conducted.push(Conducted {
            index,
            until,
            bound_ms,
            members: None,
            vouched: BTreeSet::new(),
        });
        self.plan_look(it, boot, until);
        self.look_at_confirms(it);
    }

    /// Schedules a check for local time `at`. Clock drift may make it slightly early or late.
    fn plan_look(&mut self, it: usize, boot: BootTime, at: BootTime) {
        let after = at.us_since(boot) + 1;
        self.plan_node(after, it, NodeEvent::LookAtConfirms);
    }

    pub(crate) fn ask_confirm(&mut self, it: usize, index: LogIndex, by: usize, process: u32) {
        self.nodes[it].confirms.asked.push((index, by, process));
        self.look_at_confirms(it);
    }

    pub(crate) fn vouched(&mut self, it: usize, index: LogIndex, member: usize) {
        if let Some(conducted) = self.nodes[it]
            .confirms
            .conducted
            .iter_mut()
            .find(|conducted| conducted.index == index)
        {
            conducted.vouched.insert(member as NodeId);
        }
        self.look_at_confirms(it);
    }

    pub(crate) fn look_at_confirms(&mut self, it: usize) {
        let confirms = &self.nodes[it].confirms;
        if confirms.asked.is_empty() && confirms.conducted.is_empty() {
            return;
        }
        let boot = self.node_reading(it).boot;
        self.look_for_others(it, boot);
        let mut conducted = std::mem::take(&mut self.nodes[it].confirms.conducted);
        conducted.retain_mut(|one| !self.conduct(it, one, boot));
        self.nodes[it].confirms.conducted = conducted;
    }

    /// Responds to each report request once none of this node's verifiers can accept the session.
    fn look_for_others(&mut self, it: usize, boot: BootTime) {
        let bound_ms = self.lease_bound_ms(it, boot);
        let mut asked = std::mem::take(&mut self.nodes[it].confirms.asked);
        asked.retain(|(index, by, process)| {
            if self.nodes[it].counted < *index {
                return true;
            }
            match self.nodes[it]
                .confirms
                .leases
                .ack_status(*index, boot, bound_ms)
            {
                AckStatus::Complete => {
                    let after = if *by == it { 0 } else { self.a_hop() };
                    self.plan(
                        after,
                        PlannedEvent::Node(
                            *by,
                            *process,
                            NodeEvent::Vouched {
                                index: *index,
                                member: it,
                            },
                        ),
                    );
                    false
                }
                AckStatus::Acks => {
                    self.ask_for_acks(it, *index);
                    true
                }
                AckStatus::Until(at) => {
                    self.plan_look(it, boot, at);
                    true
                }
            }
        });
        self.nodes[it].confirms.asked = asked;
    }

    fn ask_for_acks(&mut self, it: usize, index: LogIndex) {
        if self.nodes[it].confirms.confirming >= index {
            return;
        }
        let reported = self.nodes[it].reported;
        self.nodes[it].confirms.confirming = reported;
        for at in 0..self.nodes[it].streams.len() {
            let stream = self.nodes[it].streams[at];
            self.send(stream, NodeMessage::Confirm(reported));
        }
    }

    /// Returns `true` once the revocation is confirmed. That happens at the deadline, or earlier if
    /// all members have reported and none left recently.
    fn conduct(&mut self, it: usize, one: &mut Conducted, boot: BootTime) -> bool {
        if one.members.is_none() && self.nodes[it].counted >= one.index {
            let members = self.nodes[it].confirms.seats.members().clone();
            let process = self.nodes[it].process;
            for member in &members {
                let (after, member) = (self.a_hop(), *member as usize);
                self.plan_node(
                    after,
                    member,
                    NodeEvent::AskConfirm {
                        index: one.index,
                        by: it,
                        process,
                    },
                );
            }
            one.members = Some(members);
        }
        let settled = match self.nature.mistake {
            Some(Mistake::ForgetsRemoved) => None,
            _ => self.nodes[it].confirms.seats.settled_at(boot, one.bound_ms),
        };
        let complete = one
            .members
            .as_ref()
            .is_some_and(|members| members.is_subset(&one.vouched));
        let early = complete && settled.is_none();
        if early || boot >= one.until {
            self.history.confirm(one.index, self.now);
            say!(
                self,
                "node {it} confirms entry {}, {}",
                one.index,
                if early { "early" } else { "by the timer" }
            );
            self.counts.confirmed_early += u64::from(early);
            self.counts.confirmed_late += u64::from(!early);
            self.try_everybody(0);
            return true;
        }
        if let Some(at) = settled.filter(|at| complete && *at < one.until) {
            self.plan_look(it, boot, at);
        } else if complete || boot.plus_ms(10) >= one.until {
            self.plan_look(it, boot, one.until);
        }
        false
    }
}
