//! Keeps the voters healthy without an operator. The leader promotes new nodes up to the intended
//! number of voters, and gives them the places of voters that stay unreachable.
//!
//! A cluster with two voters stops when either one fails, so it is less available than a single
//! node. The second node therefore waits for a third, and both are promoted in one membership
//! change.

use super::membership::MembershipManager;
use crate::raft::cluster::membership_error::{MembershipError, MembershipResult};
use crate::raft::cluster::monitor::{
    MemberMonitor, PROMOTE_LAG_MAX, UNREACHABLE_AFTER_MS, is_reachable,
};
use crate::raft::engine::types::{Member, Promotion};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::MemberInfo;
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::BootTime;
use openraft::ChangeMembers;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const LOG_TARGET: &str = "curfew_consensus::raft::cluster::admission";

/// The most that one check adds to a member's absence, so that a pause of the leader doesn't count.
const ABSENCE_STEP_MAX_MS: u64 = 1_000;
/// An invited learner is removed if its replication makes no progress for this long.
const NO_PROGRESS_MAX_MS: u64 = 300_000;
/// With an intended number of voters, an unreachable spare is removed sooner, but not before this.
const SPARE_ABSENCE_MIN_MS: u64 = 60_000;

/// Each learner's matched index, and when it last changed.
#[derive(Default)]
struct LearnerProgress(BTreeMap<NodeId, (Option<LogIndex>, BootTime)>);

impl LearnerProgress {
    /// Returns whether the learner's matched index has not changed for too long. Receiving a
    /// snapshot counts as progress, because nothing is acknowledged until the transfer completes.
    fn is_stuck(
        &mut self,
        id: NodeId,
        matched: Option<LogIndex>,
        is_receiving_snapshot: bool,
        now: BootTime,
    ) -> bool {
        let (last_matched, since) = self.0.entry(id).or_insert((matched, now));
        if *last_matched != matched || is_receiving_snapshot {
            *last_matched = matched;
            *since = now;
        }
        now.ms_since(*since) >= NO_PROGRESS_MAX_MS
    }
}

/// What the leader knows about the members.
#[derive(Clone, Default)]
struct Roster {
    voters: usize,
    intended_voters: Option<usize>,
    /// How long each unreachable voter has been unreachable.
    absent_ms: BTreeMap<NodeId, u64>,
    replace_after_ms: u64,
    /// The learners that have caught up and that the leader may promote.
    spares: Vec<(NodeId, Promotion)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Step {
    Promote(BTreeSet<NodeId>),
    /// This learner has caught up, but can only be promoted together with another one.
    Wait(NodeId),
    /// Removes a voter, and promotes a learner in its place unless there are too many voters.
    Evict(NodeId, Option<NodeId>),
}

impl Roster {
    fn next_step(&self) -> Option<Step> {
        let longest_absent = self.absent_ms.iter().max_by_key(|(_, ms)| **ms);
        let dead = longest_absent
            .filter(|(_, ms)| **ms >= self.replace_after_ms)
            .map(|(id, _)| *id);
        let vacancies = match self.intended_voters {
            Some(intended) if self.voters > intended => return Some(Step::Evict(dead?, None)),
            Some(intended) => intended - self.voters,
            // One more voter would tolerate no more failures, so the new node may be a replacement.
            None if longest_absent.is_some() && self.voters % 2 == 1 => 0,
            None => usize::MAX,
        };
        match &self.spares[..vacancies.min(self.spares.len())] {
            [] => Some(Step::Evict(dead?, Some(self.spares.first()?.0))),
            [(id, promotion)] if self.voters == 1 => {
                (*promotion == Promotion::WhenCaughtUp).then_some(Step::Wait(*id))
            }
            spares => Some(Step::Promote(spares.iter().map(|(id, _)| *id).collect())),
        }
    }
}

pub(crate) struct MemberRepair {
    local: Arc<LocalNode>,
    monitor: Arc<MemberMonitor>,
    membership: Arc<MembershipManager>,
    progress: LearnerProgress,
    absent_ms: BTreeMap<NodeId, u64>,
    checked_at: BootTime,
    /// The log index of the membership, and when this leader first saw it.
    last_change: (Option<LogIndex>, BootTime),
    /// The last change in the audit log, which a retry doesn't record again.
    audited: String,
}

impl MemberRepair {
    pub(crate) fn new(
        local: Arc<LocalNode>,
        monitor: Arc<MemberMonitor>,
        membership: Arc<MembershipManager>,
    ) -> Self {
        Self {
            checked_at: local.started_at,
            last_change: (None, local.started_at),
            local,
            monitor,
            membership,
            progress: LearnerProgress::default(),
            absent_ms: BTreeMap::new(),
            audited: String::new(),
        }
    }

