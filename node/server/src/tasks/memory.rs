//! Reports this node's memory limit to the cluster, logs when the state approaches its limit, and
//! returns freed memory to the system.

use curfew_consensus::raft::Cluster;
use curfew_platform::clock::wait;
use curfew_platform::memory;
use curfew_state::{CAPACITY_WARNING_PERCENT, Capacity};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After a warning, use must drop by this many percentage points, or the limit must change, before
/// it is logged again.
const REARM_PERCENT: u64 = 5;

/// Runs until the node stops.
pub(crate) async fn watch(cluster: Cluster) {
    let mut warned_at_max = None;
    loop {
        cluster.set_memory_limit(memory::limit());
        // This gives the leader time to record a new limit.
        wait::sleep(CHECK_INTERVAL).await;
        // The budget counts freed memory as used, and an idle allocator keeps it indefinitely.
        #[cfg(target_os = "linux")]
        if curfew_platform::budget::is_reduced() {
            mimalloc::collect(true);
        }
        let now = cluster.now();
        let capacity = cluster.view().read().memory_capacity_if_low(now);
        let percent = capacity.as_ref().map_or(0, Capacity::percent);
        if let Some(capacity) = capacity.filter(|capacity| {
            percent >= CAPACITY_WARNING_PERCENT && warned_at_max != Some(capacity.max)
        }) {
            tracing::warn!(
                used_bytes = capacity.used,
                memory_max_bytes = capacity.max,
                "the cluster is running out of memory, and rejects new sessions at the limit; add memory to every voter"
            );
            warned_at_max = Some(capacity.max);
        }
        warned_at_max.take_if(|_| percent + REARM_PERCENT < CAPACITY_WARNING_PERCENT);
    }
}
