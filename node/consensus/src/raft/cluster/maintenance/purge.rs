//! Purges the log after a snapshot, retaining the entries that members still need.
//!
//! By default, openraft purges after each snapshot regardless of what the members have. Under load,
//! a member that installs a snapshot would then find the next entries purged, need another
//! snapshot, and never catch up. openraft's purge policy is therefore disabled.

use crate::raft::cluster::monitor::MemberMonitor;
use crate::raft::peers::known_peers::RETENTION_TIMEOUT_MS;
use crate::raft::peers::local_node::LocalNode;
use curfew_model::domain::LogIndex;
use openraft::async_runtime::WatchReceiver;
use std::sync::atomic::Ordering;

/// The maximum number of entries before the last snapshot that the leader retains for a slow
/// member. A member that is further behind needs another snapshot.
const SLOW_MEMBER_ENTRIES_MAX: LogIndex = 1_000_000;
/// The maximum size of the log that the leader retains for a slow member.
const SLOW_MEMBER_BYTES_MAX: u64 = 8 << 30;
/// Caps the size of the log retained by the `log_keep_entries` setting.
const RETAINED_BYTES_MAX: u64 = 256 << 20;

/// Purges the entries that the last snapshot covers and no member needs. The retention settings are
/// ignored when disk space is low and after a compromise. Snapshots that contain compromised keys
/// are deleted too.
pub(crate) async fn purge_log(local: &LocalNode, monitor: &MemberMonitor) {
    let Some(raft) = local.raft() else { return };
    let (snapshot, purged) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        (
            metrics.snapshot.map(|log_id| log_id.index()),
            metrics.purged.map(|log_id| log_id.index()),
        )
    };
    let clean_index = first_uncompromised_index(local)
        .filter(|clean| snapshot.is_some_and(|index| index >= *clean));
    if let Some(clean) = clean_index {
        local.store.snapshots.remove_before(clean);
    }
    let log = &local.store.log;
    let target = snapshot
        .and_then(|index| index.checked_sub(local.settings.log_keep_entries))
        .max(log.tail_start_index(RETAINED_BYTES_MAX).checked_sub(1))
        .max(snapshot.filter(|_| local.store.health.is_space_low()))
        .max(clean_index);
    let (Some(snapshot), Some(target)) = (snapshot, target) else {
        return;
    };
    let retention_floor = snapshot
        .saturating_sub(SLOW_MEMBER_ENTRIES_MAX)
        .max(log.tail_start_index(SLOW_MEMBER_BYTES_MAX));
    let matched = reachable_matched_indexes(local, monitor);
    let purge_index = last_index_to_purge(target.min(snapshot), retention_floor, matched);
    let floor = if local.store.health.is_writable() {
        purge_index.min(retention_floor)
    } else {
        purge_index
    };
    local.retention_floor.store(floor, Ordering::Relaxed);
    if purged.is_none_or(|purged| purged < purge_index)
        && let Err(error) = raft.trigger().purge_log(purge_index).await
    {
        local.warn_throttled("", &error.to_string(), "the log could not be purged");
    }
}

/// Returns the first index at which the state contains no compromised keys or secrets, or `None` if
/// there has been no compromise.
pub(crate) fn first_uncompromised_index(local: &LocalNode) -> Option<LogIndex> {
    local
        .view
        .read()
        .last_compromise_recovery()
        .and_then(|compromise| compromise.clean_from)
}

/// Returns the matched index of every other reachable member. The result is empty on a follower or
/// if the disk is full, so that no entries are retained for others.
fn reachable_matched_indexes(local: &LocalNode, monitor: &MemberMonitor) -> Vec<LogIndex> {
    if !local.is_leader() || !local.store.health.is_writable() {
        return Vec::new();
    }
    let now = local.clock.boot();
    let is_reachable = |id, lag_ms: Option<u64>| {
        lag_ms.is_some_and(|lag| lag < RETENTION_TIMEOUT_MS)
            || local.snapshot_receivers.contains(id, now)
    };
    let others = monitor
        .member_states()
        .into_iter()
        .filter(|member| member.node_id != local.node_id());
    others
        .filter(|member| is_reachable(member.node_id, member.lag_ms))
        .map(|member| member.matched.unwrap_or(0))
        .collect()
}

