//! Confirmed revocation (G4): waits until no node and no tracked verifier can accept the revoked
//! sessions.
//!
//! There are two paths. The early path counts acknowledgments. It completes when every member has
//! applied the revocation, and every verifier that follows a member, or recently followed one, has
//! either acknowledged it or no longer holds a valid lease.
//!
//! The timer path waits until every lease from before the commit has expired, measured on this
//! node's boot clock from when this node learned of the commit. It needs no response from any node,
//! and is the fallback whenever the early path is inconclusive.

pub(crate) mod report;

use super::verifiers::VerifierTracker;
use crate::feed::{AckReport, Hub, lease_ms};
use crate::propose::CommittedWrite;
use crate::raft::engine::member_history::MemberHistory;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::{ConfirmRequest, PeerRequest, PeerResponse, VerifierCounts};
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::BootTime;
use curfew_platform::clock::wait::{sleep, timeout};
use curfew_telemetry::names;
use parking_lot::{Mutex, MutexGuard};
use report::{
    NodeConfirmStatus, NodeConfirmation, UntrackedVerifiers, decode_report, encode_report,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;

/// The maximum number of concurrent confirmations on a node. Additional ones are queued.
pub const CONFIRMS_MAX: usize = 256;
/// How long to wait for a permit before rejecting the request without revoking anything. A
/// confirmation normally takes only a few milliseconds.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// How many confirmations from other nodes may wait on a node. Beyond this limit, the caller
/// immediately gets the current status and asks again.
///
/// One node's confirmations can use half of the in-flight requests of its connection to a peer. The
/// other half stays available for requests such as the read index, which keeps the node fresh.
const REMOTE_CONFIRMS_MAX: usize = 3 * CONFIRMS_MAX;
/// Caps the age that a peer can claim for a confirmation. This exceeds the longest possible lease.
const CONFIRM_AGE_MAX_MS: u64 = 120_000;
/// Members report this long before the deadline so that the report arrives in time.
const REPORT_MARGIN_MS: u64 = 100;
/// The interval between a member's reports. If the member fails, its last report is at most this
/// old.
const REPORT_INTERVAL_MS: u64 = 500;
/// The report interval while a caller is watching the confirmation's progress.
const WATCHED_REPORT_INTERVAL_MS: u64 = 100;
const RETRY_DELAY_MS: u64 = 50;
const REPORT_QUEUE_MAX: usize = 64;

/// A permit to run one of at most [`CONFIRMS_MAX`] confirmations. Acquire it before proposing the
/// write, or an applied write could be reported as rejected.
pub struct ConfirmPermit(OwnedSemaphorePermit);

/// A committed write to confirm.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConfirmTarget {
    pub(crate) index: LogIndex,
    /// When this node learned that the write was committed.
    pub(crate) observed_at: BootTime,
    /// The largest `max_staleness` that an outstanding lease may rely on.
    pub(crate) lease_bound_ms: u64,
}

impl ConfirmTarget {
    pub fn from_write(write: &CommittedWrite) -> Self {
        Self {
            index: write.index,
            observed_at: write.observed_at,
            lease_bound_ms: write.lease_bound_ms,
        }
    }
}

/// The result of a confirmation. Only verifiers that accept JWTs while stale can still accept the
/// revoked sessions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfirmOutcome {
    /// True if every lease was accounted for, or false if the confirmation had to wait for the
    /// leases to expire.
    pub completed_early: bool,
    /// The participating nodes, sorted by ID.
    pub nodes: Vec<NodeConfirmation>,
    /// True if `nodes` may be missing removed members, because this node recently started or
    /// installed a snapshot.
    pub removed_nodes_unknown: bool,
    pub untracked_verifiers: UntrackedVerifiers,
}

/// A member's ID and report. The report is `None` if the member has not applied the index.
type MemberReport = (NodeId, Option<AckReport>);

/// The reports received so far. Members that have not reported are
/// [`NodeConfirmStatus::Unresponsive`].
pub type ConfirmProgress = BTreeMap<NodeId, NodeConfirmation>;

