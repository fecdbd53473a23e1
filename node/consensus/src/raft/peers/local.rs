//! The local state shared by all of the `raft` module: this node's identity, settings, and store,
//! and the openraft instance once it is running.

use super::addresses::MovedMembers;
use super::backoff::Backoff;
use super::disks::Disks;
use super::distance::{RoundTrips, slack_ms, write_us};
use super::former_cluster::{FormerCluster, OldCluster, OtherCluster};
use super::known_peers::{Announced, KnownPeers, SnapshotReceivers};
use super::peer_warnings::PeerWarnings;
use super::spares::Spares;
use super::stalls::Stalls;
use super::tls::Tls;
use super::wire::{ClientEndpoints, Inherited, Place};
use super::wire::{DISKS_SINCE, OLDEST_PROTOCOL, PROTOCOL};
use crate::raft::engine::Raft;
use crate::raft::engine::contradiction::Contradiction;
use crate::raft::engine::dispute::Dispute;
use crate::raft::engine::open_writes::OpenWrites;
use crate::raft::engine::types::{Engine, Member, to_vote};
use curfew_crypto::secret::SecretRing;
use curfew_model::codec::LAST_UNRECORDED_LEVEL;
use curfew_model::command::DisabledTasks;
use curfew_model::domain::{ClusterId, DiskFacts, NodeId, StoreUuid};
use curfew_platform::clock::{BootTime, Clock, ClusterClock};
use curfew_platform::faults;
use curfew_state::View;
use curfew_store::{Opened, Vote};
use openraft::RaftState;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::StoredMembershipOf;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::oneshot;

/// The Raft settings of a node.
#[derive(Clone, Debug)]
pub struct ConsensusSettings {
    /// This node's id.
    pub node_id: NodeId,
    /// The commit from which the binary was built.
    pub commit: &'static str,
    /// Its addresses as others reach them.
    pub advertised: Advertised,
    /// Where it serves applications.
    pub endpoints: ClientEndpoints,
    /// The settings that it passes on to a node that it admits.
    pub inherited: Inherited,
    /// The nodes that form the cluster together, including this one. Empty on a node that forms a
    /// cluster alone, or joins one.
    pub peers: Vec<Peer>,
    /// How long an empty node listens for members of a cluster before it forms one alone,
    /// milliseconds.
    pub listening_ms: u64,
    /// Addresses of members. A new node waits to be added to their cluster. A member looks there
    /// for members that have moved.
    pub join: Vec<String>,
    /// Milliseconds between heartbeats.
    pub heartbeat_ms: u64,
    /// The shortest election timeout, milliseconds.
    pub election_min_ms: u64,
    /// The longest election timeout, milliseconds. A node that has had a leader first waits as long.
    pub election_max_ms: u64,
    /// Whether the round trips between the voters lengthen these two.
    pub elections_follow_distance: bool,
    /// The leader transfers the leadership to a voter with a higher value.
    pub leader_priority: u64,
    /// Milliseconds between two read-index requests that keep this node fresh.
    pub refresh_interval_ms: u64,
    /// A snapshot is due only when the log has at least this many entries since the last one.
    pub snapshot_min_entries: u64,
    /// In addition, the number of these entries must be at least this percentage of the sessions in
    /// the state.
    pub snapshot_state_share_percent: u64,
    /// How many entries before a snapshot stay in the log, so that a follower that is slightly
    /// behind needs no snapshot.
    pub log_keep_entries: u64,
    /// [`Cluster::member_protocols`](crate::raft::Cluster::member_protocols) of an earlier process
    /// of this node.
    pub recorded_protocols: BTreeMap<NodeId, u32>,
    /// The periodic tasks that this node does not run.
    pub disabled_tasks: DisabledTasks,
}

impl ConsensusSettings {
    /// Whether this node forms a cluster without other nodes.
    pub(crate) fn forms_alone(&self) -> bool {
        self.join.is_empty() && self.peers.iter().all(|peer| peer.node_id == self.node_id)
    }
}

