//! Periodic cluster maintenance: initialization, snapshots, log purging, membership changes, and
//! transferring leadership away from an unhealthy leader.

mod memory;
mod purge;
mod snapshots;

use super::core::{ClusterCore, InitFactory};
use super::leadership::slow_disk::SlowDiskDetector;
use super::members::repair::MemberRepair;
use super::reads::Reads;
use super::status::failure_tolerance::ToleranceLogger;
use crate::machine;
use crate::raft::engine::level_gate;
use crate::raft::peers::local_node::LocalNode;
use curfew_model::command::{Command, Init, Outcome, PeriodicTask};
use curfew_platform::clock::{BootTime, wait};
use curfew_platform::random;
use purge::purge_log;
use snapshots::snapshot_if_due;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL_MS: u64 = 200;
/// How long the leader waits for an unreachable bootstrap node before proposing `Init` itself.
const BOOTSTRAP_NODE_TIMEOUT_MS: u64 = 5_000;

/// When the last entry is this old, the leader writes a no-op to record the time. Otherwise, an
/// idle cluster would mistake a restart for a long outage.
const LAST_ENTRY_AGE_MAX_MS: u64 = 24 * 3_600_000;

/// Runs the maintenance loop until this node stops.
pub(crate) async fn run(core: Arc<ClusterCore>, build_init: InitFactory) {
    let mut last_transfer = None;
    let mut disk_latency = SlowDiskDetector::default();
    let mut last_snapshot = None;
    let mut unreachable_since = None;
    let mut repair = MemberRepair::new(
        core.local.clone(),
        core.monitor.clone(),
        core.changes.membership.clone(),
    );
    let mut tolerance_logger = ToleranceLogger::default();
    loop {
        wait::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
        if core.local.is_draining() {
            return;
        }
        initialize_if_needed(&core, &build_init, &mut unreachable_since).await;
        snapshot_if_due(&core.local, &mut last_snapshot).await;
        purge_log(&core.local, &core.monitor).await;
        core.changes.membership.finish_joint_change().await;
        repair.check().await;
        tolerance_logger.log_changes(&core.local, &core.monitor);
        core.changes.leadership.check_disk_speed(&mut disk_latency);
        core.changes
            .maybe_transfer_leadership(&mut last_transfer)
            .await;
    }
}

/// Proposes the leader's periodic writes until this node stops. These can block on a slow disk, so
/// they are kept out of [`run`], which has to detect slow disks.
pub(crate) async fn run_periodic_writes(core: Arc<ClusterCore>) {
    let is_enabled = |task| !core.local.settings.disabled_tasks.contains(task);
    while !core.local.is_draining() {
        wait::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
        core.changes.membership.raise_format_level().await;
        if level_gate::is_closed(&core.local.view.read()) {
            continue;
        }
        if is_enabled(PeriodicTask::BoundSessionBytes) {
            limit_session_bytes(&core).await;
        }
        if is_enabled(PeriodicTask::RecordMemory) {
            memory::record_voter_memory(&core).await;
        }
        if is_enabled(PeriodicTask::ShareAuditLog) {
            partition_audit_log(&core).await;
        }
        if is_enabled(PeriodicTask::RecordTime) {
            record_time(&core).await;
        }
    }
}

/// Proposes `Init` if the cluster is uninitialized and this node is responsible for it.
async fn initialize_if_needed(
    core: &ClusterCore,
    build_init: &InitFactory,
    unreachable_since: &mut Option<BootTime>,
) {
    let Some(cluster) = core.local.cluster_id() else {
        return;
    };
    if core.local.view.read().cluster().is_some() || !should_initialize(core, unreachable_since) {
        return;
    }
    // `Init` may be committed but not yet applied locally. Proposing it again would leave an
    // invalid root key on this node.
    if core.reads.barrier().await.is_err() || core.local.view.read().cluster().is_some() {
        return;
    }
    let build = build_init.clone();
    let now = core.local.time.now();
    // RSA key generation is slow and must not block heartbeats.
    let result = machine::spawn_blocking(move || build(cluster, now)).await;
    let init = match result.unwrap_or_else(|error| Err(error.into())) {
        Ok(init) => Init {
            format_level: core.local.common_protocol(),
            ..init
        },
        Err(error) => {
            return core.local.warn_throttled(
                "",
                &error.to_string(),
                "the node could not prepare the first command of the cluster",
            );
        }
    };
    match core
        .writes
        .propose(random::command_id(), Command::Init(init))
        .await
    {
        Ok(result) if result.outcome == Outcome::Done => {
            tracing::info!(%cluster, index = result.index, "the cluster is ready")
        }
        Ok(_) => {}
        Err(error) => core.local.warn_throttled(
            "",
            &error.to_string(),
            "the first command of the cluster was not committed",
        ),
    }
}

