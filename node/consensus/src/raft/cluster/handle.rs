//! [`Cluster`], the handle through which the rest of the node uses the cluster.

use super::confirm::{ConfirmOutcome, ConfirmPermit, ConfirmProgress, ConfirmTarget};
use super::core::ClusterCore;
use super::members::bootstrap::InitError;
use super::members::membership::NewMember;
use super::members::rejoin::{Restart, admit};
use super::membership_error::MembershipError;
use super::reads::{BarrierError, CatchUpError, Freshness};
use super::rewrap::{
    MemberSecretIds, RewrapError, RewrapPlan, check_active_secret, prepare_rewrap,
};
use super::status::{ClusterStatus, NodeStatus};
use crate::feed::{AckError, FreshnessFields};
use crate::propose::{CommittedWrite, ProposeError, WriteDeadline};
use crate::raft::engine::level_gate;
use crate::raft::lifecycle_error::{EngineError, ShutdownError, SnapshotError};
use crate::raft::peers::join::invitation_code::InvitationCode;
use crate::raft::peers::wire::{Ack, MemberHealth, NewLearner, PeerRequest, Replacement};
use curfew_model::command::Command;
use curfew_model::domain::{
    ClusterId, CommandId, Idempotency, InvitationId, LogIndex, NodeId, Timestamp,
};
use curfew_platform::clock::{Clock, ClockReading, ClockRejection, Outage};
use curfew_state::View;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How long shutdown waits for the tables to sync.
const SHUTDOWN_SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of member addresses in an invitation.
const INVITATION_ADDRESSES_MAX: usize = 7;
/// A cloneable handle to the cluster that can be used from any thread or runtime.
#[derive(Clone)]
pub struct Cluster(pub(super) Arc<ClusterCore>);

impl Cluster {
    /// Proposes a command, forwarding it to the leader if necessary.
    ///
    /// Retries for at most 10 s. On success, it also waits up to 2 s for this node to apply the
    /// entry.
    pub async fn propose(
        &self,
        id: CommandId,
        command: Command,
    ) -> Result<CommittedWrite, ProposeError> {
        self.0.writes.propose(id, command).await
    }

