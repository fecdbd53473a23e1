//! Membership changes.

use super::replaced_members::{JoiningNode, find_replaced_members};
use crate::raft::cluster::leadership::require_leader;
use crate::raft::cluster::membership_error::{
    MembershipError, MembershipResult, not_a_member_error, only_voter_error,
};
use crate::raft::cluster::monitor::{MemberMonitor, PROMOTE_LAG_MAX};
use crate::raft::cluster::writes::Writes;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::engine::types::{Member, Promotion, TypeConfig};
use crate::raft::peers::handshake::dial;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{
    Addresses, ConnectionKind, NewLearner, OLDEST_PROTOCOL, Replacement,
};
use curfew_model::command::{Command, Outcome, PeriodicTask, RetireNode};
use curfew_model::domain::{AuditRecord, NodeId, NodeKeyHash, StoreUuid};
use curfew_platform::clock::wait::{TimedOut, sleep, timeout};
use curfew_platform::random;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::type_config::alias::StoredMembershipOf;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::task::JoinError;

pub(crate) const CHANGE_TIMEOUT_MS: u64 = 10_000;
/// Maximum number of voters and learners combined. A membership of this size fits in the store even
/// with the longest addresses.
pub(crate) const MEMBERS_MAX: usize = 32;
const ADDRESS_MAX_BYTES: usize = 262;
/// How long to wait for a learner to respond before rejecting its promotion. A newly added learner
/// may not have heard from the leader yet.
const LEARNER_RESPONSE_TIMEOUT_MS: u64 = 2_000;
const LEARNER_POLL_INTERVAL_MS: u64 = 20;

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
        return Err(MembershipError::Rejected(format!(
            "the address is too long: use at most {ADDRESS_MAX_BYTES} bytes"
        )));
    }
    let has_port = peer.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if has_port {
        Ok(())
    } else {
        Err(MembershipError::Rejected(format!(
            "peer address {peer:?} is not a host and a port, such as 10.0.0.4:7402"
        )))
    }
}

/// Executes membership changes on the leader.
pub(crate) struct MembershipManager {
    local: Arc<LocalNode>,
    writes: Arc<Writes>,
    applied: AppliedIndex,
    monitor: Arc<MemberMonitor>,
    /// Serializes writes of the membership and the format level.
    write_lock: Arc<AsyncMutex<()>>,
    /// Held for the duration of a membership change, including the wait for `write_lock`.
    change_lock: Arc<AsyncMutex<()>>,
    /// The members that this node removed on its own. An operator's request to remove one succeeds.
    evicted: Mutex<BTreeSet<NodeId>>,
}

impl MembershipManager {
    /// Keeps the format level from being raised until the guard is dropped.
    #[cfg(test)]
    pub(crate) async fn hold_format_level(&self) -> OwnedMutexGuard<()> {
        self.write_lock.clone().lock_owned().await
    }

    pub(crate) fn new(
        local: Arc<LocalNode>,
        writes: Arc<Writes>,
        applied: AppliedIndex,
        monitor: Arc<MemberMonitor>,
    ) -> Self {
        Self {
            local,
            writes,
            applied,
            monitor,
            write_lock: Arc::default(),
            change_lock: Arc::default(),
            evicted: Mutex::default(),
        }
    }