/// The addresses of a node as others reach them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Advertised {
    /// Address of the peer listener.
    pub peer: String,
    /// Address of the API listener.
    pub api: String,
}

/// One of the nodes that form a cluster together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// Its id.
    pub node_id: NodeId,
    /// Address of its peer listener.
    pub peer: String,
    /// Address of its API listener.
    pub api: String,
}

/// The version of this release, for peers and operators.
pub(crate) const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// What the cluster module and the peer protocol both need of this node.
pub(crate) struct Local {
    pub(crate) settings: ConsensusSettings,
    pub(crate) store: Opened,
    pub(crate) secret: Arc<SecretRing>,
    pub(crate) tls: Tls,
    pub(crate) view: View,
    pub(crate) clock: Clock,
    pub(crate) time: ClusterClock,
    /// When this process started.
    pub(crate) started: BootTime,
    pub(crate) draining: AtomicBool,
    /// Whether openraft was told to shut down.
    pub(crate) is_stopped: AtomicBool,
    pub(crate) snapshot_receivers: SnapshotReceivers,
    pub(crate) stalls: Stalls,
    /// Log entries below this index are purged even if a member is still receiving them.
    pub(crate) retention_floor: AtomicU64,
    pub(crate) known_peers: KnownPeers,
    pub(crate) backoff: Backoff,
    pub(crate) round_trips: RoundTrips,
    pub(crate) spares: Spares,
    peer_warnings: PeerWarnings,
    pub(crate) disks: Disks,
    /// Whether the data of this node contradicts the cluster.
    pub(crate) contradiction: Contradiction,
    pub(crate) dispute: Dispute,
    /// The writes of this process whose callers wait.
    pub(crate) open_writes: Arc<OpenWrites>,
    pub(crate) former_cluster: FormerCluster,
    moved_members: MovedMembers,
    raft: OnceLock<Raft>,
}

impl Local {
    /// The node before openraft runs; [`Self::set_raft`] adds it.
    pub(crate) fn new(
        settings: ConsensusSettings,
        store: Opened,
        secret: Arc<SecretRing>,
        tls: Tls,
        view: View,
        clock: Clock,
        time: ClusterClock,
    ) -> Self {
        Self {
            disks: Disks::new(store.history.clone()),
            open_writes: OpenWrites::new(),
            dispute: Dispute::resume(store.history.read().disputed_by),
            contradiction: Contradiction::new(store.history.clone()),
            settings,
            store,
            secret,
            tls,
            view,
            started: clock.boot(),
            clock,
            time,
            draining: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            snapshot_receivers: SnapshotReceivers::default(),
            stalls: Stalls::default(),
            retention_floor: AtomicU64::new(0),
            known_peers: KnownPeers::default(),
            backoff: Backoff::default(),
            round_trips: RoundTrips::default(),
            spares: Spares::default(),
            peer_warnings: PeerWarnings::default(),
            former_cluster: FormerCluster::default(),
            moved_members: MovedMembers::default(),
            raft: OnceLock::new(),
        }
    }

    /// Logs a warning about the peer at an address. A repeated warning is only counted for a while.
    pub(crate) fn warn_of_peer(&self, address: &str, reason: &str, what: &'static str) {
        self.peer_warnings
            .warn(self.clock.boot(), address, reason, what);
    }

    /// Logs and records why a member, which may be this node, can't catch up.
    pub(crate) fn report_stall(&self, member: NodeId, reason: String) {
        let address = self.member(member).unwrap_or_default().peer;
        self.warn_of_peer(&address, &reason, "replication is stalled");
        self.stalls.record(member, reason);
    }

