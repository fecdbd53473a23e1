//! Handles requests from other members.

use super::clock_recovery;
use super::core::ClusterCore;
use super::membership_error::MembershipError;
use super::outage;
use crate::raft::peers::join::AdmissionResponse;
use crate::raft::peers::requests::Handler;
use crate::raft::peers::state_comparison;
use crate::raft::peers::wire::rejection::RejectionCode;
use crate::raft::peers::wire::{Hello, InvitedNode, PeerRequest, PeerResponse};
use bytes::Bytes;
use curfew_model::codec;
use curfew_model::command::{Command, Request};
use std::time::Duration;

/// How long to wait for a newly admitted node to appear in the local membership.
const ADMISSION_APPLY_TIMEOUT_MS: u64 = 5_000;
/// How long a node may keep writing to the audit log after its removal.
const AUDIT_GRACE_PERIOD_MS: u64 = 10_000;

impl Handler for ClusterCore {
    async fn respond(&self, from: &Hello, request: PeerRequest) -> PeerResponse {
        match request {
            PeerRequest::ReadIndex(query) => self.reads.rounds.respond(from, &query, None).await,
            PeerRequest::PairRead((query, vote)) => {
                self.reads.rounds.respond(from, &query, Some(vote)).await
            }
            PeerRequest::Digest(request) => {
                state_comparison::respond(&self.local, &self.reads.rounds.applied, request).await
            }
            PeerRequest::LeaderState => self.reads.rounds.handle_leader_state(),
            PeerRequest::Propose(requests) if requests.is_empty() => {
                self.changes.leadership.handle_disk_probe()
            }
            PeerRequest::Propose(requests) => {
                self.writes.propose_forwarded(requests, from.protocol).await
            }
            PeerRequest::Members => PeerResponse::Members(self.monitor.member_states()),
            PeerRequest::RepairStatus => PeerResponse::RepairStatus(self.monitor.repair_status()),
            PeerRequest::AcceptClock(wall_ms) => {
                clock_recovery::handle_accept_clock(&self.local, wall_ms)
            }
            PeerRequest::Clock => outage::handle_clock_request(&self.local),
            PeerRequest::Ack(ack) => self.acks.handle_forwarded_ack(&ack),
            PeerRequest::Info => PeerResponse::Info(self.status.node_info()),
            PeerRequest::Health => PeerResponse::Health(self.status.health()),
            PeerRequest::Confirm(query) => self.confirmations.handle_request(&query).await,
            PeerRequest::OlderVerifiers => PeerResponse::OlderVerifiers(0),
            PeerRequest::Redis => PeerResponse::Redis(self.redis.load().as_deref().cloned()),
            PeerRequest::Endpoints => {
                PeerResponse::Endpoints(self.local.settings.endpoints.clone())
            }
            PeerRequest::Announce(addresses) => {
                self.changes
                    .announcer
                    .handle_announce(from, addresses)
                    .await
            }
            change => self.changes.execute(change).await,
        }
    }

    /// Lets a removed node flush its pending audit records, which may include its own removal. It
    /// can use its existing connection to the leader, but cannot open a new one.
    fn allows_non_member(&self, from: &Hello, request: &PeerRequest) -> bool {
        let PeerRequest::Propose(requests) = request else {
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
        let was_recently_removed = || {
            let history = self.member_history.lock();
            history
                .recent_departures(self.local.clock.boot(), AUDIT_GRACE_PERIOD_MS)
                .contains(&from.node_id)
        };
        !requests.is_empty() && was_recently_removed() && requests.iter().all(is_audit)
    }

    /// Asks the leader to admit the node.
    async fn admit(&self, newcomer: InvitedNode) -> AdmissionResponse {
        let store_uuid = newcomer.store_uuid;
        match self.changes.submit(PeerRequest::Admit(newcomer)).await {
            Ok(index) => match self
                .reads
                .wait_for_applied(index, Duration::from_millis(ADMISSION_APPLY_TIMEOUT_MS))
                .await
            {
                Ok(()) => AdmissionResponse::from_membership(&self.local, store_uuid),
                Err(error) => AdmissionResponse::RetryLater(error.to_string()),
            },
            Err(
                error @ (MembershipError::Rejected(_)
                | MembershipError::NotAMember(_)
                | MembershipError::IsLeader),
            ) => {
                let code = match self.local.view.read().retired_node_id(store_uuid) {
                    Some(_) => RejectionCode::Removed,
                    None => RejectionCode::Other,
                };
                AdmissionResponse::Coded(code.with(error.to_string()))
            }
            Err(MembershipError::NoLeader) => AdmissionResponse::RetryLater(
                "the cluster has no leader, so it can't admit a node. If a majority of the voters have lost their data, waiting won't help: see docs/run/disaster-recovery.md".to_owned(),
            ),
            Err(error) => AdmissionResponse::RetryLater(error.to_string()),
        }
    }
}
