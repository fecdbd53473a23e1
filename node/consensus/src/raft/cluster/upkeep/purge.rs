//! Purges the log after a snapshot, retaining the entries that members still need.
//!
//! By default, openraft purges after each snapshot regardless of what the members have. Under load,
//! a member that installs a snapshot would then find the next entries purged, need another
//! snapshot, and never catch up. openraft's purge policy is therefore disabled.

use crate::raft::cluster::monitor::MemberMonitor;
use crate::raft::peers::known_peers::AWAY_MS;
use crate::raft::peers::local::Local;
use curfew_model::domain::LogIndex;
use openraft::async_runtime::WatchReceiver;
use std::sync::atomic::Ordering;

/// The maximum number of entries before the last snapshot that the leader retains for a slow
/// member. A member that is further behind needs another snapshot.
const KEPT_FOR_MEMBERS_MAX: LogIndex = 1_000_000;
/// The maximum size of the log that the leader retains for a slow member.
const KEPT_FOR_MEMBERS_BYTES_MAX: u64 = 8 << 30;
/// Caps the size of the log retained by the `log_keep_entries` setting.
const KEPT_BYTES_MAX: u64 = 256 << 20;

/// Purges the entries that the last snapshot covers and no member needs. The retention settings are
/// ignored when disk space is low and after a compromise. Snapshots that contain compromised keys
/// are deleted too.
pub(crate) async fn purge_log(local: &Local, monitor: &MemberMonitor) {
    let Some(raft) = local.raft() else { return };
    let (snapshot, purged) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        (
            metrics.snapshot.map(|at| at.index()),
            metrics.purged.map(|at| at.index()),
        )
    };
    let clean_from = clean_from(local).filter(|clean| snapshot.is_some_and(|at| at >= *clean));
    if let Some(clean) = clean_from {
        local.store.snapshots.remove_before(clean);
    }
    let log = &local.store.log;
    let wanted = snapshot
        .and_then(|at| at.checked_sub(local.settings.log_keep_entries))
        .max(log.last_within(KEPT_BYTES_MAX).checked_sub(1))
        .max(snapshot.filter(|_| local.store.health.is_space_scarce()))
        .max(clean_from);
    let (Some(snapshot), Some(wanted)) = (snapshot, wanted) else {
        return;
    };
    let kept_from = snapshot
        .saturating_sub(KEPT_FOR_MEMBERS_MAX)
        .max(log.last_within(KEPT_FOR_MEMBERS_BYTES_MAX));
    let matched = matched_by_present_members(local, monitor);
    let upto = purge_upto(wanted.min(snapshot), kept_from, matched);
    let floor = match local.store.health.writable() {
        true => upto.min(kept_from),
        false => upto,
    };
    local.retention_floor.store(floor, Ordering::Relaxed);
    if purged.is_none_or(|purged| purged < upto)
        && let Err(error) = raft.trigger().purge_log(upto).await
    {
        local.warn_of_peer("", &error.to_string(), "the log could not be purged");
    }
}

/// Returns the first index at which the state contains no compromised keys or secrets, or `None` if
/// there has been no compromise.
pub(crate) fn clean_from(local: &Local) -> Option<LogIndex> {
    local
        .view
        .read()
        .stolen_ended()
        .and_then(|ended| ended.clean_from)
}

/// Returns the matched index of every other reachable member. The result is empty on a follower or
/// if the disk is full, so that no entries are retained for others.
fn matched_by_present_members(local: &Local, monitor: &MemberMonitor) -> Vec<LogIndex> {
    if !local.is_leader() || !local.store.health.writable() {
        return Vec::new();
    }
    let now = local.clock.boot();
    let is_present = |id, lag_ms: Option<u64>| {
        lag_ms.is_some_and(|lag| lag < AWAY_MS) || local.snapshot_receivers.contains(id, now)
    };
    let others = monitor
        .member_facts()
        .into_iter()
        .filter(|one| one.node_id != local.node_id());
    others
        .filter(|one| is_present(one.node_id, one.lag_ms))
        .map(|one| one.matched.unwrap_or(0))
        .collect()
}

/// Returns the last index to purge, which is at most `target`. Entries that the slowest member
/// still needs are retained, but only those after `retention_floor`.
fn purge_upto(wanted: LogIndex, kept_from: LogIndex, matched: Vec<LogIndex>) -> LogIndex {
    let needed_after = matched.into_iter().min().unwrap_or(LogIndex::MAX);
    wanted.min(needed_after.max(kept_from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{Plan, TestNode, wait_for};
    use crate::test_store::SyncGate;
    use curfew_model::command::{Command, Revoke, Selector};
    use curfew_platform::random;
    use curfew_store::Syncer;
    use std::fs::File;
    use std::io;
    use std::path::Path;
    use std::sync::Arc;

    #[test]
    fn purge_keeps_what_present_members_need() {
        assert_eq!(purge_upto(280, 0, vec![]), 280);
        assert_eq!(purge_upto(280, 0, vec![299, 300]), 280);
        assert_eq!(purge_upto(280, 0, vec![299, 150]), 150);
    }

    #[test]
    fn purge_keeps_a_bounded_log_for_slow_members() {
        assert_eq!(purge_upto(280, 200, vec![0]), 200);
        assert_eq!(
            purge_upto(100, 200, vec![0]),
            100,
            "the setting may keep more"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn full_disk_purges_a_short_log() {
        let node = TestNode::alone(Plan::new(1).full()).await;
        for _ in 0..9 {
            let selector = Selector::SessionId(random::session_id());
            let revoke = Revoke {
                selector,
                reason: Some("x".repeat(1 << 20)),
                by: String::new(),
            };
            node.propose(Command::Revoke(revoke)).await.unwrap();
        }
        let log = &node.cluster.0.local.store.log;
        wait_for("the log is purged", || log.state().last_purged.is_some()).await;
    }

    /// Blocks table syncs, which keeps a snapshot installation from finishing.
    struct TablesGate(Arc<SyncGate>);

    impl Syncer for TablesGate {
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
        let leader = TestNode::alone(Plan::new(1)).await;
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let member = TestNode::joining(Plan::new(2).on(&runtime), &leader).await;
        leader.add_learner(&member).await;
        let _stopped = member.stop(runtime).await;
        let log = &leader.cluster.local().store.log;
        for _ in 0..4 {
            leader.start_sessions(5).await;
            let written = leader.cluster.applied();
            leader.cluster.snapshot().await.expect("a snapshot");
            wait_for("the log is purged", || {
                log.state()
                    .last_purged
                    .is_some_and(|at| at.index >= written)
            })
            .await;
        }
    }

    /// The leader takes two more snapshots while the member installs the first one.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn returning_member_needs_one_snapshot() {
        let leader = TestNode::alone(Plan::new(1)).await;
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
                .state()
                .last_purged
                .is_some()
        })
        .await;

        let disk = SyncGate::open();
        let member = TestNode::joining(
            Plan::new(2).syncer(Arc::new(TablesGate(disk.clone()))),
            &leader,
        )
        .await;
        disk.shut(true);
        leader.add_learner(&member).await;
        tokio::task::spawn_blocking({
            let disk = disk.clone();
            move || disk.until_one_waits()
        })
        .await
        .expect("the member installs a snapshot");
        snapshot_after_writes().await;
        snapshot_after_writes().await;
        disk.shut(false);

        let last = leader.cluster.applied();
        wait_for("the member has applied everything", || {
            member.cluster.applied() >= last
        })
        .await;
        assert_eq!(member.snapshots_installed(), 1);
    }
}
