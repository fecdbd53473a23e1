//! Decides every automatic change of the voters and the spares. [`Roster::plan`] is a pure function
//! that returns one step at a time, and `repair.rs` carries the steps out.
//!
//! `consensus/src/raft/cluster/health.rs` defines which members are healthy.

use super::membership::MEMBERS_MAX;
use crate::raft::cluster::health::failure_tolerance;
use crate::raft::peers::wire::MemberFault;
use curfew_model::domain::NodeId;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

/// The fewest voters that tolerate a failure.
const VOTERS_MIN: usize = 3;
/// A new node is removed if it has never caught up and makes no progress for this long.
const JOIN_TIMEOUT_MS: u64 = 5 * 60_000;
/// An unreachable spare is kept for this long, unless its place is needed.
const SPARE_TIMEOUT_MS: u64 = 15 * 60_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Intent {
    Voter,
    /// A learner that may vote, but has never caught up.
    Joining,
    /// A learner that votes when it is needed.
    Spare,
    /// A learner that only an operator promotes.
    Learner,
    /// A learner whose removal was interrupted.
    Retired,
}

/// What the leader knows about a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) intent: Intent,
    pub(super) zone: Option<String>,
    pub(super) fault: Option<MemberFault>,
    pub(super) is_reachable: bool,
    /// The time that the member has recently been unhealthy, less the time that it has worked.
    pub(super) unhealthy_ms: u64,
    /// How long the member has been unhealthy without replicating anything.
    pub(super) stalled_ms: u64,
    /// Whether the cluster can't raise its format level because of this member.
    pub(super) blocks_upgrade: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Roster {
    pub(super) nodes: Vec<Node>,
    pub(super) leader: NodeId,
    pub(super) intended_voters: Option<usize>,
    pub(super) replace_after_ms: u64,
    /// How long there have been more voters than intended.
    pub(super) excess_ms: u64,
    /// Whether `intended_voters` comes from `cluster.voters_file`, which Kubernetes updates late.
    pub(super) has_voters_file: bool,
}

/// One membership change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Promote(BTreeSet<NodeId>),
    /// The voters become spares, and keep their IDs and data.
    Demote(BTreeSet<NodeId>, Reason),
    Swap {
        old: NodeId,
        new: NodeId,
        reason: Reason,
    },
    /// A new node has caught up, but isn't needed as a voter.
    KeepAsSpare(NodeId),
    Remove(NodeId, Reason),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Reason {
    #[error("the node {0}")]
    Fault(MemberFault),
    #[error("the cluster has more voters than intended")]
    Excess,
    #[error("another zone has fewer voters")]
    Zones,
    #[error("the node has not replicated anything for 5 minutes")]
    JoinTimeout,
    #[error("the node is unreachable, and its place is needed")]
    PlaceNeeded,
    #[error("an earlier attempt was interrupted")]
    Retired,
}

impl Step {
    /// Returns the reason for a step that takes something away from a member.
    pub(super) fn reason(&self) -> Option<Reason> {
        match self {
            Self::Demote(_, reason) | Self::Swap { reason, .. } | Self::Remove(_, reason) => {
                Some(*reason)
            }
            Self::Promote(_) | Self::KeepAsSpare(_) => None,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |ids: &BTreeSet<NodeId>| {
            let names: Vec<_> = ids.iter().map(|id| format!("node {id}")).collect();
            names.join(" and ")
        };
        match self {
            Self::Promote(ids) => write!(f, "promote {}", list(ids)),
            Self::Demote(ids, _) => write!(f, "demote {}", list(ids)),
            Self::Swap { old, new, .. } => write!(f, "replace node {old} with node {new}"),
            Self::KeepAsSpare(id) => write!(f, "keep node {id} as a spare"),
            Self::Remove(id, _) => write!(f, "remove node {id}"),
        }
    }
}

impl Node {
    fn is_healthy(&self) -> bool {
        self.fault.is_none()
    }

    fn is_stopping(&self) -> bool {
        self.fault == Some(MemberFault::Stopping)
    }

    fn may_vote(&self) -> bool {
        matches!(self.intent, Intent::Joining | Intent::Spare)
    }
}

impl Roster {
    /// Returns the most urgent step. Only a leader with a quorum may act on it.
    pub(super) fn plan(&self) -> Option<Step> {
        self.replace_voter()
            .or_else(|| self.add_successor())
            .or_else(|| self.grow())
            .or_else(|| self.shrink())
            .or_else(|| self.spread_across_zones())
            .or_else(|| self.keep_new_spare())
            .or_else(|| self.remove_learner())
    }