    pub(crate) async fn add_learner(&self, learner: NewLearner) -> MembershipResult {
        check_addresses(&learner.peer, &learner.api)?;
        if self
            .local
            .view
            .read()
            .retired_store_uuid(learner.node_id)
            .is_some()
        {
            let id = learner.node_id;
            return Err(MembershipError::Rejected(format!(
                "node id {id} was used before and is never used again; choose another"
            )));
        }
        let connection = dial(
            &self.local,
            Some(learner.node_id),
            &learner.peer,
            ConnectionKind::Calls,
        )
        .await;
        let hello = connection
            .map_err(|error| {
                MembershipError::Rejected(format!(
                    "node {} at {}: {error}",
                    learner.node_id, learner.peer
                ))
            })?
            .hello;
        if hello.protocol < self.local.protocol() {
            return Err(MembershipError::Rejected(format!(
                "node {} runs an earlier release: upgrade it first",
                learner.node_id
            )));
        }
        if learner
            .store_uuid
            .is_some_and(|uuid| uuid != hello.store_uuid)
        {
            return Err(MembershipError::Rejected(format!(
                "node {} has store {}, which is not the one in the request",
                learner.node_id, hello.store_uuid
            )));
        }
        if !hello.is_empty && hello.cluster != self.local.cluster_id() {
            return Err(MembershipError::Rejected(format!(
                "node {} is not empty: move its data directory aside and restart it",
                learner.node_id
            )));
        }
        let members = self.local.members();
        if members.len() >= MEMBERS_MAX && !members.iter().any(|(id, _)| *id == learner.node_id) {
            return Err(MembershipError::Rejected(format!(
                "the cluster has {MEMBERS_MAX} members, which is the maximum: remove one first"
            )));
        }
        let member = Member {
            peer: learner.peer,
            api: learner.api,
            store_uuid: hello.store_uuid,
            key: Some(hello.key),
            promotion: Promotion::default(),
        };
        if let Some(existing) = self.local.member(learner.node_id) {
            return if (Member {
                promotion: member.promotion,
                ..existing
            }) == member
            {
                Ok(self.applied.get())
            } else {
                Err(MembershipError::Rejected(format!(
                    "node {} is already a member, with other addresses",
                    learner.node_id
                )))
            };
        }
        self.remove_replaced_members(&JoiningNode {
            peer: &member.peer,
            key: hello.key,
            store_uuid: hello.store_uuid,
        })
        .await?;
        self.propose_change(
            ChangeMembers::AddNodes([(learner.node_id, member)].into()),
            true,
        )
        .await
    }

    pub(crate) async fn promote(&self, id: NodeId) -> MembershipResult {
        let membership = self.uniform_membership()?;
        if membership.get_node(&id).is_none() {
            return Err(not_a_member_error(id));
        }
        if membership.voter_ids().any(|voter| voter == id) {
            return Ok(self.applied.get());
        }
        self.ensure_caught_up(id).await?;
        self.ensure_quorum_reachable(&membership.voter_ids().chain([id]).collect())?;
        self.propose_change(ChangeMembers::AddVoterIds([id].into()), true)
            .await
    }

    /// Rejects a learner that is lagging, unreachable, or too small. A stopped learner may have an up-to-date
    /// log, but could not vote.
    async fn ensure_caught_up(&self, id: NodeId) -> Result<(), MembershipError> {
        let (raft, _) = require_leader(&self.local)?;
        let wait_until_reachable = async {
            while !self.monitor.is_reachable(id) {
                sleep(Duration::from_millis(LEARNER_POLL_INTERVAL_MS)).await;
            }
        };
        if timeout(
            Duration::from_millis(LEARNER_RESPONSE_TIMEOUT_MS),
            wait_until_reachable,
        )
        .await
        .is_err()
        {
            return Err(MembershipError::Rejected(format!(
                "node {id} does not answer; promote it when it runs"
            )));
        }
        let needed = self.local.view.read().memory_to_vote();
        let report = self.local.known_peers.report(id);
        if report.is_some_and(|report| report.has_less_memory_than(needed)) {
            return Err(MembershipError::Rejected(format!(
                "node {id} has too little memory for the cluster's data; give it as much as the voters"
            )));
        }
        let metrics = raft.metrics().borrow_watched().clone();
        let matched = metrics
            .replication
            .as_ref()
            .and_then(|by_node| by_node.get(&id).cloned().flatten())
            .map_or(0, |log_id| log_id.index());
        let last_index = metrics.last_log_index.unwrap_or(0);
        if matched + PROMOTE_LAG_MAX < last_index {
            return Err(MembershipError::Rejected(format!(
                "node {id} has {matched} of {last_index} entries; promote it when it has caught up"
            )));
        }
        Ok(())
    }

    /// Rejects a voter set without a reachable majority, because it could not commit any writes.
    fn ensure_quorum_reachable(&self, voters: &BTreeSet<NodeId>) -> Result<(), MembershipError> {
        let states = self.monitor.member_states();
        let (reachable, unreachable): (Vec<NodeId>, Vec<NodeId>) = voters.iter().partition(|id| {
            **id == self.local.node_id()
                || states
                    .iter()
                    .any(|member| member.node_id == **id && member.reachable)
        });
        let majority = voters.len() / 2 + 1;
        if reachable.len() >= majority {
            return Ok(());
        }
        let unreachable: Vec<_> = unreachable.iter().map(ToString::to_string).collect();
        Err(MembershipError::Rejected(format!(
            "the cluster would stop: {} of {} voters would answer, and a majority is {majority}. Bring back node {} first",
            reachable.len(),
            voters.len(),
            unreachable.join(" or ")
        )))
    }

