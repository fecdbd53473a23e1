//! Node and cluster status reporting.

pub(crate) mod tolerance;

use super::followers::FollowerCounts;
use super::leadership::{LeaderSeen, Leadership};
use super::members::announce::Announcer;
use super::members::forming::Forming;
use super::monitor::{MEMBERS_TIMEOUT_MS, MemberMonitor, is_reachable};
use super::reads::{Freshness, Reads};
use crate::raft::engine::types::Engine;
use crate::raft::peers::calls::Calls;
use crate::raft::peers::local::{Local, RELEASE};
use crate::raft::peers::wire::{
    Answered, BackupStatus, MemberFacts, MemberHealth, NodeFacts, PROTOCOL, PeerRequest,
    ProductionReadiness,
};
use curfew_model::codec::{DIRECT_USE_LEVEL, LINEAGE_LEVEL, SEQUENCE_IDS_LEVEL};
use curfew_model::digest::DigestAlgorithm;
use curfew_model::domain::{ClusterId, LogIndex, NodeId, StoreUuid, Timestamp};
use curfew_store::Stats;
use futures::future::{join, join_all};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::LogIdOf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use tolerance::failure_tolerance;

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
    /// `None` if the member did not respond or runs an older release.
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
    pub recent_leaders: Vec<LeaderSeen>,
    /// How many more voters can fail without losing quorum, or `None` if the leader is unavailable.
    pub failure_tolerance: Option<usize>,
    /// The members that run an older or unknown release. Until they are upgraded, the cluster
    /// writes only formats that they can read.
    pub earlier_releases: Vec<NodeId>,
    /// How much longer a failover may take than it would on a LAN.
    pub leader_change_added_ms: u64,
    pub members: Vec<MemberStatus>,
    pub node: NodeStatus,
    /// Why the cluster has not formed yet, or why this node cannot participate in it.
    pub waiting_for: Option<String>,
}

type HealthSource = Box<dyn Fn() -> Option<MemberHealth> + Send + Sync>;

/// Reports the status of this node and of the cluster.
pub(crate) struct StatusReporter {
    pub(crate) local: Arc<Local>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) monitor: Arc<MemberMonitor>,
    pub(crate) forming: Arc<Forming>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) announcer: Arc<Announcer>,
    pub(crate) followers: Arc<FollowerCounts>,
    pub(crate) backups: Mutex<BackupStatus>,
    pub(crate) provision: Mutex<ProductionReadiness>,
    pub(crate) health: OnceLock<HealthSource>,
}

impl StatusReporter {
    pub(crate) async fn cluster(&self) -> ClusterStatus {
        let leader = self.reads.leader_heard();
        let facts = self.monitor.facts_of(leader).await;
        let tolerance = |facts: &Vec<MemberFacts>| {
            let membership = self.local.effective_membership()?;
            Some(failure_tolerance(
                membership.membership().get_joint_config(),
                |id| is_reachable(facts, id),
            ))
        };
        let members = self.member_statuses(leader, facts.as_deref());
        ClusterStatus {
            cluster_id: self.local.cluster_id(),
            node_id: self.local.node_id(),
            leader,
            term: self.term(),
            recent_leaders: self.leadership.recent_leaders(),
            failure_tolerance: facts.as_ref().and_then(tolerance),
            earlier_releases: self.local.earlier_releases(),
            leader_change_added_ms: super::timers::leader_change_added_ms(&self.local),
            members: join_all(
                members
                    .into_iter()
                    .map(|member| self.with_its_facts(member)),
            )
            .await,
            node: self.node(),
            waiting_for: self.why_apart(),
        }
    }

