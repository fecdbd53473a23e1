//! Membership changes.

use super::former_self::{ArrivingNode, former_selves};
use crate::raft::cluster::leadership::leading;
use crate::raft::cluster::membership_error::{Changed, MembershipError, not_a_member, only_voter};
use crate::raft::cluster::monitor::{MemberMonitor, PROMOTE_LAG_MAX};
use crate::raft::cluster::writes::Writes;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::engine::types::{Engine, Member, Promotion};
use crate::raft::peers::handshake::dial;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{Addresses, ConnectionKind, NewLearner, Replacement};
use curfew_model::codec::LAST_UNRECORDED_LEVEL;
use curfew_model::command::{Command, Outcome, RetireNode};
use curfew_model::domain::{NodeId, NodeKeyHash, StoreUuid};
use curfew_platform::clock::wait::{TimedOut, sleep, timeout};
use curfew_platform::random;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::type_config::alias::StoredMembershipOf;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::task::JoinError;

const LOG_TARGET: &str = "curfew_consensus::raft::cluster::membership";

pub(crate) const CHANGE_TIMEOUT_MS: u64 = 10_000;
/// Maximum number of voters and learners combined. A membership of this size fits in the store even
/// with the longest addresses.
pub(crate) const MEMBERS_MAX: usize = 32;
const ADDRESS_MAX_BYTES: usize = 262;
/// How long to wait for a learner to respond before rejecting its promotion. A newly added learner
/// may not have heard from the leader yet.
const ANSWER_WAIT_MS: u64 = 2_000;
const ANSWER_CHECK_INTERVAL_MS: u64 = 20;

/// A node to add to the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewMember {
    /// Must not have been used before.
    pub node_id: NodeId,
    /// The peer listener's address.
    pub peer: String,
    /// The API listener's address.
    pub api: String,
    /// If set, the node's store must have this UUID.
    pub store_uuid: Option<StoreUuid>,
}

/// Validates a member's addresses. Their length is limited because a committed membership that does
/// not fit in the store would stop every node.
pub(crate) fn check_addresses(peer: &str, api: &str) -> Result<(), MembershipError> {
    if peer.len().max(api.len()) > ADDRESS_MAX_BYTES {
        return Err(MembershipError::Refused(format!(
            "the address is too long: use at most {ADDRESS_MAX_BYTES} bytes"
        )));
    }
    let has_port = peer.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if has_port {
        Ok(())
    } else {
        Err(MembershipError::Refused(format!(
            "peer address {peer:?} is not a host and a port, such as 10.0.0.4:7402"
        )))
    }
}

/// Executes membership changes on the leader.
pub(crate) struct Membership {
    local: Arc<Local>,
    writes: Arc<Writes>,
    applied: AppliedIndex,
    monitor: Arc<MemberMonitor>,
    /// Serializes writes of the membership and the format level.
    turn: Arc<AsyncMutex<()>>,
    /// Held for the duration of a membership change, including the wait for `write_lock`.
    changing: Arc<AsyncMutex<()>>,
}

impl Membership {
    pub(crate) fn new(
        local: Arc<Local>,
        writes: Arc<Writes>,
        applied: AppliedIndex,
        monitor: Arc<MemberMonitor>,
    ) -> Self {
        Self {
            local,
            writes,
            applied,
            monitor,
            turn: Arc::default(),
            changing: Arc::default(),
        }
    }