    /// Whether this node's data is disputed or known to be wrong, and must not be served or copied.
    pub(crate) fn is_data_suspect(&self) -> bool {
        self.dispute.is_open() || self.contradiction.why().is_some()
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
    pub(crate) fn note_cluster(&self, other: Option<ClusterId>, is_successor: bool) {
        if let Some((own, other)) = self
            .cluster_id()
            .zip(other)
            .filter(|(own, other)| own != other)
        {
            let old = match (is_successor, self.replaces(other)) {
                (true, _) => OldCluster::This,
                (_, true) => OldCluster::Other,
                _ => OldCluster::Unknown,
            };
            self.former_cluster
                .note_meeting(OtherCluster { own, other, old }, self.clock.boot());
        }
    }

    /// The handle of openraft; `None` while it starts, and when the data of this node contradicts
    /// the cluster.
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.raft
            .get()
            .filter(|_| self.contradiction.why().is_none())
    }

    /// The same, until the node stops it. openraft logs each later request as an error.
    pub(crate) fn running_raft(&self) -> Option<&Raft> {
        self.raft()
            .filter(|_| !self.is_stopped.load(Ordering::Relaxed))
    }

    /// What this node reports about its own disk.
    pub(crate) fn disk_facts(&self) -> DiskFacts {
        self.disks
            .own(self.store.log.state().last.map_or(0, |last| last.index))
    }

    /// Decides whether this node may work with a member, by what both know about its disk.
    ///
    /// # Errors
    /// What is wrong and what to do, for the operator.
    pub(crate) async fn admit_disk(&self, peer: NodeId) -> Result<(), String> {
        let Some(membership) = self
            .effective_membership()
            .filter(|membership| membership.get_node(&peer).is_some())
        else {
            return Ok(());
        };
        let voters: Vec<NodeId> = membership.voter_ids().collect();
        let silent = voters
            .iter()
            .filter(|id| {
                self.protocol_of(**id)
                    .is_some_and(|protocol| protocol < DISKS_SINCE)
            })
            .copied()
            .collect();
        let is_shorter = self.disks.admit(peer, self.node_id(), &voters, &silent)?;
        if let Some(raft) = self.raft().filter(|_| is_shorter && self.is_leader()) {
            // Without this, openraft would go on from the entries that the member had before.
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

    /// The effective membership: the last one in the log of this node, committed or not.
    pub(crate) fn effective_membership(&self) -> Option<Arc<StoredMembershipOf<Engine>>> {
        self.raft()
            .map(|raft| raft.metrics().borrow_watched().membership_config.clone())
    }

    /// The last membership that is known to be committed.
    pub(crate) fn committed_membership(&self) -> Option<Arc<StoredMembershipOf<Engine>>> {
        self.raft().map(|raft| {
            raft.metrics()
                .borrow_watched()
                .committed_membership_config
                .clone()
        })
    }

    /// The members of the effective membership and their stores, by id.
    pub(crate) fn members(&self) -> Vec<(NodeId, StoreUuid)> {
        self.effective_membership().map_or_else(Vec::new, |stored| {
            stored
                .nodes()
                .map(|(id, member)| (*id, member.store_uuid))
                .collect()
        })
    }

    /// A member of the effective membership.
    pub(crate) fn member(&self, id: NodeId) -> Option<Member> {
        self.effective_membership()
            .and_then(|stored| stored.get_node(&id).cloned())
    }

    /// The last entry that this node has both applied and synced.
    pub(crate) fn durable_index(&self) -> u64 {
        let synced = self.store.log.synced().borrow().map_or(0, |it| it.index);
        synced.min(self.view.read().last_applied())
    }

    /// Whether this node votes in the effective membership.
    pub(crate) fn is_voter(&self) -> bool {
        self.effective_membership()
            .is_some_and(|stored| stored.voter_ids().any(|id| id == self.node_id()))
    }

    /// The voters of the effective membership, without this node.
    pub(crate) fn other_voters(&self) -> Vec<NodeId> {
        self.effective_membership().map_or_else(Vec::new, |stored| {
            let voters = stored.voter_ids();
            voters.filter(|id| *id != self.node_id()).collect()
        })
    }

    /// The longest round trip to a voter that this node has measured, milliseconds.
    pub(crate) fn farthest_voter_ms(&self) -> u64 {
        let voters = self.other_voters().into_iter();
        let trips = voters.filter_map(|id| self.round_trips.ms_to(id));
        trips.max().unwrap_or(0)
    }

    /// How well this node suits as the leader.
    pub(crate) fn place(&self) -> Place {
        let voters = self.other_voters().into_iter();
        let trips: Option<_> = voters
            .map(|id| self.round_trips.certain_us_to(id))
            .collect();
        Place {
            priority: self.settings.leader_priority,
            write_us: trips.map(write_us),
        }
    }

    /// The vote of this node now; `None` if its disk went back, and may have forgotten a later one.
    pub(crate) async fn reliable_vote(&self) -> Option<Vote> {
        let vote = self.read_raft_state(|state| to_vote(state.vote_ref()));
        vote.await.filter(|_| !self.disks.went_back())
    }

    /// Reads the state of openraft at one moment; its metrics can lag behind. The caller may give up
    /// meanwhile, which `with_raft_state` would log as an error.
    pub(crate) async fn read_raft_state<V: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState<Engine>) -> V + Send + 'static,
    ) -> Option<V> {
        let (reply, answer) = oneshot::channel();
        let request = self.running_raft()?.external_request(move |state| {
            let _ = reply.send(read(state));
        });
        request.await.ok()?;
        answer.await.ok()
    }

