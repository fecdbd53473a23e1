//! Reports this node's freshness to the feed.

use super::handle::Cluster;
use crate::feed::{FreshnessSample, Hub};
use curfew_platform::clock::wait;
use std::time::Duration;

const FRESHNESS_POLL_INTERVAL_MS: u64 = 20;

impl Cluster {
    /// Reports this node's freshness to the feed on every heartbeat, and immediately when the node
    /// becomes fresh. Never returns.
    pub async fn run_feed_heartbeats(self, hub: Hub) {
        let mut tick = wait::ticker(Duration::from_millis(hub.heartbeat_ms()));
        let mut sample = self.sample_freshness();
        loop {
            let became_fresh = async {
                while !self.freshness().fresh {
                    wait::sleep(Duration::from_millis(FRESHNESS_POLL_INTERVAL_MS)).await;
                }
            };
            tokio::select! {
                () = tick.next() => {}
                () = became_fresh, if !sample.fresh => {}
            }
            sample = self.sample_freshness();
            hub.publish_heartbeat(sample);
        }
    }

    /// Samples this node's freshness. The clock must be read first; see [`FreshnessSample`].
    fn sample_freshness(&self) -> FreshnessSample {
        let reading = self.clock().read();
        let freshness = self.freshness_at(reading);
        FreshnessSample {
            reading,
            fresh: freshness.fresh,
            staleness_ms: freshness.staleness_ms,
            max_staleness_ms: freshness.max_staleness_ms,
            now: self.now(),
        }
    }
}