/// Whether this node should propose `Init`, and therefore receive the root API key. Operators
/// expect the key on the bootstrap node, which has the lowest ID, so the leader takes over only if
/// that node stays unreachable.
fn should_initialize(core: &ClusterCore, unreachable_since: &mut Option<BootTime>) -> bool {
    let bootstrap_node = core.local.members().into_iter().map(|(id, _)| id).min();
    if bootstrap_node.is_none_or(|bootstrap_node| bootstrap_node == core.local.node_id()) {
        return bootstrap_node.is_some();
    }
    let is_reachable = core
        .monitor
        .member_states()
        .iter()
        .any(|member| Some(member.node_id) == bootstrap_node && member.reachable);
    if !core.local.is_leader() || is_reachable {
        *unreachable_since = None;
        return false;
    }
    let now = core.local.clock.boot();
    now.ms_since(*unreachable_since.get_or_insert(now)) >= BOOTSTRAP_NODE_TIMEOUT_MS
}

/// On the leader, sets the limit on the size of sessions if the cluster still needs one.
async fn limit_session_bytes(core: &ClusterCore) {
    if !core.local.is_leader() || !core.local.view.read().should_limit_session_bytes() {
        return;
    }
    let command = Command::BoundSessionBytes(core.local.view.read().initial_session_byte_budget());
    if let Err(error) = core.writes.propose(random::command_id(), command).await {
        let message =
            "the cluster could not set the limit on the size of sessions; the leader will retry";
        core.local.warn_throttled("", &error.to_string(), message);
    }
}

/// Divides the audit log's capacity by entry kind.
async fn partition_audit_log(core: &ClusterCore) {
    let command = Command::ShareAuditLog;
    let is_due = core.local.is_leader() && {
        let state = core.local.view.read();
        state.cluster().is_some() && state.needs_audit_log_sharing()
    };
    if is_due && let Err(error) = core.writes.propose(random::command_id(), command).await {
        tracing::debug!(%error, "the audit log's capacity is not divided by entry kind yet; the leader will retry");
    }
}

/// Writes a no-op entry to record the time if the cluster has been idle.
async fn record_time(core: &ClusterCore) {
    if !core.local.is_leader() || !core.local.time.is_in_sync() {
        return;
    }
    let now = core.local.time.now();
    let is_due = {
        let state = core.local.view.read();
        state.cluster().is_some() && now.ms_since(state.last_applied_at()) > LAST_ENTRY_AGE_MAX_MS
    };
    if is_due && let Err(error) = core.writes.propagate_time().await {
        tracing::debug!(%error, "the time was not recorded in the log; the leader will retry");
    }
}

/// How often the members' acknowledged indexes are persisted.
const DISK_HISTORY_INTERVAL_MS: u64 = 5_000;

/// Persists the members' disk history while this node is fresh. Member restarts are saved
/// immediately, and acknowledged indexes every few seconds.
pub(crate) async fn persist_disk_history(local: Arc<LocalNode>, reads: Arc<Reads>) {
    let mut last_saved = local.clock.boot();
    while !local.is_draining() {
        wait::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
        let now = local.clock.boot();
        let is_due = now.ms_since(last_saved) >= DISK_HISTORY_INTERVAL_MS
            || local.disks.has_unsaved_restart();
        let is_fresh = reads.freshness_at(local.clock.read()).fresh;
        if is_fresh {
            local.holders.record_fresh(now);
        }
        if is_due && is_fresh {
            last_saved = now;
            let local = local.clone();
            let _ = machine::spawn_blocking(move || local.disks.save()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{NodeOptions, TestNode, wait_for};
    use curfew_platform::clock::Clock;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn idle_cluster_records_the_time_each_day() {
        let (clock, clock_control) = Clock::manual();
        let node = TestNode::start_single(NodeOptions::new(1).clock(clock)).await;
        let last_applied_at = || node.cluster.view().read().last_applied_at();
        let before = last_applied_at();
        clock_control.advance_ms(LAST_ENTRY_AGE_MAX_MS + 1);
        wait_for("an entry has the new time", || {
            last_applied_at().ms_since(before) > LAST_ENTRY_AGE_MAX_MS
        })
        .await;
    }
}