    pub(crate) async fn add_learner(&self, new: NewLearner) -> Changed {
        check_addresses(&new.peer, &new.api)?;
        if self.local.view.read().retired(new.node_id).is_some() {
            let id = new.node_id;
            return Err(MembershipError::Refused(format!(
                "node id {id} was used before and is never used again; choose another"
            )));
        }
        let hello = dial(
            &self.local,
            Some(new.node_id),
            &new.peer,
            ConnectionKind::Calls(()),
        )
        .await;
        let hello = hello
            .map_err(|error| {
                MembershipError::Refused(format!("node {} at {}: {error}", new.node_id, new.peer))
            })?
            .hello;
        if hello.protocol < self.local.protocol() {
            return Err(MembershipError::Refused(format!(
                "node {} runs an earlier release: upgrade it first",
                new.node_id
            )));
        }
        if new.store_uuid.is_some_and(|uuid| uuid != hello.store_uuid) {
            return Err(MembershipError::Refused(format!(
                "node {} has store {}, which is not the one in the request",
                new.node_id, hello.store_uuid
            )));
        }
        if !hello.empty && hello.cluster != self.local.cluster_id() {
            return Err(MembershipError::Refused(format!(
                "node {} is not empty: move its data directory aside and restart it",
                new.node_id
            )));
        }
        let members = self.local.members();
        if members.len() >= MEMBERS_MAX && !members.iter().any(|(id, _)| *id == new.node_id) {
            return Err(MembershipError::Refused(format!(
                "the cluster has {MEMBERS_MAX} members, which is the maximum: remove one first"
            )));
        }
        let member = Member {
            peer: new.peer,
            api: new.api,
            store_uuid: hello.store_uuid,
            key: Some(hello.key),
            promotion: Promotion::default(),
        };
        if let Some(known) = self.local.member(new.node_id) {
            return if (Member {
                promotion: member.promotion,
                ..known
            }) == member
            {
                Ok(self.applied.get())
            } else {
                Err(MembershipError::Refused(format!(
                    "node {} is already a member, with other addresses",
                    new.node_id
                )))
            };
        }
        self.remove_former_self(&ArrivingNode {
            peer: &member.peer,
            key: hello.key,
            store_uuid: hello.store_uuid,
        })
        .await?;
        self.write(
            ChangeMembers::AddNodes([(new.node_id, member)].into()),
            true,
        )
        .await
    }

    pub(crate) async fn promote(&self, id: NodeId) -> Changed {
        let membership = self.uniform_membership()?;
        if membership.get_node(&id).is_none() {
            return Err(not_a_member(id));
        }
        if membership.voter_ids().any(|voter| voter == id) {
            return Ok(self.applied.get());
        }
        self.must_have_caught_up(id).await?;
        self.must_keep_a_majority(&membership.voter_ids().chain([id]).collect())?;
        self.write(ChangeMembers::AddVoterIds([id].into()), true)
            .await
    }

    /// Rejects a learner that is lagging or unreachable. A stopped learner may have an up-to-date
    /// log, but could not vote.
    async fn must_have_caught_up(&self, id: NodeId) -> Result<(), MembershipError> {
        let (raft, _) = leading(&self.local)?;
        let answering = async {
            while !self.monitor.answers(id) {
                sleep(Duration::from_millis(ANSWER_CHECK_INTERVAL_MS)).await;
            }
        };
        if timeout(Duration::from_millis(ANSWER_WAIT_MS), answering)
            .await
            .is_err()
        {
            return Err(MembershipError::Refused(format!(
                "node {id} does not answer; promote it when it runs"
            )));
        }
        let metrics = raft.metrics().borrow_watched().clone();
        let matched = metrics
            .replication
            .as_ref()
            .and_then(|all| all.get(&id).cloned().flatten())
            .map_or(0, |at| at.index());
        let last = metrics.last_log_index.unwrap_or(0);
        if matched + PROMOTE_LAG_MAX < last {
            return Err(MembershipError::Refused(format!(
                "node {id} has {matched} of {last} entries; promote it when it has caught up"
            )));
        }
        Ok(())
    }

    /// Rejects a voter set without a reachable majority, because it could not commit any writes.
    fn must_keep_a_majority(&self, voters: &BTreeSet<NodeId>) -> Result<(), MembershipError> {
        let facts = self.monitor.member_facts();
        let (there, silent): (Vec<NodeId>, Vec<NodeId>) = voters.iter().partition(|id| {
            **id == self.local.node_id()
                || facts
                    .iter()
                    .any(|member| member.node_id == **id && member.reachable)
        });
        let majority = voters.len() / 2 + 1;
        if there.len() >= majority {
            return Ok(());
        }
        let silent: Vec<_> = silent.iter().map(ToString::to_string).collect();
        Err(MembershipError::Refused(format!(
            "the cluster would stop: {} of {} voters would answer, and a majority is {majority}. Bring back node {} first",
            there.len(),
            voters.len(),
            silent.join(" or ")
        )))
    }

