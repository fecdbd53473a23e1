//! Admits nodes that join by invitation. The leader adds such a node as a learner and later
//! promotes it to voter.
//!
//! A cluster with two voters stops when either one fails, so it is less available than a single
//! node. The second node therefore waits for a third, and both are promoted in one membership
//! change.

use super::membership::{MEMBERS_MAX, MembershipManager, check_addresses};
use super::replaced_members::JoiningNode;
use crate::raft::cluster::membership_error::{MembershipError, MembershipResult};
use crate::raft::cluster::monitor::{MemberMonitor, PROMOTE_LAG_MAX};
use crate::raft::cluster::reads::Reads;
use crate::raft::cluster::writes::Writes;
use crate::raft::engine::types::{Member, Promotion};
use crate::raft::peers::join::check_address;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::InvitedNode;
use curfew_model::command::{Command, Outcome, UseInvitation};
use curfew_model::domain::{Invitation, LogIndex, NodeId};
use curfew_platform::clock::BootTime;
use curfew_platform::random;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Mutex as AsyncMutex;

const LOG_TARGET: &str = "curfew_consensus::raft::cluster::admission";

/// Admits new nodes. Used only on the leader.
pub(crate) struct Admission {
    local: Arc<LocalNode>,
    reads: Arc<Reads>,
    writes: Arc<Writes>,
    membership: Arc<MembershipManager>,
    /// Serializes admissions so that two nodes cannot get the same ID.
    admit_lock: AsyncMutex<()>,
}

impl Admission {
    pub(crate) fn new(
        local: Arc<LocalNode>,
        reads: Arc<Reads>,
        writes: Arc<Writes>,
        membership: Arc<MembershipManager>,
    ) -> Self {
        Self {
            local,
            reads,
            writes,
            membership,
            admit_lock: AsyncMutex::default(),
        }
    }

    /// Adds an invited node as a learner. A node that retries, for example after a crash, keeps its
    /// ID.
    pub(crate) async fn admit(&self, newcomer: InvitedNode) -> MembershipResult {
        check_addresses(&newcomer.peer, &newcomer.api)?;
        let _guard = self.admit_lock.lock().await;
        if !self.local.is_leader() || self.reads.barrier().await.is_err() {
            return Err(MembershipError::NoLeader);
        }
        let reject = |reason: String| Err(MembershipError::Rejected(reason));
        let (invitation, retired_id) = {
            let state = self.local.view.read();
            (
                state
                    .invitation(newcomer.invitation)
                    .map(|invitation| Invitation::clone(invitation)),
                state.retired_node_id(newcomer.store_uuid),
            )
        };
        let Some(invitation) = invitation else {
            return reject("the invitation was revoked: make another one".to_owned());
        };
        if let Some(reason) =
            invitation.rejection_reason(newcomer.store_uuid, self.local.time.now())
        {
            return reject(reason.to_string());
        }
        if let Some(id) = retired_id {
            return reject(format!(
                "this data directory belonged to node {id}, which was removed from the cluster: join with an empty one"
            ));
        }
        let members = self.local.members();
        let existing = members
            .iter()
            .find(|(_, store)| *store == newcomer.store_uuid)
            .and_then(|(id, _)| Some((*id, self.local.member(*id)?)));
        if let Some((id, member)) = existing {
            return match member.key {
                Some(key) if key != newcomer.key => reject(format!(
                    "this data directory belongs to node {id}, but its file node.key was replaced: restore the file"
                )),
                _ => self.consume_invitation(&newcomer, id).await,
            };
        }
        if members.len() >= MEMBERS_MAX {
            return reject(format!(
                "the cluster has {MEMBERS_MAX} members, which is the maximum: remove one first"
            ));
        }
        if let Err(error) = check_address(&self.local.tls, &newcomer.peer, newcomer.key).await {
            let port = newcomer.peer.rsplit_once(':').map_or("", |(_, port)| port);
            return reject(format!(
                "node {} cannot reach the new node at {} ({error}): open port {port} between the machines, or name another address with --advertise",
                self.local.node_id(),
                newcomer.peer
            ));
        }
        self.membership
            .remove_replaced_members(&JoiningNode {
                peer: &newcomer.peer,
                key: newcomer.key,
                store_uuid: newcomer.store_uuid,
            })
            .await?;
        let id = self.choose_node_id(&newcomer.peer);
        let peer = newcomer.peer.clone();
        let api = newcomer.api.clone();
        let promotion = Promotion::WhenCaughtUp;
        let member = Member {
            peer,
            api,
            store_uuid: newcomer.store_uuid,
            key: Some(newcomer.key),
            promotion,
        };
        self.membership
            .propose_change(ChangeMembers::AddNodes([(id, member)].into()), true)
            .await?;
        self.consume_invitation(&newcomer, id).await
    }

