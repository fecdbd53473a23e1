//! Cluster formation (G1).
//!
//! The empty node with the lowest configured ID forms the cluster, but only after every configured
//! peer has confirmed that it is empty and has the same list of peers. All other nodes wait until a
//! membership includes them. An incorrect list therefore prevents the cluster from forming, and the
//! log shows how the lists differ.
//!
//! Machines that share one configuration have no list of peers. Once enough of them have found each
//! other through `cluster.join`, and all agree on who they are, one forms the cluster and the others
//! join it.
//!
//! An empty node may be a former member that lost its data. If its settings list other nodes, they
//! reject it, and it asks them for admission (`rejoin.rs`). Its settings may not list every surviving
//! member, so before it forms a cluster, it listens briefly for members that are still trying to
//! connect to its address.
//!
//! An empty node joins an existing cluster through `rejoin.rs`.

use super::rejoin::{Restart, admission_hint, request_admission, wait_until_replaced};
use super::seeds::Survey;
use crate::machine;
use crate::raft::engine::types::{Member, Promotion};
use crate::raft::peers::former_cluster::ForeignMember;
use crate::raft::peers::handshake::dial;
use crate::raft::peers::local_node::{AdvertisedAddresses, LocalNode};
use crate::raft::peers::wire::{ConnectionKind, Hello};
use curfew_crypto::secret::hex;
use curfew_model::domain::NodeId;
use curfew_platform::clock::wait;
use curfew_platform::random;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const MUST_BE_EMPTY: &str = "every node in cluster.join must confirm that it is empty";
const RETRY_INTERVAL_MS: u64 = 250;
/// How often to check whether a member of an existing cluster has connected.
const POLL_INTERVAL_MS: u64 = 20;

/// The reason an attempt to form the cluster failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InitError {
    #[error("this node is already part of a cluster")]
    AlreadyFormed,
    /// A precondition is not met yet.
    #[error("{0}")]
    NotReady(String),
    /// The disk or openraft failed.
    #[error("the cluster could not be formed: {0}")]
    Failed(String),
}

/// Forms the cluster once all preconditions are met.
pub(crate) struct Bootstrap {
    local: Arc<LocalNode>,
    blocker: Mutex<Option<String>>,
    restart: watch::Sender<Option<Restart>>,
}

impl Bootstrap {
    pub(crate) fn new(local: Arc<LocalNode>) -> Self {
        Self {
            local,
            blocker: Mutex::default(),
            restart: watch::Sender::new(None),
        }
    }

    /// Describes what is preventing the cluster from forming, or returns `None` once it has formed.
    pub(crate) fn blocker(&self) -> Option<String> {
        self.blocker.lock().clone()
    }

    fn set_blocker(&self, reason: Option<String>) {
        *self.blocker.lock() = reason;
    }

    /// Waits until this node has to restart in order to become a member.
    pub(crate) async fn wait_for_restart(&self) -> Restart {
        let mut receiver = self.restart.subscribe();
        let result = receiver
            .wait_for(Option::is_some)
            .await
            .map(|restart| restart.clone());
        match result {
            Ok(Some(restart)) => restart,
            _ => std::future::pending().await,
        }
    }

    /// Makes a single attempt to form the cluster.
    pub(crate) async fn try_form_cluster(&self) -> Result<(), InitError> {
        try_form_cluster(&self.local).await
    }
}

/// Forms the cluster, or waits until another node has formed it. Then watches for this node's
/// replacement.
pub(crate) async fn run_bootstrap(bootstrap: Arc<Bootstrap>) {
    let mut last_reason = String::new();
    listen_for_members(&bootstrap.local).await;
    while bootstrap.local.members().is_empty() {
        let reason = match bootstrap.try_form_cluster().await {
            Ok(()) | Err(InitError::AlreadyFormed) => break,
            Err(error) => error.to_string(),
        };
        let reason = match request_admission(&bootstrap.local).await {
            Ok(Some(restart)) => {
                bootstrap.restart.send_replace(Some(restart));
                return;
            }
            Ok(None) => reason,
            Err(error) => error.to_string(),
        };
        if reason != last_reason {
            tracing::info!(reason = %reason, "waiting for the cluster to form");
            last_reason.clone_from(&reason);
        }
        bootstrap.set_blocker(Some(reason));
        wait::sleep(Duration::from_millis(RETRY_INTERVAL_MS)).await;
    }
    bootstrap.set_blocker(None);
    let restart = wait_until_replaced(&bootstrap.local).await;
    bootstrap.restart.send_replace(Some(restart));
}

