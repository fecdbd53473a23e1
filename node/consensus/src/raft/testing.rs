//! Test nodes with real openraft, stores and sockets in this process, but without HTTP.
//!
//! `tests/cluster` includes this file too, so it may use only the public API of the crate.

#![allow(dead_code, reason = "each test binary uses only some helpers")]

use crate::test_store::TestDir;
use curfew_consensus::feed::{self, Hub};
use curfew_consensus::propose::{NotApplied, ProposeError, WriteDeadline};
use curfew_consensus::raft::{
    AdvertisedAddresses, ClientEndpoints, Cluster, ClusterParams, ConsensusSettings, Encryption,
    Endpoint, InheritedSettings, InitFactory, InvitationCode, Listener, MembershipError, NewMember,
    NewNode, NodeKey, Peer, recover,
};
use curfew_crypto::secret::{ClusterSecret, SecretRing};
use curfew_crypto::tokens;
use curfew_model::command::{
    Command, CreateInvitation, DisabledTasks, Event, Init, Outcome, Revoke, Selector, Start,
    UserSelector,
};
use curfew_model::domain::{Blob, LogIndex, NodeId, Policy, SecretHash, TokenHash};
use curfew_platform::clock::wait::Deadline;
use curfew_platform::clock::{Clock, ClusterClock, wait};
use curfew_platform::random;
use curfew_store::{DataSyncer, Store, Syncer, is_in_use};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};

/// The timeout for every wait. It is only meant to catch hangs, so it is generous enough for slow
/// machines.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) struct NodeOptions {
    id: NodeId,
    free_space_floor_bytes: u64,
    queued_rows_max: usize,
    snapshot_min_entries: u64,
    syncer: Arc<dyn Syncer>,
    handshake_runtime: Option<Handle>,
    can_init: Arc<AtomicBool>,
    clock: Clock,
    discovery_ms: u64,
    has_backup_destination: bool,
    disabled_tasks: DisabledTasks,
    advertised: Option<String>,
    runtime: Option<Handle>,
    key: NodeKey,
}

impl NodeOptions {
    pub(crate) fn new(id: NodeId) -> Self {
        Self {
            id,
            free_space_floor_bytes: 0,
            queued_rows_max: 50_000,
            snapshot_min_entries: 1_000_000,
            syncer: Arc::new(DataSyncer),
            handshake_runtime: None,
            can_init: Arc::new(true.into()),
            clock: Clock::system(),
            discovery_ms: 0,
            has_backup_destination: false,
            disabled_tasks: DisabledTasks::NONE,
            advertised: None,
            runtime: None,
            key: NodeKey::generate(),
        }
    }

    pub(crate) fn with_backup_destination(self) -> Self {
        Self {
            has_backup_destination: true,
            ..self
        }
    }

    pub(crate) fn disabled_tasks(self, disabled_tasks: DisabledTasks) -> Self {
        Self {
            disabled_tasks,
            ..self
        }
    }

    pub(crate) fn with_full_disk(self) -> Self {
        Self {
            free_space_floor_bytes: u64::MAX,
            ..self
        }
    }

    /// Sets how many rows may be queued for the tables before applying entries blocks.
    pub(crate) fn queued_rows_max(self, queued_rows_max: usize) -> Self {
        Self {
            queued_rows_max,
            ..self
        }
    }

    pub(crate) fn snapshot_min_entries(self, snapshot_min_entries: u64) -> Self {
        Self {
            snapshot_min_entries,
            ..self
        }
    }

    pub(crate) fn syncer(self, syncer: Arc<dyn Syncer>) -> Self {
        Self { syncer, ..self }
    }

    /// Prevents the node from building the `Init` command while the flag is false.
    pub(crate) fn can_init(self, can_init: Arc<AtomicBool>) -> Self {
        Self { can_init, ..self }
    }