/// Returns the last index to purge, which is at most `target`. Entries that the slowest member
/// still needs are retained, but only those after `retention_floor`.
fn last_index_to_purge(
    target: LogIndex,
    retention_floor: LogIndex,
    matched: Vec<LogIndex>,
) -> LogIndex {
    let min_matched = matched.into_iter().min().unwrap_or(LogIndex::MAX);
    target.min(min_matched.max(retention_floor))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{NodeOptions, TestNode, wait_for};
    use crate::test_store::SyncGate;
    use curfew_model::command::{Command, Revoke, Selector};
    use curfew_platform::random;
    use curfew_store::Syncer;
    use std::fs::File;
    use std::io;
    use std::path::Path;
    use std::sync::Arc;

    #[test]
    fn purge_retains_entries_needed_by_reachable_members() {
        assert_eq!(last_index_to_purge(280, 0, vec![]), 280);
        assert_eq!(last_index_to_purge(280, 0, vec![299, 300]), 280);
        assert_eq!(last_index_to_purge(280, 0, vec![299, 150]), 150);
    }

    #[test]
    fn purge_keeps_a_bounded_log_for_slow_members() {
        assert_eq!(last_index_to_purge(280, 200, vec![0]), 200);
        assert_eq!(
            last_index_to_purge(100, 200, vec![0]),
            100,
            "the setting may keep more"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn log_is_purged_early_when_disk_is_full() {
        let node = TestNode::start_single(NodeOptions::new(1).with_full_disk()).await;
        for _ in 0..9 {
            let selector = Selector::SessionId(random::session_id());
            let revoke = Revoke {
                selector,
                reason: Some("x".repeat(1 << 20)),
                revoked_by: String::new(),
                request_id: None,
            };
            node.propose(Command::Revoke(revoke)).await.unwrap();
        }
        let log = &node.cluster.0.local.store.log;
        wait_for("the log is purged", || log.bounds().last_purged.is_some()).await;
    }

    /// Blocks table syncs, which keeps a snapshot installation from finishing.
    struct TableSyncGate(Arc<SyncGate>);

    impl Syncer for TableSyncGate {
        fn sync(&self, path: &Path, file: &File) -> io::Result<()> {
            let is_tables = path
                .parent()
                .is_some_and(|dir| dir.ends_with("tables.part"));
            if is_tables {
                self.0.sync(path, file)
            } else {
                file.sync_data()
            }
        }
    }

    /// The leader keeps trying to send this member a snapshot.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn log_is_not_retained_for_an_unreachable_member() {
        let leader = TestNode::start_single(NodeOptions::new(1)).await;
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let member =
            TestNode::start_joining(NodeOptions::new(2).with_runtime(&runtime), &leader).await;
        leader.add_learner(&member).await;
        let _stopped = member.stop(runtime).await;
        let log = &leader.cluster.local().store.log;
        for _ in 0..4 {
            leader.start_sessions(5).await;
            let last_index = leader.cluster.last_applied();
            leader.cluster.snapshot().await.expect("a snapshot");
            wait_for("the log is purged", || {
                log.bounds()
                    .last_purged
                    .is_some_and(|pos| pos.index >= last_index)
            })
            .await;
        }
    }

    /// The leader takes two more snapshots while the member installs the first one.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn slow_member_catches_up_with_a_single_snapshot() {
        let leader = TestNode::start_single(NodeOptions::new(1)).await;
        let snapshot_after_writes = async || {
            leader.start_sessions(5).await;
            leader.cluster.snapshot().await.expect("a snapshot");
            purge_log(&leader.cluster.0.local, &leader.cluster.0.monitor).await;
        };
        snapshot_after_writes().await;
        wait_for("the log is purged", || {
            leader
                .cluster
                .0
                .local
                .store
                .log
                .bounds()
                .last_purged
                .is_some()
        })
        .await;

        let disk = SyncGate::open();
        let member = TestNode::start_joining(
            NodeOptions::new(2).syncer(Arc::new(TableSyncGate(disk.clone()))),
            &leader,
        )
        .await;
        disk.set_closed(true);
        leader.add_learner(&member).await;
        tokio::task::spawn_blocking({
            let disk = disk.clone();
            move || disk.wait_for_blocked_sync()
        })
        .await
        .expect("the member installs a snapshot");
        snapshot_after_writes().await;
        snapshot_after_writes().await;
        disk.set_closed(false);

        let last = leader.cluster.last_applied();
        wait_for("the member has applied everything", || {
            member.cluster.last_applied() >= last
        })
        .await;
        assert_eq!(member.snapshots_installed(), 1);
    }
}
