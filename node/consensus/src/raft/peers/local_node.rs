//! The local state shared by all of the `raft` module: this node's identity, settings, and store,
//! and the openraft instance once it is running.

use super::addresses::AddressOverrides;
use super::backoff::Backoff;
use super::disk_history::DiskHistory;
use super::former_cluster::{FormerCluster, OldCluster, OtherCluster};
use super::holders::{Holders, ProcessId};
use super::known_peers::{KnownPeers, PeerInfo, SnapshotReceivers};
use super::latency::{RoundTripTimes, extra_timeout_ms, write_latency_us};
use super::peer_warnings::WarningThrottle;
use super::replication_stalls::ReplicationStalls;
use super::spare_connections::SpareConnections;
use super::tls::Tls;
use super::wire::rejection::PeerRejection;
use super::wire::{ClientEndpoints, InheritedSettings, LeaderRank, MemberReport};
use super::wire::{OLDEST_PROTOCOL, PROTOCOL};
use crate::raft::engine::Raft;
use crate::raft::engine::consistency::ConsistencyGuard;
use crate::raft::engine::dispute::Dispute;
use crate::raft::engine::pending_writes::PendingWrites;
use crate::raft::engine::types::{Member, TypeConfig};
use arc_swap::ArcSwap;
use curfew_crypto::secret::SecretRing;
use curfew_model::command::DisabledTasks;
use curfew_model::domain::{ClusterId, DiskState, NodeId, StoreUuid};
use curfew_platform::clock::{BootTime, Clock, ClusterClock};
use curfew_platform::faults;
use curfew_platform::random;
use curfew_state::View;
use curfew_store::{OpenStore, Vote};
use openraft::RaftState;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::StoredMembershipOf;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::oneshot;

#[derive(Clone, Debug)]
pub struct ConsensusSettings {
    pub node_id: NodeId,
    /// The commit from which the binary was built.
    pub commit: &'static str,
    pub advertised: AdvertisedAddresses,
    pub endpoints: ClientEndpoints,
    /// The settings passed on to nodes that join through this one.
    pub inherited: InheritedSettings,
    /// The initial members, including this node. Empty if this node forms a single-node cluster or
    /// joins an existing one.
    pub peers: Vec<Peer>,
    /// How long an empty node waits to be contacted by an existing cluster before forming its own.
    pub discovery_timeout_ms: u64,
    /// Seed addresses. A new node waits to be added to their cluster, and a member uses them to
    /// find peers whose addresses have changed.
    pub join: Vec<String>,
    /// Lets an empty node join without an operator.
    pub root_key: Option<RootKey>,
    /// The `voters` of a new cluster's policy.
    pub initial_voters: Option<u64>,
    /// Whether `cluster.voters_file` is set.
    pub has_voters_file: bool,
    pub zone: Option<String>,
    pub host: Option<String>,
    /// The heartbeat interval.
    pub heartbeat_ms: u64,
    /// The minimum election timeout.
    pub election_min_ms: u64,
    /// The maximum election timeout. A node that loses its leader also waits this long before its
    /// election timer starts.
    pub election_max_ms: u64,
    /// Whether election timeouts grow with the round-trip time between voters.
    pub adaptive_election_timeouts: bool,
    /// The leader transfers leadership to a voter with a higher priority.
    pub leader_priority: u64,
    /// The interval between the read-index requests that keep this node fresh.
    pub refresh_interval_ms: u64,
    /// The minimum number of log entries between snapshots.
    pub snapshot_min_entries: u64,
    /// The minimum number of log entries between snapshots, as a percentage of the session count.
    pub snapshot_state_share_percent: u64,
    /// The number of entries retained before a snapshot, so that a slightly lagging follower can
    /// catch up from the log.
    pub log_keep_entries: u64,
    /// The [`Cluster::member_protocols`](crate::raft::Cluster::member_protocols) saved before the
    /// last restart.
    pub recorded_protocols: BTreeMap<NodeId, u32>,
    pub disabled_tasks: DisabledTasks,
    /// If set, members that are starting wait until this node calls
    /// [`Cluster::finish_archive_check`](crate::raft::Cluster::finish_archive_check).
    pub has_backup_destination: bool,
}

/// The `node.id` of a node whose settings don't choose one.
pub(crate) const DEFAULT_NODE_ID: NodeId = 1;

impl ConsensusSettings {
    /// If the machines that share these settings may form a cluster without `cluster.peers`, returns
    /// how many of them that takes.
    pub(crate) fn required_empty_nodes(&self) -> Option<u64> {
        let is_shared = self.peers.is_empty() && self.node_id == DEFAULT_NODE_ID;
        self.initial_voters
            .filter(|_| is_shared && !self.join.is_empty() && self.root_key.is_some())
    }

