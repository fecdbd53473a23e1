//! Proposes no-op entries to close the gaps in the write lease of an idle leader with distant
//! followers (`write_lease.rs`). Unlike heartbeats, appends are pipelined.

use super::Writes;
use super::write_lease::lease_ms;
use crate::raft::peers::latency::quorum_rtt;
use crate::raft::peers::local_node::LocalNode;
use curfew_model::command::PeriodicTask;
use curfew_platform::clock::wait::sleep;
use openraft::async_runtime::WatchReceiver as _;
use std::sync::Arc;
use std::time::Duration;

/// The estimated time that a voter needs to sync an append.
const SYNC_MS: u64 = 20;
/// The minimum interval between lease renewals.
const RENEWAL_MIN_MS: u64 = 40;
/// How often a node checks whether it needs to start renewing the lease.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the longest interval between entries that keeps the lease valid, or `None` if heartbeats
/// are enough or the latency is too high for renewals to help.
fn renewal_interval_ms(lease_ms: u64, heartbeat_ms: u64, round_trip_ms: u64) -> Option<u64> {
    let has_gaps = round_trip_ms > 0 && 2 * round_trip_ms + heartbeat_ms > lease_ms;
    let remaining_ms = lease_ms.saturating_sub(round_trip_ms + SYNC_MS);
    (has_gaps && remaining_ms >= RENEWAL_MIN_MS).then_some(remaining_ms)
}

/// Runs until openraft stops.
pub(crate) async fn run_lease_renewal(local: Arc<LocalNode>, writes: Arc<Writes>) {
    let settings = &local.settings;
    while let Some(raft) = local.running_raft()
        && !settings.disabled_tasks.contains(PeriodicTask::RecordTime)
    {
        let voters = local.other_voters().into_iter();
        let rtts_ms = voters.map(|id| local.round_trips.rtt_ms(id).unwrap_or(u64::from(u32::MAX)));
        let round_trip_ms = quorum_rtt(rtts_ms.collect());
        let interval_ms = renewal_interval_ms(lease_ms(raft), settings.heartbeat_ms, round_trip_ms);
        let is_serving = || local.is_leader() && local.view.read().cluster().is_some();
        let Some(interval_ms) = interval_ms.filter(|_| is_serving()) else {
            sleep(CHECK_INTERVAL).await;
            continue;
        };
        // Sleep for half the interval, because the last entry may date from the start of the
        // previous sleep.
        let last_index = || raft.metrics().borrow_watched().last_log_index;
        let previous_index = last_index();
        sleep(Duration::from_millis(interval_ms / 2)).await;
        if last_index() == previous_index && is_serving() && !local.is_draining() {
            let writes = writes.clone();
            tokio::spawn(async move { writes.propagate_time().await });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_is_renewed_only_when_latency_is_high() {
        let interval = |round_trip_ms| renewal_interval_ms(440, 50, round_trip_ms);
        assert_eq!([0, 1, 195].map(interval), [None; 3]);
        assert_eq!([196, 300, 350].map(interval), [224, 120, 70].map(Some));
        assert_eq!([381, u64::from(u32::MAX)].map(interval), [None; 2]);
    }
}