    /// Replaces the system clock for this node.
    pub(crate) fn clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Sets how long the node listens for an existing cluster before forming its own.
    pub(crate) fn discovery_ms(self, discovery_ms: u64) -> Self {
        Self {
            discovery_ms,
            ..self
        }
    }

    /// Overrides the peer address that the node advertises, without updating the other nodes'
    /// settings. `PORT` is replaced with the listener's port.
    pub(crate) fn advertised(self, address: &str) -> Self {
        Self {
            advertised: Some(address.to_owned()),
            ..self
        }
    }

    /// Runs the node on a dedicated runtime, so that [`TestNode::stop`] can stop it.
    pub(crate) fn with_runtime(self, runtime: &Runtime) -> Self {
        Self {
            runtime: Some(runtime.handle().clone()),
            ..self
        }
    }

    /// Runs connection handshakes on a separate runtime.
    pub(crate) fn handshake_runtime(self, runtime: Handle) -> Self {
        Self {
            handshake_runtime: Some(runtime),
            ..self
        }
    }
}

pub(crate) struct TestNode {
    pub(crate) cluster: Cluster,
    pub(crate) peer: String,
    snapshot_counter: Arc<SnapshotCounter>,
    dir: TestDir,
    key: NodeKey,
}

/// The state needed to restart a stopped node.
pub(crate) struct StoppedNode {
    peer: String,
    dir: TestDir,
    key: NodeKey,
}

impl StoppedNode {
    /// Restarts the node with the same data and address.
    pub(crate) async fn start(self, options: NodeOptions) -> TestNode {
        let Self { peer, dir, key } = self;
        let listener = TcpListener::bind(&peer).expect("the address is free again");
        let options = NodeOptions { key, ..options };
        TestNode::start(options, listener, peer, vec![], vec![], dir).await
    }
}

#[derive(Default)]
struct SnapshotCounter {
    snapshots: AtomicU64,
}

impl Listener for SnapshotCounter {
    fn on_applied(&self, _applied: LogIndex, _events: &[Event]) {}

    fn on_snapshot_installed(&self, _applied: LogIndex) {
        self.snapshots.fetch_add(1, Ordering::Relaxed);
    }
}

impl TestNode {
    pub(crate) async fn start_single(options: NodeOptions) -> Self {
        Self::start_cluster(vec![options]).await.remove(0)
    }

    /// Starts the nodes and waits until they have formed a cluster.
    pub(crate) async fn start_cluster(node_options: Vec<NodeOptions>) -> Vec<Self> {
        let nodes = Self::start_nodes(node_options).await;
        wait_for("all nodes have applied Init", || {
            nodes
                .iter()
                .all(|node| node.cluster.view().read().cluster().is_some())
        })
        .await;
        nodes
    }

    /// Starts the nodes without waiting for the cluster to form.
    pub(crate) async fn start_nodes(node_options: Vec<NodeOptions>) -> Vec<Self> {
        let listeners: Vec<_> = node_options
            .into_iter()
            .map(|options| (options, bind_listener()))
            .collect();
        let peers: Vec<_> = listeners
            .iter()
            .map(|(options, (_, address))| Peer {
                node_id: options.id,
                peer: address.clone(),
                api: address.clone(),
            })
            .collect();
        let mut nodes = Vec::new();
        for (options, (listener, address)) in listeners {
            nodes.push(
                Self::start(
                    options,
                    listener,
                    address,
                    peers.clone(),
                    vec![],
                    TestDir::new(),
                )
                .await,
            );
        }
        nodes
    }

    /// Starts an empty node that waits to be added to `member`'s cluster.
    pub(crate) async fn start_joining(options: NodeOptions, member: &Self) -> Self {
        let (listener, address) = bind_listener();
        let join = vec![member.peer.clone()];
        Self::start(options, listener, address, vec![], join, TestDir::new()).await
    }

