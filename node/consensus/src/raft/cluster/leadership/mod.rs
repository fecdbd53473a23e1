//! Leadership transfers. A leader whose disk is full or slow, or whose wall clock is wrong,
//! transfers leadership to a healthier member. A healthy leader transfers it to a healthy voter
//! that is better placed.
//!
//! The leader probes the other members' disks with a `Propose` request that contains no command. A
//! node running an older release responds with an empty list and is treated as healthy.

pub(crate) mod disk_pace;
mod placement;

use super::membership_error::{Changed, MembershipError, not_a_member};
use super::monitor::MemberMonitor;
use super::reads::Reads;
use crate::raft::engine::Raft;
use crate::raft::engine::types::Engine;
use crate::raft::peers::calls::Calls;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{
    Answered, NOT_DONE_DISK_FULL, NOT_DONE_DISK_SLOW, PeerRequest, ProposalResult, Proposed,
};
use curfew_model::domain::{NodeId, Timestamp};
use curfew_platform::clock::wait::{sleep, timeout};
use curfew_platform::clock::{BootTime, STEP_MS, lower_median};
use disk_pace::DiskPace;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::StoredMembershipOf;
use placement::BetterPlace;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const ASK_TIMEOUT_MS: u64 = 300;
/// How long a leader with a full disk waits before transferring leadership. This gives the store
/// time to delete its ballast file, which frees the space needed to persist a vote.
const BALLAST_MS: u64 = 700;
/// Minimum time between transfers, because each one blocks writes until the new leader is elected.
const TRANSFER_PAUSE_MS: u64 = 10_000;
/// A leader transfers leadership after its disk has been slow for this many checks, which take at
/// least 10 s. A member whose disk was slow for even one check is not a candidate.
const SLOW_CHECKS: u32 = 50;
/// How long a node with an unhealthy disk waits for another node to be elected. It then campaigns
/// anyway, because nothing can be revoked without a leader.
const STAND_BACK_MS: u64 = 1_500;
const TRANSFER_WAIT_MS: u64 = 2_000;
const LEADERS_MAX: usize = 16;

/// An entry in this node's history of leaders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderSeen {
    pub node_id: NodeId,
    /// The term in which the leader was elected.
    pub term: u64,
    /// When this node learned of the leader, in cluster time.
    pub at: Timestamp,
}

/// A reason a node should not be the leader, in order of increasing severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
pub(crate) enum Unfit {
    #[error("the disk is slow")]
    SlowDisk,
    #[error("the wall clock disagrees with those of the other members")]
    WrongClock,
    /// No session can start while the leader's disk is full.
    #[error("the disk is full")]
    FullDisk,
    #[error("the node does not respond")]
    NoAnswer,
}

/// Tracks leader changes and decides whether this node should be the leader.
pub(crate) struct Leadership {
    local: Arc<Local>,
    calls: Arc<Calls>,
    monitor: Arc<MemberMonitor>,
    reads: Arc<Reads>,
    /// The latest result from the [`SlowDiskDetector`].
    disk_slow_looks: AtomicU32,
    leader_changes: AtomicU64,
    /// Recent leaders, newest first.
    leaders: Mutex<VecDeque<LeaderSeen>>,
    better_place: Mutex<BetterPlace>,
}

impl Leadership {
    pub(crate) fn new(
        local: Arc<Local>,
        calls: Arc<Calls>,
        monitor: Arc<MemberMonitor>,
        reads: Arc<Reads>,
    ) -> Self {
        Self {
            local,
            calls,
            monitor,
            reads,
            disk_slow_looks: AtomicU32::new(0),
            leader_changes: AtomicU64::new(0),
            leaders: Mutex::default(),
            better_place: Mutex::default(),
        }
    }

    fn leaders(&self) -> MutexGuard<'_, VecDeque<LeaderSeen>> {
        self.leaders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_leader(&self, node_id: NodeId, term: u64) {
        let mut leaders = self.leaders();
        leaders.push_front(LeaderSeen {
            node_id,
            term,
            at: self.local.time.now(),
        });
        leaders.truncate(LEADERS_MAX);
    }

