//! Leadership transfers. A leader whose disk is full or slow, or whose wall clock is wrong,
//! transfers leadership to a healthier member. A healthy leader transfers it to a healthy voter
//! that is better placed.
//!
//! The leader probes the other members' disks with a `Propose` request that contains no command. A
//! healthy member responds with an empty list.
//!
//! `placement.rs` decides which voter is better placed.

mod placement;
pub(crate) mod slow_disk;

use super::membership_error::{MembershipError, MembershipResult, not_a_member_error};
use super::monitor::MemberMonitor;
use super::reads::Reads;
use crate::raft::engine::Raft;
use crate::raft::engine::types::TypeConfig;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::{
    MemberFault, NOT_APPLIED_DISK_FULL, NOT_APPLIED_DISK_SLOW, PeerRequest, PeerResponse,
    ProposalResult, ProposeResponse,
};
use curfew_model::domain::{NodeId, Timestamp};
use curfew_platform::clock::wait::{sleep, timeout};
use curfew_platform::clock::{BootTime, STEP_MS, lower_median};
use futures::future::{join, join_all};
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::StoredMembershipOf;
use parking_lot::{Mutex, MutexGuard};
use placement::PlacementTracker;
use slow_disk::SlowDiskDetector;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

const PROBE_TIMEOUT_MS: u64 = 300;
/// How long a leader with a full disk waits before transferring leadership. This gives the store
/// time to delete its ballast file, which frees the space needed to persist a vote.
const BALLAST_RELEASE_WAIT_MS: u64 = 700;
/// Minimum time between transfers, because each one blocks writes until the new leader is elected.
const TRANSFER_COOLDOWN_MS: u64 = 10_000;
/// A leader transfers leadership after its disk has been slow for this many checks, which take at
/// least 10 s. A member whose disk was slow for even one check is not a candidate.
const SLOW_CHECKS_THRESHOLD: u32 = 50;
/// How long a node with an unhealthy disk waits for another node to be elected. It then campaigns
/// anyway, because nothing can be revoked without a leader.
const CAMPAIGN_DELAY_MS: u64 = 1_500;
const TRANSFER_TIMEOUT_MS: u64 = 2_000;
const LEADER_HISTORY_MAX: usize = 16;

/// An entry in this node's history of leaders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ObservedLeader {
    pub node_id: NodeId,
    /// The term in which the leader was elected.
    pub term: u64,
    /// When this node learned of the leader, in cluster time.
    pub observed_at: Timestamp,
}

/// A reason a node should not be the leader, in order of increasing severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
pub(crate) enum NodeFault {
    #[error("the disk is slow")]
    SlowDisk,
    #[error("the wall clock disagrees with those of the other members")]
    WrongClock,
    /// No session can start while the leader's disk is full.
    #[error("the disk is full")]
    FullDisk,
    #[error("the node is shutting down")]
    Stopping,
    #[error("the node does not respond")]
    Unresponsive,
}

/// Tracks leader changes and decides whether this node should be the leader.
pub(crate) struct Leadership {
    local: Arc<LocalNode>,
    calls: Arc<PeerCalls>,
    monitor: Arc<MemberMonitor>,
    reads: Arc<Reads>,
    /// The latest result from the [`SlowDiskDetector`].
    slow_disk_checks: AtomicU32,
    leader_changes: AtomicU64,
    /// Recent leaders, newest first.
    leaders: Mutex<VecDeque<ObservedLeader>>,
    placement: Mutex<PlacementTracker>,
}

impl Leadership {
    pub(crate) fn new(
        local: Arc<LocalNode>,
        calls: Arc<PeerCalls>,
        monitor: Arc<MemberMonitor>,
        reads: Arc<Reads>,
    ) -> Self {
        Self {
            local,
            calls,
            monitor,
            reads,
            slow_disk_checks: AtomicU32::new(0),
            leader_changes: AtomicU64::new(0),
            leaders: Mutex::default(),
            placement: Mutex::default(),
        }
    }

