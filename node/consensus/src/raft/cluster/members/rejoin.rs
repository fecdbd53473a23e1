//! Admits an empty node that has the cluster secret, such as a pod that lost its volume.
//!
//! Node IDs are never reused, so the node may have to join under a new ID. The cluster secret alone
//! does not grant membership, so the node also presents the root API key. Without that key, an
//! operator runs `curfew cluster admit`. That command creates an invitation whose secret is derived
//! from the cluster secret and the configured `node.id`. The empty node knows both, and keeps
//! requesting admission with that invitation until it exists.

use super::seeds::{Survey, seed_addresses};
use crate::raft::cluster::membership_error::{MembershipError, MembershipResult};
use crate::raft::cluster::writes::Writes;
use crate::raft::engine::types::Promotion;
use crate::raft::peers::join::invitation_code::InvitationCode;
use crate::raft::peers::join::{JoinCandidate, JoinGrant, try_join_once};
use crate::raft::peers::local_node::{DEFAULT_NODE_ID, LocalNode};
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::RejoinProblem;
use crate::raft::peers::wire::rejection::{PeerRejection, RejectionCode};
use curfew_crypto::secret::AdmissionSecret;
use curfew_crypto::tokens::hash_api_key;
use curfew_model::command::{Command, CreateInvitation, Outcome};
use curfew_model::domain::{ClusterId, InvitationId, LogIndex, NodeId};
use curfew_platform::clock::wait::{Deadline, sleep};
use curfew_platform::random;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long to wait for the empty node to join.
const JOIN_TIMEOUT_MS: u64 = 10_000;
/// The invitation is normally revoked before this TTL expires.
const INVITATION_TTL_MS: u64 = 60_000;
const POLL_INTERVAL_MS: u64 = 50;
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const JOIN_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Why a node has to restart.
#[derive(Clone)]
pub enum Restart {
    /// The cluster has admitted this empty node under a new ID.
    Admitted(JoinGrant),
    /// The cluster removed this node in its absence. It can join these members with an empty store.
    Replaced(Vec<String>),
}

fn invitation_code(
    AdmissionSecret { id, secret }: AdmissionSecret,
    cluster: ClusterId,
    addresses: Vec<String>,
) -> InvitationCode {
    InvitationCode {
        cluster,
        id: InvitationId(id),
        secret,
        addresses,
    }
}

/// Admits the empty node that is configured with `id`. Returns the log index and the node's new ID.
pub(crate) async fn admit(
    local: &LocalNode,
    writes: &Writes,
    calls: &PeerCalls,
    id: NodeId,
    created_by: String,
) -> Result<(LogIndex, NodeId), MembershipError> {
    let cluster = local.cluster_id().ok_or(MembershipError::NoLeader)?;
    let secret = local
        .secret
        .admission_secrets(id)
        .into_iter()
        .next()
        .ok_or(MembershipError::NoLeader)?;
    let invitation = invitation_code(secret, cluster, Vec::new());
    // An interrupted attempt may have left the invitation behind.
    revoke_invitation(writes, invitation.id).await?;
    let create = CreateInvitation {
        id: invitation.id,
        hash: invitation.hash(),
        uses: 1,
        ttl_ms: INVITATION_TTL_MS,
        created_by,
    };
    if let Outcome::Rejected(_) = writes
        .propose(random::command_id(), Command::CreateInvitation(create))
        .await?
        .outcome
    {
        return Err(MembershipError::Rejected(
            "the cluster has too many invitations: revoke one, then run this again".to_owned(),
        ));
    }
    let new_id = tokio::select! {
        new_id = wait_for_join(local, invitation.id) => new_id,
        new_id = wait_for_listed_member(local, calls, id) => Some(new_id),
    };
    let index = revoke_invitation(writes, invitation.id).await?;
    new_id.map(|new_id| (index, new_id)).ok_or_else(|| {
        MembershipError::Rejected(format!(
            "no empty node with node.id = {id} was admitted: move its data directory aside, start it with its settings, then run this again. If it \
             runs, its log says why. A node that has the root API key joins by itself, so check `curfew cluster status`"
        ))
    })
}