    /// The latency allowance added to the timeout of a step that needs a quorum, in milliseconds.
    pub(crate) fn slack_ms(&self) -> u64 {
        slack_ms(self.farthest_voter_ms())
    }

    /// The leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.raft()
            .and_then(|raft| raft.metrics().borrow_watched().current_leader)
    }

    /// Whether this node is the leader.
    pub(crate) fn is_leader(&self) -> bool {
        self.leader() == Some(self.node_id())
    }

    /// The newest peer protocol that this node speaks.
    pub(crate) fn protocol(&self) -> u32 {
        faults::enabled()
            .and_then(|faults| faults.protocol)
            .unwrap_or(PROTOCOL)
    }

    /// Whether this node has neither a log nor a membership, so that no cluster can depend on it.
    pub(crate) fn is_empty(&self) -> bool {
        let bounds = self.store.log.state();
        bounds.last.is_none() && bounds.last_purged.is_none() && self.members().is_empty()
    }

    /// The addresses at which to try a node: `recorded`, and its current address if it has moved.
    /// Fault injection can replace both.
    pub(crate) fn addresses_of(&self, id: NodeId, recorded: &str) -> Vec<String> {
        match faults::enabled().and_then(|faults| faults.peer_addresses.get(&id)) {
            Some(other) => vec![other.clone()],
            None => [recorded.to_owned()]
                .into_iter()
                .chain(self.moved_members.present(id, recorded))
                .collect(),
        }
    }

    /// Notes an address at which a member responds.
    pub(crate) fn note_address(&self, id: NodeId, address: &str) {
        if let Some(member) = self.member(id) {
            self.moved_members.note(id, &member.peer, address);
        }
    }

    /// The newest address that this node knows of each other member.
    pub(crate) fn newest_addresses(&self) -> Vec<(NodeId, String)> {
        let Some(stored) = self.effective_membership() else {
            return Vec::new();
        };
        let others = stored.nodes().filter(|(id, _)| **id != self.node_id());
        others
            .map(|(id, member)| {
                (
                    *id,
                    self.moved_members
                        .present(*id, &member.peer)
                        .unwrap_or_else(|| member.peer.clone()),
                )
            })
            .collect()
    }

    /// The version and, after a `+`, the commit.
    pub(crate) fn release(&self) -> String {
        format!("{RELEASE}+{}", self.settings.commit)
    }

    /// What a node has announced about itself. For this node: what it announces.
    pub(crate) fn announced(&self, id: NodeId) -> Option<Announced> {
        if id == self.node_id() {
            return Some(Announced {
                protocol: self.protocol(),
                release: self.release(),
                secret_ids: self.secret.ids(),
            });
        }
        self.known_peers.announced(id)
    }

    /// The newest peer protocol that another node has announced to this one, in this process or an
    /// earlier one.
    fn protocol_of(&self, id: NodeId) -> Option<u32> {
        self.known_peers
            .announced_protocol(id)
            .or_else(|| self.settings.recorded_protocols.get(&id).copied())
    }

    /// The newest peer protocol of each other member, as far as this node knows it.
    pub(crate) fn member_protocols(&self) -> BTreeMap<NodeId, u32> {
        let others = self
            .members()
            .into_iter()
            .filter(|(id, _)| *id != self.node_id());
        others
            .filter_map(|(id, _)| Some((id, self.protocol_of(id)?)))
            .collect()
    }

    /// The members that have never announced a peer protocol to this node, with the addresses of
    /// their peer listeners. A member without a key does not count: its last release cannot connect
    /// any more.
    pub(crate) fn unheard_members(&self) -> Vec<(NodeId, String)> {
        let Some(stored) = self.effective_membership() else {
            return Vec::new();
        };
        let unheard = stored.nodes().filter(|(id, member)| {
            **id != self.node_id() && member.key.is_some() && self.protocol_of(**id).is_none()
        });
        unheard
            .map(|(id, member)| (*id, member.peer.clone()))
            .collect()
    }

    /// The newest peer protocol that all members speak, not counting the members that this node has
    /// never heard.
    pub(crate) fn heard_protocol(&self) -> u32 {
        self.member_protocols()
            .into_values()
            .fold(self.protocol(), u32::min)
    }

    /// The newest peer protocol that every member certainly speaks. This includes members that are
    /// down, because they will also read the entries that are written now.
    pub(crate) fn common_protocol(&self) -> u32 {
        if self.unheard_members().is_empty() {
            self.heard_protocol()
        } else {
            OLDEST_PROTOCOL
        }
    }

    /// The members that do not speak the newest protocol, or that this node has never heard.
    pub(crate) fn earlier_releases(&self) -> Vec<NodeId> {
        let known = self.member_protocols();
        let older = known
            .into_iter()
            .filter(|(_, protocol)| *protocol < PROTOCOL);
        let unheard = self.unheard_members().into_iter().map(|(id, _)| id);
        older.map(|(id, _)| id).chain(unheard).collect()
    }

    /// The newest format level that entries may have now, so that every member can read them.
    pub(crate) fn writable_level(&self) -> u32 {
        let common = self.common_protocol();
        match self.view.read().cluster() {
            None => common,
            // Clusters record only the levels after this one.
            Some(facts) => common.min(LAST_UNRECORDED_LEVEL).max(facts.format_level),
        }
    }

    /// The oldest protocol that this node accepts: members that speak an older one could not read
    /// the log of the cluster.
    pub(crate) fn oldest_protocol(&self) -> u32 {
        let level = (self.view.read().cluster()).map_or(0, |facts| facts.format_level);
        level.max(OLDEST_PROTOCOL)
    }

    /// The members with which the last handshake failed because one side refused the other, and
    /// why.
    pub(crate) fn refusals(&self) -> Option<String> {
        self.disks
            .own_fault(self.node_id())
            .or_else(|| self.known_peers.refusals(&self.members()))
    }

    /// Whether a node is in the committed membership, with the store that the membership names.
    pub(crate) fn is_member(&self, id: NodeId, store_uuid: StoreUuid) -> bool {
        let committed = self.committed_membership();
        committed.is_some_and(|stored| {
            stored
                .get_node(&id)
                .is_some_and(|member| member.store_uuid == store_uuid)
        })
    }
}
