//! Members exchange their client endpoints so that any member can provide an application's
//! connection settings.

use super::handle::Cluster;
use crate::raft::peers::wire::{ClientEndpoints, PeerRequest, PeerResponse};
use curfew_model::domain::NodeId;
use futures::future::join_all;

const RESPONSE_TIMEOUT_MS: u64 = 1_000;

/// The addresses at which a member serves clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberEndpoints {
    pub node_id: NodeId,
    /// The `api` address recorded in the membership.
    pub recorded_api: String,
    /// The endpoints that the member reported, or `None` if it timed out.
    pub reported: Option<ClientEndpoints>,
}

impl Cluster {
    /// The advertised address of this node's `api` listener.
    pub fn api_address(&self) -> &str {
        &self.0.local.settings.endpoints.api.address
    }

    /// Queries all members, including this node, for their endpoints. The result is sorted by node
    /// ID.
    pub async fn client_endpoints(&self) -> Vec<MemberEndpoints> {
        let requests = self.member_addresses().into_keys().map(async |node_id| {
            Some(MemberEndpoints {
                node_id,
                recorded_api: self.0.local.member(node_id)?.api,
                reported: self.fetch_endpoints(node_id).await,
            })
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    async fn fetch_endpoints(&self, member: NodeId) -> Option<ClientEndpoints> {
        if member == self.node_id() {
            return Some(self.0.local.settings.endpoints.clone());
        }
        let calls = self.0.calls.clone();
        let request = PeerRequest::Endpoints;
        let call = async move { calls.request(member, request, RESPONSE_TIMEOUT_MS).await };
        match self.0.runtime.spawn(call).await {
            Ok(Ok(PeerResponse::Endpoints(endpoints))) => Some(endpoints),
            _ => None,
        }
    }
}