    pub(crate) async fn demote(&self, id: NodeId) -> MembershipResult {
        let membership = self.uniform_membership()?;
        let member = membership
            .get_node(&id)
            .cloned()
            .ok_or_else(|| not_a_member_error(id))?;
        let mut voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let is_voter = voters.remove(&id);
        if is_voter {
            if voters.is_empty() {
                return Err(only_voter_error(id));
            }
            if id == self.local.node_id() {
                return Err(MembershipError::IsLeader);
            }
            self.ensure_quorum_reachable(&voters)?;
        }
        if member.promotion != Promotion::default() {
            // Disable automatic promotion, even if the member is still a learner.
            let updated = Member {
                promotion: Promotion::default(),
                ..member
            };
            self.propose_change(ChangeMembers::SetNodes([(id, updated)].into()), true)
                .await?;
        }
        if !is_voter {
            return Ok(self.applied.get());
        }
        self.propose_change(ChangeMembers::RemoveVoters([id].into()), true)
            .await
    }

    /// Swaps two members in a single change, so that the number of voters does not temporarily
    /// drop.
    pub(crate) async fn replace(&self, Replacement { old, new }: Replacement) -> MembershipResult {
        if self.evicted.lock().contains(&old) {
            return self.promote(new).await;
        }
        let membership = self.uniform_membership()?;
        let old_member = membership
            .get_node(&old)
            .cloned()
            .ok_or_else(|| not_a_member_error(old))?;
        if old == new {
            return Err(MembershipError::Rejected(format!(
                "node {old} cannot replace itself"
            )));
        }
        if membership.get_node(&new).is_none() {
            let hint = "let it join first, with an invitation from `curfew cluster invite`";
            return Err(MembershipError::NotAMember(format!(
                "node {new} is not a member: {hint}"
            )));
        }
        if old == self.local.node_id() {
            return Err(MembershipError::IsLeader);
        }
        let mut voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        if !voters.contains(&new) {
            self.ensure_caught_up(new).await?;
        }
        voters.remove(&old);
        voters.insert(new);
        self.ensure_quorum_reachable(&voters)?;
        self.retire(old, old_member.store_uuid).await?;
        if membership.voter_ids().any(|voter| voter == old) {
            return self
                .propose_change(ChangeMembers::ReplaceAllVoters(voters), false)
                .await;
        }
        self.propose_change(ChangeMembers::ReplaceAllVoters(voters), false)
            .await?;
        self.propose_change(ChangeMembers::RemoveNodes([old].into()), false)
            .await
    }

    /// Removes a member. Its ID is retired first, so that no other store can claim it even if a
    /// later step fails. Peers keep talking to the node until it leaves the membership, so that it
    /// can help commit its own removal.
    pub(crate) async fn remove(&self, id: NodeId) -> MembershipResult {
        if self.evicted.lock().contains(&id) {
            return Ok(self.applied.get());
        }
        let membership = self.uniform_membership()?;
        let member = membership
            .get_node(&id)
            .cloned()
            .ok_or_else(|| not_a_member_error(id))?;
        let mut voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let is_voter = voters.remove(&id);
        if is_voter && voters.is_empty() {
            return Err(only_voter_error(id));
        }
        if id == self.local.node_id() {
            return Err(MembershipError::IsLeader);
        }
        if is_voter {
            self.ensure_quorum_reachable(&voters)?;
        }
        self.retire(id, member.store_uuid).await?;
        let change = if is_voter {
            ChangeMembers::RemoveVoters([id].into())
        } else {
            ChangeMembers::RemoveNodes([id].into())
        };
        self.propose_change(change, false).await
    }

    /// Removes any unreachable member whose address now belongs to the new node.
    pub(crate) async fn remove_replaced_members(
        &self,
        new_node: &JoiningNode<'_>,
    ) -> Result<(), MembershipError> {
        for id in find_replaced_members(&self.local, &self.monitor, new_node).await? {
            tracing::info!(
                node = id,
                peer = new_node.peer,
                "a new node is replacing an unresponsive member that had the same address"
            );
            let reason = format!("a new node has its address, {}", new_node.peer);
            self.audit(format!("remove node {id}"), reason).await?;
            self.evict(id).await?;
        }
        Ok(())
    }