    fn leaders(&self) -> MutexGuard<'_, VecDeque<ObservedLeader>> {
        self.leaders.lock()
    }

    fn record_leader(&self, node_id: NodeId, term: u64) {
        let mut leaders = self.leaders();
        leaders.push_front(ObservedLeader {
            node_id,
            term,
            observed_at: self.local.time.now(),
        });
        leaders.truncate(LEADER_HISTORY_MAX);
    }

    pub(crate) fn recent_leaders(&self) -> Vec<ObservedLeader> {
        self.leaders().iter().copied().collect()
    }

    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// If this node is the leader but another member is healthier or better placed, returns that
    /// member and updates `last_transfer`.
    pub(crate) async fn find_better_leader(
        &self,
        last_transfer: &mut Option<BootTime>,
    ) -> Option<NodeId> {
        let now = self.local.clock.boot();
        let better_placed = self.find_better_placed_voter();
        if !self.local.is_leader()
            || last_transfer.is_some_and(|at| now.ms_since(at) < TRANSFER_COOLDOWN_MS)
        {
            return None;
        }
        let Some(local_fault) = self
            .disk_fault(SLOW_CHECKS_THRESHOLD)
            .max(self.clock_fault())
        else {
            let to = better_placed?;
            self.healthiest_voter(Some(to))
                .await
                .filter(|(fault, _)| fault.is_none())?;
            *last_transfer = Some(now);
            tracing::info!(to, "transferring the leadership to a better-placed node");
            return Some(to);
        };
        // Require a strictly healthier member, or leadership would bounce between members with the
        // same fault.
        let (_, to) = self
            .healthiest_voter(None)
            .await
            .filter(|(fault, _)| *fault < Some(local_fault))?;
        *last_transfer = Some(now);
        if local_fault == NodeFault::FullDisk {
            sleep(Duration::from_millis(BALLAST_RELEASE_WAIT_MS)).await;
        }
        tracing::warn!(to, reason = %local_fault, "transferring the leadership");
        Some(to)
    }

    /// Returns a voter that has consistently been better placed than this leader.
    fn find_better_placed_voter(&self) -> Option<NodeId> {
        let local = &self.local;
        let voters = self.local.other_voters();
        let candidates = (self.monitor.replication_lags().into_iter())
            .filter(|(id, _)| local.is_leader() && voters.contains(id))
            .filter_map(|(id, lag)| Some((id, local.known_peers.leader_rank(id)?, lag)));
        let mut placement = self.placement.lock();
        placement.choose_leader(local.leader_rank(), candidates, local.clock.boot())
    }

    /// Transfers leadership to the given voter, or to the healthiest one if `to` is `None`.
    pub(crate) async fn transfer(&self, to: Option<NodeId>) -> MembershipResult {
        let (raft, membership) = require_leader(&self.local)?;
        let members = self.monitor.member_states();
        let is_reachable = |id: NodeId| {
            members
                .iter()
                .any(|member| member.node_id == id && member.reachable)
        };
        let local_id = self.local.node_id();
        let target = match to {
            Some(id) if id == local_id => return Ok(self.reads.applied()),
            Some(id) if !membership.voter_ids().any(|voter| voter == id) => {
                return Err(not_a_member_error(id));
            }
            Some(id) if !is_reachable(id) => {
                return Err(MembershipError::Rejected(format!(
                    "node {id} is not reachable"
                )));
            }
            Some(id) => id,
            None => {
                self.healthiest_voter(None)
                    .await
                    .ok_or_else(|| {
                        MembershipError::Rejected("no other voter is reachable".to_owned())
                    })?
                    .1
            }
        };
        raft.trigger()
            .transfer_leader(target)
            .await
            .map_err(|_| MembershipError::Unknown)?;
        let mut metrics = raft.server_metrics();
        let leader_changed = async {
            while metrics.borrow_watched().current_leader != Some(target) {
                if metrics.changed().await.is_err() {
                    break;
                }
            }
        };
        let wait_ms = TRANSFER_TIMEOUT_MS + 2 * self.local.extra_timeout_ms();
        timeout(Duration::from_millis(wait_ms), leader_changed)
            .await
            .map_err(|_| MembershipError::Unknown)?;
        tracing::info!(to = target, "transferred the leadership");
        Ok(self.reads.applied())
    }

    /// On the leader, transfers leadership to the healthiest voter, unless that one is stopping.
    pub(crate) async fn transfer_to_running_voter(&self) {
        if self.local.is_leader()
            && let Some((fault, to)) = self.healthiest_voter(None).await
            && fault < Some(NodeFault::Stopping)
            && let Err(error) = self.transfer(Some(to)).await
        {
            tracing::info!(reason = %error, "leadership transfer failed");
        }
    }

    /// Updates the slow disk detector with the current committed and applied indexes.
    pub(crate) fn check_disk_speed(&self, detector: &mut SlowDiskDetector) {
        let Some(raft) = self.local.raft() else {
            return;
        };
        let (committed, applied) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            (
                metrics.local_committed.map_or(0, |log_id| log_id.index()),
                metrics.last_applied.map_or(0, |log_id| log_id.index()),
            )
        };
        self.slow_disk_checks
            .store(detector.record_check(committed, applied), Ordering::Relaxed);
    }

    /// Returns whether this node may start an election. A node with an unhealthy disk waits until
    /// it has had no leader for [`CAMPAIGN_DELAY_MS`]. Staleness alone cannot detect that, because
    /// after a failed transfer the leader still serves reads but rejects writes.
    pub(crate) fn may_campaign(&self, since_heartbeat: Duration) -> bool {
        let reading = self.local.clock.read();
        let staleness_ms = self
            .reads
            .freshness_at(reading)
            .staleness_ms
            .min(reading.boot.ms_since(self.local.started_at));
        let time_limit = Duration::from_millis(CAMPAIGN_DELAY_MS + self.local.extra_timeout_ms());
        let is_eligible = self.disk_fault(SLOW_CHECKS_THRESHOLD).is_none()
            || Duration::from_millis(staleness_ms).max(since_heartbeat) >= time_limit;
        // If this node's disk was rolled back, another member must lead, or newer entries could be
        // lost.
        is_eligible && !self.local.disks.is_rolled_back()
    }

    /// Reports this node's disk fault, if any, in response to an empty `Propose` request.
    pub(crate) fn handle_disk_probe(&self) -> PeerResponse {
        let code = self.disk_fault(1).map(|fault| {
            if fault == NodeFault::FullDisk {
                NOT_APPLIED_DISK_FULL
            } else {
                NOT_APPLIED_DISK_SLOW
            }
        });
        PeerResponse::Propose(ProposeResponse {
            results: code.map(ProposalResult::NotApplied).into_iter().collect(),
            lease_bound_ms: 0,
        })
    }

    /// Returns the healthiest reachable voter other than this node, along with its fault, if any.
    /// Ties go to the voter with the least lag. If `candidate` is set, only that voter is
    /// considered.
    async fn healthiest_voter(
        &self,
        candidate: Option<NodeId>,
    ) -> Option<(Option<NodeFault>, NodeId)> {
        let membership = self.local.effective_membership()?;
        let members = self.monitor.member_states();
        let clock_offsets: Vec<_> = members
            .iter()
            .filter_map(|member| member.clock_offset_ms)
            .collect();
        let peers = members
            .iter()
            .filter(|member| member.reachable && member.node_id != self.local.node_id())
            .filter(|member| candidate.is_none_or(|id| id == member.node_id));
        let voters = peers.filter(|member| membership.voter_ids().any(|id| id == member.node_id));
        let probes = voters.map(async |member| {
            let wrong_clock = member
                .clock_offset_ms
                .is_none_or(|offset| is_far_from_median(offset, &clock_offsets))
                .then_some(NodeFault::WrongClock);
            let send = |request| (self.calls).request(member.node_id, request, PROBE_TIMEOUT_MS);
            let disk_probe = send(PeerRequest::Propose(Vec::new()));
            // The last report is too old if the member was stopped together with this node.
            let (response, pong) = join(disk_probe, send(PeerRequest::Ping)).await;
            let is_stopping = match pong {
                Ok(PeerResponse::Pong(pong)) => {
                    pong.report.is_some_and(|report| report.is_stopping)
                }
                _ => member.fault == Some(MemberFault::Stopping),
            };
            let stopping = is_stopping.then_some(NodeFault::Stopping);
            (
                reported_disk_fault(response.ok())
                    .max(wrong_clock)
                    .max(stopping),
                Reverse(member.matched),
                member.node_id,
            )
        });
        join_all(probes)
            .await
            .into_iter()
            .min()
            .map(|(fault, _, id)| (fault, id))
    }

    /// Returns this node's disk fault, if any. The disk is considered slow after `threshold` slow
    /// checks.
    fn disk_fault(&self, threshold: u32) -> Option<NodeFault> {
        let is_slow = self.slow_disk_checks.load(Ordering::Relaxed) >= threshold;
        if self.local.store.health.is_writable() {
            is_slow.then_some(NodeFault::SlowDisk)
        } else {
            Some(NodeFault::FullDisk)
        }
    }

    /// Returns a fault if this leader's wall clock is an outlier. If all wall clocks agree, a
    /// transfer would not help.
    fn clock_fault(&self) -> Option<NodeFault> {
        self.local.time.rejection()?;
        let clock_offsets: Vec<_> = self
            .monitor
            .member_states()
            .iter()
            .filter_map(|member| member.clock_offset_ms)
            .collect();
        is_far_from_median(0, &clock_offsets).then_some(NodeFault::WrongClock)
    }
}

