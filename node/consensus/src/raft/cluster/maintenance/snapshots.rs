//! Decides when to take a snapshot. openraft's own policy counts only entries, so it would rewrite a
//! large or busy state too often.

use super::purge::first_uncompromised_index;
use crate::raft::peers::local_node::LocalNode;
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;
use curfew_store::Stats;
use openraft::async_runtime::WatchReceiver;

/// A snapshot is due when the log has grown by this many bytes or by the size of the last snapshot,
/// whichever is larger, regardless of the number of entries.
const SNAPSHOT_LOG_BYTES_MIN: u64 = 256 << 20;
/// The log growth that triggers a snapshot when disk space is low.
const LOW_SPACE_LOG_BYTES_MIN: u64 = 8 << 20;
/// Write rates above this don't make the entry count trigger snapshots more often, because a
/// snapshot competes with the writes for CPU and disk. The byte thresholds still bound the log.
const COUNTED_ENTRIES_PER_MS: u64 = 2;

/// The applied index and time at which a snapshot was requested.
#[derive(Clone, Copy)]
pub(super) struct SnapshotRequest {
    index: LogIndex,
    at: BootTime,
}

/// Requests a snapshot if one is due, or if the previous snapshot contains compromised keys.
pub(super) async fn snapshot_if_due(local: &LocalNode, last: &mut Option<SnapshotRequest>) {
    let Some(raft) = local.raft() else { return };
    let (applied, snapshot, slowest) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics
            .replication
            .iter()
            .flat_map(|progress| progress.values());
        (
            metrics.last_applied.map_or(0, |log_id| log_id.index()),
            metrics.snapshot.map_or(0, |log_id| log_id.index()),
            matched
                .map(|log_id| log_id.map_or(0, |log_id| log_id.index()))
                .min(),
        )
    };
    let rows = {
        let state = local.view.read();
        state.active_session_count() + state.tombstone_count()
    };
    let settings = &local.settings;
    let threshold = settings
        .snapshot_min_entries
        .max(rows.saturating_mul(settings.snapshot_state_share_percent) / 100);
    let last_requested = last.map_or(0, |last| last.index).max(snapshot);
    let now = local.clock.boot();
    let interval_ms = settings.snapshot_min_entries / COUNTED_ENTRIES_PER_MS;
    let has_interval_passed = last.is_none_or(|last| now.ms_since(last.at) >= interval_ms);
    // A member that is far behind catches up faster from a recent snapshot.
    let is_member_behind = slowest.is_some_and(|matched| applied >= matched + threshold);
    let is_log_large = || {
        let snapshot_bytes = local.store.snapshots.newest().map_or(0, |file| file.len());
        local.store.log.bytes_after(last_requested) >= SNAPSHOT_LOG_BYTES_MIN.max(snapshot_bytes)
    };
    let would_free_space = || {
        let disk = &local.store.health;
        let rows_bytes = Stats::get(&disk.stats().rows_bytes);
        let has_shrunk =
            (local.store.snapshots.newest()).is_some_and(|file| file.is_oversized(rows_bytes));
        let should_reclaim_log = disk.is_space_low()
            && local.store.log.bytes_after(snapshot) >= LOW_SPACE_LOG_BYTES_MIN.max(rows_bytes);
        disk.has_space_for_snapshot() && (has_shrunk || should_reclaim_log)
    };
    let has_compromised_keys = || {
        first_uncompromised_index(local).is_some_and(|clean| snapshot < clean && clean <= applied)
    };
    if applied >= last_requested + threshold && (has_interval_passed || is_member_behind)
        || applied > last_requested
            && (has_compromised_keys() || is_log_large() || would_free_space())
    {
        *last = Some(SnapshotRequest {
            index: applied,
            at: now,
        });
        if let Err(error) = raft.trigger().snapshot().await {
            tracing::warn!(%error, "the node could not request a snapshot");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{NodeOptions, TestNode, wait_for};
    use crate::test_store::SyncGate;
    use curfew_platform::clock::Clock;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn write_burst_postpones_the_next_snapshot() {
        let (clock, clock_control) = Clock::manual();
        let node =
            TestNode::start_single(NodeOptions::new(1).clock(clock).snapshot_min_entries(20)).await;
        let local = &node.cluster.0.local;
        let newest = || Some(local.store.snapshots.newest()?.meta().last?.index);
        node.start_sessions(20).await;
        wait_for("the first snapshot", || newest().is_some()).await;
        let index = newest().unwrap();
        let at = local.clock.boot();

        node.start_sessions(40).await;
        clock_control.advance_ms(9);
        let mut last = Some(SnapshotRequest { index, at });
        snapshot_if_due(local, &mut last).await;
        assert_eq!((last.unwrap().index, newest()), (index, Some(index)));

        clock_control.advance_ms(1);
        wait_for("the second snapshot", || newest() > Some(index)).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn snapshots_are_not_postponed_while_a_member_is_behind() {
        let (clock, _clock_control) = Clock::manual();
        let node =
            TestNode::start_single(NodeOptions::new(1).clock(clock).snapshot_min_entries(20)).await;
        let disk = SyncGate::open();
        let member = TestNode::start_joining(NodeOptions::new(2).syncer(disk.clone()), &node).await;
        node.add_learner(&member).await;
        disk.set_closed(true);
        let snapshots = &node.cluster.0.local.store.snapshots;
        let newest = || Some(snapshots.newest()?.meta().last?.index);
        for _ in 0..2 {
            let previous = newest();
            node.start_sessions(25).await;
            wait_for("another snapshot", || newest() > previous).await;
        }
        disk.set_closed(false);
    }
}