    /// Removes a member without an operator's request.
    pub(super) async fn evict(&self, id: NodeId) -> MembershipResult {
        let index = self.remove(id).await?;
        self.evicted.lock().insert(id);
        Ok(index)
    }

    /// Records a change that the leader is about to make on its own. The record comes first, so
    /// that a crash can't leave a change without one.
    pub(super) async fn audit(&self, change: String, reason: String) -> MembershipResult {
        let command = Command::Audit(vec![AuditRecord {
            at: self.local.time.now(),
            key_name: "-".to_owned(),
            client: "-".to_owned(),
            method: "-".to_owned(),
            path: "automatic membership change".to_owned(),
            target: Some(change),
            reason: Some(reason),
            request_id: "-".to_owned(),
            status: 202,
            count: 1,
            ..AuditRecord::default()
        }]);
        Ok(self
            .writes
            .propose(random::command_id(), command)
            .await?
            .index)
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
            Outcome::Rejected(_) => Err(MembershipError::Rejected(
                "this cluster has removed as many nodes as it can remember".to_owned(),
            )),
            _ => Ok(()),
        }
    }

    /// Completes a membership change that a previous leader left in joint consensus. Until then,
    /// the cluster needs a majority of both the old and the new voters.
    pub(crate) async fn finish_joint_change(&self) {
        let Ok((raft, membership)) = require_leader(&self.local) else {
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
        let Ok(write_guard) = try_acquire(&self.write_lock) else {
            return;
        };
        let change = ChangeMembers::ReplaceAllVoters(voters.clone());
        // A removal retires the voter first. Any other voter that leaves becomes a learner.
        let is_retired = |id| self.local.view.read().retired_store_uuid(id).is_some();
        let retain = !membership
            .voter_ids()
            .any(|id| !voters.contains(&id) && is_retired(id));
        match self.propose_locked(change, retain, [write_guard]).await {
            Ok(index) => {
                tracing::info!(index, ?voters, "finished a membership change")
            }
            Err(error) => {
                tracing::debug!(%error, "a membership change has not finished yet")
            }
        }
    }

    /// Returns this leader's membership, or an error during joint consensus. A second change would
    /// start from the first one's new voters, which might exclude the leader.
    fn uniform_membership(&self) -> Result<Arc<StoredMembershipOf<TypeConfig>>, MembershipError> {
        let (_, membership) = require_leader(&self.local)?;
        if is_joint(&membership) {
            return Err(MembershipError::InProgress);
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
    pub(crate) async fn propose_change(
        &self,
        change: ChangeMembers<NodeId, Member>,
        retain: bool,
    ) -> MembershipResult {
        let change_guard = try_acquire(&self.change_lock)?;
        self.uniform_membership()?;
        let write_guard = timeout(CHANGE_TIMEOUT, self.write_lock.clone().lock_owned()).await;
        let write_guard = write_guard.map_err(|TimedOut| MembershipError::InProgress)?;
        self.uniform_membership()?;
        self.propose_locked(change, retain, [change_guard, write_guard])
            .await
    }

    /// Submits a change to openraft and waits for the result, with a timeout. The change runs in
    /// its own task so that a canceled caller cannot leave the cluster in joint consensus.
    async fn propose_locked<const N: usize>(
        &self,
        change: ChangeMembers<NodeId, Member>,
        retain: bool,
        guards: [OwnedMutexGuard<()>; N],
    ) -> MembershipResult {
        let raft = self
            .local
            .raft()
            .cloned()
            .ok_or(MembershipError::NoLeader)?;
        let task = tokio::spawn(async move {
            let result = raft.change_membership(change, retain).await;
            drop(guards);
            result
        });
        to_membership_result(timeout(CHANGE_TIMEOUT, task).await)
    }

    /// On the leader, raises the cluster's format level to the highest one that all members
    /// support. Holding the lock prevents an older node from joining in the meantime.
    ///
    /// Neither an absent member nor a disabled task keeps the level below [`OLDEST_PROTOCOL`],
    /// because the cluster would serve nothing.
    pub(crate) async fn raise_format_level(&self) {
        let Ok(_write_guard) = self.write_lock.try_lock() else {
            return;
        };
        let current_level = (self.local.view.read().cluster()).map(|cluster| cluster.format_level);
        let disabled_tasks = &self.local.settings.disabled_tasks;
        let level = if disabled_tasks.contains(PeriodicTask::RaiseLevel) {
            OLDEST_PROTOCOL
        } else {
            self.local.common_protocol()
        };
        if !self.local.is_leader() || current_level.is_none_or(|current| current >= level) {
            return;
        }
        let command = Command::RaiseLevel(level);
        match self.writes.propose(random::command_id(), command).await {
            Ok(_) => tracing::info!(
                level,
                "the cluster uses a newer format level from now on, so it can't be rolled back"
            ),
            Err(error) => {
                tracing::debug!(%error, "the format level was not raised; the leader will retry")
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
    ) -> MembershipResult {
        check_addresses(&addresses.peer, &addresses.api)?;
        let (_, membership) = require_leader(&self.local)?;
        let existing = membership
            .get_node(&id)
            .cloned()
            .ok_or_else(|| not_a_member_error(id))?;
        let member = Member {
            peer: addresses.peer,
            api: addresses.api,
            key: Some(key),
            ..existing.clone()
        };
        if member == existing {
            return Ok(self.applied.get());
        }
        // Don't wait for the lock, because the member could be removed in the meantime and this
        // write would restore it. The node will retry.
        let write_guard = try_acquire(&self.write_lock)?;
        self.uniform_membership()?;
        let change = ChangeMembers::SetNodes([(id, member)].into());
        self.propose_locked(change, true, [write_guard]).await
    }
}

fn try_acquire(lock: &Arc<AsyncMutex<()>>) -> Result<OwnedMutexGuard<()>, MembershipError> {
    let guard = lock.clone().try_lock_owned();
    guard.map_err(|_| MembershipError::InProgress)
}

const CHANGE_TIMEOUT: Duration = Duration::from_millis(CHANGE_TIMEOUT_MS);

/// Returns whether the membership is in joint consensus.
fn is_joint(membership: &StoredMembershipOf<TypeConfig>) -> bool {
    membership.membership().get_joint_config().len() > 1
}

type RaftWriteResult =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

fn to_membership_result(
    result: Result<Result<RaftWriteResult, JoinError>, TimedOut>,
) -> MembershipResult {
    match result {
        Ok(Ok(Ok(response))) => Ok(response.log_id.index()),
        Ok(Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))))) => {
            Err(MembershipError::NoLeader)
        }
        Ok(Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))))) => {
            Err(to_membership_error(&error))
        }
        Ok(Ok(Err(_)) | Err(_)) | Err(_) => Err(MembershipError::Unknown),
    }
}

