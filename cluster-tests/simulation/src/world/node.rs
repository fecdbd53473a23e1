//! A simulated node: the real consensus, state, and feed code, wired together as in
//! `curfew-server`.

use super::faults::corruption;
use super::hosts::NODES;
use super::invariants::check_history;
use super::machine::Machine;
use super::plan::{HEARTBEAT_MS, Plan};
use super::shims::cast_io;
use super::{api, maintenance, recorder};
use crate::history::NodeDigest;
use curfew_consensus::feed::{FeedSettings, Hub};
use curfew_consensus::raft::{
    AdvertisedAddresses, ClientEndpoints, Cluster, ClusterParams, ConsensusSettings, Encryption,
    Endpoint, InheritedSettings, Listener, NodeKey, Peer, RootKey, recover,
};
use curfew_crypto::secret::{ClusterSecret, SecretRing};
use curfew_crypto::tokens::{self, SigningKeys};
use curfew_model::codec::NEWEST_LEVEL;
use curfew_model::command::{DisabledTasks, Event, Init};
use curfew_model::domain::LogIndex;
use curfew_platform::clock::{Clock, ClusterClock};
use curfew_platform::random;
use curfew_state::View;
use history_checker::Violation;
use history_checker::probes::DiskChange;
use simulated_machine::network::{self, Host};
use simulated_machine::process::TcpListener;
use simulated_machine::{Disk, Log};
use std::sync::Arc;
use tokio::sync::SetOnce;

pub(super) const ISSUER: &str = "https://curfew.test";
const PEER_PORT: u16 = 7402;
const FEED_HEARTBEAT_MS: u64 = 250;
/// How many earlier states to check after each batch. Checking all would take quadratic time.
const RECENT_HISTORY_POINTS: usize = 16;

pub(super) fn peer_address(id: Host) -> String {
    network::address(id, PEER_PORT).to_string()
}

/// A node's machine and the state that survives process restarts.
pub(super) struct NodeHost {
    pub(super) machine: Machine,
    pub(super) disk: Disk,
    /// How long the process has been running with a disputed or outvoted state.
    pub(super) disputed_ms: u64,
    key: NodeKey,
    settings: ConsensusSettings,
    plan: Plan,
    node: Arc<SetOnce<Arc<Node>>>,
    /// Each in-flight call holds a clone, so the reference count tracks them.
    calls: Arc<()>,
}

/// A fully started node.
pub(super) struct Node {
    pub(super) id: Host,
    pub(super) cluster: Cluster,
    pub(super) hub: Hub,
    pub(super) secrets: Arc<SecretRing>,
    pub(super) plan: Plan,
    pub(super) has_loaded_corrupt_row: bool,
    listener: Arc<EventListener>,
}

impl NodeHost {
    pub(super) fn start(id: Host, plan: &Plan) -> Self {
        Self::start_with(
            id,
            plan,
            consensus_settings(id, plan),
            Disk::empty(),
            NodeKey::generate(),
        )
    }

    /// Starts an empty node that joins with the root API key.
    pub(super) fn start_from_template(id: Host, plan: &Plan) -> Self {
        let settings = ConsensusSettings {
            peers: consensus_settings(1, plan).peers,
            root_key: Some(RootKey(api::ROOT_KEY.to_owned())),
            ..consensus_settings(id, plan)
        };
        Self::start_with(id, plan, settings, Disk::empty(), NodeKey::generate())
    }

    /// Starts a clone of this machine on `host`, with a copy of its disk.
    pub(super) fn start_clone(&self, host: Host, disk: Disk, keeps_address: bool) -> Self {
        let mut settings = self.settings.clone();
        if !keeps_address {
            settings.advertised.peer = peer_address(host);
        }
        Self::start_with(host, &self.plan, settings, disk, self.key.clone())
    }

    fn start_with(
        host: Host,
        plan: &Plan,
        settings: ConsensusSettings,
        disk: Disk,
        key: NodeKey,
    ) -> Self {
        let mut host = Self {
            machine: Machine::new(host),
            disk,
            disputed_ms: 0,
            key,
            settings,
            plan: plan.clone(),
            node: Arc::default(),
            calls: Arc::default(),
        };
        host.disk.set_sync_ms(plan.sync_ms);
        host.start_process();
        host
    }

    pub(super) fn start_process(&mut self) {
        let settings = self.settings.clone();
        let clock = self.machine.start();
        let slot = self.node.clone();
        let plan = self.plan.clone();
        let disk = self.disk.clone();
        let key = self.key.clone();
        self.machine.spawn(async move {
            let node = Arc::new(Node::start(settings, plan, &disk, key, clock).await);
            tokio::spawn(node.cluster.clone().run_feed_heartbeats(node.hub.clone()));
            tokio::spawn(api::serve(
                node.cluster.clone(),
                node.hub.clone(),
                node.listener.keys.clone(),
            ));
            tokio::spawn(maintenance::run(node.clone()));
            assert!(slot.set(node.clone()).is_ok(), "a process starts once");
            node.watch_for_exit().await;
        });
    }

