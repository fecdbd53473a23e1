//! Reports this node's freshness to the feed.

use super::handle::Cluster;
use crate::feed::{HeartbeatFacts, Hub};
use curfew_platform::clock::wait;
use std::time::Duration;

const FRESH_CHECK_INTERVAL_MS: u64 = 20;

impl Cluster {
    /// Reports this node's freshness to the feed on every heartbeat, and immediately when the node
    /// becomes fresh. Never returns.
    pub async fn beat(self, hub: Hub) {
        let mut tick = wait::ticks(Duration::from_millis(hub.heartbeat_ms()));
        let mut facts = self.heartbeat_facts();
        loop {
            let became_fresh = async {
                while !self.freshness().fresh {
                    wait::sleep(Duration::from_millis(FRESH_CHECK_INTERVAL_MS)).await;
                }
            };
            tokio::select! {
                () = tick.next() => {}
                () = became_fresh, if !facts.fresh => {}
            }
            facts = self.heartbeat_facts();
            hub.beat(facts);
        }
    }

    /// Samples this node's freshness. The clock must be read first; see [`FreshnessSample`].
    fn heartbeat_facts(&self) -> HeartbeatFacts {
        let reading = self.clock().reading();
        let freshness = self.freshness_at(reading);
        HeartbeatFacts {
            reading,
            fresh: freshness.fresh,
            staleness_ms: freshness.staleness_ms,
            max_staleness_ms: freshness.max_staleness_ms,
            now: self.now(),
        }
    }
}