    /// Records the use of the invitation. If it has since expired or been revoked, removes the new
    /// member.
    async fn consume_invitation(&self, newcomer: &InvitedNode, id: NodeId) -> MembershipResult {
        let command = UseInvitation {
            id: newcomer.invitation,
            store_uuid: newcomer.store_uuid,
        };
        let write = self
            .writes
            .propose(random::command_id(), Command::UseInvitation(command))
            .await?;
        if let Outcome::Rejected(_) = write.outcome {
            self.membership.remove(id).await?;
            return Err(MembershipError::Rejected(
                "the invitation was revoked or has expired in the meantime: make another one"
                    .to_owned(),
            ));
        }
        Ok(write.index)
    }

    /// Returns the ID configured for this address in `cluster.peers` if it is free, as it is after
    /// a recovery. Otherwise, returns the lowest unused ID.
    fn choose_node_id(&self, address: &str) -> NodeId {
        let state = self.local.view.read();
        let configured_peers = self.local.settings.peers.iter();
        (configured_peers
            .filter(|peer| peer.peer == address)
            .map(|peer| peer.node_id))
        .chain(1..)
        .find(|id| self.local.member(*id).is_none() && state.retired_store_uuid(*id).is_none())
        .expect("there are more ids than nodes")
    }
}

/// An invited learner is removed if its replication makes no progress for this long.
const NO_PROGRESS_MAX_MS: u64 = 300_000;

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

#[derive(Clone, Copy, Debug)]
struct Learner {
    id: NodeId,
    promotion: Promotion,
    has_caught_up: bool,
}

#[derive(PartialEq, Eq, Debug)]
enum AdmissionStep {
    None,
    /// Promote these learners to voters.
    Promote(BTreeSet<NodeId>),
    /// This learner has caught up, but can only be promoted together with another one.
    Wait(NodeId),
}

fn next_step(voters: usize, learners: &[Learner]) -> AdmissionStep {
    let ready: Vec<_> = learners
        .iter()
        .filter(|learner| learner.has_caught_up)
        .collect();
    match ready.as_slice() {
        [] => AdmissionStep::None,
        [learner] if voters == 1 && learner.promotion == Promotion::WhenCaughtUp => {
            AdmissionStep::Wait(learner.id)
        }
        [_] if voters == 1 => AdmissionStep::None,
        ready => AdmissionStep::Promote(ready.iter().map(|learner| learner.id).collect()),
    }
}

/// Manages the learners that joined by invitation.
pub(crate) struct LearnerPromoter {
    local: Arc<LocalNode>,
    monitor: Arc<MemberMonitor>,
    membership: Arc<MembershipManager>,
    progress: LearnerProgress,
}

impl LearnerPromoter {
    pub(crate) fn new(
        local: Arc<LocalNode>,
        monitor: Arc<MemberMonitor>,
        membership: Arc<MembershipManager>,
    ) -> Self {
        Self {
            local,
            monitor,
            membership,
            progress: LearnerProgress::default(),
        }
    }