    pub(super) fn kill(&mut self) {
        self.machine.kill();
        self.disputed_ms = 0;
        self.node = Arc::default();
    }

    /// Fills the disk until only `free_bytes` remain, which must be below the free space floor.
    /// `None` frees the space again.
    pub(super) fn limit_disk(&self, free_bytes: Option<u64>) {
        self.disk.set_free_bytes(free_bytes.unwrap_or(u64::MAX));
        let change = DiskChange {
            node: self.machine.host.into(),
            at_ms: network::now_ms(),
            is_full: free_bytes.is_some(),
        };
        recorder::with_probes(|probes| probes.disk_changes.push(change));
    }

    pub(super) fn started_node(&self) -> Option<Arc<Node>> {
        self.node.get().cloned()
    }

    /// Whether the node is stopped or has disabled itself.
    pub(super) fn is_out_of_service(&self) -> bool {
        !self.machine.has_process() || self.started_node().is_some_and(|node| node.is_disabled())
    }

    /// Waits until the current process has finished starting.
    pub(super) fn wait_started(&self) -> impl Future<Output = Arc<Node>> + use<> {
        let slot = self.node.clone();
        async move { slot.wait().await.clone() }
    }

    /// Spawns a call in the node's process. Does nothing if the node hasn't started.
    pub(super) fn call<F>(&self, call: impl FnOnce(Arc<Node>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        if let Some(call) = self.started_node().map(call) {
            let guard = self.calls.clone();
            self.machine.spawn(async move {
                call.await;
                drop(guard);
            });
        }
    }

    pub(super) fn calls_in_flight(&self) -> usize {
        Arc::strong_count(&self.calls) - 1
    }
}

impl Node {
    async fn start(
        settings: ConsensusSettings,
        plan: Plan,
        disk: &Disk,
        node_key: NodeKey,
        clock: Clock,
    ) -> Self {
        let id = settings.node_id as Host;
        let opened = disk.open();
        let log = opened.log.clone();
        let store = cast_io(opened);
        let recovered = recover(&store).expect("a crash must not corrupt data");
        let has_loaded_corrupt_row = corruption::has_corrupt_row(&recovered.view.read());
        let secret = ClusterSecret::from_bytes(b"the-cluster-secret-of-all-simulations");
        let secrets = SecretRing::new(vec![secret.expect("the secret is long enough")]);
        let secrets = Arc::new(secrets.expect("the ring is not empty"));
        let feed_settings = FeedSettings {
            node_id: id.into(),
            heartbeat_ms: FEED_HEARTBEAT_MS,
            subscriber_queue_max: plan.feed_ring_len,
            subscribers_max: 100,
            streams_per_key_max: 100,
        };
        let hub = Hub::new(recovered.view.clone(), clock.clone(), feed_settings);
        let listener = Arc::new(EventListener {
            id,
            log,
            view: recovered.view.clone(),
            hub: hub.clone(),
            secrets: secrets.clone(),
            keys: Arc::default(),
        });
        listener.load_signing_keys();
        listener.record_digest();
        check_history(id, &recovered.view.read(), usize::MAX);
        let policy = plan.initial_policy.clone();
        let init_secrets = secrets.clone();
        let params = ClusterParams {
            settings,
            store,
            recovered,
            secret: secrets.clone(),
            node_key,
            time: ClusterClock::new(clock.clone()),
            clock,
            listener: listener.clone(),
            hub: hub.clone(),
            init: Arc::new(move |cluster_id, now| {
                let nonces = [random::bytes(), random::bytes()];
                Ok(Init {
                    cluster_id,
                    issuer: ISSUER.to_owned(),
                    default_audience: "curfew".to_owned(),
                    format_level: NEWEST_LEVEL,
                    keyring: tokens::initial_keyring(&init_secrets, now, &policy, nonces),
                    policy: policy.clone(),
                    root_key: tokens::hash_api_key(api::ROOT_KEY),
                })
            }),
            peer_listener: cast_io(TcpListener::bind(PEER_PORT)),
            handshake_runtime: tokio::runtime::Handle::current(),
        };
        let cluster = Cluster::start(params).await.expect("the node starts");
        Self {
            id,
            cluster,
            hub,
            secrets,
            plan,
            has_loaded_corrupt_row,
            listener,
        }
    }

    pub(super) fn keys(&self) -> Option<Arc<SigningKeys>> {
        self.listener.keys.lock().clone()
    }

    pub(super) fn is_disabled(&self) -> bool {
        self.cluster.contradiction().is_some()
    }

    pub(super) fn describe(&self) -> String {
        let cluster = &self.cluster;
        format!(
            "node {}: term {}, leader {:?}, applied {}, members {:?}, voters {:?}, clock {:?}, refusals {:?}, data problem {:?}, replication problem {:?}",
            self.id,
            cluster.term(),
            cluster.leader_if_fresh(),
            cluster.last_applied(),
            cluster.member_addresses().keys(),
            cluster.voter_counts(),
            cluster.clock_rejection(),
            cluster.peer_problem(),
            cluster.data_problem(),
            cluster.replication_problem(),
        )
    }

