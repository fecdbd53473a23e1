//! Membership and leadership changes. The leader executes them, and other nodes forward them to the
//! leader.

use super::admission::Admission;
use super::announce::Announcer;
use super::membership::{CHANGE_TIMEOUT_MS, MembershipManager};
use crate::raft::cluster::leadership::Leadership;
use crate::raft::cluster::membership_error::{MembershipError, MembershipResult, to_peer_response};
use crate::raft::cluster::reads::Reads;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::{PeerCallError, PeerCalls};
use crate::raft::peers::wire::{PeerRequest, PeerResponse};
use curfew_platform::clock::BootTime;
use std::sync::Arc;

pub(crate) struct ChangeDispatcher {
    pub(crate) local: Arc<LocalNode>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) membership: Arc<MembershipManager>,
    pub(crate) admission: Admission,
    pub(crate) announcer: Arc<Announcer>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) reads: Arc<Reads>,
}

impl ChangeDispatcher {
    /// Sends a change to the leader, which may be this node.
    pub(crate) async fn submit(&self, request: PeerRequest) -> MembershipResult {
        let leader = self.local.leader().ok_or(MembershipError::NoLeader)?;
        let response = if leader == self.local.node_id() {
            self.execute(request).await
        } else {
            match self.calls.request(leader, request, CHANGE_TIMEOUT_MS).await {
                Ok(response) => response,
                Err(PeerCallError::NotSent(..)) => return Err(MembershipError::NoLeader),
                Err(PeerCallError::NoResponse(_)) => return Err(MembershipError::Unknown),
            }
        };
        match response {
            PeerResponse::MembershipChanged(index) => Ok(index),
            PeerResponse::Rejected(rejection) => Err(MembershipError::from_rejection(rejection)),
            _ => Err(MembershipError::Unknown),
        }
    }

    /// Executes a change on the leader.
    pub(crate) async fn execute(&self, request: PeerRequest) -> PeerResponse {
        to_peer_response(match request {
            PeerRequest::AddLearner(learner) => self.membership.add_learner(learner).await,
            PeerRequest::Admit(newcomer) => self.admission.admit(newcomer).await,
            PeerRequest::Promote(id) => self.membership.promote(id).await,
            PeerRequest::Demote(id) => self.membership.demote(id).await,
            PeerRequest::Replace(replacement) => self.membership.replace(replacement).await,
            PeerRequest::Remove(id) => self.membership.remove(id).await,
            PeerRequest::TransferTo(id) => self.leadership.transfer(id).await,
            _ => Err(MembershipError::Rejected(
                "not a membership change".to_owned(),
            )),
        })
    }

    /// Transfers leadership if this node is the leader and a better candidate is reachable. The
    /// request is never forwarded, so it cannot depose a newer leader.
    pub(crate) async fn maybe_transfer_leadership(&self, last_transfer: &mut Option<BootTime>) {
        let Some(to) = self.leadership.find_better_leader(last_transfer).await else {
            return;
        };
        if let Err(error) = self.leadership.transfer(Some(to)).await {
            tracing::warn!(to, %error, "leadership transfer failed");
        }
    }
}
