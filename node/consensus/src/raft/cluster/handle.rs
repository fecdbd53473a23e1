//! [`Cluster`], the handle through which the rest of the node uses the cluster.

use super::confirm::{ConfirmPlace, Confirmable, Confirmed, Reports};
use super::core::ClusterCore;
use super::members::forming::InitError;
use super::members::membership::NewMember;
use super::members::rejoin::admit;
use super::membership_error::MembershipError;
use super::reads::{BarrierError, CatchUpError, Freshness};
use super::rewrap::{Holders, Rewrap, RewrapError, holders_that_encrypt, rewrap};
use super::status::{ClusterStatus, NodeStatus};
use crate::feed::{AckError, FreshnessFields};
use crate::propose::{Done, ProposeError, WriteDeadline};
use crate::raft::peers::join::Admitted;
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

/// How long a node that stops waits for its tables.
const LAST_CHECKPOINT_WAIT: Duration = Duration::from_secs(2);

/// How many member addresses an invitation contains.
const INVITATION_ADDRESSES_MAX: usize = 7;
/// The handle of a node to its cluster. Clones share the same state, and can be used from any
/// thread and runtime.
#[derive(Clone)]
pub struct Cluster(pub(super) Arc<ClusterCore>);

impl Cluster {
    /// Proposes a command, forwarding it to the leader if necessary.
    ///
    /// Retries for at most 10 s. On success, it also waits up to 2 s for this node to apply the
    /// entry.
    ///
    /// # Errors
    /// [`ProposeError`] indicates whether the command was definitely not applied or its outcome is
    /// unknown.
    pub async fn propose(&self, id: CommandId, command: Command) -> Result<Done, ProposeError> {
        self.0.writes.propose(id, command).await
    }

    /// Like [`Self::propose`], with an optional idempotency key. If a write was done under that key
    /// before, the outcome is [`Outcome::Replayed`](curfew_model::command::Outcome::Replayed).
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub async fn propose_keyed(
        &self,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> Result<Done, ProposeError> {
        let deadline = WriteDeadline::usual(self.0.local.clock.boot());
        self.propose_until(deadline, id, command, idempotency).await
    }

    /// Like [`Self::propose_keyed`], for a write that has already waited for some time.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub async fn propose_until(
        &self,
        deadline: WriteDeadline,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> Result<Done, ProposeError> {
        let writes = &self.0.writes;
        writes
            .propose_until(deadline, id, command, idempotency)
            .await
    }

    /// Waits until this node has applied every write that was acknowledged anywhere before the
    /// call. Returns the read index.
    ///
    /// # Errors
    /// See [`BarrierError`].
    pub async fn barrier(&self) -> Result<LogIndex, BarrierError> {
        self.0.reads.barrier().await
    }

    /// Waits until this node has applied `index`.
    ///
    /// # Errors
    /// See [`CatchUpError`].
    pub async fn caught_up(&self, index: LogIndex, within: Duration) -> Result<(), CatchUpError> {
        self.0.reads.caught_up(index, within).await
    }

    /// For how long this node has run.
    #[must_use]
    pub fn uptime_seconds(&self) -> u64 {
        let local = &self.0.local;
        local.clock.boot().ms_since(local.started) / 1000
    }

    /// How fresh this node is. The caller must call this before it reads the state.
    #[must_use]
    pub fn freshness(&self) -> Freshness {
        self.freshness_at(self.0.local.clock.reading())
    }

    /// How fresh this node is at `reading`, an earlier reading of its clock.
    #[must_use]
    pub fn freshness_at(&self, reading: ClockReading) -> Freshness {
        self.0.reads.freshness_at(reading)
    }

    /// Cluster time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.0.local.time.now()
    }

    /// The clock of this node.
    #[must_use]
    pub fn clock(&self) -> &Clock {
        &self.0.local.clock
    }

    /// Why this node does not follow its wall clock; `None` when it does.
    #[must_use]
    pub fn clock_disbelief(&self) -> Option<ClockRejection> {
        self.0.local.time.disbelief()
    }

    /// Why the cluster does not know the time; `None` when it does.
    #[must_use]
    pub fn outage(&self) -> Option<Outage> {
        self.0.local.time.outage()
    }

    /// How far the wall clock of this node is ahead of cluster time, milliseconds; negative when it
    /// is behind.
    #[must_use]
    pub fn clock_offset_ms(&self) -> i64 {
        self.0.local.time.offset_ms()
    }