    /// Reports a violation if Raft stops. Disabled nodes are left to [`corruption::check`].
    async fn watch_for_exit(&self) {
        let reason = self.cluster.wait_for_fatal_error().await;
        if self.is_disabled() {
            return;
        }
        recorder::with(|recorder| {
            recorder.violation = Some(Violation {
                rule: "a node has stopped serving",
                evidence: vec![format!("node {}: {reason}", self.id)],
            });
        });
    }
}

/// Builds the node's settings, using the default timers.
fn consensus_settings(id: Host, plan: &Plan) -> ConsensusSettings {
    let api = |id| network::address(id, api::PORT).to_string();
    let initial_peers = (1..=plan.initial_nodes).map(|id| Peer {
        node_id: id.into(),
        peer: peer_address(id),
        api: api(id),
    });
    let (peers, join) = if id <= plan.initial_nodes {
        (initial_peers.collect(), Vec::new())
    } else {
        (Vec::new(), (1..id).map(peer_address).collect())
    };
    let zone = match id {
        2 | 5 if id <= plan.initial_nodes => "b",
        3 => "c",
        _ => "a",
    };
    ConsensusSettings {
        node_id: id.into(),
        commit: "simulated",
        advertised: AdvertisedAddresses {
            peer: peer_address(id),
            api: api(id),
        },
        endpoints: ClientEndpoints {
            api: Endpoint {
                address: api(id),
                encryption: Encryption::Plain,
            },
            redis: None,
            sentinel: None,
        },
        inherited: InheritedSettings::default(),
        peers,
        join,
        root_key: None,
        initial_voters: None,
        has_voters_file: false,
        host: None,
        zone: plan.has_feature("ZoneOutage").then(|| zone.to_owned()),
        discovery_timeout_ms: 0,
        heartbeat_ms: HEARTBEAT_MS,
        election_min_ms: 150,
        election_max_ms: 300,
        adaptive_election_timeouts: true,
        leader_priority: 0,
        refresh_interval_ms: 100,
        snapshot_min_entries: plan.snapshot_min_entries,
        snapshot_state_share_percent: 0,
        log_keep_entries: plan.log_keep_entries,
        disabled_tasks: DisabledTasks::NONE,
        has_backup_destination: false,
        recorded_protocols: NODES.map(|id| (id.into(), NEWEST_LEVEL)).collect(),
    }
}

struct EventListener {
    id: Host,
    log: Log,
    view: View,
    hub: Hub,
    secrets: Arc<SecretRing>,
    keys: api::SharedSigningKeys,
}

impl EventListener {
    fn load_signing_keys(&self) {
        let keyring = self.view.read().keyring().clone();
        if !keyring.keys.is_empty() {
            let keys = SigningKeys::load(&keyring, &self.secrets).expect("the secret is the same");
            *self.keys.lock() = Some(Arc::new(keys));
        }
    }

    /// Records the timestamp, term, and leader of newly applied entries.
    fn record_entries(&self) {
        let state = self.view.read();
        let applied = state.last_applied();
        recorder::with_probes(|probes| {
            probes
                .timestamps_ms
                .insert(applied, state.last_applied_at().0);
            let next = probes.terms.keys().next_back().map_or(0, |index| index + 1);
            let entries = self.log.read_blocking(&(next..applied + 1), usize::MAX);
            for entry in entries.expect("a simulated log is always readable") {
                probes.terms.insert(entry.pos.index, entry.pos.term);
            }
            if let Some(vote) = self.log.vote().filter(|vote| vote.committed) {
                probes.leaders.insert(vote.term, vote.node);
            }
        });
    }

    fn record_digest(&self) {
        let state = self.view.read();
        let digest = NodeDigest {
            node: self.id,
            index: state.last_applied(),
            digest: state.digest(),
        };
        let is_corrupt = corruption::has_corrupt_row(&state);
        recorder::with(|recorder| {
            recorder.applied.record(digest.index);
            if is_corrupt {
                recorder.corruption.holders.insert(self.id);
            } else {
                recorder.history.digests.push(digest);
            }
        });
    }
}

impl Listener for EventListener {
    fn on_applied(&self, applied: LogIndex, events: &[Event]) {
        if events.contains(&Event::SigningKeys) {
            self.load_signing_keys();
        }
        self.hub.publish(applied, events);
        self.record_entries();
        self.record_digest();
        check_history(self.id, &self.view.read(), RECENT_HISTORY_POINTS);
    }

    fn on_snapshot_installed(&self, applied: LogIndex) {
        self.load_signing_keys();
        self.hub.publish_snapshot(applied);
        self.record_digest();
        check_history(self.id, &self.view.read(), usize::MAX);
        recorder::count_event("snapshots installed");
    }
}
