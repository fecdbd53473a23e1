//! Handles requests from other members.

use super::clock_recovery;
use super::core::ClusterCore;
use super::membership_error::MembershipError;
use super::outage;
use crate::raft::peers::comparison;
use crate::raft::peers::join::Decision;
use crate::raft::peers::requests::Handler;
use crate::raft::peers::wire::{Answered, Hello, Newcomer, PeerRequest};
use bytes::Bytes;
use curfew_model::codec;
use curfew_model::command::{Command, Request};
use std::sync::PoisonError;
use std::time::Duration;

/// How long to wait for a newly admitted node to appear in the local membership.
const VISIBLE_WAIT_MS: u64 = 5_000;
/// How long a node may keep writing to the audit log after its removal.
const LAST_CALLS_MS: u64 = 10_000;

impl Handler for ClusterCore {
    async fn respond(&self, from: &Hello, call: PeerRequest) -> Answered {
        match call {
            PeerRequest::ReadIndex(asked) => self.reads.rounds.respond(from, &asked, None).await,
            PeerRequest::PairRead((asked, vote)) => {
                self.reads.rounds.respond(from, &asked, Some(vote)).await
            }
            PeerRequest::Digest(request) => {
                comparison::respond(&self.local, &self.reads.rounds.applied, request).await
            }
            PeerRequest::LeaderState(()) => self.reads.rounds.respond_state(),
            PeerRequest::Propose(requests) if requests.is_empty() => {
                self.changes.leadership.respond_disk_fault()
            }
            PeerRequest::Propose(requests) => {
                self.writes.propose_forwarded(requests, from.protocol).await
            }
            PeerRequest::Members(()) => Answered::Members(self.monitor.member_facts()),
            PeerRequest::AcceptClock(wall_ms) => clock_recovery::respond(&self.local, wall_ms),
            PeerRequest::Clock(()) => outage::respond(&self.local),
            PeerRequest::Ack(ack) => self.acks.respond(&ack),
            PeerRequest::Facts(()) => Answered::Facts(self.status.node_facts()),
            PeerRequest::Health(()) => Answered::Health(self.status.health(from.protocol)),
            PeerRequest::Confirm(ask) => self.confirmations.respond(&ask).await,
            PeerRequest::OlderVerifiers(()) => {
                Answered::OlderVerifiers(self.acks.hub.without_changes())
            }
            PeerRequest::Redis(()) => Answered::Redis(self.redis.load().as_deref().cloned()),
            PeerRequest::Endpoints(()) => {
                Answered::Endpoints(self.local.settings.endpoints.clone())
            }
            PeerRequest::Announce(addresses) => {
                self.changes.announcer.respond(from, addresses).await
            }
            change => self.changes.make(change, from.node_id, from.key).await,
        }
    }

    /// Lets a removed node flush its pending audit records, which may include its own removal. It
    /// can use its existing connection to the leader, but cannot open a new one.
    fn takes_from_removed(&self, from: &Hello, call: &PeerRequest) -> bool {
        let PeerRequest::Propose(requests) = call else {
            return false;
        };
        let is_audit = |body: &Bytes| {
            matches!(
                codec::decode::<Request>(body),
                Ok(Request {
                    command: Command::Audit(_),
                    ..
                })
            )
        };
        let has_just_left = || {
            let history = self
                .member_history
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            history
                .left(self.local.clock.boot(), LAST_CALLS_MS)
                .contains(&from.node_id)
        };
        !requests.is_empty() && has_just_left() && requests.iter().all(is_audit)
    }

    /// Asks the leader to admit the node.
    async fn admit(&self, new: Newcomer) -> Decision {
        let store_uuid = new.store_uuid;
        match self.changes.change(PeerRequest::Admit(new)).await {
            Ok(index) => match self
                .reads
                .caught_up(index, Duration::from_millis(VISIBLE_WAIT_MS))
                .await
            {
                Ok(()) => Decision::by_membership(&self.local, store_uuid),
                Err(error) => Decision::NotNow(error.to_string()),
            },
            Err(
                why @ (MembershipError::Refused(_)
                | MembershipError::NotAMember(_)
                | MembershipError::IsLeader),
            ) => Decision::Refused(why.to_string()),
            Err(why) => Decision::NotNow(why.to_string()),
        }
    }
}