    /// Whether this node is one of a new cluster's initial members.
    pub(crate) fn is_founder(&self) -> bool {
        self.join.is_empty() || self.peers.iter().any(|peer| peer.node_id == self.node_id)
    }

    pub(crate) fn forms_single_node_cluster(&self) -> bool {
        self.join.is_empty() && self.peers.iter().all(|peer| peer.node_id == self.node_id)
    }
}

/// The root API key.
#[derive(Clone)]
pub struct RootKey(pub String);

impl std::fmt::Debug for RootKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RootKey")
    }
}

/// The addresses at which peers and clients reach a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdvertisedAddresses {
    pub peer: String,
    pub api: String,
}

/// An initial member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    pub node_id: NodeId,
    /// The peer listener's address.
    pub peer: String,
    /// The API listener's address.
    pub api: String,
}

/// The version reported to peers and operators.
pub(crate) const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The node state shared by the cluster module and the peer protocol.
pub(crate) struct LocalNode {
    pub(crate) settings: ConsensusSettings,
    pub(crate) store: OpenStore,
    pub(crate) secret: Arc<SecretRing>,
    pub(crate) tls: Tls,
    pub(crate) view: View,
    pub(crate) clock: Clock,
    pub(crate) time: ClusterClock,
    /// When this process started.
    pub(crate) started_at: BootTime,
    pub(crate) process: ProcessId,
    pub(crate) holders: Holders,
    /// Whether a member has rejected this node because its ID is retired.
    pub(crate) was_removed: AtomicBool,
    /// Set when a shutdown begins. Periodic tasks continue until `draining` is set.
    pub(crate) is_stopping: AtomicBool,
    /// Whether `cluster.join` led to no other member when it was last checked.
    pub(crate) has_outdated_join: AtomicBool,
    pub(crate) draining: AtomicBool,
    /// The empty nodes that this one has found, in the format of `Hello::configured_peers`.
    pub(crate) discovered_peers: ArcSwap<Vec<(NodeId, String)>>,
    /// Whether an openraft shutdown was requested.
    pub(crate) is_stopped: AtomicBool,
    pub(crate) snapshot_receivers: SnapshotReceivers,
    pub(crate) stalls: ReplicationStalls,
    /// Log entries below this index are purged even if a member is still receiving them.
    pub(crate) retention_floor: AtomicU64,
    /// Set while this leader sends no appends, so that its followers can vote for another node.
    pub(crate) is_replication_paused: AtomicBool,
    pub(crate) known_peers: KnownPeers,
    /// This node's memory limit, or 0 if it is unknown.
    memory_bytes: AtomicU64,
    pub(crate) backoff: Backoff,
    pub(crate) round_trips: RoundTripTimes,
    pub(crate) spare_connections: SpareConnections,
    peer_warnings: WarningThrottle,
    pub(crate) disks: DiskHistory,
    pub(crate) consistency: ConsistencyGuard,
    pub(crate) dispute: Dispute,
    pub(crate) pending_writes: Arc<PendingWrites>,
    pub(crate) former_cluster: FormerCluster,
    address_overrides: AddressOverrides,
    raft: OnceLock<Raft>,
}

impl LocalNode {
    /// Creates the node state. Call [`Self::set_raft`] once openraft has started.
    pub(crate) fn new(
        settings: ConsensusSettings,
        store: OpenStore,
        secret: Arc<SecretRing>,
        tls: Tls,
        view: View,
        clock: Clock,
        time: ClusterClock,
    ) -> Self {
        Self {
            disks: DiskHistory::new(store.history.clone()),
            pending_writes: PendingWrites::new(),
            dispute: Dispute::resume(store.history.read().disputed_by),
            consistency: ConsistencyGuard::new(store.history.clone()),
            settings,
            store,
            secret,
            tls,
            view,
            started_at: clock.boot(),
            clock,
            time,
            process: random::bytes(),
            holders: Holders::default(),
            was_removed: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            has_outdated_join: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            discovered_peers: ArcSwap::default(),
            is_stopped: AtomicBool::new(false),
            snapshot_receivers: SnapshotReceivers::default(),
            stalls: ReplicationStalls::default(),
            retention_floor: AtomicU64::new(0),
            is_replication_paused: AtomicBool::new(false),
            known_peers: KnownPeers::default(),
            memory_bytes: AtomicU64::new(0),
            backoff: Backoff::default(),
            round_trips: RoundTripTimes::default(),
            spare_connections: SpareConnections::default(),
            peer_warnings: WarningThrottle::default(),
            former_cluster: FormerCluster::default(),
            address_overrides: AddressOverrides::default(),
            raft: OnceLock::new(),
        }
    }