fn record_report(nodes: &mut ConfirmProgress, (node_id, report): MemberReport, now: BootTime) {
    let node = match report {
        Some(report) => NodeConfirmation {
            node_id,
            status: NodeConfirmStatus::Applied,
            applied_at: nodes
                .get(&node_id)
                .and_then(|node| node.applied_at)
                .or(Some(now)),
            completed_at: report.complete.then_some(now),
            verifiers: Some(report),
        },
        None => NodeConfirmation::unconfirmed(node_id, NodeConfirmStatus::Behind, None),
    };
    nodes.insert(node_id, node);
}

/// Runs this node's confirmations and responds to those of other nodes.
pub(crate) struct ConfirmCoordinator {
    local: Arc<LocalNode>,
    calls: Arc<PeerCalls>,
    hub: Hub,
    applied: AppliedIndex,
    verifier_tracker: Arc<VerifierTracker>,
    /// Current and former members, according to the applied log.
    member_history: Arc<Mutex<MemberHistory>>,
    /// Limits the confirmations that this node runs.
    local_permits: Arc<Semaphore>,
    /// Limits the requests from other nodes that can wait on this node.
    remote_permits: Semaphore,
}

impl ConfirmCoordinator {
    pub(crate) fn new(
        local: Arc<LocalNode>,
        calls: Arc<PeerCalls>,
        hub: Hub,
        applied: AppliedIndex,
        verifier_tracker: Arc<VerifierTracker>,
        member_history: Arc<Mutex<MemberHistory>>,
    ) -> Self {
        let local_permits = Arc::new(Semaphore::new(CONFIRMS_MAX));
        let remote_permits = Semaphore::new(REMOTE_CONFIRMS_MAX);
        Self {
            local,
            calls,
            hub,
            applied,
            verifier_tracker,
            member_history,
            local_permits,
            remote_permits,
        }
    }

    pub(crate) fn in_flight(&self) -> u64 {
        CONFIRMS_MAX.saturating_sub(self.local_permits.available_permits()) as u64
    }

    /// Prepares to confirm an earlier write. The lease timer starts now.
    pub(crate) fn confirm_target(&self, index: LogIndex) -> ConfirmTarget {
        let observed_at = self.local.clock.boot();
        ConfirmTarget {
            index,
            observed_at,
            lease_bound_ms: self.hub.lease_bound_ms(observed_at),
        }
    }

    /// Acquires a confirmation permit, or returns `None` on timeout.
    pub(crate) async fn acquire_permit(&self) -> Option<ConfirmPermit> {
        timeout(PERMIT_TIMEOUT, self.local_permits.clone().acquire_owned())
            .await
            .ok()?
            .ok()
            .map(ConfirmPermit)
    }

