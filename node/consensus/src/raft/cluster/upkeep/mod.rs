//! Periodic cluster maintenance: initialization, snapshots, log purging, membership changes, and
//! transferring leadership away from an unhealthy leader.

mod purge;
mod snapshots;

use super::core::{ClusterCore, MakeInit};
use super::leadership::disk_pace::DiskPace;
use super::members::admission::InvitedLearners;
use super::reads::Reads;
use super::status::tolerance::ToleranceLog;
use crate::machine;
use crate::raft::peers::local::Local;
use curfew_model::codec;
use curfew_model::command::{Command, Init, Outcome, PeriodicTask};
use curfew_platform::clock::{BootTime, wait};
use curfew_platform::random;
use purge::purge_log;
use snapshots::snapshot_when_due;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL_MS: u64 = 200;
/// How long the leader waits for an unreachable bootstrap node before proposing `Init` itself.
const FORMER_SILENT_MAX_MS: u64 = 5_000;

/// When the last entry is this old, the leader writes a no-op to record the time. Otherwise, an
/// idle cluster would mistake a restart for a long outage.
const LAST_ENTRY_AGE_MAX_MS: u64 = 24 * 3_600_000;

/// Runs the maintenance loop until this node stops.
pub(crate) async fn run(core: Arc<ClusterCore>, init: MakeInit) {
    let mut last_transfer = None;
    let mut pace = DiskPace::default();
    let mut last_snapshot = None;
    let mut former_silent_since = None;
    let mut learners = InvitedLearners::new(
        core.local.clone(),
        core.monitor.clone(),
        core.changes.membership.clone(),
    );
    let mut tolerance = ToleranceLog::default();
    loop {
        wait::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
        if core.local.is_draining() {
            return;
        }
        first_command(&core, &init, &mut former_silent_since).await;
        snapshot_when_due(&core.local, &mut last_snapshot).await;
        purge_log(&core.local, &core.monitor).await;
        core.changes.membership.finish_change().await;
        learners.look_after().await;
        tolerance.log_changes(&core.local, &core.monitor);
        core.changes.leadership.look_at_disk(&mut pace);
        core.changes.transfer_if_unfit(&mut last_transfer).await;
    }
}

/// Proposes the leader's periodic writes until this node stops. These can block on a slow disk, so
/// they are kept out of [`run`], which has to detect slow disks.
pub(crate) async fn record_when_due(core: Arc<ClusterCore>) {
    let mut is_upgraded = false;
    let runs = |task| !core.local.settings.disabled_tasks.contains(task);
    while !core.local.is_draining() {
        wait::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
        if runs(PeriodicTask::RaiseLevel) {
            core.changes.membership.raise_level().await;
        }
        is_upgraded = is_upgraded || upgrade_format(&core.local).await;
        if runs(PeriodicTask::BoundSessionBytes) {
            bound_session_bytes(&core).await;
        }
        if runs(PeriodicTask::ShareAuditLog) {
            share_audit_log(&core).await;
        }
        if runs(PeriodicTask::RecordTime) {
            record_time(&core).await;
        }
    }
}

/// Upgrades the data directory to the newest format once no member can be downgraded. Returns
/// whether the format is now current.
async fn upgrade_format(local: &Local) -> bool {
    local.oldest_protocol() >= codec::FORMAT_4_LEVEL
        && local.store.health.writable()
        && local.store.log.upgrade_format().await.is_ok()
}

/// Proposes `Init` if the cluster is uninitialized and this node is responsible for it.
async fn first_command(
    core: &ClusterCore,
    init: &MakeInit,
    former_silent_since: &mut Option<BootTime>,
) {
    let Some(cluster) = core.local.cluster_id() else {
        return;
    };
    if core.local.view.read().cluster().is_some() || !makes_first_command(core, former_silent_since)
    {
        return;
    }
    // `Init` may be committed but not yet applied locally. Proposing it again would leave an
    // invalid root key on this node.
    if core.reads.barrier().await.is_err() || core.local.view.read().cluster().is_some() {
        return;
    }
    let (make, now) = (init.clone(), core.local.time.now());
    // RSA key generation is slow and must not block heartbeats.
    let made = machine::spawn_blocking(move || make(cluster, now)).await;
    let init = match made.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(init) => Init {
            format_level: core.local.common_protocol(),
            ..init
        },
        Err(error) => {
            return core.local.warn_of_peer(
                "",
                &error,
                "the node could not prepare the first command of the cluster",
            );
        }
    };
    match core
        .writes
        .propose(random::command_id(), Command::Init(init))
        .await
    {
        Ok(done) if done.outcome == Outcome::Done(()) => {
            tracing::info!(%cluster, index = done.index, "the cluster is ready")
        }
        Ok(_) => {}
        Err(error) => core.local.warn_of_peer(
            "",
            &error.to_string(),
            "the first command of the cluster was not committed",
        ),
    }
}