    /// The replicated state, for reading.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.0.local.view
    }

    /// The last log index that this node has applied.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.0.reads.applied()
    }

    /// The id of the cluster; `None` before this node belongs to one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.0.local.cluster_id()
    }

    /// The id of this node.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.0.local.node_id()
    }

    /// The leader, as long as this node is fresh. A node that is cut off may remember a leader that
    /// is gone.
    #[must_use]
    pub fn leader_heard(&self) -> Option<NodeId> {
        self.0.reads.leader_heard()
    }

    /// Whether this node is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.0.local.is_leader()
    }

    /// The current term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.0.status.term()
    }

    /// How often this node has seen the leader change.
    #[must_use]
    pub fn leader_changes(&self) -> u64 {
        self.0.changes.leadership.leader_changes()
    }

    /// On the leader: how many entries each other member lacks. Empty on other nodes.
    #[must_use]
    pub fn replication_lags(&self) -> Vec<(NodeId, LogIndex)> {
        self.0.monitor.replication_lags()
    }

    /// How many voters the cluster has, as far as this node knows. On the leader, also how many
    /// more may fail before no majority is left.
    #[must_use]
    pub fn voters(&self) -> (usize, Option<usize>) {
        self.0.status.voters()
    }

    /// Why no cluster has formed yet; `None` once there is one.
    #[must_use]
    pub fn waiting_for(&self) -> Option<String> {
        self.0.forming.waiting_for()
    }

    /// Why this node cannot work with other members: in the last handshake one side refused the
    /// other, or no member answers at all. Names the members. `None` if neither is the case.
    #[must_use]
    pub fn refusals(&self) -> Option<String> {
        self.0
            .local
            .refusals()
            .or_else(|| self.0.changes.announcer.silence())
    }

    /// Why the other members cannot reach this node at the address in its settings; `None` when
    /// they can, or when this node has not asked them yet.
    #[must_use]
    pub fn address_problem(&self) -> Option<String> {
        self.0.changes.announcer.problem()
    }

    /// The address of the peer listener of each member.
    #[must_use]
    pub fn member_addresses(&self) -> BTreeMap<NodeId, String> {
        let membership = self.0.local.effective_membership();
        membership.map_or_else(BTreeMap::new, |stored| {
            stored
                .nodes()
                .map(|(id, member)| (*id, member.peer.clone()))
                .collect()
        })
    }

    /// The newest peer protocol that each other member has announced, as far as this node knows it.
    /// The next process of this node needs it, because a member may be down when that process
    /// leads.
    #[must_use]
    pub fn member_protocols(&self) -> BTreeMap<NodeId, u32> {
        self.0.local.member_protocols()
    }

    #[cfg(test)]
    pub(crate) fn local(&self) -> &Arc<crate::raft::peers::local::Local> {
        &self.0.local
    }

    /// Why the data of this node contradicts the cluster, and what to do; `None` if it does not.
    /// Such a node serves nothing.
    #[must_use]
    pub fn contradiction(&self) -> Option<&str> {
        self.0.local.contradiction.why()
    }

    /// Which nodes disagree with this node's state, if no majority has decided yet.
    #[must_use]
    pub fn dispute(&self) -> Option<String> {
        self.0.local.dispute.describe()
    }

    /// Why this node's data must not be served or backed up: a contradiction or a dispute.
    #[must_use]
    pub fn data_problem(&self) -> Option<String> {
        let contradiction = self.contradiction().map(str::to_owned);
        contradiction.or_else(|| self.dispute())
    }

    /// Why this node can't catch up or, on the leader, why other members can't.
    #[must_use]
    pub fn replication_problem(&self) -> Option<String> {
        let local = &self.0.local;
        let is_follower = |id| local.is_leader() && local.member(id).is_some();
        local
            .stalls
            .describe(|id| id == local.node_id() || is_follower(id))
    }

    /// Whether this node belongs to a cluster with other nodes; `None` before it knows its members.
    #[must_use]
    pub fn has_other_members(&self) -> Option<bool> {
        let (local, members) = (&self.0.local, self.0.local.members());
        let was_removed = || {
            members
                .iter()
                .any(|(id, _)| local.known_peers.says_removed(*id))
        };
        let has_others = || {
            members.len() > 1
                && members.contains(&(local.node_id(), local.store_uuid()))
                && !was_removed()
        };
        (!members.is_empty()).then(has_others)
    }

    /// Whether the disk has room for new sessions.
    #[must_use]
    pub fn writable(&self) -> bool {
        self.0.local.store.health.writable()
    }

    /// The status of this node, without a request to another node.
    #[must_use]
    pub fn node_status(&self) -> NodeStatus {
        self.0.status.node()
    }

    /// Sets where this node gets what it tells the members about its health. `source` runs on the
    /// thread of Raft, so it must not wait.
    pub fn report_health(&self, source: impl Fn() -> Option<MemberHealth> + Send + Sync + 'static) {
        let set = self.0.status.health.set(Box::new(source));
        debug_assert!(set.is_ok(), "a node starts once");
    }

    /// The status of the cluster as this node sees it. Asks the leader what it knows about the
    /// members.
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
    ///
    /// # Errors
    /// See [`InitError`].
    pub async fn init(&self) -> Result<(), InitError> {
        let forming = self.0.forming.clone();
        let formed = self
            .0
            .runtime
            .spawn(async move { forming.try_form().await })
            .await;
        formed.unwrap_or_else(|error| Err(InitError::Failed(error.to_string())))
    }

    /// The code of an invitation with this id and secret; `None` before the cluster has formed. The
    /// invitation itself is created by a command, before or after this call.
    #[must_use]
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
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn add_learner(&self, new: NewMember) -> Result<LogIndex, MembershipError> {
        let NewMember {
            node_id,
            peer,
            api,
            store_uuid,
        } = new;
        self.change(PeerRequest::AddLearner(NewLearner {
            node_id,
            peer,
            api,
            store_uuid,
        }))
        .await
    }

    /// Admits an empty node as a new member, under a new id. `id` is the one in the settings of
    /// that node. Also returns the new id.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn admit(
        &self,
        id: NodeId,
        by: String,
    ) -> Result<(LogIndex, NodeId), MembershipError> {
        let core = self.0.clone();
        let admitted = self
            .0
            .runtime
            .spawn(async move { admit(&core.local, &core.writes, id, by).await })
            .await;
        admitted.unwrap_or(Err(MembershipError::Unknown))
    }

    /// Completes when the cluster has admitted this node, which had lost its data, under a new id.
    /// The node must then start again as that member.
    pub async fn admitted(&self) -> Admitted {
        self.0.forming.admitted().await
    }

    /// Gives a learner a vote.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn promote(&self, id: NodeId) -> Result<LogIndex, MembershipError> {
        self.change(PeerRequest::Promote(id)).await
    }

    /// Removes a node. Its id is never used again. If the node leads, it first transfers the
    /// leadership.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn remove(&self, id: NodeId) -> Result<LogIndex, MembershipError> {
        self.change_after_handing_on(PeerRequest::Remove(id)).await
    }

    /// Takes the vote of a member, which stays as a learner. If the member leads, it first
    /// transfers the leadership.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn demote(&self, id: NodeId) -> Result<LogIndex, MembershipError> {
        self.change_after_handing_on(PeerRequest::Demote(id)).await
    }

    /// Replaces a member by another one, in one change of the voters. If the old member leads, it
    /// first transfers the leadership.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn replace(&self, old: NodeId, new: NodeId) -> Result<LogIndex, MembershipError> {
        self.change_after_handing_on(PeerRequest::Replace(Replacement { old, new }))
            .await
    }

    async fn change_after_handing_on(
        &self,
        call: PeerRequest,
    ) -> Result<LogIndex, MembershipError> {
        match self.change(call.clone()).await {
            Err(MembershipError::IsLeader) => {
                self.change(PeerRequest::TransferTo(None)).await?;
                self.change(call).await
            }
            other => other,
        }
    }

    /// Transfers the leadership to a voter; without `to`, to the fittest voter that is reachable.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<LogIndex, MembershipError> {
        self.change(PeerRequest::TransferTo(to)).await
    }

    /// Prepares the command that wraps the current and the next signing key with the first cluster
    /// secret of this node.
    ///
    /// # Errors
    /// See [`RewrapError`].
    pub async fn rewrap(&self) -> Result<Rewrap, RewrapError> {
        let core = self.0.clone();
        self.0
            .runtime
            .spawn(async move { rewrap(&core.local, &core.reads, &core.monitor).await })
            .await
            .unwrap_or(Err(RewrapError::NoLeader))
    }

    /// The cluster secrets that each member has announced, if all members encrypt with the first
    /// secret of this node.
    ///
    /// # Errors
    /// See [`RewrapError`].
    pub async fn holders_that_encrypt(&self) -> Result<Holders, RewrapError> {
        let core = self.0.clone();
        let holders =
            async move { holders_that_encrypt(&core.local, &core.reads, &core.monitor).await };
        self.0
            .runtime
            .spawn(holders)
            .await
            .unwrap_or(Err(RewrapError::NoLeader))
    }

    /// Records which index a subscriber has acknowledged, and how long ago it applied that index.
    /// If another node serves the stream, this node forwards the acknowledgement. Returns the
    /// present freshness of the node that serves the stream.
    ///
    /// # Errors
    /// See [`AckError`]. A node that does not respond counts as not having the stream.
    pub async fn ack(
        &self,
        subscriber: String,
        key_name: String,
        index: LogIndex,
        held_ms: u64,
    ) -> Result<FreshnessFields, AckError> {
        // Use the Raft runtime only to forward: the switch costs more than the rest of the request,
        // and a thousand verifiers may acknowledge each revocation.
        let Some(node) = self.0.acks.other_node(&subscriber) else {
            return self.0.acks.record(&subscriber, &key_name, index, held_ms);
        };
        let acks = self.0.acks.clone();
        let acked = self
            .0
            .runtime
            .spawn(async move {
                acks.forward(
                    node,
                    Ack {
                        subscriber,
                        key_name,
                        index,
                        held_ms,
                    },
                )
                .await
            })
            .await;
        acked.unwrap_or(Err(AckError::NotHere))
    }

    /// Reserves a place for a confirmation. The caller must do this before it proposes the write.
    /// `None` when no place becomes free within a second.
    pub async fn admit_confirm(&self) -> Option<ConfirmPlace> {
        self.0.confirmations.place().await
    }

    /// The number of confirmations that this node is currently running.
    #[must_use]
    pub fn confirms_under_way(&self) -> u64 {
        self.0.confirmations.under_way()
    }

    /// Describes an earlier write that is to be confirmed from now on.
    #[must_use]
    pub fn confirmable(&self, index: LogIndex) -> Confirmable {
        self.0.confirmations.confirmable(index)
    }

    /// Waits until no node and no counted verifier accepts what a write has revoked. This takes at
    /// most as long as a lease, whatever fails. Dropping the future cancels the wait. `None` when
    /// this node is being stopped. The caller can watch in `received` what the members report.
    pub async fn confirm(
        &self,
        what: Confirmable,
        place: ConfirmPlace,
        received: watch::Sender<Reports>,
    ) -> Option<Confirmed> {
        let confirmations = self.0.confirmations.clone();
        let mut task = Dropped(
            self.0
                .runtime
                .spawn(async move { confirmations.confirm(what, place, received).await }),
        );
        (&mut task.0).await.ok()
    }

    /// How many verifiers do not know changes, and accept the older JWTs of a changed session until
    /// these expire. `None` if a member did not answer.
    pub async fn older_verifiers(&self) -> Option<u64> {
        let confirmations = self.0.confirmations.clone();
        let mut task = Dropped(
            self.0
                .runtime
                .spawn(async move { confirmations.older_verifiers().await }),
        );
        (&mut task.0).await.ok().flatten()
    }

    /// Builds a snapshot on this node and returns its last index. Waits at most a minute.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub async fn snapshot(&self) -> Result<LogIndex, String> {
        let file = self.new_snapshot(Duration::from_secs(60)).await?;
        Ok(file.meta().last.map_or(0, |last| last.index))
    }

    /// Prepares this node to stop: ends its periodic tasks and, if it leads, transfers the
    /// leadership.
    pub async fn drain(&self) {
        self.0.local.draining.store(true, Ordering::Relaxed);
        if self.is_leader()
            && let Err(error) = self.transfer(None).await
        {
            tracing::info!(reason = %error, "leadership transfer failed");
        }
    }

    /// Stops openraft and syncs the tables.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub async fn shutdown(&self) -> Result<(), String> {
        self.0.local.is_stopped.store(true, Ordering::Relaxed);
        let raft = self.0.local.raft().cloned();
        let tables = self.0.local.store.tables.clone();
        let stopped = async move {
            if let Some(raft) = raft {
                raft.shutdown().await.map_err(|error| error.to_string())?;
            }
            tables.stop_compacting();
            let Ok(synced) =
                curfew_platform::clock::wait::timeout(LAST_CHECKPOINT_WAIT, tables.sync()).await
            else {
                tracing::warn!(
                    "the tables are not fully up to date; the remaining entries will be replayed from the log at the next start"
                );
                return Ok(());
            };
            synced.map(drop).map_err(|error| error.to_string())
        };
        self.0
            .runtime
            .spawn(stopped)
            .await
            .map_err(|error| error.to_string())?
    }

    /// Completes when openraft has failed, with the reason. The process must then end.
    pub async fn died(&self) -> String {
        let Some(raft) = self.0.local.raft() else {
            return std::future::pending().await;
        };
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

    async fn change(&self, call: PeerRequest) -> Result<LogIndex, MembershipError> {
        let changes = self.0.changes.clone();
        let changed = self
            .0
            .runtime
            .spawn(async move { changes.change(call).await })
            .await;
        changed.unwrap_or(Err(MembershipError::Unknown))
    }
}

/// A task that is aborted when this handle is dropped.
struct Dropped<T>(JoinHandle<T>);

impl<T> Drop for Dropped<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