    /// Promotes the invited learners that have caught up, and removes any that are stuck.
    pub(crate) async fn check_learners(&mut self) {
        let Some(membership) = self
            .local
            .effective_membership()
            .filter(|_| self.local.is_leader())
        else {
            return self.progress.0.clear();
        };
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let invited: Vec<(NodeId, Member)> = (membership.nodes())
            .filter(|(id, member)| !voters.contains(id) && member.promotion != Promotion::Manual)
            .map(|(id, member)| (*id, member.clone()))
            .collect();
        self.progress
            .0
            .retain(|id, _| invited.iter().any(|(invited_id, _)| invited_id == id));
        if invited.is_empty() {
            return;
        }
        let last_index = self.local.raft().map_or(0, |raft| {
            raft.metrics().borrow_watched().last_log_index.unwrap_or(0)
        });
        let states = self.monitor.member_states();
        let now = self.local.clock.boot();
        let mut learners = Vec::new();
        for (id, member) in &invited {
            let state = states.iter().find(|state| state.node_id == *id);
            let matched = state.and_then(|state| state.matched);
            let has_caught_up = state.is_some_and(|state| state.reachable)
                && matched.is_some_and(|matched| matched + PROMOTE_LAG_MAX >= last_index);
            learners.push(Learner {
                id: *id,
                promotion: member.promotion,
                has_caught_up,
            });
            let is_receiving_snapshot = self.local.snapshot_receivers.contains(*id, now);
            if !has_caught_up
                && member.promotion == Promotion::WhenCaughtUp
                && self
                    .progress
                    .is_stuck(*id, matched, is_receiving_snapshot, now)
            {
                tracing::warn!(
                    target: LOG_TARGET,
                    node = id,
                    "removing a node that joined by invitation because it has not replicated anything for 5 minutes; join it to the cluster again"
                );
                self.progress.0.remove(id);
                return log_if_failed(self.membership.remove(*id).await);
            }
        }
        match next_step(voters.len(), &learners) {
            AdmissionStep::None => {}
            AdmissionStep::Promote(ready) => {
                tracing::info!(target: LOG_TARGET, nodes = ?ready, "new nodes have caught up and are being promoted to voters");
                log_if_failed(
                    self.membership
                        .propose_change(ChangeMembers::AddVoterIds(ready), true)
                        .await,
                );
            }
            AdmissionStep::Wait(id) => {
                tracing::info!(
                    target: LOG_TARGET,
                    node = id,
                    "a new node has caught up; it will be promoted to voter together with a third node"
                );
                let Some((_, member)) = invited
                    .into_iter()
                    .find(|(invited_id, _)| *invited_id == id)
                else {
                    return;
                };
                let waiting = Member {
                    promotion: Promotion::WithNextLearner,
                    ..member
                };
                log_if_failed(
                    self.membership
                        .propose_change(ChangeMembers::SetNodes([(id, waiting)].into()), true)
                        .await,
                );
            }
        }
    }
}

/// Logs a failed change. The next check retries it.
fn log_if_failed(result: Result<LogIndex, MembershipError>) {
    if let Err(error) = result {
        tracing::debug!(target: LOG_TARGET, %error, "the membership was not changed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learner(id: NodeId, promotion: Promotion, has_caught_up: bool) -> Learner {
        Learner {
            id,
            promotion,
            has_caught_up,
        }
    }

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
        let new = Promotion::WhenCaughtUp;
        let waiting = Promotion::WithNextLearner;
        assert_eq!(next_step(1, &[learner(2, new, false)]), AdmissionStep::None);
        assert_eq!(
            next_step(1, &[learner(2, new, true)]),
            AdmissionStep::Wait(2)
        );
        assert_eq!(
            next_step(1, &[learner(2, waiting, true), learner(3, new, false)]),
            AdmissionStep::None
        );
        assert_eq!(
            next_step(1, &[learner(2, waiting, true), learner(3, new, true)]),
            AdmissionStep::Promote([2, 3].into())
        );
        assert_eq!(
            next_step(1, &[learner(2, waiting, false), learner(3, new, true)]),
            AdmissionStep::Wait(3),
            "a lagging learner does not count as the third node"
        );
        assert_eq!(
            next_step(3, &[learner(4, new, true)]),
            AdmissionStep::Promote([4].into())
        );
    }
}