    pub(crate) fn recent_leaders(&self) -> Vec<LeaderSeen> {
        self.leaders().iter().copied().collect()
    }

    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// If this node is the leader but another member is healthier or better placed, returns that
    /// member and updates `last_transfer`.
    pub(crate) async fn fitter_leader(&self, last: &mut Option<BootTime>) -> Option<NodeId> {
        let (now, placed) = (self.local.clock.boot(), self.better_placed());
        if !self.local.is_leader() || last.is_some_and(|at| now.ms_since(at) < TRANSFER_PAUSE_MS) {
            return None;
        }
        let Some(own) = self.disk_fault(SLOW_CHECKS).max(self.clock_fault()) else {
            let to = placed?;
            self.fittest(Some(to))
                .await
                .filter(|(fault, _)| fault.is_none())?;
            *last = Some(now);
            tracing::info!(to, "transferring the leadership to a better-placed node");
            return Some(to);
        };
        // Require a strictly healthier member, or leadership would bounce between members with the
        // same fault.
        let (_, to) = self
            .fittest(None)
            .await
            .filter(|(fault, _)| *fault < Some(own))?;
        *last = Some(now);
        if own == Unfit::FullDisk {
            sleep(Duration::from_millis(BALLAST_MS)).await;
        }
        tracing::warn!(to, reason = %own, "transferring the leadership");
        Some(to)
    }

    /// Returns a voter that has consistently been better placed than this leader.
    fn better_placed(&self) -> Option<NodeId> {
        let (local, voters) = (&self.local, self.local.other_voters());
        let others = (self.monitor.replication_lags().into_iter())
            .filter(|(id, _)| local.is_leader() && voters.contains(id))
            .filter_map(|(id, lag)| Some((id, local.known_peers.place(id)?, lag)));
        let mut better = (self.better_place.lock()).unwrap_or_else(PoisonError::into_inner);
        better.choose_leader(local.place(), others, local.clock.boot())
    }

    /// Transfers leadership to the given voter, or to the healthiest one if `to` is `None`.
    pub(crate) async fn transfer(&self, to: Option<NodeId>) -> Changed {
        let (raft, membership) = leading(&self.local)?;
        let facts = self.monitor.member_facts();
        let able = |id: NodeId| facts.iter().any(|one| one.node_id == id && one.reachable);
        let me = self.local.node_id();
        let target = match to {
            Some(id) if id == me => return Ok(self.reads.applied()),
            Some(id) if !membership.voter_ids().any(|voter| voter == id) => {
                return Err(not_a_member(id));
            }
            Some(id) if !able(id) => {
                return Err(MembershipError::Refused(format!(
                    "node {id} is not reachable"
                )));
            }
            Some(id) => id,
            None => {
                self.fittest(None)
                    .await
                    .ok_or_else(|| {
                        MembershipError::Refused("no other voter is reachable".to_owned())
                    })?
                    .1
            }
        };
        raft.trigger()
            .transfer_leader(target)
            .await
            .map_err(|_| MembershipError::Unknown)?;
        let mut metrics = raft.server_metrics();
        let moved = async {
            while metrics.borrow_watched().current_leader != Some(target) {
                if metrics.changed().await.is_err() {
                    break;
                }
            }
        };
        let wait_ms = TRANSFER_WAIT_MS + 2 * self.local.slack_ms();
        timeout(Duration::from_millis(wait_ms), moved)
            .await
            .map_err(|_| MembershipError::Unknown)?;
        tracing::info!(to = target, "transferred the leadership");
        Ok(self.reads.applied())
    }