    /// Gives the vote of a stopping or persistently unhealthy voter to a spare.
    fn replace_voter(&self) -> Option<Step> {
        let old = self.worst_follower().filter(|old| self.is_lost(old))?;
        let reason = Reason::Fault(old.fault?);
        if self.has_excess() && self.has_quorum_without(old) {
            return Some(Step::Demote([old.id].into(), reason));
        }
        // Even a spare that has only just recovered is better than a voter that is about to exit.
        let is_eligible = |node: &&Node| {
            node.is_healthy() || old.is_stopping() && node.fault == Some(MemberFault::Recovering)
        };
        let spares = self.spares().filter(is_eligible);
        let new = spares.min_by_key(|node| self.rank_spare(node, &self.voter_ids_without(old)))?;
        Some(Step::Swap {
            old: old.id,
            new: new.id,
            reason,
        })
    }

    /// A sole voter that is stopping needs a second voter, which becomes the leader and demotes it.
    fn add_successor(&self) -> Option<Step> {
        let is_needed = self.intended_voters == Some(1)
            && self.followers().count() == 0
            && self.voters().all(Node::is_stopping);
        let new = self.spares().find(|node| is_needed && node.is_healthy())?;
        Some(Step::Promote([new.id].into()))
    }

    fn grow(&self) -> Option<Step> {
        let old_voters = self.voter_ids();
        let count = old_voters.len();
        let wanted = match self.intended_voters {
            Some(intended) => intended,
            // One more voter would tolerate no more failures, so the new node may be a replacement.
            None if count % 2 == 1 && !self.voters().all(Node::is_healthy) => count,
            None => MEMBERS_MAX,
        };
        let mut voters = old_voters.clone();
        while voters.len() < wanted
            && let Some(next) = self
                .spares()
                .filter(|node| node.is_healthy() && !voters.contains(&node.id))
                .min_by_key(|node| self.rank_spare(node, &voters))
        {
            voters.insert(next.id);
        }
        // Two voters stop when either one fails, so the second node waits for a third.
        (voters.len() > count && voters.len() >= VOTERS_MIN)
            .then(|| Step::Promote(&voters - &old_voters))
    }

    fn shrink(&self) -> Option<Step> {
        // The wait lets an orchestrator choose the machines, by stopping them.
        if self.has_excess() && self.excess_ms >= self.replace_after_ms {
            let old = self
                .worst_follower()
                .filter(|old| self.has_quorum_without(old))?;
            return Some(Step::Demote([old.id].into(), Reason::Excess));
        }
        // Kubernetes scales down by stopping pods together, before it updates the file. Any other
        // voter keeps its vote when it stops, because the cluster may have to restart with it.
        let intended = self.intended_voters.filter(|_| self.has_voters_file)?;
        let is_leaving = |node: &&Node| node.is_stopping() && node.is_reachable;
        let stopping = self.followers().filter(is_leaving);
        let stopping: BTreeSet<_> = stopping.map(|node| node.id).collect();
        let voters = self.voter_ids();
        let healthy = self.voters().filter(|node| node.is_healthy()).count();
        if healthy + stopping.len() < voters.len() || healthy * 2 <= intended {
            return None;
        }
        (self.tolerance(&(&voters - &stopping)) > self.tolerance(&voters))
            .then_some(Step::Demote(stopping, Reason::Fault(MemberFault::Stopping)))
    }

    /// Moves a vote to a zone that has at least two voters fewer. This is never urgent, so it waits
    /// until the voters are healthy and the spare has made up for its last outage.
    fn spread_across_zones(&self) -> Option<Step> {
        if self.has_excess() || !self.voters().all(Node::is_healthy) {
            return None;
        }
        let voters = self.voter_ids();
        let old = self.worst_follower()?;
        let new = self
            .spares()
            .filter(|node| node.is_healthy() && node.unhealthy_ms == 0 && node.zone.is_some())
            .min_by_key(|node| self.rank_spare(node, &voters))?;
        (self.count_in_zone(old, &voters) >= self.count_in_zone(new, &voters) + 2).then_some(
            Step::Swap {
                old: old.id,
                new: new.id,
                reason: Reason::Zones,
            },
        )
    }

    fn keep_new_spare(&self) -> Option<Step> {
        let is_new = |node: &&Node| {
            node.intent == Intent::Joining
                && matches!(node.fault, None | Some(MemberFault::LowMemory))
        };
        Some(Step::KeepAsSpare(self.nodes.iter().find(is_new)?.id))
    }

    fn remove_learner(&self) -> Option<Step> {
        let removable = |node: &Node| Some((node.stalled_ms, node.id, self.removal_reason(node)?));
        let candidates = self.nodes.iter().filter_map(removable);
        let (_, id, reason) = candidates.max_by_key(|(stalled_ms, ..)| *stalled_ms)?;
        Some(Step::Remove(id, reason))
    }

    fn removal_reason(&self, node: &Node) -> Option<Reason> {
        let is_gone_for = |ms| !node.is_reachable && node.stalled_ms >= ms;
        let is_in_the_way = node.blocks_upgrade || self.nodes.len() >= MEMBERS_MAX;
        match node.intent {
            Intent::Voter | Intent::Learner => None,
            Intent::Retired => Some(Reason::Retired),
            Intent::Joining if node.stalled_ms >= JOIN_TIMEOUT_MS => Some(Reason::JoinTimeout),
            _ if is_in_the_way && is_gone_for(self.replace_after_ms) => Some(Reason::PlaceNeeded),
            _ => (self.missing_voters() == 0 && is_gone_for(self.spare_timeout_ms()))
                .then_some(Reason::Fault(MemberFault::Unreachable)),
        }
    }

