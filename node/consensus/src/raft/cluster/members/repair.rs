//! On the leader, observes the members and carries out the steps of the planner.

use super::membership::MembershipManager;
use super::planner::{Intent, Node, Roster, Step};
use crate::raft::cluster::health::{HealthTracker, Observation};
use crate::raft::cluster::membership_error::{MembershipError, MembershipResult};
use crate::raft::cluster::monitor::MemberMonitor;
use crate::raft::engine::types::{Member, Promotion, TypeConfig};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::MemberInfo;
use curfew_model::domain::NodeId;
use curfew_platform::clock::BootTime;
use openraft::ChangeMembers;
use openraft::type_config::alias::StoredMembershipOf;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most time that one check accounts for, so that a pause of the leader doesn't count.
const ELAPSED_MAX_MS: u64 = 1_000;

type Membership = Arc<StoredMembershipOf<TypeConfig>>;

pub(crate) struct MemberRepair {
    local: Arc<LocalNode>,
    monitor: Arc<MemberMonitor>,
    membership: Arc<MembershipManager>,
    checked_at: BootTime,
    excess_ms: u64,
    /// The last step in the audit log, which a retry doesn't record again.
    audited: Option<Step>,
}

impl MemberRepair {
    pub(crate) fn new(
        local: Arc<LocalNode>,
        monitor: Arc<MemberMonitor>,
        membership: Arc<MembershipManager>,
    ) -> Self {
        Self {
            checked_at: local.started_at,
            local,
            monitor,
            membership,
            excess_ms: 0,
            audited: None,
        }
    }

    /// Makes at most one membership change. The next check retries a failed one.
    pub(crate) async fn check(&mut self) {
        let Some((membership, roster, members)) = self.observe() else {
            // Only a leader with a quorum can judge the members, so others forget.
            *self.monitor.health() = HealthTracker::default();
            self.excess_ms = 0;
            return self.monitor.set_repair_status(None);
        };
        let step = roster.plan();
        let status = step.as_ref().map(|step| format!("about to {step}"));
        self.monitor
            .set_repair_status(status.or_else(|| roster.describe_wait()));
        // A voter that has just failed still looks healthy, but doesn't acknowledge the last change.
        let change_index = membership.log_id().as_ref().map(|id| id.index());
        let is_confirmed = |node: &Node| {
            let has_change =
                |info: &MemberInfo| info.node_id == node.id && info.matched >= change_index;
            node.fault.is_some() || members.iter().any(has_change)
        };
        if let Some(step) = step
            && roster.voters().all(is_confirmed)
            && membership.membership().get_joint_config().len() == 1
            && let Err(error) = self.execute(step, &membership).await
        {
            tracing::debug!(%error, "the membership was not changed");
        }
    }

