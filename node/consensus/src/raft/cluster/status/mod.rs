//! Node and cluster status reporting.

pub(crate) mod failure_tolerance;

use super::health::failure_tolerance;
use super::leadership::{Leadership, ObservedLeader};
use super::members::announce::Announcer;
use super::members::bootstrap::Bootstrap;
use super::members::rejoin::find_rejoin_problem;
use super::monitor::{MEMBERS_TIMEOUT_MS, MemberMonitor, is_healthy};
use super::reads::{Freshness, Reads};
use super::verifiers::VerifierTracker;
use crate::raft::engine::types::{Promotion, TypeConfig};
use crate::raft::peers::local_node::{LocalNode, RELEASE};
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::{
    BackupStatus, MemberFault, MemberHealth, MemberInfo, NodeInfo, PeerRequest, PeerResponse,
    ProductionReadiness,
};
use curfew_model::digest::DigestAlgorithm;
use curfew_model::domain::{ClusterId, LogIndex, NodeId, StoreUuid, Timestamp};
use curfew_store::Stats;
use futures::future::{join, join_all};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::LogIdOf;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};

/// A node's Raft role.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    /// Replicates the log but does not vote.
    Learner,
    Shutdown,
}

/// A member's status as seen by the reporting node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberStatus {
    pub node_id: NodeId,
    /// Always `Leader`, `Follower`, or `Learner`.
    pub role: Role,
    pub voter: bool,
    /// Whether the member is a learner that the leader promotes when it is needed.
    pub is_spare: bool,
    pub zone: Option<String>,
    pub host: Option<String>,
    /// Why the leader considers the member unhealthy.
    pub fault: Option<MemberFault>,
    /// The peer listener's address.
    pub peer: String,
    /// The API listener's address.
    pub api: String,
    pub store_uuid: StoreUuid,
    /// Whether the member responded to the leader within the last second (slightly longer on slow
    /// links). If the leader is unavailable, this is whether it responds to this node.
    pub reachable: Option<bool>,
    /// The cluster time of the last contact, or `None` if the member is reachable or the time is
    /// unknown.
    pub unreachable_since: Option<Timestamp>,
    /// The last index at which the member's log is known to match the leader's.
    pub matched_index: Option<LogIndex>,
    /// The time since the member last responded to the leader.
    pub lag_ms: Option<u64>,
    /// How far the member's wall clock is ahead of the leader's.
    pub clock_offset_ms: Option<i64>,
    /// The round-trip time from the reporting node.
    pub round_trip_us: Option<u64>,
    pub version: Option<String>,
    /// The IDs of the cluster secrets that the member last announced. The first secret wraps keys.
    pub secret_ids: Option<Vec<[u8; 8]>>,
    /// This and the following fields are `None` if the member did not respond.
    pub fresh: Option<bool>,
    /// An upper bound on the age of the member's state.
    pub staleness_ms: Option<u64>,
    pub backups: Option<BackupStatus>,
    /// `None` if the member did not respond.
    pub health: Option<MemberHealth>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    pub role: Role,
    pub last_log_index: Option<LogIndex>,
    pub committed_index: Option<LogIndex>,
    pub applied_index: Option<LogIndex>,
    /// The last index included in the newest snapshot.
    pub snapshot_index: Option<LogIndex>,
    pub purged_index: Option<LogIndex>,
    pub freshness: Freshness,
    /// The applied index at which `digest` was computed.
    pub digest_index: LogIndex,
    /// The state digest.
    pub digest: [u8; 32],
    pub digest_algorithm: DigestAlgorithm,
    pub version: &'static str,
    pub uptime_seconds: u64,
}

/// The cluster's status as seen by the reporting node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterStatus {
    /// `None` until the cluster has formed.
    pub cluster_id: Option<ClusterId>,
    /// The reporting node.
    pub node_id: NodeId,
    pub leader: Option<NodeId>,
    pub term: u64,
    /// The leaders that this node has seen since it started, newest first.
    pub recent_leaders: Vec<ObservedLeader>,
    /// How many more voters can fail without losing quorum, or `None` if the leader is unavailable.
    pub failure_tolerance: Option<usize>,
    /// The policy's `voters`.
    pub intended_voters: Option<u64>,
    /// What the leader's planner is doing or waiting for.
    pub repair: Option<String>,
    /// The members that run an older or unknown release. Until they are upgraded, the cluster
    /// writes only formats that they can read.
    pub outdated_members: Vec<NodeId>,
    /// How much longer a failover may take than it would on a LAN.
    pub extra_failover_ms: u64,
    pub members: Vec<MemberStatus>,
    pub node: NodeStatus,
    /// Why the cluster has not formed yet, or why this node cannot participate in it.
    pub waiting_for: Option<String>,
}

impl ClusterStatus {
    /// Whether the member is an unreachable spare, which the cluster does without and later removes.
    pub fn is_lost_spare(&self, member: &MemberStatus) -> bool {
        let voters = self.members.iter().filter(|other| other.voter).count();
        member.is_spare
            && member.reachable == Some(false)
            && (self.intended_voters.is_some() || voters >= 3)
    }
}

