//! Decides when to take a snapshot. openraft's own policy counts only entries, so it would rewrite a
//! large or busy state too often.

use super::purge::clean_from;
use crate::raft::peers::local::Local;
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;
use curfew_store::Stats;
use openraft::async_runtime::WatchReceiver;

const LOG_TARGET: &str = "curfew_consensus::raft::cluster::upkeep";

/// A snapshot is due when the log has grown by this many bytes or by the size of the last snapshot,
/// whichever is larger, regardless of the number of entries.
const SNAPSHOT_LOG_BYTES_MIN: u64 = 256 << 20;
/// The log growth that triggers a snapshot when disk space is low.
const SCARCE_LOG_BYTES_MIN: u64 = 8 << 20;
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
pub(super) async fn snapshot_when_due(local: &Local, last: &mut Option<SnapshotRequest>) {
    let Some(raft) = local.raft() else { return };
    let (applied, snapshot, slowest) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.iter().flat_map(|all| all.values());
        (
            metrics.last_applied.map_or(0, |at| at.index()),
            metrics.snapshot.map_or(0, |at| at.index()),
            matched.map(|at| at.map_or(0, |at| at.index())).min(),
        )
    };
    let rows = {
        let state = local.view.read();
        state.active_sessions() + state.tombstones()
    };
    let settings = &local.settings;
    let due = settings
        .snapshot_min_entries
        .max(rows.saturating_mul(settings.snapshot_state_share_percent) / 100);
    let asked = last.map_or(0, |last| last.index).max(snapshot);
    let now = local.clock.boot();
    let interval_ms = settings.snapshot_min_entries / COUNTED_ENTRIES_PER_MS;
    let has_interval_passed = last.is_none_or(|last| now.ms_since(last.at) >= interval_ms);
    // A member that is far behind catches up faster from a recent snapshot.
    let is_member_behind = slowest.is_some_and(|matched| applied >= matched + due);
    let is_log_long = || {
        let newest = local.store.snapshots.newest().map_or(0, |file| file.len());
        local.store.log.bytes_after(asked) >= SNAPSHOT_LOG_BYTES_MIN.max(newest)
    };
    let frees_space = || {
        let disk = &local.store.health;
        let rows_bytes = Stats::get(&disk.stats().rows_bytes);
        let has_shrunk =
            (local.store.snapshots.newest()).is_some_and(|file| file.is_oversized(rows_bytes));
        let is_log_in_the_way = disk.is_space_scarce()
            && local.store.log.bytes_after(snapshot) >= SCARCE_LOG_BYTES_MIN.max(rows_bytes);
        disk.has_room_for_snapshot() && (has_shrunk || is_log_in_the_way)
    };
    let is_clean_due =
        || clean_from(local).is_some_and(|clean| snapshot < clean && clean <= applied);
    if applied >= asked + due && (has_interval_passed || is_member_behind)
        || applied > asked && (is_clean_due() || is_log_long() || frees_space())
    {
        *last = Some(SnapshotRequest {
            index: applied,
            at: now,
        });
        if let Err(error) = raft.trigger().snapshot().await {
            tracing::warn!(target: LOG_TARGET, %error, "the node could not request a snapshot");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{Plan, TestNode, wait_for};
    use crate::test_store::SyncGate;
    use curfew_platform::clock::Clock;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn write_burst_postpones_the_next_snapshot() {
        let (clock, hands) = Clock::manual();
        let node = TestNode::alone(Plan::new(1).clock(clock).snapshot_min_entries(20)).await;
        let local = &node.cluster.0.local;
        let newest = || Some(local.store.snapshots.newest()?.meta().last?.index);
        node.start_sessions(20).await;
        wait_for("the first snapshot", || newest().is_some()).await;
        let (index, at) = (newest().unwrap(), local.clock.boot());

        node.start_sessions(40).await;
        hands.advance_ms(9);
        let mut last = Some(SnapshotRequest { index, at });
        snapshot_when_due(local, &mut last).await;
        assert_eq!((last.unwrap().index, newest()), (index, Some(index)));

        hands.advance_ms(1);
        wait_for("the second snapshot", || newest() > Some(index)).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn snapshots_are_not_postponed_while_a_member_is_behind() {
        let (clock, _hands) = Clock::manual();
        let node = TestNode::alone(Plan::new(1).clock(clock).snapshot_min_entries(20)).await;
        let disk = SyncGate::open();
        let member = TestNode::joining(Plan::new(2).syncer(disk.clone()), &node).await;
        node.add_learner(&member).await;
        disk.shut(true);
        let snapshots = &node.cluster.0.local.store.snapshots;
        let newest = || Some(snapshots.newest()?.meta().last?.index);
        for _ in 0..2 {
            let previous = newest();
            node.start_sessions(25).await;
            wait_for("another snapshot", || newest() > previous).await;
        }
        disk.shut(false);
    }
}