    /// Like [`Self::propose`], with an optional idempotency key. If a write with that key was
    /// already applied, the outcome is
    /// [`Outcome::ReplayedWrite`](curfew_model::command::Outcome::Replayed).
    pub async fn propose_idempotent(
        &self,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> Result<CommittedWrite, ProposeError> {
        let deadline = WriteDeadline::starting_at(self.0.local.clock.boot());
        self.propose_with_deadline(deadline, id, command, idempotency)
            .await
    }

    /// Like [`Self::propose_idempotent`], but with an explicit deadline.
    pub async fn propose_with_deadline(
        &self,
        deadline: WriteDeadline,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> Result<CommittedWrite, ProposeError> {
        let writes = &self.0.writes;
        writes
            .propose_with_deadline(deadline, id, command, idempotency)
            .await
    }

    /// Waits until this node has applied every write that was acknowledged anywhere before the
    /// call. Returns the read index.
    pub async fn barrier(&self) -> Result<LogIndex, BarrierError> {
        self.0.reads.barrier().await
    }

    /// Waits until this node has applied `index`.
    pub async fn wait_for_applied(
        &self,
        index: LogIndex,
        timeout: Duration,
    ) -> Result<(), CatchUpError> {
        self.0.reads.wait_for_applied(index, timeout).await
    }

    pub fn uptime_seconds(&self) -> u64 {
        let local = &self.0.local;
        local.clock.boot().ms_since(local.started_at) / 1000
    }

    /// Returns this node's freshness. Call this before reading the state, not after.
    pub fn freshness(&self) -> Freshness {
        self.freshness_at(self.0.local.clock.read())
    }

    /// Returns this node's freshness as of an earlier clock reading.
    pub fn freshness_at(&self, reading: ClockReading) -> Freshness {
        self.0.reads.freshness_at(reading)
    }

    /// Returns the current cluster time.
    pub fn now(&self) -> Timestamp {
        self.0.local.time.now()
    }

    /// Returns a time that the leader's clock has certainly reached.
    pub fn leader_time(&self) -> Timestamp {
        self.0.local.time.leader_time()
    }

    pub fn clock(&self) -> &Clock {
        &self.0.local.clock
    }

    /// Returns the reason this node is ignoring its wall clock, if any.
    pub fn clock_rejection(&self) -> Option<ClockRejection> {
        self.0.local.time.rejection()
    }

    /// Returns the outage that made the cluster lose track of time, if any.
    pub fn outage(&self) -> Option<Outage> {
        self.0.local.time.outage()
    }

    /// Returns the wall clock's offset from cluster time. It is positive if the wall clock is
    /// ahead.
    pub fn clock_offset_ms(&self) -> i64 {
        self.0.local.time.offset_ms()
    }

    /// Returns a read-only view of the replicated state.
    pub fn view(&self) -> &View {
        &self.0.local.view
    }

    pub fn last_applied(&self) -> LogIndex {
        self.0.reads.applied()
    }

    /// Returns `None` until this node belongs to a cluster.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.0.local.cluster_id()
    }

    pub fn node_id(&self) -> NodeId {
        self.0.local.node_id()
    }

    /// Returns the leader, but only while this node is fresh, because a partitioned node may
    /// remember a former leader.
    pub fn leader_if_fresh(&self) -> Option<NodeId> {
        self.0.reads.live_leader()
    }

    pub fn is_leader(&self) -> bool {
        self.0.local.is_leader()
    }

    pub fn term(&self) -> u64 {
        self.0.status.term()
    }

    /// Returns the number of leader changes that this node has observed.
    pub fn leader_changes(&self) -> u64 {
        self.0.changes.leadership.leader_changes()
    }

    /// Returns each follower's lag in log entries, or an empty list if this node is not the leader.
    pub fn replication_lags(&self) -> Vec<(NodeId, LogIndex)> {
        self.0.monitor.replication_lags()
    }

    /// Returns the number of voters and, on the leader, how many more can fail without losing
    /// quorum.
    pub fn voter_counts(&self) -> (usize, Option<usize>) {
        self.0.status.voter_count_and_tolerance()
    }

    /// Describes what is preventing the cluster from forming, or returns `None` once it has formed.
    pub fn bootstrap_blocker(&self) -> Option<String> {
        self.0.bootstrap.blocker()
    }

    /// Describes the rejected handshakes between this node and its peers.
    pub fn peer_problem(&self) -> Option<String> {
        self.0.local.describe_rejections()
    }

    /// Describes why other members cannot reach this node's advertised address. Returns `None` if
    /// they can, or if the address has not been checked yet.
    pub fn address_problem(&self) -> Option<String> {
        self.0.changes.announcer.address_problem()
    }

    /// Returns each member's peer address.
    pub fn member_addresses(&self) -> BTreeMap<NodeId, String> {
        let membership = self.0.local.effective_membership();
        membership.map_or_else(BTreeMap::new, |stored| {
            stored
                .nodes()
                .map(|(id, member)| (*id, member.peer.clone()))
                .collect()
        })
    }

    /// Returns the latest protocol version announced by each peer. The versions must survive a
    /// restart, because a member may be down when this node next becomes the leader.
    pub fn member_protocols(&self) -> BTreeMap<NodeId, u32> {
        self.0.local.member_protocols()
    }

    #[cfg(test)]
    pub(crate) fn local(&self) -> &Arc<crate::raft::peers::local_node::LocalNode> {
        &self.0.local
    }

    /// If this node's data contradicts the cluster's, describes the problem and the fix. The node
    /// serves no requests in that case.
    pub fn contradiction(&self) -> Option<&str> {
        self.0.local.consistency.stop_reason()
    }

    /// Describes which nodes disagree with this node's state, until a majority settles the dispute.
    pub fn dispute(&self) -> Option<String> {
        self.0.local.dispute.describe()
    }

    /// Describes the contradiction or dispute that makes this node's data unsafe to serve or back
    /// up, if any.
    pub fn data_problem(&self) -> Option<String> {
        let contradiction = self.contradiction().map(str::to_owned);
        contradiction.or_else(|| self.dispute())
    }

    /// Describes what this node is waiting for if the cluster's format level is too old to serve.
    pub fn level_problem(&self) -> Option<String> {
        level_gate::describe(&self.0.local.view.read())
    }

    /// Describes why replication to this node, or from this leader, has stalled.
    pub fn replication_problem(&self) -> Option<String> {
        let local = &self.0.local;
        let is_follower = |id| local.is_leader() && local.member(id).is_some();
        local
            .stalls
            .describe(|id| id == local.node_id() || is_follower(id))
    }

    /// Returns whether this node is in a multi-node cluster, or `None` if the membership is not
    /// known yet.
    pub fn has_other_members(&self) -> Option<bool> {
        let local = &self.0.local;
        let members = self.0.local.members();
        let was_removed = || {
            members
                .iter()
                .any(|(id, _)| local.known_peers.has_reported_removal(*id))
        };
        let has_others = || {
            members.len() > 1
                && members.contains(&(local.node_id(), local.store_uuid()))
                && !was_removed()
        };
        (!members.is_empty()).then(has_others)
    }

    /// Returns whether there is enough disk space for new sessions.
    pub fn is_writable(&self) -> bool {
        self.0.local.store.health.is_writable()
    }

    /// Returns this node's status without contacting other nodes.
    pub fn node_status(&self) -> NodeStatus {
        self.0.status.node()
    }

    /// Sets the callback that reports this node's health to other members. It runs on the Raft
    /// thread, so it must not block.
    pub fn set_health_source(
        &self,
        source: impl Fn() -> Option<MemberHealth> + Send + Sync + 'static,
    ) {
        let result = self.0.status.health.set(Box::new(source));
        debug_assert!(result.is_ok(), "the health source is already set");
    }

    /// Returns the cluster's status, querying the leader for member details.
    pub async fn status(&self) -> ClusterStatus {
        let status = self.0.status.clone();
        match self
            .0
            .runtime
            .spawn(async move { status.cluster().await })
            .await
        {
            Ok(status) => status,
            Err(_) => self.0.status.cluster().await,
        }
    }

    /// Forms the cluster now, under the same conditions as the automatic attempts.
    pub async fn init(&self) -> Result<(), InitError> {
        let bootstrap = self.0.bootstrap.clone();
        let result = self
            .0
            .runtime
            .spawn(async move { bootstrap.try_form_cluster().await })
            .await;
        result.unwrap_or_else(|error| Err(InitError::Failed(error.to_string())))
    }

    /// Builds an invitation code, or returns `None` if the cluster has not formed. The invitation
    /// itself must be created by a separate command.
    pub fn invitation_code(&self, id: InvitationId, secret: [u8; 32]) -> Option<InvitationCode> {
        let membership = self.0.local.effective_membership()?;
        let voters: Vec<NodeId> = membership.voter_ids().collect();
        let mut members: Vec<_> = membership.nodes().collect();
        members.sort_by_key(|(id, _)| !voters.contains(id));
        let addresses = members
            .into_iter()
            .take(INVITATION_ADDRESSES_MAX)
            .map(|(_, member)| member.peer.clone())
            .collect();
        Some(InvitationCode {
            cluster: self.cluster_id()?,
            id,
            secret,
            addresses,
        })
    }

    /// Adds a node as a learner.
    pub async fn add_learner(&self, member: NewMember) -> Result<LogIndex, MembershipError> {
        let NewMember {
            node_id,
            peer,
            api,
            store_uuid,
        } = member;
        self.submit_change(PeerRequest::AddLearner(NewLearner {
            node_id,
            peer,
            api,
            store_uuid,
        }))
        .await
    }

    /// Admits an empty node under a new ID. `configured_id` is the ID in that node's settings.
    /// Returns the log index and the new ID.
    pub async fn admit(
        &self,
        configured_id: NodeId,
        admitted_by: String,
    ) -> Result<(LogIndex, NodeId), MembershipError> {
        let core = self.0.clone();
        let result = self
            .0
            .runtime
            .spawn(async move {
                admit(
                    &core.local,
                    &core.writes,
                    &core.calls,
                    configured_id,
                    admitted_by,
                )
                .await
            })
            .await;
        result.unwrap_or(Err(MembershipError::Unknown))
    }

    /// Waits until this node has to restart in order to become a member.
    pub async fn wait_for_restart(&self) -> Restart {
        self.0.bootstrap.wait_for_restart().await
    }

    /// Promotes a learner to voter.
    pub async fn promote(&self, id: NodeId) -> Result<LogIndex, MembershipError> {
        self.submit_change(PeerRequest::Promote(id)).await
    }

    /// Removes a node and permanently retires its ID. If it is the leader, leadership is
    /// transferred first.
    pub async fn remove(&self, id: NodeId) -> Result<LogIndex, MembershipError> {
        self.submit_with_leader_transfer(PeerRequest::Remove(id))
            .await
    }

    /// Demotes a voter to learner. If it is the leader, leadership is transferred first.
    pub async fn demote(&self, id: NodeId) -> Result<LogIndex, MembershipError> {
        self.submit_with_leader_transfer(PeerRequest::Demote(id))
            .await
    }

    /// Replaces `old` with `new` in a single membership change. If `old` is the leader, leadership
    /// is transferred first.
    pub async fn replace(&self, old: NodeId, new: NodeId) -> Result<LogIndex, MembershipError> {
        self.submit_with_leader_transfer(PeerRequest::Replace(Replacement { old, new }))
            .await
    }

    async fn submit_with_leader_transfer(
        &self,
        request: PeerRequest,
    ) -> Result<LogIndex, MembershipError> {
        match self.submit_change(request.clone()).await {
            Err(MembershipError::IsLeader) => {
                self.submit_change(PeerRequest::TransferTo(None)).await?;
                self.submit_change(request).await
            }
            other => other,
        }
    }

    /// Transfers leadership to `target`, or to the healthiest reachable voter if `target` is
    /// `None`.
    pub async fn transfer_leadership(
        &self,
        target: Option<NodeId>,
    ) -> Result<LogIndex, MembershipError> {
        self.submit_change(PeerRequest::TransferTo(target)).await
    }

    /// Prepares a command that rewraps the current and next signing keys with this node's first
    /// cluster secret.
    pub async fn prepare_rewrap(&self) -> Result<RewrapPlan, RewrapError> {
        let core = self.0.clone();
        self.0
            .runtime
            .spawn(async move { prepare_rewrap(&core.local, &core.reads, &core.monitor).await })
            .await
            .unwrap_or(Err(RewrapError::NoLeader))
    }

    /// Checks that all members encrypt with this node's first secret, and returns the secret IDs
    /// that each has announced.
    pub async fn check_active_secret(&self) -> Result<MemberSecretIds, RewrapError> {
        let core = self.0.clone();
        let check =
            async move { check_active_secret(&core.local, &core.reads, &core.monitor).await };
        self.0
            .runtime
            .spawn(check)
            .await
            .unwrap_or(Err(RewrapError::NoLeader))
    }

    /// Records a subscriber's acknowledgment, forwarding it if another node serves the stream.
    /// Returns the current freshness of the serving node.
    ///
    /// # Errors
    /// See [`AckError`]. If the serving node does not respond, the subscriber is reported as
    /// unknown.
    pub async fn ack(
        &self,
        subscriber: String,
        key_name: String,
        index: LogIndex,
        ack_delay_ms: u64,
    ) -> Result<FreshnessFields, AckError> {
        // Switch to the Raft runtime only when forwarding. The switch costs more than the rest of
        // the request, and a thousand verifiers may acknowledge each revocation.
        let Some(node) = self.0.acks.forward_target(&subscriber) else {
            return self
                .0
                .acks
                .record(&subscriber, &key_name, index, ack_delay_ms);
        };
        let acks = self.0.acks.clone();
        let result = self
            .0
            .runtime
            .spawn(async move {
                acks.forward(
                    node,
                    Ack {
                        subscriber,
                        key_name,
                        index,
                        ack_delay_ms,
                    },
                )
                .await
            })
            .await;
        result.unwrap_or(Err(AckError::UnknownSubscriber))
    }

    /// Acquires a confirmation permit, or returns `None` after waiting one second. Call this before
    /// proposing the write.
    pub async fn acquire_confirm_permit(&self) -> Option<ConfirmPermit> {
        self.0.confirmations.acquire_permit().await
    }

    pub fn confirms_in_flight(&self) -> u64 {
        self.0.confirmations.in_flight()
    }

    /// Prepares to confirm an earlier write. The lease timer starts now.
    pub fn confirm_target(&self, index: LogIndex) -> ConfirmTarget {
        self.0.confirmations.confirm_target(index)
    }

    /// Waits until no node or tracked verifier accepts the sessions that a write revoked. This
    /// takes at most one lease duration, even if nodes fail. Member reports are published to
    /// `progress` as they arrive. Returns `None` if this node is shutting down. Dropping the future
    /// cancels the wait.
    pub async fn confirm(
        &self,
        target: ConfirmTarget,
        permit: ConfirmPermit,
        progress: watch::Sender<ConfirmProgress>,
    ) -> Option<ConfirmOutcome> {
        let confirmations = self.0.confirmations.clone();
        let mut task = AbortOnDrop(
            self.0
                .runtime
                .spawn(async move { confirmations.confirm(target, permit, progress).await }),
        );
        (&mut task.0).await.ok()
    }

    /// Builds a snapshot on this node and returns its last index. Waits at most a minute.
    pub async fn snapshot(&self) -> Result<LogIndex, SnapshotError> {
        let file = self.ensure_snapshot(Duration::from_secs(60)).await?;
        Ok(file.meta().last.map_or(0, |last| last.index))
    }

    /// Gives up this node's leadership, and its vote if the cluster can do without it.
    pub async fn hand_over(&self) {
        let changes = self.0.changes.clone();
        let task = async move { changes.hand_over().await };
        let _ = self.0.runtime.spawn(task).await;
    }

    /// Prepares for shutdown with [`Self::hand_over`], and then stops the periodic tasks.
    pub async fn drain(&self) {
        self.hand_over().await;
        self.0.local.draining.store(true, Ordering::Relaxed);
    }

    /// Stops openraft and syncs the tables.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        self.0.local.is_stopped.store(true, Ordering::Relaxed);
        let raft = self.0.local.raft().cloned();
        let tables = self.0.local.store.tables.clone();
        let shutdown = async move {
            if let Some(raft) = raft {
                raft.shutdown().await.map_err(EngineError::new)?;
            }
            tables.stop_compacting();
            let Ok(result) =
                curfew_platform::clock::wait::timeout(SHUTDOWN_SYNC_TIMEOUT, tables.sync()).await
            else {
                tracing::warn!(
                    "the tables are not fully up to date; the remaining entries will be replayed from the log at the next start"
                );
                return Ok(());
            };
            result.map(drop).map_err(ShutdownError::Store)
        };
        self.0
            .runtime
            .spawn(shutdown)
            .await
            .map_err(EngineError::new)?
    }

    /// Waits for openraft to fail and returns the error. The process must then exit.
    pub async fn wait_for_fatal_error(&self) -> String {
        let Some(raft) = self.0.local.raft() else {
            return std::future::pending().await;
        };
        // The metrics change with every entry, so ignore them until openraft has stopped, which
        // closes this channel.
        let _ = raft.watch_vote_progress().wait_until(|_| false).await;
        let mut metrics = raft.metrics();
        loop {
            if let Err(fatal) = &metrics.borrow_watched().running_state
                && !self.0.local.is_draining()
                && self.contradiction().is_none()
            {
                return fatal.to_string();
            }
            if metrics.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    async fn submit_change(&self, request: PeerRequest) -> Result<LogIndex, MembershipError> {
        let changes = self.0.changes.clone();
        let result = self
            .0
            .runtime
            .spawn(async move { changes.submit(request).await })
            .await;
        result.unwrap_or(Err(MembershipError::Unknown))
    }
}

struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
