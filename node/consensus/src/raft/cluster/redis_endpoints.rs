//! Members exchange their Redis-compatible endpoints so that each can act as a Sentinel.

use super::handle::Cluster;
use crate::raft::peers::wire::{Answered, PeerRequest, RedisEndpoint};
use curfew_model::domain::NodeId;
use std::sync::Arc;

impl Cluster {
    /// Sets the endpoint that this node reports to other members.
    pub fn offer_redis(&self, endpoint: RedisEndpoint) {
        self.0.redis.store(Some(Arc::new(endpoint)));
    }

    /// Queries a member for its endpoint. Returns `None` if it has none or the request times out.
    pub async fn redis_of(&self, member: NodeId, within_ms: u64) -> Option<RedisEndpoint> {
        let calls = self.0.calls.clone();
        let asked = async move { calls.ask(member, PeerRequest::Redis(()), within_ms).await };
        match self.0.runtime.spawn(asked).await {
            Ok(Ok(Answered::Redis(endpoint))) => endpoint,
            _ => None,
        }
    }
}