type ReadinessProbe = Box<dyn Fn(&mut ProductionReadiness) + Send + Sync>;
type HealthSource = Box<dyn Fn() -> Option<MemberHealth> + Send + Sync>;

/// Reports the status of this node and of the cluster.
pub(crate) struct StatusReporter {
    pub(crate) local: Arc<LocalNode>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) monitor: Arc<MemberMonitor>,
    pub(crate) forming: Arc<Bootstrap>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) announcer: Arc<Announcer>,
    pub(crate) verifier_tracker: Arc<VerifierTracker>,
    pub(crate) backups: Mutex<BackupStatus>,
    pub(crate) production_readiness: Mutex<ProductionReadiness>,
    pub(crate) readiness_probe: OnceLock<ReadinessProbe>,
    pub(crate) health: OnceLock<HealthSource>,
}

impl StatusReporter {
    pub(crate) async fn cluster(&self) -> ClusterStatus {
        let leader = self.reads.live_leader();
        let (infos, repair) = join(
            self.monitor.fetch_member_states(leader),
            self.monitor.fetch_repair_status(leader),
        )
        .await;
        let intended_voters = self.local.view.read().policy().voters;
        let tolerance = |infos: &Vec<MemberInfo>| {
            let membership = self.local.effective_membership()?;
            Some(failure_tolerance(
                membership.membership().get_joint_config(),
                |id| is_healthy(infos, id),
            ))
        };
        let members = self.member_statuses(leader, infos.as_deref());
        ClusterStatus {
            cluster_id: self.local.cluster_id(),
            node_id: self.local.node_id(),
            leader,
            term: self.term(),
            recent_leaders: self.leadership.recent_leaders(),
            failure_tolerance: infos.as_ref().and_then(tolerance),
            intended_voters,
            repair,
            outdated_members: self.local.outdated_members(),
            extra_failover_ms: super::election_timer::extra_failover_ms(&self.local),
            members: join_all(
                members
                    .into_iter()
                    .map(|member| self.add_self_reported_status(member)),
            )
            .await,
            node: self.node(),
            waiting_for: self.waiting_reason(),
        }
    }

    /// Adds the status that the member reports about itself. Skips members that the leader can't
    /// reach.
    async fn add_self_reported_status(&self, member: MemberStatus) -> MemberStatus {
        let (info, health) = if member.node_id == self.local.node_id() {
            (Some(self.node_info()), self.health())
        } else if member.reachable == Some(false) {
            (None, None)
        } else {
            let send = |request| {
                self.calls
                    .request(member.node_id, request, MEMBERS_TIMEOUT_MS)
            };
            match join(send(PeerRequest::Info), send(PeerRequest::Health)).await {
                (Ok(PeerResponse::Info(info)), Ok(PeerResponse::Health(health))) => {
                    (Some(info), health)
                }
                (Ok(PeerResponse::Info(info)), _) => (Some(info), None),
                _ => (None, None),
            }
        };
        // If the leader is unavailable, this response determines reachability.
        let reachable = member.reachable.or(Some(info.is_some()));
        let Some(NodeInfo {
            fresh,
            staleness_ms,
            backups,
        }) = info
        else {
            return MemberStatus {
                reachable,
                ..member
            };
        };
        MemberStatus {
            fresh: Some(fresh),
            staleness_ms,
            backups: Some(backups),
            health,
            reachable,
            unreachable_since: member
                .unreachable_since
                .filter(|_| member.reachable.is_some()),
            ..member
        }
    }

    /// Returns the time of the last contact with a member, preferably from the leader's `info`. A
    /// new leader has had no contact with a member that failed before the election, so this falls
    /// back to this node's last contact, and then to the election time.
    fn last_contact(&self, id: NodeId, info: Option<&MemberInfo>) -> Option<Timestamp> {
        let local_lag_ms = || {
            let last_seen = self.verifier_tracker.peer_counts().last_received_at(id)?;
            Some(self.local.clock.boot().ms_since(last_seen))
        };
        match info.and_then(|info| info.lag_ms).or_else(local_lag_ms) {
            Some(ms_ago) => Some(Timestamp(self.local.time.now().0.saturating_sub(ms_ago))),
            None => info.and(
                self.leadership
                    .recent_leaders()
                    .first()
                    .map(|leader| leader.observed_at),
            ),
        }
    }

    /// Returns the number of voters and, on the leader, how many more of them can fail.
    pub(crate) fn voter_count_and_tolerance(&self) -> (usize, Option<usize>) {
        let Some(membership) = self.local.effective_membership() else {
            return (0, None);
        };
        let infos = self.local.is_leader().then(|| self.monitor.member_states());
        let tolerance = infos.map(|infos| {
            failure_tolerance(membership.membership().get_joint_config(), |id| {
                is_healthy(&infos, id)
            })
        });
        (membership.voter_ids().count(), tolerance)
    }