    fn observe(&mut self) -> Option<(Membership, Roster, Vec<MemberInfo>)> {
        let local = &self.local;
        let now = local.clock.boot();
        let elapsed_ms = now
            .ms_since(std::mem::replace(&mut self.checked_at, now))
            .min(ELAPSED_MAX_MS);
        let membership = local.effective_membership().filter(|_| local.is_leader())?;
        let last_index = local.store.log.bounds().last.map(|last| last.index);
        let extra_ms = local.extra_timeout_ms();
        self.monitor
            .health()
            .record_log(last_index, elapsed_ms, extra_ms);
        let members = self.monitor.member_states();
        let outdated = local.outdated_members();
        let is_upgrading = local.writable_level() < local.protocol();
        let state = local.view.read();
        let intent = |id| match membership.get_node(&id).map(|member| member.promotion) {
            _ if membership.voter_ids().any(|voter| voter == id) => Intent::Voter,
            _ if state.retired_store_uuid(id).is_some() => Intent::Retired,
            Some(Promotion::WhenCaughtUp) => Intent::Joining,
            Some(Promotion::Spare) => Intent::Spare,
            Some(Promotion::Manual) | None => Intent::Learner,
        };
        let observations = members.iter().map(|member| Observation {
            member,
            is_joining: intent(member.node_id) == Intent::Joining,
            is_receiving_snapshot: local.snapshot_receivers.contains(member.node_id, now),
        });
        let replace_after_ms = state.policy().replace_after_ms;
        let mut health = self.monitor.health();
        health.memory_to_vote = state.memory_to_vote();
        health.record_members(observations, elapsed_ms, replace_after_ms);
        let nodes = members.iter().map(|member| {
            let id = member.node_id;
            Node {
                id,
                intent: intent(id),
                zone: member.zone.clone(),
                fault: member.fault,
                is_reachable: member.reachable,
                unhealthy_ms: health.history(id).unhealthy_ms,
                stalled_ms: health.history(id).stalled_ms,
                blocks_upgrade: is_upgrading && outdated.contains(&id),
            }
        });
        let roster = Roster {
            nodes: nodes.collect(),
            leader: local.node_id(),
            intended_voters: state.policy().voters.map(|count| count as usize),
            replace_after_ms,
            excess_ms: self.excess_ms,
            has_voters_file: local.settings.has_voters_file,
        };
        self.excess_ms = if roster.has_excess() {
            self.excess_ms + elapsed_ms
        } else {
            0
        };
        let reachable = roster.voters().filter(|node| node.is_reachable).count();
        (reachable * 2 > roster.voters().count()).then_some((membership, roster, members))
    }

    /// `planned` is the membership that the step is based on.
    async fn execute(&mut self, step: Step, planned: &Membership) -> MembershipResult {
        if let Some(reason) = step.reason()
            && self.audited.as_ref() != Some(&step)
        {
            let (change, reason) = (step.to_string(), reason.to_string());
            tracing::warn!(change, reason, "the leader is changing the membership");
            self.membership.audit(change, reason).await?;
            self.audited = Some(step.clone());
        }
        if self.local.effective_membership().as_ref() != Some(planned) {
            return Err(MembershipError::InProgress);
        }
        let (new_spares, new_voters): (BTreeSet<NodeId>, BTreeSet<NodeId>) = match step {
            Step::Remove(id, _) => return self.membership.evict(id).await,
            Step::KeepAsSpare(id) => {
                let condition = match planned.voter_ids().count() {
                    1 => {
                        "The second node of a cluster is promoted to voter together with a third node"
                    }
                    _ => "It votes when it is needed",
                };
                tracing::info!(
                    node = id,
                    "a new node has caught up, and is now a spare. {condition}"
                );
                ([id].into(), [].into())
            }
            Step::Promote(ids) => {
                tracing::info!(nodes = ?ids, "new nodes have caught up and are being promoted to voters");
                ([].into(), ids)
            }
            Step::Demote(ids, _) => (ids, [].into()),
            Step::Swap { old, new, .. } => ([old].into(), [new].into()),
        };
        let unmarked = planned
            .nodes()
            .filter(|(id, member)| new_spares.contains(id) && member.promotion != Promotion::Spare);
        let as_spare = |(id, member): (&NodeId, &Member)| {
            let promotion = Promotion::Spare;
            (
                *id,
                Member {
                    promotion,
                    ..member.clone()
                },
            )
        };
        let marked: BTreeMap<_, _> = unmarked.map(as_spare).collect();
        // The mark comes first, so that no crash leaves a former voter as a permanent learner.
        if !marked.is_empty() {
            let change = ChangeMembers::SetNodes(marked);
            return self.membership.propose_change(change, true).await;
        }
        let kept = planned.voter_ids().filter(|id| !new_spares.contains(id));
        let change = ChangeMembers::ReplaceAllVoters(kept.chain(new_voters).collect());
        let index = self.membership.propose_change(change, true).await?;
        self.audited = None;
        Ok(index)
    }
}