    /// Logs a rate-limited warning. `address` identifies the peer, if there is one.
    pub(crate) fn warn_throttled(&self, address: &str, reason: &str, message: &'static str) {
        self.peer_warnings
            .warn(self.clock.boot(), address, reason, message);
    }

    /// Logs and records why a member, which may be this node, can't catch up.
    pub(crate) fn report_stall(&self, member: NodeId, reason: String) {
        let address = self.member(member).unwrap_or_default().peer;
        self.warn_throttled(&address, &reason, "replication is stalled");
        self.stalls.record(member, reason);
    }

    /// Whether this node's data is disputed or known to be wrong, and must not be served or copied.
    pub(crate) fn is_data_suspect(&self) -> bool {
        self.dispute.is_open() || self.consistency.stop_reason().is_some()
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.settings.node_id
    }

    pub(crate) fn store_uuid(&self) -> StoreUuid {
        self.store.identity.store_uuid()
    }

    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.store.identity.cluster_id()
    }

    /// Whether this node's cluster descends from `other` through restores or recoveries.
    pub(crate) fn replaces(&self, other: ClusterId) -> bool {
        self.cluster_id() != Some(other)
            && (self.view.read().lineage().includes(other)
                || self.store.history.read().replaces.contains(&other))
    }

    /// Records that a cluster with the same secret is running, unless it is this node's cluster.
    pub(crate) fn record_peer_cluster(&self, other: Option<ClusterId>, is_successor: bool) {
        if let Some((local, other)) = self
            .cluster_id()
            .zip(other)
            .filter(|(local, other)| local != other)
        {
            let old = match (is_successor, self.replaces(other)) {
                (true, _) => OldCluster::This,
                (_, true) => OldCluster::Other,
                _ => OldCluster::Unknown,
            };
            self.former_cluster
                .record_other_cluster(OtherCluster { local, other, old }, self.clock.boot());
        }
    }

    /// Returns the Raft handle, or `None` during startup or after an inconsistency has stopped this
    /// node.
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.raft
            .get()
            .filter(|_| self.consistency.stop_reason().is_none())
    }

    /// Like [`Self::raft`], but returns `None` after shutdown, when openraft would log every call
    /// as an error.
    pub(crate) fn running_raft(&self) -> Option<&Raft> {
        self.raft()
            .filter(|_| !self.is_stopped.load(Ordering::Relaxed))
    }

    pub(crate) fn disk_state(&self) -> DiskState {
        self.disks
            .local_state(self.store.log.bounds().last.map_or(0, |last| last.index))
    }

    /// Checks whether a member's disk was rolled back.
    ///
    /// # Errors
    /// Returns the problem and its remedy if the peer must be rejected.
    pub(crate) async fn check_peer_disk(&self, peer: NodeId) -> Result<(), PeerRejection> {
        let Some(membership) = self
            .effective_membership()
            .filter(|membership| membership.get_node(&peer).is_some())
        else {
            return Ok(());
        };
        let voters: Vec<NodeId> = membership.voter_ids().collect();
        let log_may_have_shrunk = self.disks.check_peer(peer, self.node_id(), &voters)?;
        if let Some(raft) = self
            .raft()
            .filter(|_| log_may_have_shrunk && self.is_leader())
        {
            // Otherwise, openraft would resume from the member's previous matched index.
            let _ = raft.trigger().allow_next_revert(&peer, true).await;
        }
        Ok(())
    }

    pub(crate) fn set_raft(&self, raft: Raft) {
        let _ = self.raft.set(raft);
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Returns the latest membership in this node's log, whether or not it is committed.
    pub(crate) fn effective_membership(&self) -> Option<Arc<StoredMembershipOf<TypeConfig>>> {
        self.raft()
            .map(|raft| raft.metrics().borrow_watched().membership_config.clone())
    }

    pub(crate) fn committed_membership(&self) -> Option<Arc<StoredMembershipOf<TypeConfig>>> {
        self.raft().map(|raft| {
            raft.metrics()
                .borrow_watched()
                .committed_membership_config
                .clone()
        })
    }

    /// Returns the node and store IDs in the effective membership, sorted by node ID.
    pub(crate) fn members(&self) -> Vec<(NodeId, StoreUuid)> {
        self.effective_membership()
            .map_or_else(Vec::new, |membership| {
                membership
                    .nodes()
                    .map(|(id, member)| (*id, member.store_uuid))
                    .collect()
            })
    }

    /// Looks up a node in the effective membership.
    pub(crate) fn member(&self, id: NodeId) -> Option<Member> {
        self.effective_membership()
            .and_then(|membership| membership.get_node(&id).cloned())
    }

    /// Whether this node is a voter in the effective membership.
    pub(crate) fn is_voter(&self) -> bool {
        self.effective_membership()
            .is_some_and(|membership| membership.voter_ids().any(|id| id == self.node_id()))
    }

    /// Returns the voters in the effective membership, excluding this node.
    pub(crate) fn other_voters(&self) -> Vec<NodeId> {
        self.effective_membership()
            .map_or_else(Vec::new, |membership| {
                let voters = membership.voter_ids();
                voters.filter(|id| *id != self.node_id()).collect()
            })
    }

    pub(crate) fn max_voter_rtt_ms(&self) -> u64 {
        // Every read calls this, so avoid the set that `voter_ids` builds.
        let Some(effective) = self.effective_membership() else {
            return 0;
        };
        let voters = effective.membership().get_joint_config().iter().flatten();
        let others = voters.filter(|id| **id != self.node_id());
        let rtts = others.filter_map(|id| self.round_trips.rtt_ms(*id));
        rtts.max().unwrap_or(0)
    }

    pub(crate) fn report(&self) -> MemberReport {
        MemberReport {
            memory_bytes: self.memory_limit(),
            zone: self.settings.zone.clone(),
            host: self.settings.host.clone(),
            can_write: self.store.health.is_writable(),
            is_stopping: self.is_stopping.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn memory_limit(&self) -> Option<u64> {
        Some(self.memory_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    pub(crate) fn set_memory_limit(&self, bytes: Option<u64>) {
        self.memory_bytes
            .store(bytes.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn leader_rank(&self) -> LeaderRank {
        let voters = self.other_voters().into_iter();
        let rtts: Option<_> = voters
            .map(|id| self.round_trips.reliable_rtt_us(id))
            .collect();
        LeaderRank {
            priority: self.settings.leader_priority,
            write_latency_us: rtts.map(write_latency_us),
        }
    }

    /// Returns this node's persisted vote, or `None` if a disk rollback may have lost a later one.
    pub(crate) fn reliable_vote(&self) -> Option<Vote> {
        self.running_raft()?;
        (self.store.log.vote()).filter(|_| !self.disks.is_rolled_back())
    }

    /// Reads openraft's state directly, because its metrics can lag. Unlike `with_raft_state`, this
    /// doesn't log an error if the caller cancels.
    pub(crate) async fn read_raft_state<V: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState<TypeConfig>) -> V + Send + 'static,
    ) -> Option<V> {
        let (sender, receiver) = oneshot::channel();
        let request = self.running_raft()?.external_request(move |state| {
            let _ = sender.send(read(state));
        });
        request.await.ok()?;
        receiver.await.ok()
    }

    /// Returns the latency allowance to add to the timeout of a step that needs a quorum.
    pub(crate) fn extra_timeout_ms(&self) -> u64 {
        extra_timeout_ms(self.max_voter_rtt_ms())
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.raft()
            .and_then(|raft| raft.metrics().borrow_watched().current_leader)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leader() == Some(self.node_id())
    }

    /// Returns the newest peer protocol version that this node supports.
    pub(crate) fn protocol(&self) -> u32 {
        faults::enabled()
            .and_then(|faults| faults.protocol)
            .unwrap_or(PROTOCOL)
    }

    /// Whether this node has neither a log nor a membership, so that no cluster can depend on it.
    pub(crate) fn is_empty(&self) -> bool {
        let bounds = self.store.log.bounds();
        bounds.last.is_none() && bounds.last_purged.is_none() && self.members().is_empty()
    }

    /// Returns the addresses to try for a node: `recorded`, and its current address if it has
    /// moved. Fault injection can override both.
    pub(crate) fn candidate_addresses(&self, id: NodeId, recorded: &str) -> Vec<String> {
        match faults::enabled().and_then(|faults| faults.peer_addresses.get(&id)) {
            Some(injected) => vec![injected.clone()],
            None => [recorded.to_owned()]
                .into_iter()
                .chain(self.address_overrides.get(id, recorded))
                .collect(),
        }
    }

    /// Records an address at which a member is reachable.
    pub(crate) fn record_address(&self, id: NodeId, address: &str) {
        if let Some(member) = self.member(id) {
            self.address_overrides.set(id, &member.peer, address);
        }
    }

    /// Returns the latest known address of every other member.
    pub(crate) fn newest_addresses(&self) -> Vec<(NodeId, String)> {
        let Some(membership) = self.effective_membership() else {
            return Vec::new();
        };
        let others = membership.nodes().filter(|(id, _)| **id != self.node_id());
        others
            .map(|(id, member)| {
                (
                    *id,
                    self.address_overrides
                        .get(*id, &member.peer)
                        .unwrap_or_else(|| member.peer.clone()),
                )
            })
            .collect()
    }

    /// Returns the release as `version+commit`.
    pub(crate) fn release(&self) -> String {
        format!("{RELEASE}+{}", self.settings.commit)
    }

    /// Returns the handshake information of any node, including this one.
    pub(crate) fn peer_info(&self, id: NodeId) -> Option<PeerInfo> {
        if id == self.node_id() {
            return Some(PeerInfo {
                protocol: self.protocol(),
                release: self.release(),
                secret_ids: self.secret.ids(),
            });
        }
        self.known_peers.info(id)
    }

    /// Returns the protocol version that a peer last announced, even if that was before a restart.
    fn peer_protocol(&self, id: NodeId) -> Option<u32> {
        self.known_peers
            .announced_protocol(id)
            .or_else(|| self.settings.recorded_protocols.get(&id).copied())
    }

    /// Returns the protocol version of every other member, where known.
    pub(crate) fn member_protocols(&self) -> BTreeMap<NodeId, u32> {
        let others = self
            .members()
            .into_iter()
            .filter(|(id, _)| *id != self.node_id());
        others
            .filter_map(|(id, _)| Some((id, self.peer_protocol(id)?)))
            .collect()
    }

    /// Returns the IDs and peer addresses of members that have never announced a protocol version.
    pub(crate) fn members_with_unknown_protocol(&self) -> Vec<(NodeId, String)> {
        let Some(membership) = self.effective_membership() else {
            return Vec::new();
        };
        let unknown = membership
            .nodes()
            .filter(|(id, _)| **id != self.node_id() && self.peer_protocol(**id).is_none());
        unknown
            .map(|(id, member)| (*id, member.peer.clone()))
            .collect()
    }

    /// Returns the lowest protocol version among the members whose version is known.
    pub(crate) fn min_known_protocol(&self) -> u32 {
        self.member_protocols()
            .into_values()
            .fold(self.protocol(), u32::min)
    }

    /// Returns the newest protocol version that every member is known to support. This includes
    /// members that are down, because they will later read the entries written now. A member
    /// that last ran a release below [`OLDEST_PROTOCOL`] can't return without an upgrade.
    pub(crate) fn common_protocol(&self) -> u32 {
        if self.members_with_unknown_protocol().is_empty() {
            self.min_known_protocol().max(OLDEST_PROTOCOL)
        } else {
            OLDEST_PROTOCOL
        }
    }

    /// Returns the members whose protocol version is outdated or unknown.
    pub(crate) fn outdated_members(&self) -> Vec<NodeId> {
        let protocols = self.member_protocols();
        let older = protocols
            .into_iter()
            .filter(|(_, protocol)| *protocol < PROTOCOL);
        let unknown = self
            .members_with_unknown_protocol()
            .into_iter()
            .map(|(id, _)| id);
        older.map(|(id, _)| id).chain(unknown).collect()
    }

    /// Returns the newest format level that every member can read.
    pub(crate) fn writable_level(&self) -> u32 {
        let is_initialized = self.view.read().cluster().is_some();
        if is_initialized {
            self.oldest_protocol()
        } else {
            self.common_protocol()
        }
    }

    /// Returns the oldest protocol version that this node accepts. Older peers could not read the
    /// log.
    pub(crate) fn oldest_protocol(&self) -> u32 {
        let level = (self.view.read().cluster()).map_or(0, |cluster| cluster.format_level);
        level.max(OLDEST_PROTOCOL)
    }

    /// Describes why handshakes with other members were rejected, if any were.
    pub(crate) fn describe_rejections(&self) -> Option<String> {
        self.disks
            .describe_rollback(self.node_id())
            .or_else(|| self.known_peers.describe_rejections(&self.members()))
    }

    /// Whether the committed membership contains the node with this store ID.
    pub(crate) fn is_member(&self, id: NodeId, store_uuid: StoreUuid) -> bool {
        let committed = self.committed_membership();
        committed.is_some_and(|membership| {
            membership
                .get_node(&id)
                .is_some_and(|member| member.store_uuid == store_uuid)
        })
    }
}