/// Waits until a node has used the invitation, and returns that node's ID.
async fn wait_for_join(local: &LocalNode, id: InvitationId) -> Option<NodeId> {
    let deadline = Deadline::after(Duration::from_millis(JOIN_TIMEOUT_MS));
    while !deadline.has_passed() {
        let store = local
            .view
            .read()
            .invitation(id)
            .and_then(|invitation| invitation.used_by.first().copied());
        let member = store.and_then(|store| {
            local
                .members()
                .into_iter()
                .find(|(_, member_store)| *member_store == store)
        });
        if let Some((id, _)) = member {
            return Some(id);
        }
        sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
    None
}

/// Waits until a new member responds at the address that `cluster.peers` lists for `configured_id`.
/// A node that has the root API key joins without using the invitation.
async fn wait_for_listed_member(
    local: &LocalNode,
    calls: &PeerCalls,
    configured_id: NodeId,
) -> NodeId {
    let listed = local
        .settings
        .peers
        .iter()
        .find(|peer| peer.node_id == configured_id);
    loop {
        for (id, address) in local.newest_addresses() {
            if listed.is_some_and(|listed| listed.peer == address)
                && local
                    .member(id)
                    .is_some_and(|member| member.promotion != Promotion::Manual)
                && calls.ping(id).await.is_some()
            {
                return id;
            }
        }
        sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
}

async fn revoke_invitation(writes: &Writes, id: InvitationId) -> MembershipResult {
    Ok(writes
        .propose(random::command_id(), Command::RevokeInvitation(id))
        .await?
        .index)
}

/// Makes one attempt to get this empty node admitted. Returns `None` if it has to keep waiting.
pub(crate) async fn request_admission(local: &LocalNode) -> Result<Option<Restart>, PeerRejection> {
    let Some(cluster) = local.former_cluster.existing_cluster() else {
        return Ok(None);
    };
    let survey = Survey::take(local).await;
    if survey.lists(local) {
        return Ok(None);
    }
    let settings = &local.settings;
    let addresses = survey.responding_addresses();
    // An operator who chose an unused ID for the node also decides whether it votes.
    let awaits_operator = settings.peers.is_empty()
        && settings.node_id != DEFAULT_NODE_ID
        && survey.rejection().is_none();
    let mut credentials = Vec::new();
    if let Some(key) = settings.root_key.as_ref().filter(|_| !awaits_operator) {
        let secrets = local.secret.admission_secrets_for(&hash_api_key(&key.0).0);
        credentials.extend(
            secrets
                .into_iter()
                .map(|secret| (secret, Some(key.clone()))),
        );
    }
    let secrets = local.secret.admission_secrets(settings.node_id);
    credentials.extend(secrets.into_iter().map(|secret| (secret, None)));
    let mut result = Ok(None);
    for (secret, root_key) in credentials {
        let uses_root_key = root_key.is_some();
        let applicant = JoinCandidate {
            root_key,
            preflight: None,
            store_uuid: local.store_uuid(),
            peer: settings.advertised.peer.clone(),
            api: settings.advertised.api.clone(),
        };
        let code = invitation_code(secret, cluster, addresses.clone());
        match try_join_once(&code, &applicant, &local.tls).await {
            Ok(None) => {}
            Ok(Some(grant)) if uses_root_key && grant.node_id == settings.node_id => {
                return Ok(None);
            }
            Ok(Some(mut grant)) => {
                grant
                    .members
                    .retain(|member| *member != settings.advertised.peer);
                return Ok(Some(Restart::Admitted(grant)));
            }
            Err(error) if uses_root_key && error.code == RejectionCode::Removed => {
                return Ok(Some(Restart::Replaced(addresses)));
            }
            Err(error) => result = Err(error),
        }
    }
    result
}

/// Waits until this node learns that it was removed in its absence, and may join again by itself.
/// A node that witnessed its removal was reachable, so an operator removed it, and it stays out.
pub(super) async fn wait_until_replaced(local: &LocalNode) -> Restart {
    let id = local.node_id();
    loop {
        sleep(REMOVAL_CHECK_INTERVAL).await;
        let may_return = local.settings.root_key.is_some() && {
            let state = local.view.read();
            state.policy().voters.is_some() && state.retired_store_uuid(id).is_none()
        };
        let is_spare = local
            .member(id)
            .is_some_and(|member| member.promotion != Promotion::Manual);
        if may_return && (local.is_voter() || is_spare) && local.was_removed.load(Ordering::Relaxed)
        {
            let members = local.newest_addresses().into_iter();
            return Restart::Replaced(members.map(|(_, address)| address).collect());
        }
    }
}

/// Returns instructions for an operator to admit this empty node.
pub(crate) fn admission_hint(local: &LocalNode) -> String {
    format!(
        "an empty node joins by itself if it has the cluster's current root API key; otherwise, run `curfew cluster admit {}` on a member",
        local.node_id()
    )
}

/// Returns why this node would not join again after losing its data. Only a cluster with an intended
/// number of voters is expected to repair itself.
pub(crate) fn find_rejoin_problem(local: &LocalNode) -> Option<RejoinProblem> {
    let state = local.view.read();
    state.policy().voters.filter(|count| *count > 1)?;
    match &local.settings.root_key {
        Some(key) if state.root_key() != Some(&hash_api_key(&key.0)) => {
            Some(RejoinProblem::OldRootKey)
        }
        _ if local.settings.forms_single_node_cluster() => Some(RejoinProblem::FormsNewCluster),
        None => Some(RejoinProblem::NoRootKey),
        Some(_) => {
            (local.has_outdated_join.load(Ordering::Relaxed)).then_some(RejoinProblem::OutdatedJoin)
        }
    }
}

/// Keeps checking that `cluster.join` leads to another member, because machines are replaced.
pub(crate) async fn watch_join_addresses(local: Arc<LocalNode>) {
    while local.settings.peers.is_empty() && !local.settings.join.is_empty() {
        sleep(JOIN_CHECK_INTERVAL).await;
        if local
            .view
            .read()
            .policy()
            .voters
            .is_none_or(|count| count == 1)
        {
            continue;
        }
        let (seeds, voters) = (seed_addresses(&local).await, local.other_voters());
        let is_seed =
            |(id, address): &(NodeId, String)| voters.contains(id) && seeds.contains(address);
        // A member can also respond at an address other than its own.
        let is_current = voters.is_empty()
            || local.newest_addresses().iter().any(is_seed)
            || Survey::take(&local).await.lists(&local);
        local
            .has_outdated_join
            .store(!is_current, Ordering::Relaxed);
    }
}