    /// Updates the slow disk detector with the current committed and applied indexes.
    pub(crate) fn look_at_disk(&self, pace: &mut DiskPace) {
        let Some(raft) = self.local.raft() else {
            return;
        };
        let (committed, applied) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            (
                metrics.local_committed.map_or(0, |at| at.index()),
                metrics.last_applied.map_or(0, |at| at.index()),
            )
        };
        self.disk_slow_looks.store(
            pace.count_slow_checks(committed, applied),
            Ordering::Relaxed,
        );
    }

    /// Returns whether this node may start an election. A node with an unhealthy disk waits until
    /// it has had no leader for [`CAMPAIGN_DELAY_MS`]. Staleness alone cannot detect that, because
    /// after a failed transfer the leader still serves reads but rejects writes.
    pub(crate) fn may_campaign(&self, unheard: Duration) -> bool {
        let reading = self.local.clock.reading();
        let silent_ms = self
            .reads
            .freshness_at(reading)
            .staleness_ms
            .min(reading.boot.ms_since(self.local.started));
        let time_limit = Duration::from_millis(STAND_BACK_MS + self.local.slack_ms());
        let fit = self.disk_fault(SLOW_CHECKS).is_none()
            || Duration::from_millis(silent_ms).max(unheard) >= time_limit;
        // If this node's disk was rolled back, another member must lead, or newer entries could be
        // lost.
        fit && !self.local.disks.went_back()
    }

    /// Reports this node's disk fault, if any, in response to an empty `Propose` request.
    pub(crate) fn respond_disk_fault(&self) -> Answered {
        let code = self.disk_fault(1).map(|fault| {
            if fault == Unfit::FullDisk {
                NOT_DONE_DISK_FULL
            } else {
                NOT_DONE_DISK_SLOW
            }
        });
        Answered::Propose(Proposed {
            endings: code.map(ProposalResult::NotDone).into_iter().collect(),
            lease_bound_ms: 0,
        })
    }

    /// Returns the healthiest reachable voter other than this node, along with its fault, if any.
    /// Ties go to the voter with the least lag. If `candidate` is set, only that voter is
    /// considered.
    async fn fittest(&self, only: Option<NodeId>) -> Option<(Option<Unfit>, NodeId)> {
        let membership = self.local.effective_membership()?;
        let facts = self.monitor.member_facts();
        let clocks: Vec<_> = facts.iter().filter_map(|one| one.clock_offset_ms).collect();
        let others = facts
            .iter()
            .filter(|one| one.reachable && one.node_id != self.local.node_id())
            .filter(|one| only.is_none_or(|id| id == one.node_id));
        let voters = others.filter(|one| membership.voter_ids().any(|id| id == one.node_id));
        let evaluated = voters.map(async |one| {
            let wrong_clock = one
                .clock_offset_ms
                .is_none_or(|offset| is_far_from_median(offset, &clocks))
                .then_some(Unfit::WrongClock);
            let answered = self
                .calls
                .ask(
                    one.node_id,
                    PeerRequest::Propose(Vec::new()),
                    ASK_TIMEOUT_MS,
                )
                .await;
            (
                reported_disk_fault(answered.ok()).max(wrong_clock),
                Reverse(one.matched),
                one.node_id,
            )
        });
        join_all(evaluated)
            .await
            .into_iter()
            .min()
            .map(|(fault, _, id)| (fault, id))
    }

    /// Returns this node's disk fault, if any. The disk is considered slow after `threshold` slow
    /// checks.
    fn disk_fault(&self, slow_looks: u32) -> Option<Unfit> {
        let slow = self.disk_slow_looks.load(Ordering::Relaxed) >= slow_looks;
        if self.local.store.health.writable() {
            slow.then_some(Unfit::SlowDisk)
        } else {
            Some(Unfit::FullDisk)
        }
    }

    /// Returns a fault if this leader's wall clock is an outlier. If all wall clocks agree, a
    /// transfer would not help.
    fn clock_fault(&self) -> Option<Unfit> {
        self.local.time.disbelief()?;
        let clocks: Vec<_> = self
            .monitor
            .member_facts()
            .iter()
            .filter_map(|one| one.clock_offset_ms)
            .collect();
        is_far_from_median(0, &clocks).then_some(Unfit::WrongClock)
    }
}