    /// Adds the status that the member reports about itself. Skips members that the leader can't
    /// reach.
    async fn with_its_facts(&self, member: MemberStatus) -> MemberStatus {
        let (facts, health) = if member.node_id == self.local.node_id() {
            (Some(self.node_facts()), self.health(PROTOCOL))
        } else if member.reachable == Some(false) {
            (None, None)
        } else {
            let ask = |request| self.calls.ask(member.node_id, request, MEMBERS_TIMEOUT_MS);
            match join(ask(PeerRequest::Facts(())), ask(PeerRequest::Health(()))).await {
                (Ok(Answered::Facts(facts)), Ok(Answered::Health(health))) => (Some(facts), health),
                (Ok(Answered::Facts(facts)), _) => (Some(facts), None),
                _ => (None, None),
            }
        };
        // If the leader is unavailable, this response determines reachability.
        let reachable = member.reachable.or(Some(facts.is_some()));
        let Some(NodeFacts {
            fresh,
            staleness_ms,
            backups,
        }) = facts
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
    fn last_heard(&self, id: NodeId, known: Option<&MemberFacts>) -> Option<Timestamp> {
        let here = || {
            let heard_at = self.followers.last_counts().heard_at(id)?;
            Some(self.local.clock.boot().ms_since(heard_at))
        };
        match known.and_then(|known| known.lag_ms).or_else(here) {
            Some(ms_ago) => Some(Timestamp(self.local.time.now().0.saturating_sub(ms_ago))),
            None => known.and(
                self.leadership
                    .recent_leaders()
                    .first()
                    .map(|leader| leader.at),
            ),
        }
    }

    /// Returns the number of voters and, on the leader, how many more of them can fail.
    pub(crate) fn voters(&self) -> (usize, Option<usize>) {
        let Some(membership) = self.local.effective_membership() else {
            return (0, None);
        };
        let facts = self.local.is_leader().then(|| self.monitor.member_facts());
        let tolerance = facts.map(|facts| {
            failure_tolerance(membership.membership().get_joint_config(), |id| {
                is_reachable(&facts, id)
            })
        });
        (membership.voter_ids().count(), tolerance)
    }

    /// Returns this node's health, omitting the fields that `protocol` does not support.
    pub(crate) fn health(&self, protocol: u32) -> Option<MemberHealth> {
        let seconds = Stats::get(&self.local.store.health.stats().full_in_seconds);
        let mut health = self.health.get()?()?;
        health.disk_full_in_seconds =
            (seconds > 0 && protocol >= SEQUENCE_IDS_LEVEL).then_some(seconds);
        health.refused.retain(|_| protocol >= SEQUENCE_IDS_LEVEL);
        health.handshakes.take_if(|_| protocol < SEQUENCE_IDS_LEVEL);
        health
            .used_directly_at
            .take_if(|_| protocol < DIRECT_USE_LEVEL);
        let mut provision = self
            .provision
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        provision
            .foreign_backups
            .retain(|_| protocol >= LINEAGE_LEVEL);
        health.provision = (protocol >= SEQUENCE_IDS_LEVEL).then_some(provision);
        Some(health)
    }

    pub(crate) fn node_facts(&self) -> NodeFacts {
        let Freshness {
            fresh,
            staleness_ms,
            ..
        } = self.reads.freshness_at(self.local.clock.reading());
        let backups = self
            .backups
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        NodeFacts {
            fresh,
            staleness_ms: Some(staleness_ms).filter(|ms| *ms != u64::MAX),
            backups,
        }
    }

    /// Explains why the cluster has not formed or why this node is stale: a wrong address, rejected
    /// handshakes, or unreachable members.
    fn why_apart(&self) -> Option<String> {
        if self.local.cluster_id().is_none() {
            return self.forming.waiting_for();
        }
        let fresh = self.reads.freshness_at(self.local.clock.reading()).fresh;
        if fresh {
            None
        } else {
            self.announcer
                .problem()
                .or_else(|| self.local.refusals())
                .or_else(|| self.announcer.silence())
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
        facts: Option<&[MemberFacts]>,
    ) -> Vec<MemberStatus> {
        let Some(membership) = self.local.effective_membership() else {
            return Vec::new();
        };
        let voters: Vec<_> = membership.voter_ids().collect();
        let status = membership.nodes().map(|(id, member)| {
            let known = facts.and_then(|facts| facts.iter().find(|one| one.node_id == *id));
            let announced = self.local.announced(*id);
            let voter = voters.contains(id);
            let role = match (leader == Some(*id), voter) {
                (true, _) => Role::Leader,
                (false, true) => Role::Follower,
                (false, false) => Role::Learner,
            };
            let answers = known.map_or(*id == self.local.node_id(), |one| one.reachable);
            MemberStatus {
                node_id: *id,
                role,
                voter,
                peer: member.peer.clone(),
                api: member.api.clone(),
                store_uuid: member.store_uuid,
                reachable: known.map(|one| one.reachable),
                unreachable_since: self.last_heard(*id, known).filter(|_| !answers),
                matched_index: known.and_then(|one| one.matched),
                lag_ms: known.and_then(|one| one.lag_ms),
                round_trip_us: self.local.round_trips.us_to(*id),
                clock_offset_ms: known.and_then(|one| one.clock_offset_ms),
                version: known
                    .and_then(|one| one.release.clone())
                    .or_else(|| announced.as_ref().map(|one| one.release.clone())),
                secret_ids: known
                    .and_then(|one| one.secret_ids.clone())
                    .or_else(|| announced.map(|one| one.secret_ids)),
                fresh: None,
                staleness_ms: None,
                backups: None,
                health: None,
            }
        });
        status.collect()
    }

    pub(crate) fn node(&self) -> NodeStatus {
        let freshness = self.reads.freshness_at(self.local.clock.reading());
        let (digest_index, digest, digest_algorithm) = {
            let state = self.local.view.read();
            (
                state.last_applied(),
                state.digest(),
                state.digest_algorithm(),
            )
        };
        let uptime_seconds = self.local.clock.boot().ms_since(self.local.started) / 1000;
        let metrics = self
            .local
            .raft()
            .map(|raft| raft.metrics().borrow_watched().clone());
        let index = |id: Option<LogIdOf<Engine>>| id.map(|id| id.index());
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
