//! Cluster formation (G1).
//!
//! The empty node with the lowest configured ID forms the cluster, but only after every configured
//! peer has confirmed that it is empty and has the same list of peers. All other nodes wait until a
//! membership includes them. An incorrect list therefore prevents the cluster from forming, and the
//! log shows how the lists differ.
//!
//! An empty node may be a former member that lost its data. If its settings list other nodes, they
//! reject it, and it asks them for admission (`rejoin.rs`). If its settings list none, it would
//! form a separate cluster, so it first listens briefly for members that are still trying to
//! connect to its address.

use super::rejoin::{advice, ask_to_join};
use crate::machine;
use crate::raft::engine::types::{Member, Promotion};
use crate::raft::peers::former_cluster::ForeignMember;
use crate::raft::peers::handshake::dial;
use crate::raft::peers::join::Admitted;
use crate::raft::peers::local::{Advertised, Local};
use crate::raft::peers::wire::{ConnectionKind, Hello, WireError};
use curfew_crypto::secret::hex;
use curfew_model::domain::NodeId;
use curfew_platform::clock::wait;
use curfew_platform::random;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

const LOG_TARGET: &str = "curfew_consensus::raft::cluster::forming";

const CHECK_INTERVAL_MS: u64 = 250;
/// How often to check whether a member of an existing cluster has connected.
const LOOK_INTERVAL_MS: u64 = 20;

/// The reason an attempt to form the cluster failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InitError {
    #[error("this node is already part of a cluster")]
    AlreadyFormed,
    /// A precondition is not met yet.
    #[error("{0}")]
    NotYet(String),
    /// The disk or openraft failed.
    #[error("the cluster could not be formed: {0}")]
    Failed(String),
}

/// Forms the cluster once all preconditions are met.
pub(crate) struct Forming {
    local: Arc<Local>,
    waiting_for: Mutex<Option<String>>,
    /// Set when the cluster admits this empty node under a new ID.
    admitted: watch::Sender<Option<Admitted>>,
}

impl Forming {
    pub(crate) fn new(local: Arc<Local>) -> Self {
        Self {
            local,
            waiting_for: Mutex::default(),
            admitted: watch::Sender::new(None),
        }
    }