    pub(crate) async fn demote(&self, id: NodeId) -> Changed {
        let membership = self.uniform_membership()?;
        let member = membership
            .get_node(&id)
            .cloned()
            .ok_or_else(|| not_a_member(id))?;
        let mut voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let is_voter = voters.remove(&id);
        if is_voter {
            if voters.is_empty() {
                return Err(only_voter(id));
            }
            if id == self.local.node_id() {
                return Err(MembershipError::IsLeader);
            }
            self.must_keep_a_majority(&voters)?;
        }
        if member.promotion != Promotion::default() {
            // Disable automatic promotion, even if the member is still a learner.
            let plain = Member {
                promotion: Promotion::default(),
                ..member
            };
            self.write(ChangeMembers::SetNodes([(id, plain)].into()), true)
                .await?;
        }
        if !is_voter {
            return Ok(self.applied.get());
        }
        self.write(ChangeMembers::RemoveVoters([id].into()), true)
            .await
    }

    /// Swaps two members in a single change, so that the number of voters does not temporarily
    /// drop.
    pub(crate) async fn replace(&self, Replacement { old, new }: Replacement) -> Changed {
        let membership = self.uniform_membership()?;
        let leaving = membership
            .get_node(&old)
            .cloned()
            .ok_or_else(|| not_a_member(old))?;
        if old == new {
            return Err(MembershipError::Refused(format!(
                "node {old} cannot replace itself"
            )));
        }
        if membership.get_node(&new).is_none() {
            let how = "let it join first, with an invitation from `curfew cluster invite`";
            return Err(MembershipError::NotAMember(format!(
                "node {new} is not a member: {how}"
            )));
        }
        if old == self.local.node_id() {
            return Err(MembershipError::IsLeader);
        }
        let mut voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        if !voters.contains(&new) {
            self.must_have_caught_up(new).await?;
        }
        voters.remove(&old);
        voters.insert(new);
        self.must_keep_a_majority(&voters)?;
        self.retire(old, leaving.store_uuid).await?;
        if membership.voter_ids().any(|voter| voter == old) {
            return self
                .write(ChangeMembers::ReplaceAllVoters(voters), false)
                .await;
        }
        self.write(ChangeMembers::ReplaceAllVoters(voters), false)
            .await?;
        self.write(ChangeMembers::RemoveNodes([old].into()), false)
            .await
    }

    /// Removes a member. Its ID is retired first, so that no other store can claim it even if a
    /// later step fails. Peers keep talking to the node until it leaves the membership, so that it
    /// can help commit its own removal.
    pub(crate) async fn remove(&self, id: NodeId) -> Changed {
        let membership = self.uniform_membership()?;
        let member = membership
            .get_node(&id)
            .cloned()
            .ok_or_else(|| not_a_member(id))?;
        let mut voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let is_voter = voters.remove(&id);
        if is_voter && voters.is_empty() {
            return Err(only_voter(id));
        }
        if id == self.local.node_id() {
            return Err(MembershipError::IsLeader);
        }
        if is_voter {
            self.must_keep_a_majority(&voters)?;
        }
        self.retire(id, member.store_uuid).await?;
        let change = if is_voter {
            ChangeMembers::RemoveVoters([id].into())
        } else {
            ChangeMembers::RemoveNodes([id].into())
        };
        self.write(change, false).await
    }

    /// Removes any unreachable member whose address now belongs to the new node.
    pub(crate) async fn remove_former_self(
        &self,
        new: &ArrivingNode<'_>,
    ) -> Result<(), MembershipError> {
        for id in former_selves(&self.local, &self.monitor, new).await? {
            tracing::info!(
                target: LOG_TARGET,
                node = id,
                peer = new.peer,
                "a new node is replacing an unresponsive member that had the same address"
            );
            self.remove(id).await?;
        }
        Ok(())
    }

    async fn retire(&self, node_id: NodeId, store_uuid: StoreUuid) -> Result<(), MembershipError> {
        let retire = Command::RetireNode(RetireNode {
            node_id,
            store_uuid,
        });
        match self
            .writes
            .propose(random::command_id(), retire)
            .await?
            .outcome
        {
            Outcome::Refused(_) => Err(MembershipError::Refused(
                "this cluster has removed as many nodes as it can remember".to_owned(),
            )),
            _ => Ok(()),
        }
    }

