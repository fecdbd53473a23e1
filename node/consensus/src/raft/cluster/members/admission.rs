//! Admits nodes that join by invitation or with the root API key. The leader adds such a node as a
//! learner, and the planner decides when it votes.

use super::membership::{MEMBERS_MAX, MembershipManager, check_addresses};
use super::replaced_members::JoiningNode;
use crate::raft::cluster::membership_error::{MembershipError, MembershipResult};
use crate::raft::cluster::reads::Reads;
use crate::raft::cluster::writes::Writes;
use crate::raft::engine::types::{Member, Promotion};
use crate::raft::peers::join::{check_address, root_invitation};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::InvitedNode;
use curfew_model::command::{Command, Outcome, UseInvitation};
use curfew_model::domain::{Invitation, NodeId};
use curfew_platform::random;
use openraft::ChangeMembers;
use std::sync::Arc;
use tokio::sync::Mutex as AsyncMutex;

/// Admits new nodes. Used only on the leader.
pub(crate) struct Admission {
    local: Arc<LocalNode>,
    reads: Arc<Reads>,
    writes: Arc<Writes>,
    membership: Arc<MembershipManager>,
    /// Serializes admissions so that two nodes cannot get the same ID.
    admit_lock: AsyncMutex<()>,
}

impl Admission {
    pub(crate) fn new(
        local: Arc<LocalNode>,
        reads: Arc<Reads>,
        writes: Arc<Writes>,
        membership: Arc<MembershipManager>,
    ) -> Self {
        Self {
            local,
            reads,
            writes,
            membership,
            admit_lock: AsyncMutex::default(),
        }
    }

    /// Adds an invited node as a learner. A node that retries, for example after a crash, keeps its
    /// ID.
    pub(crate) async fn admit(&self, newcomer: InvitedNode) -> MembershipResult {
        check_addresses(&newcomer.peer, &newcomer.api)?;
        let _guard = self.admit_lock.lock().await;
        if !self.local.is_leader() || self.reads.barrier().await.is_err() {
            return Err(MembershipError::NoLeader);
        }
        let reject = |reason: String| Err(MembershipError::Rejected(reason));
        let (invitation, retired_id) = {
            let state = self.local.view.read();
            (
                state
                    .invitation(newcomer.invitation)
                    .map(|invitation| Invitation::clone(invitation)),
                state.retired_node_id(newcomer.store_uuid),
            )
        };
        let has_root_key = root_invitation(&self.local, newcomer.invitation).is_some();
        if invitation.is_none() && !has_root_key {
            return reject("the invitation was revoked: make another one".to_owned());
        }
        if let Some(invitation) = invitation
            && let Some(reason) =
                invitation.rejection_reason(newcomer.store_uuid, self.local.time.now())
        {
            return reject(reason.to_string());
        }
        if let Some(id) = retired_id {
            return reject(format!(
                "this data directory belonged to node {id}, which was removed from the cluster: join with an empty one"
            ));
        }
        let members = self.local.members();
        let existing = members
            .iter()
            .find(|(_, store)| *store == newcomer.store_uuid)
            .and_then(|(id, _)| Some((*id, self.local.member(*id)?)));
        if let Some((id, member)) = existing {
            return match member.key {
                Some(key) if key != newcomer.key => reject(format!(
                    "this data directory belongs to node {id}, but its file node.key was replaced: restore the file"
                )),
                _ if has_root_key => Ok(self.local.view.read().last_applied()),
                _ => self.consume_invitation(&newcomer, id).await,
            };
        }
        if members.len() >= MEMBERS_MAX {
            return reject(format!(
                "the cluster has {MEMBERS_MAX} members, which is the maximum: remove one first"
            ));
        }
        if let Err(error) = check_address(&self.local.tls, &newcomer.peer, newcomer.key).await {
            let port = newcomer.peer.rsplit_once(':').map_or("", |(_, port)| port);
            return reject(format!(
                "node {} cannot reach the new node at {} ({error}): open port {port} between the machines, or name another address with --advertise",
                self.local.node_id(),
                newcomer.peer
            ));
        }
        let promotion = if has_root_key && self.is_manual_learner_at(&newcomer.peer) {
            Promotion::Manual
        } else {
            Promotion::WhenCaughtUp
        };
        self.membership
            .remove_replaced_members(&JoiningNode {
                peer: &newcomer.peer,
                key: newcomer.key,
                store_uuid: newcomer.store_uuid,
            })
            .await?;
        let id = self.choose_node_id(&newcomer.peer);
        let peer = newcomer.peer.clone();
        let api = newcomer.api.clone();
        if has_root_key {
            let reason = "the node presented the root API key".to_owned();
            self.membership
                .audit(format!("add node {id} at {peer}"), reason)
                .await?;
        }
        let member = Member {
            peer,
            api,
            store_uuid: newcomer.store_uuid,
            key: Some(newcomer.key),
            promotion,
        };
        let index = self
            .membership
            .propose_change(ChangeMembers::AddNodes([(id, member)].into()), true)
            .await?;
        if has_root_key {
            Ok(index)
        } else {
            self.consume_invitation(&newcomer, id).await
        }
    }

    /// Whether an operator chose to keep the member at this address from voting.
    fn is_manual_learner_at(&self, address: &str) -> bool {
        self.local.effective_membership().is_some_and(|membership| {
            let mut learners = membership
                .membership()
                .non_write_voter_ids()
                .filter_map(|id| membership.get_node(&id));
            learners.any(|member| member.peer == address && member.promotion == Promotion::Manual)
        })
    }

    /// Records the use of the invitation. If it has since expired or been revoked, removes the new
    /// member.
    async fn consume_invitation(&self, newcomer: &InvitedNode, id: NodeId) -> MembershipResult {
        let command = UseInvitation {
            id: newcomer.invitation,
            store_uuid: newcomer.store_uuid,
        };
        let write = self
            .writes
            .propose(random::command_id(), Command::UseInvitation(command))
            .await?;
        if let Outcome::Rejected(_) = write.outcome {
            self.membership.remove(id).await?;
            return Err(MembershipError::Rejected(
                "the invitation was revoked or has expired in the meantime: make another one"
                    .to_owned(),
            ));
        }
        Ok(write.index)
    }

    /// Returns the ID configured for this address in `cluster.peers` if it is free, as it is after
    /// a recovery. Otherwise, returns the lowest unused ID.
    fn choose_node_id(&self, address: &str) -> NodeId {
        let state = self.local.view.read();
        let configured_peers = self.local.settings.peers.iter();
        (configured_peers
            .filter(|peer| peer.peer == address)
            .map(|peer| peer.node_id))
        .chain(1..)
        .find(|id| self.local.member(*id).is_none() && state.retired_store_uuid(*id).is_none())
        .expect("there are more ids than nodes")
    }
}