    pub(crate) fn health(&self) -> Option<MemberHealth> {
        let seconds = Stats::get(&self.local.store.health.stats().seconds_until_full);
        let mut health = self.health.get()?()?;
        health.disk_full_in_seconds = (seconds > 0).then_some(seconds);
        health.rejected_peers = self.local.known_peers.rejected();
        let mut readiness = self.production_readiness.lock().clone();
        if let Some(probe) = self.readiness_probe.get() {
            probe(&mut readiness);
        }
        readiness.memory_bytes = self.local.memory_limit();
        readiness.rejoin_problem = find_rejoin_problem(&self.local);
        health.production_readiness = Some(readiness);
        Some(health)
    }

    pub(crate) fn node_info(&self) -> NodeInfo {
        let Freshness {
            fresh,
            staleness_ms,
            ..
        } = self.reads.freshness_at(self.local.clock.read());
        let backups = self.backups.lock().clone();
        NodeInfo {
            fresh,
            staleness_ms: Some(staleness_ms).filter(|ms| *ms != u64::MAX),
            backups,
        }
    }

    /// Explains why the cluster has not formed or why this node is stale: a wrong address, rejected
    /// handshakes, or unreachable members.
    fn waiting_reason(&self) -> Option<String> {
        if self.local.cluster_id().is_none() {
            return self.forming.blocker();
        }
        let fresh = self.reads.freshness_at(self.local.clock.read()).fresh;
        if fresh {
            None
        } else {
            self.announcer
                .address_problem()
                .or_else(|| self.local.describe_rejections())
                .or_else(|| self.announcer.isolation_problem())
        }
    }

    pub(crate) fn term(&self) -> u64 {
        self.local
            .raft()
            .map_or(0, |raft| raft.metrics().borrow_watched().current_term)
    }

    fn member_statuses(
        &self,
        leader: Option<NodeId>,
        infos: Option<&[MemberInfo]>,
    ) -> Vec<MemberStatus> {
        let Some(membership) = self.local.effective_membership() else {
            return Vec::new();
        };
        let voters: Vec<_> = membership.voter_ids().collect();
        let statuses = membership.nodes().map(|(id, member)| {
            let info = infos.and_then(|infos| infos.iter().find(|info| info.node_id == *id));
            let peer_info = self.local.peer_info(*id);
            let voter = voters.contains(id);
            let role = match (leader == Some(*id), voter) {
                (true, _) => Role::Leader,
                (false, true) => Role::Follower,
                (false, false) => Role::Learner,
            };
            let is_reachable = info.map_or(*id == self.local.node_id(), |info| info.reachable);
            MemberStatus {
                node_id: *id,
                role,
                voter,
                is_spare: !voter && member.promotion != Promotion::Manual,
                zone: info.and_then(|info| info.zone.clone()),
                host: info.and_then(|info| info.host.clone()),
                fault: info.and_then(|info| info.fault),
                peer: member.peer.clone(),
                api: member.api.clone(),
                store_uuid: member.store_uuid,
                reachable: info.map(|info| info.reachable),
                unreachable_since: self.last_contact(*id, info).filter(|_| !is_reachable),
                matched_index: info.and_then(|info| info.matched),
                lag_ms: info.and_then(|info| info.lag_ms),
                round_trip_us: self.local.round_trips.rtt_us(*id),
                clock_offset_ms: info.and_then(|info| info.clock_offset_ms),
                version: info
                    .and_then(|info| info.release.clone())
                    .or_else(|| peer_info.as_ref().map(|peer| peer.release.clone())),
                secret_ids: info
                    .and_then(|info| info.secret_ids.clone())
                    .or_else(|| peer_info.map(|peer| peer.secret_ids)),
                fresh: None,
                staleness_ms: None,
                backups: None,
                health: None,
            }
        });
        statuses.collect()
    }

    pub(crate) fn node(&self) -> NodeStatus {
        let freshness = self.reads.freshness_at(self.local.clock.read());
        let (digest_index, digest, digest_algorithm) = {
            let state = self.local.view.read();
            (
                state.last_applied(),
                state.digest(),
                state.digest_algorithm(),
            )
        };
        let uptime_seconds = self.local.clock.boot().ms_since(self.local.started_at) / 1000;
        let metrics = self
            .local
            .raft()
            .map(|raft| raft.metrics().borrow_watched().clone());
        let index = |id: Option<LogIdOf<TypeConfig>>| id.map(|id| id.index());
        NodeStatus {
            role: metrics
                .as_ref()
                .map_or(Role::Learner, |metrics| role(metrics.state)),
            last_log_index: metrics.as_ref().and_then(|metrics| metrics.last_log_index),
            committed_index: metrics
                .as_ref()
                .and_then(|metrics| index(metrics.local_committed)),
            applied_index: metrics
                .as_ref()
                .and_then(|metrics| index(metrics.last_applied)),
            snapshot_index: metrics.as_ref().and_then(|metrics| index(metrics.snapshot)),
            purged_index: metrics.as_ref().and_then(|metrics| index(metrics.purged)),
            freshness,
            digest_index,
            digest,
            digest_algorithm,
            version: RELEASE,
            uptime_seconds,
        }
    }
}

fn role(state: ServerState) -> Role {
    match state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Shutdown,
    }
}
