//! Membership and leadership changes. The leader executes them, and other nodes forward them to the
//! leader.

use super::admission::Admission;
use super::announce::Announcer;
use super::membership::{CHANGE_TIMEOUT_MS, Membership};
use crate::raft::cluster::leadership::Leadership;
use crate::raft::cluster::membership_error::{Changed, MembershipError, answer};
use crate::raft::peers::calls::{Calls, PeerCallError};
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{Answered, PeerRequest};
use curfew_model::domain::{NodeId, NodeKeyHash};
use curfew_platform::clock::BootTime;
use std::sync::Arc;

const LOG_TARGET: &str = "curfew_consensus::raft::cluster::changes";

pub(crate) struct Changes {
    pub(crate) local: Arc<Local>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) admission: Admission,
    pub(crate) announcer: Arc<Announcer>,
    pub(crate) leadership: Arc<Leadership>,
}

impl Changes {
    /// Sends a change to the leader, which may be this node.
    pub(crate) async fn change(&self, call: PeerRequest) -> Changed {
        let leader = self.local.leader().ok_or(MembershipError::NoLeader)?;
        let answered = if leader == self.local.node_id() {
            self.make(call, leader, self.local.tls.key()).await
        } else {
            match self.calls.ask(leader, call, CHANGE_TIMEOUT_MS).await {
                Ok(answered) => answered,
                Err(PeerCallError::NotSent(..)) => return Err(MembershipError::NoLeader),
                Err(PeerCallError::NoAnswer(_)) => return Err(MembershipError::Unknown),
            }
        };
        match answered {
            Answered::Changed(index) => Ok(index),
            Answered::Refused(refusal) => Err(MembershipError::from_refusal(refusal)),
            _ => Err(MembershipError::Unknown),
        }
    }

    /// Executes a change on the leader. `from` and `key` are the requesting node's ID and TLS key.
    pub(crate) async fn make(&self, call: PeerRequest, from: NodeId, key: NodeKeyHash) -> Answered {
        answer(match call {
            PeerRequest::AddLearner(new) => self.membership.add_learner(new).await,
            PeerRequest::Admit(new) => self.admission.admit(new).await,
            PeerRequest::Promote(id) => self.membership.promote(id).await,
            PeerRequest::Demote(id) => self.membership.demote(id).await,
            PeerRequest::Replace(replacement) => self.membership.replace(replacement).await,
            PeerRequest::Remove(id) => self.membership.remove(id).await,
            PeerRequest::TransferTo(id) => self.leadership.transfer(id).await,
            PeerRequest::SetAddresses(addresses) => {
                self.announcer.record(from, key, addresses).await
            }
            _ => Err(MembershipError::Refused(
                "not a membership change".to_owned(),
            )),
        })
    }

    /// Transfers leadership if this node is the leader and a better candidate is reachable. The
    /// request is never forwarded, so it cannot depose a newer leader.
    pub(crate) async fn transfer_if_unfit(&self, last: &mut Option<BootTime>) {
        let Some(to) = self.leadership.fitter_leader(last).await else {
            return;
        };
        if let Err(error) = self.leadership.transfer(Some(to)).await {
            tracing::warn!(target: LOG_TARGET, to, %error, "leadership transfer failed");
        }
    }
}
