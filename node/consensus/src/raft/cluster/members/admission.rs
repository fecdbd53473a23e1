//! Admits nodes that join by invitation. The leader adds such a node as a learner and later
//! promotes it to voter.
//!
//! A cluster with two voters stops when either one fails, so it is less available than a single
//! node. The second node therefore waits for a third, and both are promoted in one membership
//! change.

use super::former_self::ArrivingNode;
use super::membership::{MEMBERS_MAX, Membership, check_addresses};
use crate::raft::cluster::membership_error::{Changed, MembershipError};
use crate::raft::cluster::monitor::{MemberMonitor, PROMOTE_LAG_MAX};
use crate::raft::cluster::reads::Reads;
use crate::raft::cluster::writes::Writes;
use crate::raft::engine::types::{Member, Promotion};
use crate::raft::peers::join::check_address;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::Newcomer;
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
    local: Arc<Local>,
    reads: Arc<Reads>,
    writes: Arc<Writes>,
    membership: Arc<Membership>,
    /// Serializes admissions so that two nodes cannot get the same ID.
    turn: AsyncMutex<()>,
}

impl Admission {
    pub(crate) fn new(
        local: Arc<Local>,
        reads: Arc<Reads>,
        writes: Arc<Writes>,
        membership: Arc<Membership>,
    ) -> Self {
        Self {
            local,
            reads,
            writes,
            membership,
            turn: AsyncMutex::default(),
        }
    }

    /// Adds an invited node as a learner. A node that retries, for example after a crash, keeps its
    /// ID.
    pub(crate) async fn admit(&self, new: Newcomer) -> Changed {
        check_addresses(&new.peer, &new.api)?;
        let _turn = self.turn.lock().await;
        if !self.local.is_leader() || self.reads.barrier().await.is_err() {
            return Err(MembershipError::NoLeader);
        }
        let refused = |why: String| Err(MembershipError::Refused(why));
        let (invitation, removed_as) = {
            let state = self.local.view.read();
            (
                state
                    .invitation(new.invitation)
                    .map(|it| Invitation::clone(it)),
                state.retired_store(new.store_uuid),
            )
        };
        let Some(invitation) = invitation else {
            return refused("the invitation was revoked: make another one".to_owned());
        };
        if let Some(why) = invitation.refusal(new.store_uuid, self.local.time.now()) {
            return refused(why.to_string());
        }
        if let Some(id) = removed_as {
            return refused(format!(
                "this data directory belonged to node {id}, which was removed from the cluster: join with an empty one"
            ));
        }
        let members = self.local.members();
        let known = members
            .iter()
            .find(|(_, store)| *store == new.store_uuid)
            .and_then(|(id, _)| Some((*id, self.local.member(*id)?)));
        if let Some((id, member)) = known {
            return match member.key {
                Some(key) if key != new.key => refused(format!(
                    "this data directory belongs to node {id}, but its file node.key was replaced: restore the file"
                )),
                _ => self.note_use(&new, id).await,
            };
        }
        if members.len() >= MEMBERS_MAX {
            return refused(format!(
                "the cluster has {MEMBERS_MAX} members, which is the maximum: remove one first"
            ));
        }
        if let Err(why) = check_address(&self.local.tls, &new.peer, new.key).await {
            let port = new.peer.rsplit_once(':').map_or("", |(_, port)| port);
            return refused(format!(
                "node {} cannot reach the new node at {} ({why}): open port {port} between the machines, or name another address with --advertise",
                self.local.node_id(),
                new.peer
            ));
        }
        self.membership
            .remove_former_self(&ArrivingNode {
                peer: &new.peer,
                key: new.key,
                store_uuid: new.store_uuid,
            })
            .await?;
        let id = self.unused_id(&new.peer);
        let (peer, api, promotion) = (
            new.peer.clone(),
            new.api.clone(),
            Promotion::OnceCaughtUp(()),
        );
        let member = Member {
            peer,
            api,
            store_uuid: new.store_uuid,
            key: Some(new.key),
            promotion,
        };
        self.membership
            .write(ChangeMembers::AddNodes([(id, member)].into()), true)
            .await?;
        self.note_use(&new, id).await
    }

    /// Records the use of the invitation. If it has since expired or been revoked, removes the new
    /// member.
    async fn note_use(&self, new: &Newcomer, id: NodeId) -> Changed {
        let used = UseInvitation {
            id: new.invitation,
            store_uuid: new.store_uuid,
        };
        let done = self
            .writes
            .propose(random::command_id(), Command::UseInvitation(used))
            .await?;
        if let Outcome::Refused(_) = done.outcome {
            self.membership.remove(id).await?;
            return Err(MembershipError::Refused(
                "the invitation was revoked or has expired in the meantime: make another one"
                    .to_owned(),
            ));
        }
        Ok(done.index)
    }

