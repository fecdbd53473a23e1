//! Readmits an empty node that has a member's settings, such as a pod that lost its volume.
//!
//! Node IDs are never reused, so the node must join under a new ID. Because the cluster secret
//! alone does not grant membership, an operator admits the node with `curfew cluster admit`. That
//! command creates an invitation whose secret is derived from the cluster secret and the configured
//! `node.id`. The empty node knows both, and keeps requesting admission with that invitation until
//! it exists.

use crate::raft::cluster::membership_error::{MembershipError, MembershipResult};
use crate::raft::cluster::writes::Writes;
use crate::raft::peers::join::invitation_code::InvitationCode;
use crate::raft::peers::join::{JoinCandidate, JoinError, JoinGrant, try_join_once};
use crate::raft::peers::local_node::LocalNode;
use curfew_crypto::secret::AdmissionSecret;
use curfew_model::command::{Command, CreateInvitation, Outcome};
use curfew_model::domain::{ClusterId, InvitationId, LogIndex, NodeId};
use curfew_platform::clock::wait::{Deadline, sleep};
use curfew_platform::random;
use std::time::Duration;

/// How long to wait for the empty node to join.
const JOIN_TIMEOUT_MS: u64 = 10_000;
/// The invitation is normally revoked before this TTL expires.
const INVITATION_TTL_MS: u64 = 60_000;
const POLL_INTERVAL_MS: u64 = 50;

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
    let new_id = wait_for_join(local, invitation.id).await;
    let index = revoke_invitation(writes, invitation.id).await?;
    new_id.map(|new_id| (index, new_id)).ok_or_else(|| {
        MembershipError::Rejected(format!(
            "no empty node with node.id = {id} was admitted: move its data directory aside, start it with its settings, then run this again. If it \
             runs, its log says why"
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

async fn revoke_invitation(writes: &Writes, id: InvitationId) -> MembershipResult {
    Ok(writes
        .propose(random::command_id(), Command::RevokeInvitation(id))
        .await?
        .index)
}

/// Makes one attempt to get this empty node admitted. Returns `None` if no operator has admitted it
/// yet.
pub(crate) async fn request_admission(local: &LocalNode) -> Result<Option<JoinGrant>, JoinError> {
    let Some(cluster) = local.former_cluster.dialed_cluster() else {
        return Ok(None);
    };
    let settings = &local.settings;
    let others = settings
        .peers
        .iter()
        .filter(|peer| peer.node_id != settings.node_id)
        .map(|peer| peer.peer.clone());
    let addresses: Vec<_> = others.chain(settings.join.iter().cloned()).collect();
    let applicant = JoinCandidate {
        preflight: None,
        store_uuid: local.store_uuid(),
        peer: settings.advertised.peer.clone(),
        api: settings.advertised.api.clone(),
    };
    for secret in local.secret.admission_secrets(settings.node_id) {
        if let Some(admission) = try_join_once(
            &invitation_code(secret, cluster, addresses.clone()),
            &applicant,
            &local.tls,
        )
        .await?
        {
            let members = admission
                .members
                .into_iter()
                .filter(|member| *member != settings.advertised.peer)
                .collect();
            return Ok(Some(JoinGrant {
                members,
                ..admission
            }));
        }
    }
    Ok(None)
}

/// Returns instructions for an operator to admit this empty node.
pub(crate) fn admission_hint(local: &LocalNode) -> String {
    format!(
        "to let this empty node join, run `curfew cluster admit {}` on a member",
        local.node_id()
    )
}
