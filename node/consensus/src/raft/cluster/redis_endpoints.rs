//! Members exchange their Redis-compatible endpoints so that each can act as a Sentinel.

use super::handle::Cluster;
use crate::raft::peers::wire::{PeerRequest, PeerResponse, RedisEndpoint};
use curfew_model::domain::NodeId;
use std::sync::Arc;

impl Cluster {
    /// Sets the endpoint that this node reports to other members.
    pub fn set_redis_endpoint(&self, endpoint: RedisEndpoint) {
        self.0.redis.store(Some(Arc::new(endpoint)));
    }

    /// Queries a member for its endpoint. Returns `None` if it has none or the request times out.
    pub async fn fetch_redis_endpoint(
        &self,
        member: NodeId,
        timeout_ms: u64,
    ) -> Option<RedisEndpoint> {
        let calls = self.0.calls.clone();
        let call = async move { calls.request(member, PeerRequest::Redis, timeout_ms).await };
        match self.0.runtime.spawn(call).await {
            Ok(Ok(PeerResponse::Redis(endpoint))) => endpoint,
            _ => None,
        }
    }
}