    /// Starts an empty node configured to form a cluster with `other`.
    pub(crate) async fn start_with_peer(options: NodeOptions, other: &Self) -> Self {
        let (listener, address) = bind_listener();
        let addresses = [
            (options.id, address.clone()),
            (other.cluster.node_id(), other.peer.clone()),
        ];
        let peers = addresses.map(|(node_id, peer)| Peer {
            node_id,
            api: peer.clone(),
            peer,
        });
        Self::start(
            options,
            listener,
            address,
            peers.into(),
            vec![],
            TestDir::new(),
        )
        .await
    }

    async fn start(
        options: NodeOptions,
        listener: TcpListener,
        address: String,
        peers: Vec<Peer>,
        join: Vec<String>,
        dir: TestDir,
    ) -> Self {
        let runtime = options.runtime.clone().unwrap_or_else(Handle::current);
        let task = runtime.spawn(Self::start_on_current_runtime(
            options, listener, address, peers, join, dir,
        ));
        task.await.expect("failed to start the node")
    }

    async fn start_on_current_runtime(
        options: NodeOptions,
        peer_listener: TcpListener,
        address: String,
        peers: Vec<Peer>,
        join: Vec<String>,
        dir: TestDir,
    ) -> Self {
        let store_settings = curfew_store::DataSettings {
            free_space_floor_bytes: options.free_space_floor_bytes,
            queued_rows_max: options.queued_rows_max,
            ..dir.settings()
        };
        let store = Store::open_with_syncer(&store_settings, random::store_uuid(), options.syncer)
            .expect("failed to open the store");
        let recovered = recover(&store).expect("failed to recover the state");
        let clock = options.clock;
        let secret =
            ClusterSecret::from_bytes(b"a-cluster-secret-for-nodes-in-tests").expect("long enough");
        let secret = Arc::new(SecretRing::new(vec![secret]).expect("one secret"));
        let snapshot_counter = Arc::new(SnapshotCounter::default());
        let port = address.rsplit_once(':').map_or("", |(_, port)| port);
        let advertised = options.advertised.map_or_else(
            || address.clone(),
            |template| template.replace("PORT", port),
        );
        let feed = feed::FeedSettings {
            node_id: options.id,
            heartbeat_ms: 1_000,
            subscriber_queue_max: 16,
            subscribers_max: 1,
            streams_per_key_max: 1,
        };
        let parts = ClusterParams {
            settings: ConsensusSettings {
                root_key: None,
                initial_voters: None,
                has_voters_file: false,
                zone: None,
                host: None,
                node_id: options.id,
                commit: "a3d5782a",
                advertised: AdvertisedAddresses {
                    peer: advertised,
                    api: address.clone(),
                },
                endpoints: ClientEndpoints {
                    api: Endpoint {
                        address: address.clone(),
                        encryption: Encryption::Plain,
                    },
                    redis: None,
                    sentinel: None,
                },
                inherited: InheritedSettings::default(),
                peers,
                join,
                discovery_timeout_ms: options.discovery_ms,
                heartbeat_ms: 50,
                // Followers wait 3.5 to 6 s for the leader, so that CPU load does not trigger
                // elections. Longer timeouts would slow down the tests, because the first election
                // often fails.
                election_min_ms: 500,
                election_max_ms: 3_000,
                adaptive_election_timeouts: false,
                leader_priority: 0,
                refresh_interval_ms: 100,
                snapshot_min_entries: options.snapshot_min_entries,
                snapshot_state_share_percent: 0,
                log_keep_entries: 0,
                disabled_tasks: options.disabled_tasks,
                has_backup_destination: options.has_backup_destination,
                recorded_protocols: BTreeMap::new(),
            },
            hub: Hub::new(recovered.view.clone(), clock.clone(), feed),
            store,
            recovered,
            time: ClusterClock::new(clock.clone()),
            clock,
            listener: snapshot_counter.clone(),
            init: init_factory(secret.clone(), options.id, options.can_init),
            secret,
            node_key: options.key.clone(),
            peer_listener,
            handshake_runtime: options.handshake_runtime.unwrap_or_else(Handle::current),
        };
        let cluster = Cluster::start(parts)
            .await
            .expect("failed to start the node");
        Self {
            cluster,
            peer: address,
            snapshot_counter,
            dir,
            key: options.key,
        }
    }