    /// Describes what the planner is waiting for while it has no step.
    pub(super) fn describe_wait(&self) -> Option<String> {
        let seconds = |elapsed_ms| {
            self.replace_after_ms
                .saturating_sub(elapsed_ms)
                .div_ceil(1_000)
        };
        let has_spare = self.spares().any(Node::is_healthy);
        if let Some(node) = self.worst_follower()
            && let Some(fault) = node.fault
        {
            let next = if has_spare || self.has_excess() {
                format!("it loses its vote in {} s", seconds(node.unhealthy_ms))
            } else {
                "no healthy spare can take its vote".to_owned()
            };
            return Some(format!("node {} {fault}; {next}", node.id));
        }
        if self.has_excess() {
            let wait = seconds(self.excess_ms);
            return Some(format!("{}; one is demoted in {wait} s", Reason::Excess));
        }
        let missing = self.missing_voters();
        if missing > 0 && (self.intended_voters.is_some() || has_spare) {
            let nodes = missing.saturating_sub(has_spare.into()).max(1);
            let plural = if nodes == 1 { "" } else { "s" };
            return Some(format!("waiting for {nodes} more healthy node{plural}"));
        }
        let (node, fault) = self.spares().find_map(|node| Some((node, node.fault?)))?;
        if node.is_reachable || node.intent == Intent::Joining || missing > 0 {
            return Some(format!("node {} can't vote, because it {fault}", node.id));
        }
        let wait_ms = self.spare_timeout_ms().saturating_sub(node.stalled_ms);
        Some(format!(
            "node {} is an unreachable spare; it is removed in {} min unless it returns",
            node.id,
            wait_ms.div_ceil(60_000)
        ))
    }

    fn is_lost(&self, node: &Node) -> bool {
        node.is_stopping() || !node.is_healthy() && node.unhealthy_ms >= self.replace_after_ms
    }

    /// Returns the follower that the cluster would miss least. Orchestrators stop the newest
    /// machines first, so it breaks ties by the highest ID.
    fn worst_follower(&self) -> Option<&Node> {
        let voters = self.voter_ids();
        self.followers().max_by_key(|node| {
            (
                self.is_lost(node),
                !node.is_reachable,
                node.fault.map(|_| node.unhealthy_ms),
                self.count_in_zone(node, &voters),
                node.id,
            )
        })
    }

    /// The best spare to join these voters has the lowest rank.
    fn rank_spare(&self, node: &Node, voters: &BTreeSet<NodeId>) -> impl Ord + use<> {
        let neighbors = self.count_in_zone(node, voters);
        (!node.is_healthy(), neighbors, Reverse(node.id))
    }

    /// Counts the given voters in the node's zone. A node without a zone shares it with nobody.
    fn count_in_zone(&self, node: &Node, voters: &BTreeSet<NodeId>) -> usize {
        let in_zone = |other: &&Node| node.zone.is_some() && other.zone == node.zone;
        let neighbors = self.nodes.iter().filter(in_zone);
        neighbors.filter(|other| voters.contains(&other.id)).count()
    }

    fn tolerance(&self, voters: &BTreeSet<NodeId>) -> usize {
        failure_tolerance(std::slice::from_ref(voters), |id| {
            let is_healthy = |node: &Node| node.id == id && node.is_healthy();
            self.nodes.iter().any(is_healthy)
        })
    }

    fn has_quorum_without(&self, old: &Node) -> bool {
        let others = || self.voters().filter(|node| node.id != old.id);
        others().filter(|node| node.is_reachable).count() * 2 > others().count()
    }

    fn spare_timeout_ms(&self) -> u64 {
        SPARE_TIMEOUT_MS.max(self.replace_after_ms)
    }

    fn missing_voters(&self) -> usize {
        let intended = self.intended_voters.unwrap_or(VOTERS_MIN);
        intended.saturating_sub(self.voters().count())
    }

    pub(super) fn has_excess(&self) -> bool {
        self.intended_voters
            .is_some_and(|intended| self.voters().count() > intended)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes.iter();
        nodes.filter(|node| node.intent == Intent::Voter)
    }

    fn followers(&self) -> impl Iterator<Item = &Node> {
        self.voters().filter(|node| node.id != self.leader)
    }

    fn spares(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.may_vote())
    }

    fn voter_ids(&self) -> BTreeSet<NodeId> {
        self.voters().map(|node| node.id).collect()
    }

    fn voter_ids_without(&self, node: &Node) -> BTreeSet<NodeId> {
        &self.voter_ids() - &[node.id].into()
    }
}

#[cfg(test)]
mod tests;