    fn member_history(&self) -> MutexGuard<'_, MemberHistory> {
        self.member_history.lock()
    }

    /// Runs a confirmation, publishing each member's report to `progress` as it arrives.
    pub(crate) async fn confirm(
        self: &Arc<Self>,
        target: ConfirmTarget,
        permit: ConfirmPermit,
        progress: watch::Sender<ConfirmProgress>,
    ) -> ConfirmOutcome {
        let _permit = permit.0;
        let deadline = target.observed_at.plus_ms(lease_ms(target.lease_bound_ms));
        let clock = &self.local.clock;
        let (sender, mut reports) = mpsc::channel(REPORT_QUEUE_MAX);
        let report_interval_ms = if progress.receiver_count() > 0 {
            WATCHED_REPORT_INTERVAL_MS
        } else {
            REPORT_INTERVAL_MS
        };
        let mut pollers = JoinSet::new();
        let mut spawn_poller = |id: NodeId| {
            let confirmations = self.clone();
            let sender = sender.clone();
            pollers.spawn(async move {
                confirmations
                    .poll_member(id, target.index, deadline, report_interval_ms, sender)
                    .await
            });
        };
        // Poll all members immediately, because they may have applied the entry before this node.
        let initial_members = self.member_history().members().clone();
        initial_members.iter().copied().for_each(&mut spawn_poller);
        let unresponsive = |id| {
            (
                id,
                NodeConfirmation::unconfirmed(id, NodeConfirmStatus::Unresponsive, None),
            )
        };
        progress.send_replace(initial_members.iter().copied().map(unresponsive).collect());
        self.collect_until_applied(&mut reports, &progress, target.index, deadline)
            .await;
        // Read the membership again after applying the revocation. Any node that joins later will
        // already have it.
        let (members, removed_ids, removed_nodes_unknown) = {
            let member_history = self.member_history();
            let now = clock.boot();
            (
                member_history.members().clone(),
                member_history.recent_departures(now, target.lease_bound_ms),
                member_history.may_be_incomplete(now, target.lease_bound_ms),
            )
        };
        members
            .difference(&initial_members)
            .copied()
            .for_each(spawn_poller);
        let completed_early = self
            .collect_until_complete(
                &members.iter().copied().collect::<Vec<_>>(),
                &mut reports,
                &progress,
                target,
                deadline,
            )
            .await;
        metrics::counter!(names::REVOCATION_CONFIRMS_TOTAL, "path" => if completed_early { "early" } else { "timer" }).increment(1);
        let mut progress = progress.borrow().clone();
        let unconfirmed = |id, status| {
            NodeConfirmation::unconfirmed(id, status, self.estimate_report(id, target))
        };
        let member_result = |id: NodeId| match progress.remove(&id) {
            Some(report) if report.status == NodeConfirmStatus::Applied => report,
            Some(report) => unconfirmed(id, report.status),
            None => unconfirmed(id, NodeConfirmStatus::Unresponsive),
        };
        let removed_nodes = removed_ids
            .into_iter()
            .map(|node_id| unconfirmed(node_id, NodeConfirmStatus::Removed));
        let mut nodes: Vec<NodeConfirmation> = members
            .into_iter()
            .map(member_result)
            .chain(removed_nodes)
            .collect();
        nodes.sort_unstable_by_key(|node| node.node_id);
        let untracked_verifiers = self.untracked_verifiers(&nodes, target.index);
        ConfirmOutcome {
            completed_early,
            nodes,
            removed_nodes_unknown,
            untracked_verifiers,
        }
    }

    /// Estimates a report from a node's last known verifier counts, assuming that no verifier has
    /// acknowledged.
    fn estimate_report(&self, node_id: NodeId, target: ConfirmTarget) -> Option<AckReport> {
        let is_local = node_id == self.local.node_id();
        let counts = if is_local {
            Some(self.verifier_tracker.local_counts())
        } else {
            self.verifier_tracker.peer_counts().estimate(
                node_id,
                target.observed_at,
                target.lease_bound_ms,
            )
        };
        counts.map(|VerifierCounts { bounded, unbounded }| AckReport {
            waiting: bounded,
            unbounded,
            ..AckReport::default()
        })
    }

    /// Lists the unbounded verifiers that the reports may have missed. Once this node has applied
    /// the revocation, its state contains every relevant API key. Otherwise, the result marks the
    /// keys as unknown.
    fn untracked_verifiers(
        &self,
        nodes: &[NodeConfirmation],
        index: LogIndex,
    ) -> UntrackedVerifiers {
        let state = self.local.view.read();
        let lagging_node = (state.last_applied() < index).then(|| self.local.node_id());
        UntrackedVerifiers::collect(nodes, state.stale_acceptances(), lagging_node)
    }

    /// Collects reports until this node has applied `index` or the deadline passes.
    async fn collect_until_applied(
        &self,
        reports: &mut mpsc::Receiver<MemberReport>,
        progress: &watch::Sender<ConfirmProgress>,
        index: LogIndex,
        deadline: BootTime,
    ) {
        let mut applied = std::pin::pin!(self.wait_for_applied(index, deadline));
        loop {
            tokio::select! {
                _ = &mut applied => return,
                Some(report) = reports.recv() => {
                    progress.send_modify(|nodes| record_report(nodes, report, self.local.clock.boot()));
                }
            }
        }
    }

    /// Collects reports until every member reports completion. Returns `false` if the deadline
    /// passes first.
    async fn collect_until_complete(
        &self,
        members: &[NodeId],
        reports: &mut mpsc::Receiver<MemberReport>,
        progress: &watch::Sender<ConfirmProgress>,
        target: ConfirmTarget,
        deadline: BootTime,
    ) -> bool {
        let clock = &self.local.clock;
        loop {
            let now = clock.boot();
            let complete = {
                let progress = progress.borrow();
                let is_complete = |id: &NodeId| {
                    progress
                        .get(id)
                        .and_then(|node| node.verifiers.as_ref())
                        .is_some_and(|report| report.complete)
                };
                !members.is_empty()
                    && self.applied.get() >= target.index
                    && members.iter().all(is_complete)
            };
            let unsettled_until = self
                .member_history()
                .leases_expire_at(now, target.lease_bound_ms);
            if complete && unsettled_until.is_none() {
                return true;
            }
            if now >= deadline {
                return false;
            }
            let wake_at = if complete {
                unsettled_until.unwrap_or(deadline).min(deadline)
            } else {
                deadline
            };
            let next = async {
                match reports.recv().await {
                    Some(report) => report,
                    None => std::future::pending().await,
                }
            };
            // The loop reads the clock again instead of trusting the timeout's duration.
            if let Ok(report) = timeout(sleep_duration(now, wake_at), next).await {
                progress.send_modify(|nodes| record_report(nodes, report, clock.boot()));
            }
        }
    }

    /// Polls a member until it reports completion or the deadline passes. Sends each report to
    /// `sender`.
    async fn poll_member(
        &self,
        id: NodeId,
        index: LogIndex,
        deadline: BootTime,
        report_interval_ms: u64,
        sender: mpsc::Sender<MemberReport>,
    ) {
        let started_at = self.local.clock.boot();
        loop {
            let now = self.local.clock.boot();
            let remaining_ms = deadline.ms_since(now);
            let wait_ms = remaining_ms
                .saturating_sub(REPORT_MARGIN_MS.min(remaining_ms / 10))
                .min(report_interval_ms);
            let report = if id == self.local.node_id() {
                Some(
                    self.local_report(index, started_at, now.plus_ms(wait_ms))
                        .await,
                )
            } else {
                let request = ConfirmRequest {
                    index,
                    wait_ms,
                    elapsed_ms: now.ms_since(started_at),
                };
                match self
                    .calls
                    .request(id, PeerRequest::Confirm(request), remaining_ms.max(1))
                    .await
                {
                    Ok(PeerResponse::Confirm(response)) => Some(response.map(decode_report)),
                    _ => None,
                }
            };
            if let Some(report) = report {
                let complete = report.as_ref().is_some_and(|report| report.complete);
                if sender.send((id, report)).await.is_err() || complete {
                    return;
                }
            }
            let responded_at = self.local.clock.boot();
            if responded_at.plus_ms(RETRY_DELAY_MS) >= deadline {
                return;
            }
            // An early response means that the member is out of permits or unreachable, so back off
            // before polling again.
            if responded_at.ms_since(now) < wait_ms {
                sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
            }
        }
    }

    /// Returns this node's report once all its verifiers have acknowledged or the deadline passes.
    /// Returns `None` if this node has not applied `index` by then.
    async fn local_report(
        &self,
        index: LogIndex,
        requested_at: BootTime,
        deadline: BootTime,
    ) -> Option<AckReport> {
        if self.wait_for_applied(index, deadline).await {
            Some(self.hub.confirm(index, requested_at, deadline).await)
        } else {
            None
        }
    }

    /// Waits until this node has applied `index`. Returns `false` if the deadline passes first.
    async fn wait_for_applied(&self, index: LogIndex, deadline: BootTime) -> bool {
        let clock = &self.local.clock;
        while self.applied.get() < index {
            let now = clock.boot();
            if now >= deadline {
                return false;
            }
            let _ = timeout(sleep_duration(now, deadline), self.applied.wait_for(index)).await;
        }
        true
    }

    /// Handles another member's request for this node's report.
    pub(crate) async fn handle_request(&self, request: &ConfirmRequest) -> PeerResponse {
        let now = self.local.clock.boot();
        let permit = self.remote_permits.try_acquire();
        let wait_ms = if permit.is_ok() {
            request.wait_ms.min(REPORT_INTERVAL_MS)
        } else {
            0
        };
        let requested_at = BootTime(
            now.0
                .saturating_sub(request.elapsed_ms.min(CONFIRM_AGE_MAX_MS) * 1000),
        );
        PeerResponse::Confirm(
            self.local_report(request.index, requested_at, now.plus_ms(wait_ms))
                .await
                .map(encode_report),
        )
    }
}

/// Returns the time until `deadline`, plus one microsecond to ensure that the deadline has passed
/// after the sleep.
fn sleep_duration(now: BootTime, deadline: BootTime) -> Duration {
    Duration::from_micros(deadline.us_since(now).saturating_add(1))
}