/// Returns the Raft handle and the effective membership, or an error if this node is not the
/// leader.
pub(crate) fn require_leader(
    local: &LocalNode,
) -> Result<(&Raft, Arc<StoredMembershipOf<TypeConfig>>), MembershipError> {
    let raft = local.raft().ok_or(MembershipError::NoLeader)?;
    if !local.is_leader() {
        return Err(MembershipError::NoLeader);
    }
    let membership = raft.metrics().borrow_watched().membership_config.clone();
    Ok((raft, membership))
}

/// Logs and counts leader changes.
pub(crate) async fn watch_leader(leadership: Arc<Leadership>) {
    let Some(raft) = leadership.local.raft() else {
        return;
    };
    let mut metrics = raft.server_metrics();
    let mut last_leader = None;
    loop {
        let (leader, term) = {
            let current = metrics.borrow_watched();
            (current.current_leader, current.vote.leader_id().term)
        };
        if let Some(node_id) = leader.filter(|_| leader != last_leader) {
            tracing::info!(leader, term, "a leader is known");
            leadership.record_leader(node_id, term);
            if last_leader.is_some() {
                leadership.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
            last_leader = leader;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Returns whether a clock offset is more than 5 s from the lower median of all offsets.
fn is_far_from_median(offset_ms: i64, offsets_ms: &[i64]) -> bool {
    lower_median(offsets_ms).is_some_and(|median| offset_ms.abs_diff(median) > STEP_MS)
}

fn reported_disk_fault(response: Option<PeerResponse>) -> Option<NodeFault> {
    let Some(PeerResponse::Propose(ProposeResponse { results, .. })) = response else {
        return Some(NodeFault::Unresponsive);
    };
    results.first().map(|result| {
        if *result == ProposalResult::NotApplied(NOT_APPLIED_DISK_FULL) {
            NodeFault::FullDisk
        } else {
            NodeFault::SlowDisk
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::propose::{NotApplied, ProposeError};
    use crate::raft::testing::{NodeOptions, TestNode, wait_for};

    #[test]
    fn clock_far_from_median_is_an_outlier() {
        let decade = 315_360_000_000;
        assert!(
            is_far_from_median(0, &[0, -decade, 12 - decade]),
            "a decade ahead"
        );
        assert!(
            is_far_from_median(0, &[0, decade, 12 + decade]),
            "a decade behind"
        );
        assert!(
            is_far_from_median(
                -decade - 60_000,
                &[0, -decade - 60_000, -decade, 9 - decade, 5 - decade]
            ),
            "a second faulty clock"
        );
        assert!(!is_far_from_median(
            -decade,
            &[0, -decade - 60_000, -decade, 9 - decade, 5 - decade]
        ));
        assert!(!is_far_from_median(0, &[0, -4_000, 40]));
        assert!(
            is_far_from_median(0, &[0, -11_000]) && !is_far_from_median(0, &[0, 11_000]),
            "the median of two clocks is the lower one"
        );
        assert!(!is_far_from_median(0, &[0]));
    }

    #[test]
    fn empty_disk_probe_response_means_healthy() {
        let fault = |results| {
            reported_disk_fault(Some(PeerResponse::Propose(ProposeResponse {
                results,
                lease_bound_ms: 0,
            })))
        };
        assert_eq!(fault(vec![]), None);
        assert_eq!(
            fault(vec![ProposalResult::NotApplied(NOT_APPLIED_DISK_FULL)]),
            Some(NodeFault::FullDisk)
        );
        assert_eq!(
            fault(vec![ProposalResult::NotApplied(NOT_APPLIED_DISK_SLOW)]),
            Some(NodeFault::SlowDisk)
        );
        assert_eq!(reported_disk_fault(None), Some(NodeFault::Unresponsive));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn leadership_moves_to_member_with_free_disk_space() {
        let nodes = TestNode::start_cluster(vec![
            NodeOptions::new(1).with_full_disk(),
            NodeOptions::new(2).with_full_disk(),
            NodeOptions::new(3),
        ])
        .await;
        // Node 1 rejects writes until it learns that it is no longer the leader.
        wait_for("only the node with free space leads", || {
            let is_leader = nodes.iter().map(|node| node.cluster.is_leader());
            is_leader.eq([false, false, true])
        })
        .await;
        for node in &nodes {
            let result = node.start_session().await;
            result.expect("a follower's full disk must not block writes");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn node_with_full_disk_campaigns_only_after_heartbeats_stop() {
        let node = TestNode::start_single(NodeOptions::new(1).with_full_disk()).await;
        let core = &node.cluster.0;
        let local = core.local.clone();
        let calls = core.calls.clone();
        let leadership = Leadership::new(local, calls, core.monitor.clone(), core.reads.clone());
        wait_for("the node campaigns only if heartbeats stop", || {
            leadership.may_campaign(Duration::from_secs(60))
                && !leadership.may_campaign(Duration::ZERO)
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn leadership_is_not_transferred_if_all_disks_are_full() {
        let nodes = TestNode::start_cluster(vec![
            NodeOptions::new(1).with_full_disk(),
            NodeOptions::new(2).with_full_disk(),
        ])
        .await;
        let leader = &nodes[0];
        leader.take_leadership().await;
        let mut last_transfer = None;
        leader
            .cluster
            .0
            .changes
            .maybe_transfer_leadership(&mut last_transfer)
            .await;
        assert_eq!(last_transfer, None);
        for node in &nodes {
            assert_eq!(
                node.start_session().await,
                Err(ProposeError::NotApplied(NotApplied::DiskFull))
            );
            assert!(node.revoke_all().await.is_ok());
        }
    }
}