/// Gives the members of an existing cluster time to connect before this node forms a new one.
async fn listen_for_members(local: &LocalNode) {
    let settings = &local.settings;
    if !settings.is_founder() && settings.required_empty_nodes().is_none() || !local.is_empty() {
        return;
    }
    while local.former_cluster.inbound_member().is_none()
        && local.clock.boot().ms_since(local.started_at) < settings.discovery_timeout_ms
    {
        wait::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
}

async fn try_form_cluster(local: &LocalNode) -> Result<(), InitError> {
    if !local.is_empty() {
        return Err(InitError::AlreadyFormed);
    }
    let settings = &local.settings;
    if let Some(required) = settings.required_empty_nodes()
        && local.former_cluster.existing_cluster().is_none()
    {
        check_discovered_nodes(local, required).await?;
    } else if !settings.is_founder() {
        if let Some(reason) = query_join_status(local).await {
            return Err(InitError::NotReady(reason));
        }
        return Err(InitError::NotReady(format!(
            "this node is waiting to join: add it as node {} with peer address {} and store {}; {}",
            settings.node_id,
            settings.advertised.peer,
            local.store_uuid(),
            admission_hint(local)
        )));
    }
    if let Some(ForeignMember { cluster, node_id }) = local
        .former_cluster
        .inbound_member()
        .filter(|_| settings.forms_single_node_cluster())
    {
        return Err(InitError::NotReady(format!(
            "node {node_id} of cluster {cluster} treats this node as a member, but the data \
             directory is empty: if its volume is not mounted, mount it and restart the node. If \
             the data is lost, stop the node and run `curfew join` with a new invitation"
        )));
    }
    let peers = check_peers(local).await?;
    let lowest_id = settings
        .peers
        .iter()
        .map(|peer| peer.node_id)
        .min()
        .unwrap_or(settings.node_id);
    if settings.node_id != lowest_id {
        return Err(InitError::NotReady(format!(
            "node {lowest_id} forms the cluster, because it has the lowest id"
        )));
    }
    check_no_survivors(local).await?;
    let mut members: BTreeMap<NodeId, Member> = BTreeMap::new();
    let AdvertisedAddresses { peer, api } = settings.advertised.clone();
    members.insert(
        settings.node_id,
        Member {
            peer,
            api,
            store_uuid: local.store_uuid(),
            key: Some(local.tls.key_hash()),
            promotion: Promotion::default(),
        },
    );
    for peer in settings
        .peers
        .iter()
        .filter(|peer| peer.node_id != settings.node_id)
    {
        let hello = peers
            .get(&peer.node_id)
            .ok_or_else(|| InitError::NotReady(format!("node {} did not respond", peer.node_id)))?;
        let store_uuid = hello.store_uuid;
        let key = Some(hello.key);
        members.insert(
            peer.node_id,
            Member {
                peer: peer.peer.clone(),
                api: peer.api.clone(),
                store_uuid,
                key,
                promotion: Promotion::default(),
            },
        );
    }
    form_cluster(local, members).await
}

/// Asks the members whether this node was admitted or rejected, and returns a status message.
/// Returns `None` if an operator has yet to add it.
async fn query_join_status(local: &LocalNode) -> Option<String> {
    let survey = Survey::take(local).await;
    if survey.lists(local) {
        return Some(
            "the cluster has admitted this node, which is now waiting for the log".to_owned(),
        );
    }
    let id = local.node_id();
    if survey.hellos().any(|hello| hello.node_id == id) {
        return Some(format!(
            "another node has the ID {id}, so this one must join under a new id; {}",
            admission_hint(local)
        ));
    }
    if let Some(reason) = survey.rejection() {
        return Some(format!("{reason}; {}", admission_hint(local)));
    }
    let silence = survey
        .silence()
        .filter(|_| survey.responding_addresses().is_empty())?;
    Some(format!("this node is waiting to join, but {silence}"))
}

/// Fails unless this node is the one among the empty nodes in `cluster.join` that forms the cluster.
///
/// Each node publishes the stores that it has found, and only this function changes that list. Two
/// nodes that know of each other therefore can't both succeed, even if their DNS responses differ.
async fn check_discovered_nodes(local: &LocalNode, required: u64) -> Result<(), InitError> {
    let survey = Survey::take(local).await;
    let stores = survey
        .hellos()
        .map(|hello| hello.store_uuid)
        .chain([local.store_uuid()]);
    let stores: BTreeSet<_> = stores.map(|store| (0, store.to_string())).collect();
    let stores = Vec::from_iter(stores);
    local.discovered_peers.store(Arc::new(stores.clone()));
    let reason = if let Some(reason) = survey.possible_survivor() {
        format!("{MUST_BE_EMPTY}, but {reason}")
    } else if (stores.len() as u64) < required {
        format!(
            "a new cluster needs {required} nodes in cluster.join, but this node has found {}",
            stores.len()
        )
    } else if survey
        .hellos()
        .any(|hello| hello.configured_peers != stores)
    {
        "the nodes in cluster.join have not all found each other yet; if this persists, check that they have the same settings"
            .to_owned()
    } else if stores.first() != Some(&(0, local.store_uuid().to_string())) {
        "another node in cluster.join is about to form the cluster".to_owned()
    } else {
        return Ok(());
    };
    Err(InitError::NotReady(reason))
}

/// Fails if a node other than the initial members belongs to a cluster, or might.
async fn check_no_survivors(local: &LocalNode) -> Result<(), InitError> {
    let mut problem = None;
    if !local.settings.join.is_empty() && local.former_cluster.existing_cluster().is_none() {
        problem = Survey::take(local).await.possible_survivor();
    }
    let reason = match (local.former_cluster.existing_cluster(), problem) {
        (None, None) => return Ok(()),
        (None, Some(reason)) => format!("{MUST_BE_EMPTY}, but {reason}"),
        (Some(cluster), _) => format!(
            "a member of cluster {cluster} has survived, so this node forms no new cluster. If the \
             quorum is lost, see docs/run/disaster-recovery.md. To start over, stop that member and \
             restart this node"
        ),
    };
    Err(InitError::NotReady(reason))
}

/// Fetches the identity of every configured peer. Fails if any peer is not empty or has a different
/// peer list.
async fn check_peers(local: &LocalNode) -> Result<BTreeMap<NodeId, Hello>, InitError> {
    let mut local_peers: Vec<_> = local
        .settings
        .peers
        .iter()
        .map(|peer| (peer.node_id, peer.peer.clone()))
        .collect();
    local_peers.sort();
    let others = local
        .settings
        .peers
        .iter()
        .filter(|peer| peer.node_id != local.node_id());
    let probes = others.map(|peer| async move {
        (
            peer,
            dial(local, Some(peer.node_id), &peer.peer, ConnectionKind::Calls).await,
        )
    });
    let mut hellos = BTreeMap::new();
    for (peer, result) in futures::future::join_all(probes).await {
        let id = peer.node_id;
        let hello = result.map_err(|error| {
            let advice = if local.former_cluster.existing_cluster().is_some() {
                format!("; {}", admission_hint(local))
            } else {
                String::new()
            };
            InitError::NotReady(format!(
                "node {id} at {} did not respond: {error}{advice}",
                peer.peer
            ))
        });
        let hello = hello?.hello;
        if hello
            .members
            .contains(&(local.node_id(), local.store_uuid()))
        {
            return Err(InitError::NotReady(format!(
                "node {id} has formed the cluster with this node, which is now waiting for the log"
            )));
        }
        if !hello.is_empty {
            return Err(InitError::NotReady(format!(
                "node {id} is not empty{}",
                advice_for_other_cluster(local, &hello)
            )));
        }
        let secret_id = local.secret.first_id();
        if !hello.secret_ids.contains(&secret_id) {
            let reason = format!(
                "node {id} lacks cluster secret {}, which this node would use to encrypt the signing keys",
                hex(&secret_id)
            );
            return Err(InitError::NotReady(reason));
        }
        if hello.configured_peers != local_peers {
            return Err(InitError::NotReady(describe_peer_mismatch(
                id,
                &local_peers,
                &hello.configured_peers,
            )));
        }
        hellos.insert(id, hello);
    }
    Ok(hellos)
}

/// Returns advice for when a peer belongs to a cluster that excludes this node, for example after a
/// restore.
fn advice_for_other_cluster(local: &LocalNode, hello: &Hello) -> String {
    match hello.cluster {
        Some(cluster) if !hello.members.is_empty() => {
            format!(
                ": it belongs to cluster {cluster}, which does not include this node; {}",
                admission_hint(local)
            )
        }
        // A peer that is still forming the cluster does not know the members yet.
        _ => String::new(),
    }
}

fn describe_peer_mismatch(
    id: NodeId,
    local_peers: &[(NodeId, String)],
    remote_peers: &[(NodeId, String)],
) -> String {
    let missing: Vec<_> = local_peers
        .iter()
        .filter(|peer| !remote_peers.contains(peer))
        .map(|(id, address)| format!("{id}={address}"))
        .collect();
    let extra: Vec<_> = remote_peers
        .iter()
        .filter(|peer| !local_peers.contains(peer))
        .map(|(id, address)| format!("{id}={address}"))
        .collect();
    let format_list = |list: Vec<String>| {
        if list.is_empty() {
            "nothing".to_owned()
        } else {
            list.join(", ")
        }
    };
    format!(
        "node {id} has a different list of peers: it lacks {} and instead has {}",
        format_list(missing),
        format_list(extra)
    )
}

async fn form_cluster(
    local: &LocalNode,
    members: BTreeMap<NodeId, Member>,
) -> Result<(), InitError> {
    let to_init_error = |error: &dyn std::fmt::Display| InitError::Failed(error.to_string());
    let cluster = match local.cluster_id() {
        Some(cluster) => cluster,
        None => {
            let cluster = random::cluster_id();
            let identity = local.store.identity.clone();
            let result = machine::spawn_blocking(move || identity.set_cluster_id(cluster)).await;
            result
                .map_err(|error| to_init_error(&error))?
                .map_err(|error| to_init_error(&error))?;
            cluster
        }
    };
    let raft = local
        .raft()
        .ok_or_else(|| to_init_error(&"Raft is still starting"))?;
    let nodes = members.len();
    match raft.initialize(members).await {
        Ok(()) => {
            tracing::info!(%cluster, nodes, "formed the cluster");
            Ok(())
        }
        Err(openraft::error::RaftError::APIError(
            openraft::error::InitializeError::NotAllowed(_),
        )) => Err(InitError::AlreadyFormed),
        Err(error) => Err(to_init_error(&error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{NodeOptions, TestNode, change_membership, wait_for};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn joining_node_reports_reused_id() {
        let leader = TestNode::start_single(NodeOptions::new(1)).await;
        let member = TestNode::start_joining(NodeOptions::new(2), &leader).await;
        wait_for("the node asks to be added", || {
            member
                .cluster
                .bootstrap_blocker()
                .is_some_and(|reason| reason.contains("add it as node 2"))
        })
        .await;
        leader.add_learner(&member).await;
        let wiped = TestNode::start_joining(NodeOptions::new(2), &leader).await;
        wait_for("the node reports its wiped disk", || {
            wiped
                .cluster
                .bootstrap_blocker()
                .is_some_and(|reason| reason.contains("under a new id"))
        })
        .await;
        change_membership(|| leader.cluster.remove(2)).await;
        wait_for("the node reports its retired ID", || {
            wiped
                .cluster
                .bootstrap_blocker()
                .is_some_and(|reason| reason.contains("an id is never used again"))
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn empty_node_suggests_admit_if_peer_was_restored() {
        let restored = TestNode::start_single(NodeOptions::new(1)).await;
        let empty = TestNode::start_with_peer(NodeOptions::new(2), &restored).await;
        wait_for("the node suggests the admit command", || {
            empty
                .cluster
                .bootstrap_blocker()
                .is_some_and(|reason| reason.contains("`curfew cluster admit 2`"))
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn wiped_member_does_not_form_new_cluster() {
        let member = TestNode::start_single(NodeOptions::new(1)).await;
        let wiped = TestNode::start_nodes(vec![NodeOptions::new(2).discovery_ms(60_000)])
            .await
            .remove(0);
        let _ = dial(
            &member.cluster.0.local,
            None,
            &wiped.peer,
            ConnectionKind::Calls,
        )
        .await;
        wait_for("the node reports the existing cluster", || {
            wiped
                .cluster
                .bootstrap_blocker()
                .is_some_and(|reason| reason.contains("node 1 of cluster"))
        })
        .await;
        assert!(wiped.cluster.init().await.is_err() && wiped.cluster.cluster_id().is_none());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn admitted_empty_node_joins_under_new_id() {
        let member = TestNode::start_single(NodeOptions::new(1)).await;
        let empty = TestNode::start_with_peer(NodeOptions::new(3), &member).await;
        wait_for("the node suggests the admit command", || {
            empty
                .cluster
                .bootstrap_blocker()
                .is_some_and(|reason| reason.contains("`curfew cluster admit 3`"))
        })
        .await;
        let (_, id) = change_membership(|| member.cluster.admit(3, "tests".to_owned())).await;
        let Restart::Admitted(admission) = empty.cluster.wait_for_restart().await else {
            panic!("the node was not admitted");
        };
        assert_eq!(
            (admission.node_id, id, admission.members),
            (2, 2, vec![member.peer.clone()]),
            "the node gets the lowest free ID"
        );
        assert_eq!(
            member.cluster.view().read().invitations().count(),
            0,
            "the invitation is revoked"
        );
    }

    #[test]
    fn peer_list_mismatch_shows_differences() {
        let local_peers = [(1, "a:1".to_owned()), (2, "b:2".to_owned())];
        let remote_peers = [(1, "a:1".to_owned()), (2, "b:9".to_owned())];
        assert_eq!(
            describe_peer_mismatch(2, &local_peers, &remote_peers),
            "node 2 has a different list of peers: it lacks 2=b:2 and instead has 2=b:9"
        );
    }
}