    /// On the leader, makes at most one membership change. The next check retries a failed one.
    pub(crate) async fn check(&mut self) {
        if let Some(step) = self.plan()
            && let Err(error) = self.execute(step).await
        {
            tracing::debug!(target: LOG_TARGET, %error, "the membership was not changed");
        }
    }

    fn plan(&mut self) -> Option<Step> {
        let now = self.local.clock.boot();
        let elapsed_ms = now.ms_since(std::mem::replace(&mut self.checked_at, now));
        // Only a leader with a quorum can tell that a member is absent, so others forget.
        let absent_ms = std::mem::take(&mut self.absent_ms);
        let progress = std::mem::take(&mut self.progress);
        let membership = self
            .local
            .effective_membership()
            .filter(|_| self.local.is_leader())?;
        let states = self.monitor.member_states();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let unreachable = voters.iter().filter(|id| !is_reachable(&states, **id));
        if unreachable.count() * 2 >= voters.len() {
            return None;
        }
        let is_receiving_snapshot = |id| self.local.snapshot_receivers.contains(id, now);
        let members = states
            .iter()
            .filter(|state| !state.reachable)
            .map(|state| &state.node_id);
        for id in members.filter(|id| !is_receiving_snapshot(**id)) {
            let ms = absent_ms
                .get(id)
                .map_or(0, |ms| ms + elapsed_ms.min(ABSENCE_STEP_MAX_MS));
            self.absent_ms.insert(*id, ms);
        }

        self.progress = progress;
        let policy = self.local.view.read().policy().clone();
        let spare_wait_ms = policy.replace_after_ms.max(SPARE_ABSENCE_MIN_MS);
        let is_gone =
            |id| policy.voters.is_some() && self.absent_ms.get(&id) >= Some(&spare_wait_ms);
        let last_index = matched_index(&states, self.local.node_id());
        let mut spares = Vec::new();
        for (&id, member) in membership.nodes() {
            if voters.contains(&id) || member.promotion == Promotion::Manual {
                continue;
            }
            let matched = matched_index(&states, id);
            if is_reachable(&states, id)
                && matched.map(|index| index + PROMOTE_LAG_MAX) >= last_index
            {
                self.progress.0.remove(&id);
                spares.push((id, member.promotion));
            } else if member.promotion == Promotion::WhenCaughtUp
                && (is_gone(id)
                    || self
                        .progress
                        .is_stuck(id, matched, is_receiving_snapshot(id), now))
            {
                self.progress.0.remove(&id);
                return Some(Step::Evict(id, None));
            }
        }
        let mut absent_ms = self.absent_ms.clone();
        // A voter that stopped just before a node joined doesn't count as unreachable yet.
        let change_index = membership.log_id().as_ref().map(|id| id.index());
        if self.last_change.0 != change_index {
            self.last_change = (change_index, now);
        }
        let detection_ms = 2 * UNREACHABLE_AFTER_MS + self.local.extra_timeout_ms();
        if now.ms_since(self.last_change.1) < detection_ms {
            for state in states.iter().filter(|state| state.matched < change_index) {
                absent_ms.entry(state.node_id).or_default();
            }
        }
        absent_ms.retain(|id, _| voters.contains(id));
        let roster = Roster {
            voters: voters.len(),
            intended_voters: policy.voters.map(|count| count as usize),
            absent_ms,
            replace_after_ms: policy.replace_after_ms,
            spares,
        };
        // The voters of a joint membership are not the final ones.
        roster
            .next_step()
            .filter(|_| membership.membership().get_joint_config().len() == 1)
    }

    async fn execute(&mut self, step: Step) -> MembershipResult {
        let change = match step {
            Step::Evict(old, successor) => return self.evict(old, successor).await,
            Step::Promote(ids) => {
                tracing::info!(target: LOG_TARGET, nodes = ?ids, "new nodes have caught up and are being promoted to voters");
                ChangeMembers::AddVoterIds(ids)
            }
            Step::Wait(id) => {
                tracing::info!(target: LOG_TARGET, node = id, "a new node has caught up; it will be promoted to voter together with a third node");
                let promotion = Promotion::WithNextLearner;
                let waiting = self.local.member(id).map(|member| {
                    (
                        id,
                        Member {
                            promotion,
                            ..member
                        },
                    )
                });
                ChangeMembers::SetNodes(waiting.into_iter().collect())
            }
        };
        self.membership.propose_change(change, true).await
    }