    /// Completes a membership change that a previous leader left in joint consensus. Until then,
    /// the cluster needs a majority of both the old and the new voters.
    pub(crate) async fn finish_change(&self) {
        let Ok((raft, membership)) = leading(&self.local) else {
            return;
        };
        let is_committed = raft
            .metrics()
            .borrow_watched()
            .committed_membership_config
            .log_id()
            == membership.log_id();
        let Some(voters) = membership
            .membership()
            .get_joint_config()
            .last()
            .filter(|_| is_joint(&membership) && is_committed)
        else {
            return;
        };
        let Ok(turn) = try_to_hold(&self.turn) else {
            return;
        };
        let change = ChangeMembers::ReplaceAllVoters(voters.clone());
        match self.write_step(change, false, [turn]).await {
            Ok(index) => {
                tracing::info!(target: LOG_TARGET, index, ?voters, "finished a membership change")
            }
            Err(error) => {
                tracing::debug!(target: LOG_TARGET, %error, "a membership change has not finished yet")
            }
        }
    }

    /// Returns this leader's membership, or an error during joint consensus. A second change would
    /// start from the first one's new voters, which might exclude the leader.
    fn uniform_membership(&self) -> Result<Arc<StoredMembershipOf<Engine>>, MembershipError> {
        let (_, membership) = leading(&self.local)?;
        if is_joint(&membership) {
            return Err(MembershipError::UnderWay);
        }
        // A node can be elected during the joint phase of its own removal, and briefly remains the
        // leader afterward.
        match membership.get_node(&self.local.node_id()) {
            Some(_) => Ok(membership),
            None => Err(MembershipError::NoLeader),
        }
    }

    /// Proposes a change and waits for the result, with a timeout. Fails if another change is in
    /// progress, because that could invalidate the caller's checks. Waits for any address or format
    /// level update to finish.
    pub(crate) async fn write(
        &self,
        change: ChangeMembers<NodeId, Member>,
        retain: bool,
    ) -> Changed {
        let changing = try_to_hold(&self.changing)?;
        self.uniform_membership()?;
        let turn = timeout(CHANGE, self.turn.clone().lock_owned()).await;
        let turn = turn.map_err(|TimedOut| MembershipError::UnderWay)?;
        self.uniform_membership()?;
        self.write_step(change, retain, [changing, turn]).await
    }

    /// Submits a change to openraft and waits for the result, with a timeout. The change runs in
    /// its own task so that a canceled caller cannot leave the cluster in joint consensus.
    async fn write_step<const N: usize>(
        &self,
        change: ChangeMembers<NodeId, Member>,
        retain: bool,
        held: [OwnedMutexGuard<()>; N],
    ) -> Changed {
        let raft = self
            .local
            .raft()
            .cloned()
            .ok_or(MembershipError::NoLeader)?;
        let writing = tokio::spawn(async move {
            let written = raft.change_membership(change, retain).await;
            drop(held);
            written
        });
        result_of_change(timeout(CHANGE, writing).await)
    }

    /// On the leader, raises the cluster's format level to the highest one that all members
    /// support. Holding the lock prevents an older node from joining in the meantime.
    pub(crate) async fn raise_level(&self) {
        let Ok(_turn) = self.turn.try_lock() else {
            return;
        };
        let present = (self.local.view.read().cluster()).map(|facts| facts.format_level);
        let level = self.local.common_protocol();
        if !self.local.is_leader()
            || level <= LAST_UNRECORDED_LEVEL
            || present.is_none_or(|present| present >= level)
        {
            return;
        }
        let raise = Command::RaiseLevel(level);
        match self.writes.propose(random::command_id(), raise).await {
            Ok(_) => tracing::info!(
                target: LOG_TARGET,
                level,
                "all members support a newer format level; the cluster uses it from now on"
            ),
            Err(error) => {
                tracing::debug!(target: LOG_TARGET, %error, "the format level was not raised; the leader will retry")
            }
        }
    }

    /// Updates a member's addresses, and records its TLS key if the membership has none. The
    /// handshake has already rejected any key that differs from the recorded one.
    pub(crate) async fn set_addresses(
        &self,
        id: NodeId,
        key: NodeKeyHash,
        addresses: Addresses,
    ) -> Changed {
        check_addresses(&addresses.peer, &addresses.api)?;
        let (_, membership) = leading(&self.local)?;
        let known = membership
            .get_node(&id)
            .cloned()
            .ok_or_else(|| not_a_member(id))?;
        let member = Member {
            peer: addresses.peer,
            api: addresses.api,
            key: Some(key),
            ..known.clone()
        };
        if member == known {
            return Ok(self.applied.get());
        }
        // Don't wait for the lock, because the member could be removed in the meantime and this
        // write would restore it. The node will retry.
        let turn = try_to_hold(&self.turn)?;
        self.uniform_membership()?;
        let change = ChangeMembers::SetNodes([(id, member)].into());
        self.write_step(change, true, [turn]).await
    }
}