/// Returns the Raft handle and the effective membership, or an error if this node is not the
/// leader.
pub(crate) fn leading(
    local: &Local,
) -> Result<(&Raft, Arc<StoredMembershipOf<Engine>>), MembershipError> {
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
    let mut known = None;
    loop {
        let (leader, term) = {
            let seen = metrics.borrow_watched();
            (seen.current_leader, seen.vote.leader_id().term)
        };
        if let Some(node_id) = leader.filter(|_| leader != known) {
            tracing::info!(leader, term, "a leader is known");
            leadership.note_leader(node_id, term);
            if known.is_some() {
                leadership.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
            known = leader;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Returns whether a clock offset is more than 5 s from the lower median of all offsets.
fn is_far_from_median(offset_ms: i64, all_ms: &[i64]) -> bool {
    lower_median(all_ms).is_some_and(|median| offset_ms.abs_diff(median) > STEP_MS)
}

fn reported_disk_fault(answered: Option<Answered>) -> Option<Unfit> {
    let Some(Answered::Propose(Proposed { endings, .. })) = answered else {
        return Some(Unfit::NoAnswer);
    };
    endings.first().map(|ending| {
        if *ending == ProposalResult::NotDone(NOT_DONE_DISK_FULL) {
            Unfit::FullDisk
        } else {
            Unfit::SlowDisk
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::propose::{NotDone, ProposeError};
    use crate::raft::testing::{Plan, TestNode, wait_for};

    #[test]
    fn g5_clocks_are_judged_by_their_median() {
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
            "another fault"
        );
        assert!(!is_far_from_median(
            -decade,
            &[0, -decade - 60_000, -decade, 9 - decade, 5 - decade]
        ));
        assert!(!is_far_from_median(0, &[0, -4_000, 40]));
        assert!(
            is_far_from_median(0, &[0, -11_000]) && !is_far_from_median(0, &[0, 11_000]),
            "of two, the lower clock is the median"
        );
        assert!(!is_far_from_median(0, &[0]));
    }

    #[test]
    fn older_release_counts_as_fit() {
        let fault = |endings| {
            reported_disk_fault(Some(Answered::Propose(Proposed {
                endings,
                lease_bound_ms: 0,
            })))
        };
        assert_eq!(fault(vec![]), None);
        assert_eq!(
            fault(vec![ProposalResult::NotDone(NOT_DONE_DISK_FULL)]),
            Some(Unfit::FullDisk)
        );
        assert_eq!(
            fault(vec![ProposalResult::NotDone(NOT_DONE_DISK_SLOW)]),
            Some(Unfit::SlowDisk)
        );
        assert_eq!(reported_disk_fault(None), Some(Unfit::NoAnswer));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn full_leader_hands_on_to_member_with_room() {
        let nodes =
            TestNode::together(vec![Plan::new(1).full(), Plan::new(2).full(), Plan::new(3)]).await;
        // Node 1 rejects writes until it learns that it is no longer the leader.
        wait_for("only the node with room leads", || {
            let leading = nodes.iter().map(|node| node.cluster.is_leader());
            leading.eq([false, false, true])
        })
        .await;
        for node in &nodes {
            let started = node.start_session().await;
            started.expect("only the leader's disk decides");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn full_node_campaigns_when_heartbeats_stop_but_reads_work() {
        let node = TestNode::alone(Plan::new(1).full()).await;
        let core = &node.cluster.0;
        let (local, calls) = (core.local.clone(), core.calls.clone());
        let leadership = Leadership::new(local, calls, core.monitor.clone(), core.reads.clone());
        wait_for("only the missing heartbeats make it campaign", || {
            leadership.may_campaign(Duration::from_secs(60))
                && !leadership.may_campaign(Duration::ZERO)
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn leader_stays_when_all_disks_are_full() {
        let nodes = TestNode::together(vec![Plan::new(1).full(), Plan::new(2).full()]).await;
        let leader = &nodes[0];
        leader.take_leadership().await;
        let mut last = None;
        leader.cluster.0.changes.transfer_if_unfit(&mut last).await;
        assert_eq!(last, None);
        for node in &nodes {
            assert_eq!(
                node.start_session().await,
                Err(ProposeError::NotDone(NotDone::DiskFull))
            );
            assert!(node.revoke_all().await.is_ok());
        }
    }
}