    /// Stops the node abruptly, as if it were killed. `runtime` must be the one passed to
    /// [`NodeOptions::with_runtime`].
    pub(crate) async fn stop(self, runtime: Runtime) -> StoppedNode {
        let Self {
            cluster,
            peer,
            dir,
            key,
            ..
        } = self;
        let task = tokio::task::spawn_blocking(move || {
            runtime.shutdown_timeout(HANG_TIMEOUT);
            drop(cluster);
        });
        task.await.expect("failed to stop the node");
        let data_dir = dir.settings().data_dir;
        wait_for("the store is closed", || !is_in_use(&data_dir)).await;
        StoppedNode { peer, dir, key }
    }

    pub(crate) async fn take_leadership(&self) {
        let transfer = async {
            while !self.cluster.is_leader() {
                // A transfer fails until a leader has been elected and has reached this node.
                let _ = self
                    .cluster
                    .transfer_leadership(Some(self.cluster.node_id()))
                    .await;
                wait::sleep(POLL_INTERVAL).await;
            }
        };
        let result = wait::timeout(HANG_TIMEOUT, transfer).await;
        result.expect("leadership transfer timed out");
    }

    /// Adds a learner, and waits until this node reports it as a member.
    pub(crate) async fn add_learner(&self, learner: &Self) {
        change_membership(|| self.cluster.add_learner(learner.to_new_member())).await;
        wait_for("the learner is a member", || {
            let members = self.cluster.member_addresses();
            members.contains_key(&learner.cluster.node_id())
        })
        .await;
    }

    /// Proposes a command, retrying as a client would while no leader is available.
    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        let deadline = Deadline::after(HANG_TIMEOUT);
        loop {
            match self.propose_once(command.clone()).await {
                Err(ProposeError::NotApplied(NotApplied::NoLeader | NotApplied::TooOld))
                    if !deadline.has_passed() => {}
                result => return result,
            }
        }
    }

    /// Proposes a command without retrying.
    pub(crate) async fn propose_once(&self, command: Command) -> Result<Outcome, ProposeError> {
        let deadline = WriteDeadline {
            total_timeout_ms: HANG_TIMEOUT.as_secs() * 1000,
            ..WriteDeadline::starting_at(self.cluster.clock().boot())
        };
        let proposal =
            self.cluster
                .propose_with_deadline(deadline, random::command_id(), command, None);
        proposal.await.map(|write| write.outcome)
    }

    /// Describes this node for a call to `add_learner`.
    pub(crate) fn to_new_member(&self) -> NewMember {
        NewMember {
            node_id: self.cluster.node_id(),
            peer: self.peer.clone(),
            api: self.peer.clone(),
            store_uuid: None,
        }
    }

    pub(crate) async fn start_session(&self) -> Result<Outcome, ProposeError> {
        self.start_session_with_data(None).await
    }

    pub(crate) async fn start_session_with_data(
        &self,
        data: Option<Blob>,
    ) -> Result<Outcome, ProposeError> {
        self.propose(start_session_command(data)).await
    }

    /// Revokes all of the test user's sessions.
    pub(crate) async fn revoke_all(&self) -> Result<Outcome, ProposeError> {
        let selector = Selector::User(UserSelector {
            user_id: "ada".into(),
            except_session_id: None,
        });
        let revoke = Revoke {
            selector,
            reason: None,
            revoked_by: "tests".into(),
            request_id: None,
        };
        self.propose(Command::Revoke(revoke)).await
    }

    pub(crate) async fn start_sessions(&self, count: usize) {
        for _ in 0..count {
            self.start_session()
                .await
                .expect("failed to start a session");
        }
    }

    pub(crate) fn snapshots_installed(&self) -> u64 {
        self.snapshot_counter.snapshots.load(Ordering::Relaxed)
    }
}