    async fn evict(&mut self, old: NodeId, successor: Option<NodeId>) -> MembershipResult {
        let change = match successor {
            Some(new) => format!("replace node {old} with node {new}"),
            None => format!("remove node {old}"),
        };
        if change != self.audited {
            let reason = match self.absent_ms.get(&old) {
                Some(ms) => format!("node {old} has been unreachable for {} seconds", ms / 1_000),
                None => format!("node {old} has not replicated anything for 5 minutes"),
            };
            tracing::warn!(target: LOG_TARGET, change, reason, "the leader is changing the membership");
            let membership = self.local.effective_membership();
            self.membership.audit(change.clone(), reason).await?;
            self.audited = change;
            // Another change may have happened meanwhile, so the number of voters may be outdated.
            if membership != self.local.effective_membership() {
                return Err(MembershipError::InProgress);
            }
        }
        self.membership.evict(old, successor).await
    }
}

fn matched_index(states: &[MemberInfo], id: NodeId) -> Option<LogIndex> {
    states.iter().find(|state| state.node_id == id)?.matched
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: Promotion = Promotion::WhenCaughtUp;

    #[test]
    fn learner_receiving_snapshot_is_not_stuck() {
        let mut progress = LearnerProgress::default();
        let mut stuck_at = |ms, matched, is_receiving_snapshot| {
            progress.is_stuck(2, matched, is_receiving_snapshot, BootTime(0).plus_ms(ms))
        };
        assert!(!stuck_at(0, None, false));
        assert!(!stuck_at(NO_PROGRESS_MAX_MS, None, true));
        assert!(!stuck_at(2 * NO_PROGRESS_MAX_MS - 1, None, false));
        assert!(!stuck_at(2 * NO_PROGRESS_MAX_MS, Some(7), false));
        assert!(!stuck_at(3 * NO_PROGRESS_MAX_MS - 1, Some(7), false));
        assert!(stuck_at(3 * NO_PROGRESS_MAX_MS, Some(7), false));
    }

    #[test]
    fn second_node_is_promoted_only_together_with_third() {
        let waiting = Promotion::WithNextLearner;
        for (spares, expected) in [
            (vec![], None),
            (vec![(2, NEW)], Some(Step::Wait(2))),
            (vec![(2, waiting)], None),
            (
                vec![(2, waiting), (3, NEW)],
                Some(Step::Promote([2, 3].into())),
            ),
        ] {
            let roster = Roster {
                voters: 1,
                spares,
                ..Roster::default()
            };
            assert_eq!(roster.next_step(), expected);
        }
    }

    #[test]
    fn voters_converge_on_the_intended_number() {
        let promote = |ids: &[NodeId]| Some(Step::Promote(ids.iter().copied().collect()));
        let swap = || Some(Step::Evict(2, Some(7)));
        for (voters, intended_voters, absent_ms, spares, expected) in [
            (3, None, None, 1, promote(&[7])),
            (3, None, Some(99), 1, None),
            (3, None, Some(100), 1, swap()),
            (4, None, Some(100), 0, None),
            (4, None, Some(100), 1, promote(&[7])),
            (3, Some(3), None, 1, None),
            (3, Some(3), Some(99), 1, None),
            (3, Some(3), Some(100), 2, swap()),
            (3, Some(3), Some(100), 0, None),
            (3, Some(5), Some(100), 3, promote(&[7, 8])),
            (5, Some(3), None, 1, None),
            (5, Some(3), Some(99), 0, None),
            (5, Some(3), Some(100), 1, Some(Step::Evict(2, None))),
        ] {
            let roster = Roster {
                voters,
                intended_voters,
                absent_ms: absent_ms.map(|ms| (2, ms)).into_iter().collect(),
                replace_after_ms: 100,
                spares: (7..7 + spares).map(|id| (id, NEW)).collect(),
            };
            assert_eq!(
                roster.next_step(),
                expected,
                "{voters}, {intended_voters:?}, {absent_ms:?}, {spares}"
            );
        }
    }
}