    /// Describes what is preventing the cluster from forming, or returns `None` once it has formed.
    pub(crate) fn waiting_for(&self) -> Option<String> {
        self.waiting_for
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn set_waiting_for(&self, why: Option<String>) {
        *self
            .waiting_for
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = why;
    }

    /// Waits until the cluster admits this empty node under a new ID.
    pub(crate) async fn admitted(&self) -> Admitted {
        let mut admitted = self.admitted.subscribe();
        let admitted = admitted
            .wait_for(Option::is_some)
            .await
            .map(|admitted| admitted.clone());
        match admitted {
            Ok(Some(admitted)) => admitted,
            _ => std::future::pending().await,
        }
    }

    /// Makes a single attempt to form the cluster.
    pub(crate) async fn try_form(&self) -> Result<(), InitError> {
        try_form(&self.local).await
    }
}

/// Forms the cluster, or waits until another node has formed it.
pub(crate) async fn form_or_wait(forming: Arc<Forming>) {
    let mut last_reason = String::new();
    listen_for_members(&forming.local).await;
    while forming.local.members().is_empty() {
        let why = match forming.try_form().await {
            Ok(()) | Err(InitError::AlreadyFormed) => return forming.set_waiting_for(None),
            Err(why) => why.to_string(),
        };
        let why = match ask_to_join(&forming.local).await {
            Ok(Some(admitted)) => {
                forming.admitted.send_replace(Some(admitted));
                return;
            }
            Ok(None) => why,
            Err(refusal) => refusal.to_string(),
        };
        if why != last_reason {
            tracing::info!(target: LOG_TARGET, reason = %why, "waiting for the cluster to form");
            last_reason.clone_from(&why);
        }
        forming.set_waiting_for(Some(why));
        wait::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
    }
    forming.set_waiting_for(None);
}

/// Gives the members of an existing cluster time to connect before this node forms a single-node
/// cluster.
async fn listen_for_members(local: &Local) {
    let settings = &local.settings;
    if !settings.forms_alone() || !local.is_empty() {
        return;
    }
    while local.former_cluster.caller().is_none()
        && local.clock.boot().ms_since(local.started) < settings.listening_ms
    {
        wait::sleep(Duration::from_millis(LOOK_INTERVAL_MS)).await;
    }
}

async fn try_form(local: &Local) -> Result<(), InitError> {
    if !local.is_empty() {
        return Err(InitError::AlreadyFormed);
    }
    let settings = &local.settings;
    if !settings.join.is_empty() {
        if let Some(why) = members_response(local).await {
            return Err(InitError::NotYet(why));
        }
        return Err(InitError::NotYet(format!(
            "this node is waiting to join: add it as node {} with peer address {} and store {}; {}",
            settings.node_id,
            settings.advertised.peer,
            local.store_uuid(),
            advice(local)
        )));
    }
    if let Some(ForeignMember { cluster, node_id }) = local
        .former_cluster
        .caller()
        .filter(|_| settings.forms_alone())
    {
        return Err(InitError::NotYet(format!(
            "node {node_id} of cluster {cluster} treats this node as a member, but the data \
             directory is empty: if its volume is not mounted, mount it and restart the node. If \
             the data is lost, stop the node and run `curfew join` with a new invitation"
        )));
    }
    let peers = check_peers(local).await?;
    let lowest = settings
        .peers
        .iter()
        .map(|peer| peer.node_id)
        .min()
        .unwrap_or(settings.node_id);
    if settings.node_id != lowest {
        return Err(InitError::NotYet(format!(
            "node {lowest} forms the cluster, because it has the lowest id"
        )));
    }
    let mut members: BTreeMap<NodeId, Member> = BTreeMap::new();
    let Advertised { peer, api } = settings.advertised.clone();
    members.insert(
        settings.node_id,
        Member {
            peer,
            api,
            store_uuid: local.store_uuid(),
            key: Some(local.tls.key()),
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
            .ok_or_else(|| InitError::NotYet(format!("node {} did not respond", peer.node_id)))?;
        let (store_uuid, key) = (hello.store_uuid, Some(hello.key));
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
    form(local, members).await
}

/// Asks the members whether this node was admitted or rejected, and returns a status message.
/// Returns `None` if an operator has yet to add it.
async fn members_response(local: &Local) -> Option<String> {
    for address in &local.settings.join {
        match dial(local, None, address, ConnectionKind::Calls(())).await {
            Ok(member)
                if member
                    .hello
                    .members
                    .contains(&(local.node_id(), local.store_uuid())) =>
            {
                return Some(
                    "the cluster has admitted this node, which is now waiting for the log"
                        .to_owned(),
                );
            }
            Ok(_) => return None,
            Err(WireError::Refused(why) | WireError::Removed(why)) => {
                return Some(format!("{why}; {}", advice(local)));
            }
            // Another member may respond.
            Err(_) => {}
        }
    }
    None
}

/// Fetches the identity of every configured peer. Fails if any peer is not empty or has a different
/// peer list.
async fn check_peers(local: &Local) -> Result<BTreeMap<NodeId, Hello>, InitError> {
    let mut own: Vec<_> = local
        .settings
        .peers
        .iter()
        .map(|peer| (peer.node_id, peer.peer.clone()))
        .collect();
    own.sort();
    let others = local
        .settings
        .peers
        .iter()
        .filter(|peer| peer.node_id != local.node_id());
    let looks = others.map(|peer| async move {
        (
            peer,
            dial(
                local,
                Some(peer.node_id),
                &peer.peer,
                ConnectionKind::Calls(()),
            )
            .await,
        )
    });
    let mut answers = BTreeMap::new();
    for (peer, answer) in futures::future::join_all(looks).await {
        let id = peer.node_id;
        let hello = answer.map_err(|error| {
            let advice = if local.former_cluster.answered().is_some() {
                format!("; {}", advice(local))
            } else {
                String::new()
            };
            InitError::NotYet(format!(
                "node {id} at {} did not respond: {error}{advice}",
                peer.peer
            ))
        });
        let hello = hello?.hello;
        if hello
            .members
            .contains(&(local.node_id(), local.store_uuid()))
        {
            return Err(InitError::NotYet(format!(
                "node {id} has formed the cluster with this node, which is now waiting for the log"
            )));
        }
        if !hello.empty {
            return Err(InitError::NotYet(format!(
                "node {id} is not empty{}",
                advice_for_other_cluster(local, &hello)
            )));
        }
        let first = local.secret.first_id();
        if !hello.secret_ids.contains(&first) {
            let why = format!(
                "node {id} lacks cluster secret {}, which this node would use to encrypt the signing keys",
                hex(&first)
            );
            return Err(InitError::NotYet(why));
        }
        if hello.configured != own {
            return Err(InitError::NotYet(difference(id, &own, &hello.configured)));
        }
        answers.insert(id, hello);
    }
    Ok(answers)
}

/// Returns advice for when a peer belongs to a cluster that excludes this node, for example after a
/// restore.
fn advice_for_other_cluster(local: &Local, hello: &Hello) -> String {
    match hello.cluster {
        Some(cluster) if !hello.members.is_empty() => {
            format!(
                ": it belongs to cluster {cluster}, which does not include this node; {}",
                advice(local)
            )
        }
        // A peer that is still forming the cluster does not know the members yet.
        _ => String::new(),
    }
}

fn difference(id: NodeId, own: &[(NodeId, String)], theirs: &[(NodeId, String)]) -> String {
    let missing: Vec<_> = own
        .iter()
        .filter(|one| !theirs.contains(one))
        .map(|(id, at)| format!("{id}={at}"))
        .collect();
    let extra: Vec<_> = theirs
        .iter()
        .filter(|one| !own.contains(one))
        .map(|(id, at)| format!("{id}={at}"))
        .collect();
    let or_nothing = |list: Vec<String>| {
        if list.is_empty() {
            "nothing".to_owned()
        } else {
            list.join(", ")
        }
    };
    format!(
        "node {id} has a different list of peers: it lacks {} and instead has {}",
        or_nothing(missing),
        or_nothing(extra)
    )
}

async fn form(local: &Local, members: BTreeMap<NodeId, Member>) -> Result<(), InitError> {
    let failed = |error: &dyn std::fmt::Display| InitError::Failed(error.to_string());
    let cluster = match local.cluster_id() {
        Some(cluster) => cluster,
        None => {
            let cluster = random::cluster_id();
            let identity = local.store.identity.clone();
            let written = machine::spawn_blocking(move || identity.set_cluster_id(cluster)).await;
            written
                .map_err(|error| failed(&error))?
                .map_err(|error| failed(&error))?;
            cluster
        }
    };
    let raft = local
        .raft()
        .ok_or_else(|| failed(&"Raft is still starting"))?;
    let nodes = members.len();
    match raft.initialize(members).await {
        Ok(()) => {
            tracing::info!(target: LOG_TARGET, %cluster, nodes, "formed the cluster");
            Ok(())
        }
        Err(openraft::error::RaftError::APIError(
            openraft::error::InitializeError::NotAllowed(_),
        )) => Err(InitError::AlreadyFormed),
        Err(error) => Err(failed(&error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{Plan, TestNode, change_membership, wait_for};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn joining_node_learns_that_its_id_was_used() {
        let leader = TestNode::alone(Plan::new(1)).await;
        let member = TestNode::joining(Plan::new(2), &leader).await;
        wait_for("a new node is to be added", || {
            member
                .cluster
                .waiting_for()
                .is_some_and(|why| why.contains("add it as node 2"))
        })
        .await;
        leader.add_learner(&member).await;
        let wiped = TestNode::joining(Plan::new(2), &leader).await;
        wait_for("a wiped disk is named", || {
            wiped
                .cluster
                .waiting_for()
                .is_some_and(|why| why.contains("under a new id"))
        })
        .await;
        change_membership(|| leader.cluster.remove(2)).await;
        wait_for("a used id is named", || {
            wiped
                .cluster
                .waiting_for()
                .is_some_and(|why| why.contains("an id is never used again"))
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn node_learns_that_its_peer_was_restored() {
        let restored = TestNode::alone(Plan::new(1)).await;
        let empty = TestNode::forming_with(Plan::new(2), &restored).await;
        wait_for("the way to join is named", || {
            empty
                .cluster
                .waiting_for()
                .is_some_and(|why| why.contains("`curfew cluster admit 2`"))
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn emptied_member_forms_no_new_cluster() {
        let member = TestNode::alone(Plan::new(1)).await;
        let emptied = TestNode::forming(vec![Plan::new(2).listening_ms(60_000)])
            .await
            .remove(0);
        let _ = dial(
            &member.cluster.0.local,
            None,
            &emptied.peer,
            ConnectionKind::Calls(()),
        )
        .await;
        wait_for("the caller is named", || {
            emptied
                .cluster
                .waiting_for()
                .is_some_and(|why| why.contains("node 1 of cluster"))
        })
        .await;
        assert!(emptied.cluster.init().await.is_err() && emptied.cluster.cluster_id().is_none());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn empty_node_joins_by_its_settings() {
        let member = TestNode::alone(Plan::new(1)).await;
        let empty = TestNode::forming_with(Plan::new(3), &member).await;
        wait_for("the command is named", || {
            empty
                .cluster
                .waiting_for()
                .is_some_and(|why| why.contains("`curfew cluster admit 3`"))
        })
        .await;
        let (_, id) = change_membership(|| member.cluster.admit(3, "tests".to_owned())).await;
        let admitted = empty.cluster.admitted().await;
        assert_eq!(
            (admitted.node_id, id, admitted.members),
            (2, 2, vec![member.peer.clone()]),
            "it gets the lowest free id"
        );
        assert_eq!(
            member.cluster.view().read().invitations().count(),
            0,
            "the invitation is closed"
        );
    }

    #[test]
    fn g1_wrong_peer_list_is_reported_with_difference() {
        let own = [(1, "a:1".to_owned()), (2, "b:2".to_owned())];
        let theirs = [(1, "a:1".to_owned()), (2, "b:9".to_owned())];
        assert_eq!(
            difference(2, &own, &theirs),
            "node 2 has a different list of peers: it lacks 2=b:2 and instead has 2=b:9"
        );
    }
}