pub(crate) fn start_session_command(data: Option<Blob>) -> Command {
    Command::Start(Start {
        session_id: random::session_id(),
        token: TokenHash(random::bytes()),
        user_id: Some("ada".into()),
        client_id: "tests".into(),
        ttl_ms: None,
        idle_timeout_ms: None,
        attributes: "{}".into(),
        claims: "{}".into(),
        factors: vec![],
        audience: vec!["tests".into()],
        has_custom_token: false,
        anonymous_token: None,
        previous_login: None,
        link: None,
        data,
        actor: None,
        rotation: false,
        sessions_per_user_max: None,
        restrictions: Default::default(),
        browser: None,
        is_provisional: false,
        tags: Vec::new(),
        max_age_ms: None,
        request: None,
        sessions_per_user_tag: None,
        data_changes: None,
    })
}

/// Applies a membership change during test setup. Retries if the change is rejected, because on a
/// slow machine the leader can briefly consider a member unreachable.
pub(crate) async fn change_membership<T, F>(change: impl Fn() -> F) -> T
where
    F: Future<Output = Result<T, MembershipError>>,
{
    let deadline = Deadline::after(HANG_TIMEOUT);
    loop {
        match change().await {
            Ok(result) => return result,
            Err(error) => assert!(
                error != MembershipError::Unknown && !deadline.has_passed(),
                "the membership change failed: {error}"
            ),
        }
        wait::sleep(POLL_INTERVAL).await;
    }
}

/// Creates an invitation that admits `uses` nodes.
pub(crate) async fn create_invitation(member: &TestNode, uses: u64) -> InvitationCode {
    let code = member
        .cluster
        .invitation_code(random::invitation_id(), random::bytes())
        .expect("the cluster has formed");
    let create = CreateInvitation {
        id: code.id,
        hash: code.hash(),
        uses,
        ttl_ms: 600_000,
        created_by: "tests".to_owned(),
    };
    let outcome = member.propose(Command::CreateInvitation(create)).await;
    assert_eq!(outcome, Ok(Outcome::Done));
    code
}

/// Creates the identity and peer listener for a node that is about to join.
pub(crate) fn new_node() -> (NewNode, TcpListener) {
    let (listener, peer) = bind_listener();
    (
        NewNode {
            preflight: None,
            key: NodeKey::generate(),
            store_uuid: random::store_uuid(),
            peer,
            api: "127.0.0.1:7400".to_owned(),
        },
        listener,
    )
}

fn bind_listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("no local address").to_string();
    (listener, address)
}

/// Returns a factory for the `Init` command. The root key identifies the node that built the
/// command.
pub(crate) fn init_factory(
    ring: Arc<SecretRing>,
    id: NodeId,
    can_init: Arc<AtomicBool>,
) -> InitFactory {
    Arc::new(move |cluster_id, now| {
        if !can_init.load(Ordering::Relaxed) {
            return Err("the test has not begun".into());
        }
        let policy = Policy::default();
        let keyring =
            tokens::initial_keyring(&ring, now, &policy, [random::bytes(), random::bytes()]);
        let issuer = "http://127.0.0.1".to_owned();
        let default_audience = "tests".to_owned();
        Ok(Init {
            cluster_id,
            issuer,
            default_audience,
            format_level: 1,
            policy,
            keyring,
            root_key: root_key_hash(id),
        })
    })
}

pub(crate) fn root_key_hash(id: NodeId) -> SecretHash {
    SecretHash([u8::try_from(id).expect("a small id"); 32])
}

pub(crate) async fn wait_for(description: &str, condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            wait::sleep(POLL_INTERVAL).await;
        }
    };
    assert!(
        wait::timeout(HANG_TIMEOUT, poll).await.is_ok(),
        "timed out waiting until {description}"
    );
}