fn to_membership_error(
    error: &openraft::type_config::alias::ChangeMembershipErrorOf<TypeConfig>,
) -> MembershipError {
    match error {
        ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_) => {
            MembershipError::InProgress
        }
        other => MembershipError::Rejected(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::propose::{NotApplied, ProposeError};
    use crate::raft::engine::types::encode_membership;
    use crate::raft::testing::{
        NodeOptions, TestNode, change_membership, start_session_command, wait_for,
    };
    use curfew_model::domain::AuditRecord;
    use curfew_store::MEMBERSHIP_BYTES_MAX;
    use openraft::Membership;
    use std::collections::BTreeMap;

    #[test]
    fn peer_address_needs_host_and_port() {
        for valid in ["10.0.0.4:7402", "node-4.example:7402", "[::1]:7402"] {
            assert_eq!(check_addresses(valid, ""), Ok(()), "{valid}");
        }
        for invalid in [
            "",
            "7402",
            ":7402",
            "node-4.example",
            "node-4.example:0",
            "node-4.example:x",
        ] {
            assert!(check_addresses(invalid, "").is_err(), "{invalid:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn unreachable_learner_is_not_promoted() {
        let leader = TestNode::start_single(NodeOptions::new(1)).await;
        let learner = TestNode::start_joining(NodeOptions::new(2), &leader).await;
        leader.add_learner(&learner).await;
        change_membership(|| leader.cluster.promote(2)).await;
        change_membership(|| leader.cluster.remove(2)).await;
        let stopped_learner = TestNode::start_joining(NodeOptions::new(3), &leader).await;
        leader.add_learner(&stopped_learner).await;
        let monitor = &leader.cluster.0.monitor;
        wait_for("the learner responds", || monitor.is_reachable(3)).await;
        stopped_learner
            .cluster
            .shutdown()
            .await
            .expect("shutdown failed");
        drop(stopped_learner);
        wait_for("the learner is unreachable", || {
            leader
                .cluster
                .0
                .monitor
                .member_states()
                .iter()
                .any(|member| member.node_id == 3 && !member.reachable)
        })
        .await;
        let error = leader
            .cluster
            .promote(3)
            .await
            .expect_err("should be rejected")
            .to_string();
        assert!(error.contains("does not answer"), "{error}");
        leader.start_session().await.expect("write failed");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn demoting_learner_cancels_automatic_promotion() {
        let leader = TestNode::start_single(NodeOptions::new(1)).await;
        let learner = TestNode::start_joining(NodeOptions::new(2), &leader).await;
        let cluster = &leader.cluster;
        let local = &leader.cluster.0.local;
        leader.add_learner(&learner).await;
        let invited = Member {
            promotion: Promotion::Spare,
            ..local.member(2).expect("a member")
        };
        let change = ChangeMembers::SetNodes([(2, invited)].into());
        let raft = local.raft().expect("Raft is running");
        raft.change_membership(change, true)
            .await
            .expect("membership change failed");
        let promotion = || local.member(2).map(|member| member.promotion);
        wait_for("node 2 is awaiting promotion", || {
            promotion() == Some(Promotion::Spare)
        })
        .await;
        change_membership(|| cluster.demote(2)).await;
        wait_for("node 2 requires manual promotion", || {
            promotion() == Some(Promotion::Manual)
        })
        .await;
    }

    async fn start_cluster(ids: std::ops::RangeInclusive<NodeId>) -> Vec<TestNode> {
        let nodes = TestNode::start_cluster(ids.map(NodeOptions::new).collect()).await;
        nodes[0].take_leadership().await;
        let monitor = &nodes[0].cluster.0.monitor;
        wait_for("the followers respond", || {
            (nodes[1..].iter()).all(|node| monitor.is_reachable(node.cluster.node_id()))
        })
        .await;
        nodes
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn change_that_would_lose_quorum_is_rejected() {
        let nodes = start_cluster(1..=3).await;
        nodes[2].cluster.shutdown().await.expect("shutdown failed");
        let states = || nodes[0].cluster.0.monitor.member_states();
        wait_for("node 3 is unreachable", || {
            states()
                .iter()
                .any(|member| member.node_id == 3 && !member.reachable)
        })
        .await;
        for result in [
            nodes[0].cluster.remove(2).await,
            nodes[0].cluster.demote(2).await,
        ] {
            let error = result.expect_err("should be rejected").to_string();
            assert!(
                error.contains("a majority is 2. Bring back node 3"),
                "{error}"
            );
        }
        change_membership(|| nodes[0].cluster.remove(3)).await;
        nodes[0].start_session().await.expect("write failed");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn removal_waits_for_address_update() {
        let nodes = start_cluster(1..=3).await;
        let manager = &nodes[0].cluster.0.changes.membership;
        nodes[0].start_session().await.expect("write failed");
        let states = || manager.monitor.member_states();
        wait_for("the followers respond", || {
            (states().iter())
                .filter(|member| member.node_id != 1 && member.reachable)
                .count()
                == 2
        })
        .await;
        let write_guard = manager.write_lock.lock().await;
        let concurrent_change = async {
            wait_for("the removal waits", || {
                manager.change_lock.try_lock().is_err()
            })
            .await;
            let demotion = manager.demote(2).await;
            drop(write_guard);
            demotion
        };
        let (removal, demotion) = tokio::join!(manager.remove(3), concurrent_change);
        removal.expect("node 3 is removed");
        assert_eq!(demotion, Err(MembershipError::InProgress));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn removal_is_rejected_during_joint_consensus() {
        let nodes = start_cluster(1..=3).await;
        let cluster = &nodes[0].cluster;
        let manager = &nodes[0].cluster.0.changes.membership;
        nodes[0].start_session().await.expect("write failed");
        // Holding the lock prevents the leader from finishing the change.
        let write_guard = manager.write_lock.lock().await;
        let (raft, current) = require_leader(&manager.local).expect("node 1 is the leader");
        let members = current.nodes().map(|(id, member)| (*id, member.clone()));
        let members: std::collections::BTreeMap<_, _> = members.collect();
        let joint = openraft::Membership::new(vec![[1, 2, 3].into(), [1, 2].into()], members);
        let blank = openraft::EntryPayload::Blank;
        let append = raft.append_membership(joint.expect("invalid membership"), blank, []);
        append.await.expect("commit failed");

        let result = cluster.remove(2).await;
        assert!(
            matches!(result, Err(MembershipError::InProgress)),
            "{result:?}"
        );
        assert_eq!(manager.local.view.read().retired_store_uuid(2), None);
        drop(write_guard);
        wait_for("the leader finishes the change", || {
            cluster.voter_counts().0 == 2
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn removed_leader_cannot_change_membership() {
        let nodes = start_cluster(1..=3).await;
        let manager = &nodes[0].cluster.0.changes.membership;
        nodes[0].start_session().await.expect("write failed");
        let (raft, _) = require_leader(&manager.local).expect("node 1 is the leader");
        let _write_guard = manager.write_lock.lock().await;
        let removal = raft.change_membership(ChangeMembers::RemoveVoters([1].into()), false);
        removal.await.expect("commit failed");
        wait_for("node 1 sees that it is removed", || {
            let metrics = raft.metrics().borrow_watched().clone();
            metrics.membership_config.get_node(&1).is_none()
        })
        .await;
        let result = manager.uniform_membership().map(drop);
        assert!(
            matches!(result, Err(MembershipError::NoLeader)),
            "{result:?}"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn removed_node_can_only_write_audit_records() {
        let nodes = start_cluster(1..=3).await;
        let audit = Command::Audit(vec![AuditRecord::default()]);
        change_membership(|| nodes[2].cluster.remove(3)).await;
        assert_eq!(nodes[2].propose_once(audit).await, Ok(Outcome::Count(1)));
        assert_eq!(
            nodes[2].propose_once(start_session_command(None)).await,
            Err(ProposeError::NotApplied(NotApplied::Removed)),
            "other commands must be rejected"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn learner_replaces_voter() {
        let nodes = start_cluster(1..=3).await;
        let error = nodes[0]
            .cluster
            .replace(3, 4)
            .await
            .expect_err("should be rejected")
            .to_string();
        assert!(
            error.contains("node 4 is not a member: let it join first"),
            "{error}"
        );
        let new_node = TestNode::start_joining(NodeOptions::new(4), &nodes[0]).await;
        nodes[0].add_learner(&new_node).await;
        change_membership(|| nodes[1].cluster.replace(3, 4)).await;
        let voters = || {
            nodes[0]
                .cluster
                .0
                .local
                .committed_membership()
                .map(|stored| stored.voter_ids().collect::<Vec<_>>())
        };
        wait_for("node 4 has replaced node 3 as a voter", || {
            voters() == Some(vec![1, 2, 4])
        })
        .await;
        assert!(nodes[0].cluster.0.local.member(3).is_none());
        let result = nodes[2].propose_once(start_session_command(None)).await;
        assert_eq!(
            result,
            Err(ProposeError::NotApplied(NotApplied::Removed)),
            "a removed node must reject writes immediately"
        );
        change_membership(|| nodes[0].cluster.demote(4)).await;
        // openraft responds before it publishes its metrics.
        wait_for("node 4 is no longer a voter", || {
            voters() == Some(vec![1, 2])
        })
        .await;
        assert!(
            nodes[0].cluster.0.local.member(4).is_some(),
            "a demoted node remains a learner"
        );
    }

    /// Simulates a previous leader that failed during joint consensus.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn leader_completes_interrupted_joint_change() {
        let leader = TestNode::start_single(NodeOptions::new(1)).await;
        let learner = TestNode::start_joining(NodeOptions::new(2), &leader).await;
        leader.add_learner(&learner).await;
        let raft = leader.cluster.0.local.raft().expect("Raft is running");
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
            .expect("commit failed");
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
    fn largest_membership_fits_in_store() {
        let longest = format!("{}:65535", "a".repeat(ADDRESS_MAX_BYTES - 6));
        let key = Some(NodeKeyHash([255; 32]));
        let member = Member {
            peer: longest.clone(),
            api: longest.clone(),
            store_uuid: StoreUuid([255; 16]),
            key,
            promotion: Promotion::Spare,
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