fn try_to_hold(lock: &Arc<AsyncMutex<()>>) -> Result<OwnedMutexGuard<()>, MembershipError> {
    let held = lock.clone().try_lock_owned();
    held.map_err(|_| MembershipError::UnderWay)
}

const CHANGE: Duration = Duration::from_millis(CHANGE_TIMEOUT_MS);

/// Returns whether the membership is in joint consensus.
fn is_joint(membership: &StoredMembershipOf<Engine>) -> bool {
    membership.membership().get_joint_config().len() > 1
}

type MembershipWritten =
    Result<ClientWriteResponse<Engine>, RaftError<Engine, ClientWriteError<Engine>>>;

fn result_of_change(written: Result<Result<MembershipWritten, JoinError>, TimedOut>) -> Changed {
    match written {
        Ok(Ok(Ok(response))) => Ok(response.log_id.index()),
        Ok(Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))))) => {
            Err(MembershipError::NoLeader)
        }
        Ok(Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))))) => {
            Err(refusal(&error))
        }
        Ok(Ok(Err(_)) | Err(_)) | Err(_) => Err(MembershipError::Unknown),
    }
}

fn refusal(
    error: &openraft::type_config::alias::ChangeMembershipErrorOf<Engine>,
) -> MembershipError {
    match error {
        ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_) => {
            MembershipError::UnderWay
        }
        other => MembershipError::Refused(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::propose::{NotDone, ProposeError};
    use crate::raft::engine::types::encode_membership;
    use crate::raft::testing::{Plan, TestNode, change_membership, new_session, wait_for};
    use curfew_model::domain::AuditRecord;
    use curfew_store::MEMBERSHIP_BYTES_MAX;
    use openraft::Membership;
    use std::collections::BTreeMap;

    #[test]
    fn peer_address_needs_host_and_port() {
        for good in ["10.0.0.4:7402", "node-4.example:7402", "[::1]:7402"] {
            assert_eq!(check_addresses(good, ""), Ok(()), "{good}");
        }
        for wrong in [
            "",
            "7402",
            ":7402",
            "node-4.example",
            "node-4.example:0",
            "node-4.example:x",
        ] {
            assert!(check_addresses(wrong, "").is_err(), "{wrong:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn silent_learner_is_not_promoted() {
        let leader = TestNode::alone(Plan::new(1)).await;
        let learner = TestNode::joining(Plan::new(2), &leader).await;
        leader.add_learner(&learner).await;
        change_membership(|| leader.cluster.promote(2)).await;
        change_membership(|| leader.cluster.remove(2)).await;
        let silent = TestNode::joining(Plan::new(3), &leader).await;
        leader.add_learner(&silent).await;
        let monitor = &leader.cluster.0.monitor;
        wait_for("the learner responds", || monitor.answers(3)).await;
        silent.cluster.shutdown().await.expect("stopped");
        drop(silent);
        wait_for("the learner is silent", || {
            leader
                .cluster
                .0
                .monitor
                .member_facts()
                .iter()
                .any(|member| member.node_id == 3 && !member.reachable)
        })
        .await;
        let refused = leader
            .cluster
            .promote(3)
            .await
            .expect_err("refused")
            .to_string();
        assert!(refused.contains("does not answer"), "{refused}");
        leader.start_session().await.expect("the cluster goes on");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn demoted_learner_waits_for_no_vote() {
        let leader = TestNode::alone(Plan::new(1)).await;
        let learner = TestNode::joining(Plan::new(2), &leader).await;
        let (cluster, local) = (&leader.cluster, &leader.cluster.0.local);
        leader.add_learner(&learner).await;
        let invited = Member {
            promotion: Promotion::WithAnother(()),
            ..local.member(2).expect("a member")
        };
        let change = ChangeMembers::SetNodes([(2, invited)].into());
        let raft = local.raft().expect("it runs");
        raft.change_membership(change, true).await.expect("changed");
        let promotion = || local.member(2).map(|member| member.promotion);
        wait_for("node 2 waits for its vote", || {
            promotion() == Some(Promotion::WithAnother(()))
        })
        .await;
        change_membership(|| cluster.demote(2)).await;
        wait_for("only the operator promotes node 2", || {
            promotion() == Some(Promotion::ByOperator(()))
        })
        .await;
    }

    async fn cluster_of(ids: std::ops::RangeInclusive<NodeId>) -> Vec<TestNode> {
        let nodes = TestNode::together(ids.map(Plan::new).collect()).await;
        nodes[0].take_leadership().await;
        let monitor = &nodes[0].cluster.0.monitor;
        wait_for("the followers respond", || {
            (nodes[1..].iter()).all(|node| monitor.answers(node.cluster.node_id()))
        })
        .await;
        nodes
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn change_that_loses_the_majority_is_refused() {
        let nodes = cluster_of(1..=3).await;
        nodes[2].cluster.shutdown().await.expect("stopped");
        let facts = || nodes[0].cluster.0.monitor.member_facts();
        wait_for("node 3 is silent", || {
            facts()
                .iter()
                .any(|member| member.node_id == 3 && !member.reachable)
        })
        .await;
        for refused in [
            nodes[0].cluster.remove(2).await,
            nodes[0].cluster.demote(2).await,
        ] {
            let refused = refused.expect_err("refused").to_string();
            assert!(
                refused.contains("a majority is 2. Bring back node 3"),
                "{refused}"
            );
        }
        change_membership(|| nodes[0].cluster.remove(3)).await;
        nodes[0].start_session().await.expect("the cluster goes on");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn removal_waits_for_a_write_of_addresses() {
        let nodes = cluster_of(1..=3).await;
        let changes = &nodes[0].cluster.0.changes.membership;
        nodes[0].start_session().await.expect("the leader writes");
        let facts = || changes.monitor.member_facts();
        wait_for("the others answer", || {
            (facts().iter())
                .filter(|it| it.node_id != 1 && it.reachable)
                .count()
                == 2
        })
        .await;
        let turn = changes.turn.lock().await;
        let meanwhile = async {
            wait_for("the removal waits", || changes.changing.try_lock().is_err()).await;
            let second = changes.demote(2).await;
            drop(turn);
            second
        };
        let (removed, second) = tokio::join!(changes.remove(3), meanwhile);
        removed.expect("node 3 is removed");
        assert_eq!(second, Err(MembershipError::UnderWay));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_removal_begins_between_two_steps() {
        let nodes = cluster_of(1..=3).await;
        let (cluster, changes) = (&nodes[0].cluster, &nodes[0].cluster.0.changes.membership);
        nodes[0].start_session().await.expect("the leader writes");
        // Holding the lock prevents the leader from finishing the change.
        let turn = changes.turn.lock().await;
        let (raft, present) = leading(&changes.local).expect("it leads");
        let members = present.nodes().map(|(id, member)| (*id, member.clone()));
        let members: std::collections::BTreeMap<_, _> = members.collect();
        let joint = openraft::Membership::new(vec![[1, 2, 3].into(), [1, 2].into()], members);
        let blank = openraft::EntryPayload::Blank;
        let appended = raft.append_membership(joint.expect("it is valid"), blank, []);
        appended.await.expect("it is committed");

        let refused = cluster.remove(2).await;
        assert!(
            matches!(refused, Err(MembershipError::UnderWay)),
            "{refused:?}"
        );
        assert_eq!(changes.local.view.read().retired(2), None);
        drop(turn);
        wait_for("the leader finishes the change", || cluster.voters().0 == 2).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn removed_leader_begins_no_change() {
        let nodes = cluster_of(1..=3).await;
        let changes = &nodes[0].cluster.0.changes.membership;
        nodes[0].start_session().await.expect("the leader writes");
        let (raft, _) = leading(&changes.local).expect("it leads");
        let _turn = changes.turn.lock().await;
        let removal = raft.change_membership(ChangeMembers::RemoveVoters([1].into()), false);
        removal.await.expect("it is committed");
        wait_for("node 1 sees that it is removed", || {
            let metrics = raft.metrics().borrow_watched().clone();
            metrics.membership_config.get_node(&1).is_none()
        })
        .await;
        let refused = changes.uniform_membership().map(drop);
        assert!(
            matches!(refused, Err(MembershipError::NoLeader)),
            "{refused:?}"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn removed_node_still_writes_its_last_calls() {
        let nodes = cluster_of(1..=3).await;
        let audit = Command::Audit(vec![AuditRecord::default()]);
        change_membership(|| nodes[2].cluster.remove(3)).await;
        assert_eq!(nodes[2].propose_once(audit).await, Ok(Outcome::Count(1)));
        assert_eq!(
            nodes[2].propose_once(new_session(None)).await,
            Err(ProposeError::NotDone(NotDone::Removed)),
            "nothing else"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn node_takes_the_place_of_another() {
        let nodes = cluster_of(1..=3).await;
        let unknown = nodes[0]
            .cluster
            .replace(3, 4)
            .await
            .expect_err("refused")
            .to_string();
        assert!(
            unknown.contains("node 4 is not a member: let it join first"),
            "{unknown}"
        );
        let new = TestNode::joining(Plan::new(4), &nodes[0]).await;
        nodes[0].add_learner(&new).await;
        change_membership(|| nodes[1].cluster.replace(3, 4)).await;
        let voters = || {
            nodes[0]
                .cluster
                .0
                .local
                .committed_membership()
                .map(|stored| stored.voter_ids().collect::<Vec<_>>())
        };
        wait_for("node 4 has the vote of node 3", || {
            voters() == Some(vec![1, 2, 4])
        })
        .await;
        assert!(nodes[0].cluster.0.local.member(3).is_none());
        let refused = nodes[2].propose_once(new_session(None)).await;
        assert_eq!(
            refused,
            Err(ProposeError::NotDone(NotDone::Removed)),
            "a removed node says so at once"
        );
        change_membership(|| nodes[0].cluster.demote(4)).await;
        // openraft responds before it publishes its metrics.
        wait_for("node 4 has no vote", || voters() == Some(vec![1, 2])).await;
        assert!(
            nodes[0].cluster.0.local.member(4).is_some(),
            "it keeps its copy"
        );
    }

    /// Simulates a previous leader that failed during joint consensus.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn leader_finishes_a_joint_membership() {
        let leader = TestNode::alone(Plan::new(1)).await;
        let learner = TestNode::joining(Plan::new(2), &leader).await;
        leader.add_learner(&learner).await;
        let raft = leader.cluster.0.local.raft().expect("it runs");
        let nodes: BTreeMap<NodeId, Member> = {
            let metrics = raft.metrics().borrow_watched().clone();
            metrics
                .membership_config
                .nodes()
                .map(|(id, member)| (*id, member.clone()))
                .collect()
        };
        let joint =
            Membership::new(vec![[1].into(), [1, 2].into()], nodes).expect("a joint membership");
        raft.append_membership(joint, openraft::EntryPayload::Blank, [])
            .await
            .expect("written");
        let voters = || {
            leader
                .cluster
                .0
                .local
                .committed_membership()
                .map(|stored| stored.membership().get_joint_config().clone())
        };
        wait_for("the membership is uniform", || {
            voters() == Some(vec![[1, 2].into()])
        })
        .await;
    }

    #[test]
    fn the_largest_membership_fits_into_the_store() {
        let longest = format!("{}:65535", "a".repeat(ADDRESS_MAX_BYTES - 6));
        let key = Some(NodeKeyHash([255; 32]));
        let member = Member {
            peer: longest.clone(),
            api: longest.clone(),
            store_uuid: StoreUuid([255; 16]),
            key,
            promotion: Promotion::WithAnother(()),
        };
        assert!(
            check_addresses(&longest, &longest).is_ok()
                && check_addresses(&longest, &format!("a{longest}")).is_err()
        );
        let ids = (0..MEMBERS_MAX as NodeId).map(|n| NodeId::MAX - n);
        let nodes: BTreeMap<NodeId, Member> = ids.clone().map(|id| (id, member.clone())).collect();
        let joint = Membership::new(vec![ids.clone().collect(), ids.skip(1).collect()], nodes)
            .expect("a joint membership");
        assert!(encode_membership(&joint).len() <= MEMBERSHIP_BYTES_MAX);
    }
}