    /// Returns the ID configured for this address in `cluster.peers` if it is free, as it is after
    /// a recovery. Otherwise, returns the lowest unused ID.
    fn unused_id(&self, address: &str) -> NodeId {
        let state = self.local.view.read();
        let listed = self.local.settings.peers.iter();
        (listed.filter(|it| it.peer == address).map(|it| it.node_id))
            .chain(1..)
            .find(|id| self.local.member(*id).is_none() && state.retired(*id).is_none())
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
        receives_snapshot: bool,
        now: BootTime,
    ) -> bool {
        let (seen, since) = self.0.entry(id).or_insert((matched, now));
        if *seen != matched || receives_snapshot {
            (*seen, *since) = (matched, now);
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
        [one] if voters == 1 && one.promotion == Promotion::OnceCaughtUp(()) => {
            AdmissionStep::Wait(one.id)
        }
        [_] if voters == 1 => AdmissionStep::None,
        ready => AdmissionStep::Promote(ready.iter().map(|learner| learner.id).collect()),
    }
}

/// Manages the learners that joined by invitation.
pub(crate) struct InvitedLearners {
    local: Arc<Local>,
    monitor: Arc<MemberMonitor>,
    membership: Arc<Membership>,
    progress: LearnerProgress,
}

impl InvitedLearners {
    pub(crate) fn new(
        local: Arc<Local>,
        monitor: Arc<MemberMonitor>,
        membership: Arc<Membership>,
    ) -> Self {
        Self {
            local,
            monitor,
            membership,
            progress: LearnerProgress::default(),
        }
    }

    /// Promotes the invited learners that have caught up, and removes any that are stuck.
    pub(crate) async fn look_after(&mut self) {
        let Some(membership) = self
            .local
            .effective_membership()
            .filter(|_| self.local.is_leader())
        else {
            return self.progress.0.clear();
        };
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let invited: Vec<(NodeId, Member)> = (membership.nodes())
            .filter(|(id, member)| {
                !voters.contains(id) && member.promotion != Promotion::ByOperator(())
            })
            .map(|(id, member)| (*id, member.clone()))
            .collect();
        self.progress
            .0
            .retain(|id, _| invited.iter().any(|(invited, _)| invited == id));
        if invited.is_empty() {
            return;
        }
        let last = self.local.raft().map_or(0, |raft| {
            raft.metrics().borrow_watched().last_log_index.unwrap_or(0)
        });
        let (facts, now) = (self.monitor.member_facts(), self.local.clock.boot());
        let mut learners = Vec::new();
        for (id, member) in &invited {
            let facts = facts.iter().find(|facts| facts.node_id == *id);
            let matched = facts.and_then(|facts| facts.matched);
            let has_caught_up = facts.is_some_and(|facts| facts.reachable)
                && matched.is_some_and(|matched| matched + PROMOTE_LAG_MAX >= last);
            learners.push(Learner {
                id: *id,
                promotion: member.promotion,
                has_caught_up,
            });
            let receives_snapshot = self.local.snapshot_receivers.contains(*id, now);
            if !has_caught_up
                && member.promotion == Promotion::OnceCaughtUp(())
                && self.progress.is_stuck(*id, matched, receives_snapshot, now)
            {
                tracing::warn!(
                    target: LOG_TARGET,
                    node = id,
                    "removing a node that joined by invitation because it has not replicated anything for 5 minutes; join it to the cluster again"
                );
                self.progress.0.remove(id);
                return report(self.membership.remove(*id).await);
            }
        }
        match next_step(voters.len(), &learners) {
            AdmissionStep::None => {}
            AdmissionStep::Promote(ready) => {
                tracing::info!(target: LOG_TARGET, nodes = ?ready, "new nodes have caught up and are being promoted to voters");
                report(
                    self.membership
                        .write(ChangeMembers::AddVoterIds(ready), true)
                        .await,
                );
            }
            AdmissionStep::Wait(id) => {
                tracing::info!(
                    target: LOG_TARGET,
                    node = id,
                    "a new node has caught up; it will be promoted to voter together with a third node"
                );
                let Some((_, member)) = invited.into_iter().find(|(invited, _)| *invited == id)
                else {
                    return;
                };
                let waiting = Member {
                    promotion: Promotion::WithAnother(()),
                    ..member
                };
                report(
                    self.membership
                        .write(ChangeMembers::SetNodes([(id, waiting)].into()), true)
                        .await,
                );
            }
        }
    }
}

/// Logs a failed change. The next check retries it.
fn report(changed: Result<LogIndex, MembershipError>) {
    if let Err(error) = changed {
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
    fn receiving_a_snapshot_is_progress() {
        let mut progress = LearnerProgress::default();
        let mut stuck_at = |ms, matched, receives_snapshot| {
            progress.is_stuck(2, matched, receives_snapshot, BootTime(0).plus_ms(ms))
        };
        assert!(!stuck_at(0, None, false));
        assert!(!stuck_at(NO_PROGRESS_MAX_MS, None, true));
        assert!(!stuck_at(2 * NO_PROGRESS_MAX_MS - 1, None, false));
        assert!(!stuck_at(2 * NO_PROGRESS_MAX_MS, Some(7), false));
        assert!(!stuck_at(3 * NO_PROGRESS_MAX_MS - 1, Some(7), false));
        assert!(stuck_at(3 * NO_PROGRESS_MAX_MS, Some(7), false));
    }

    #[test]
    fn second_node_waits_for_a_third() {
        let (new, waiting) = (Promotion::OnceCaughtUp(()), Promotion::WithAnother(()));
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
            "a node that is away helps nobody"
        );
        assert_eq!(
            next_step(3, &[learner(4, new, true)]),
            AdmissionStep::Promote([4].into())
        );
    }
}