/// Whether this node should propose `Init`, and therefore receive the root API key. Operators
/// expect the key on the bootstrap node, which has the lowest ID, so the leader takes over only if
/// that node stays unreachable.
fn makes_first_command(core: &ClusterCore, former_silent_since: &mut Option<BootTime>) -> bool {
    let former = core.local.members().into_iter().map(|(id, _)| id).min();
    if former.is_none_or(|former| former == core.local.node_id()) {
        return former.is_some();
    }
    let is_heard = core
        .monitor
        .member_facts()
        .iter()
        .any(|one| Some(one.node_id) == former && one.reachable);
    if !core.local.is_leader() || is_heard {
        *former_silent_since = None;
        return false;
    }
    let now = core.local.clock.boot();
    now.ms_since(*former_silent_since.get_or_insert(now)) >= FORMER_SILENT_MAX_MS
}

/// On the leader, sets the session memory limit if the cluster still needs one.
async fn bound_session_bytes(core: &ClusterCore) {
    if !core.local.is_leader() || !core.local.view.read().should_bound_session_bytes() {
        return;
    }
    let bound = Command::BoundSessionBytes(core.local.view.read().session_bytes_average());
    if let Err(error) = core.writes.propose(random::command_id(), bound).await {
        let what = "the cluster could not set the memory limit for sessions; the leader will retry";
        core.local.warn_of_peer("", &error.to_string(), what);
    }
}

/// Divides the audit log's capacity by entry kind once all members support that.
async fn share_audit_log(core: &ClusterCore) {
    let share = Command::ShareAuditLog(());
    let is_due = core.local.is_leader() && {
        let state = core.local.view.read();
        state.cluster().is_some() && state.must_share_audit_log()
    };
    if is_due
        && core.local.writable_level() >= codec::level_of(&share)
        && let Err(error) = core.writes.propose(random::command_id(), share).await
    {
        tracing::debug!(%error, "the audit log's capacity is not divided by entry kind yet; the leader will retry");
    }
}

/// Writes a no-op entry to record the time if the cluster has been idle.
async fn record_time(core: &ClusterCore) {
    if !core.local.is_leader() || !core.local.time.is_common() {
        return;
    }
    let now = core.local.time.now();
    let is_due = {
        let state = core.local.view.read();
        state.cluster().is_some() && now.ms_since(state.last_at()) > LAST_ENTRY_AGE_MAX_MS
    };
    if is_due && let Err(error) = core.writes.carry_time().await {
        tracing::debug!(%error, "the time was not recorded in the log; the leader will retry");
    }
}

/// How often the members' acknowledged indexes are persisted.
const DISKS_INTERVAL_MS: u64 = 5_000;

/// Persists the members' disk history while this node is fresh. Member restarts are saved
/// immediately, and acknowledged indexes every few seconds.
pub(crate) async fn keep_disk_history(local: Arc<Local>, reads: Arc<Reads>) {
    let mut last = local.clock.boot();
    while !local.is_draining() {
        wait::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
        let now = local.clock.boot();
        let is_due = now.ms_since(last) >= DISKS_INTERVAL_MS || local.disks.is_outdated();
        if is_due && reads.freshness_at(local.clock.reading()).fresh {
            last = now;
            let local = local.clone();
            let _ = machine::spawn_blocking(move || local.disks.keep()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{Plan, TestNode, wait_for};
    use curfew_platform::clock::Clock;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn idle_cluster_records_the_time_each_day() {
        let (clock, hands) = Clock::manual();
        let node = TestNode::alone(Plan::new(1).clock(clock)).await;
        let last_at = || node.cluster.view().read().last_at();
        let before = last_at();
        hands.advance_ms(LAST_ENTRY_AGE_MAX_MS + 1);
        wait_for("an entry has the new time", || {
            last_at().ms_since(before) > LAST_ENTRY_AGE_MAX_MS
        })
        .await;
    }
}
