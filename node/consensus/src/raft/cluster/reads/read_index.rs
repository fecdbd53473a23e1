//! Read-index rounds, on both the requesting node and the leader. A node also compares its state
//! with the leader's before it trusts a new leader, and once per second after that.
//!
//! If a follower and the leader form a majority, they establish the index between them
//! (`pair_read.rs`). Otherwise, the leader asks openraft, always with the `ReadIndex` policy,
//! because openraft's lease reads depend on clocks that never pause.

use crate::machine;
use crate::raft::cluster::monitor::OFFSET_AGE_MAX_MS;
use crate::raft::peers::wire::{
    CallRejection, Hello, LeaderState, PeerRequest, PeerResponse, REJECTED_CLOCK,
    REJECTED_NOT_LEADER, REJECTED_NOT_MEMBER, ReadIndexRequest, ReadIndexResponse,
};
use curfew_model::domain::{LogIndex, Stamp};
use curfew_platform::clock::wait::timeout;
use curfew_platform::clock::{BootTime, LeaderTime};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::{LinearizerOption, RaftState, ReadPolicy, ServerState};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::pair_read::{PairLeaderState, PairVote};
use crate::raft::cluster::monitor::MemberMonitor;
use crate::raft::cluster::outage::recover_cluster_time;
use crate::raft::cluster::verifiers::VerifierTracker;
use crate::raft::cluster::writes::Writes;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::engine::types::{TypeConfig, to_log_pos, to_store_vote};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::{PeerCallError, PeerCalls};
use crate::raft::peers::state_comparison;
use curfew_model::domain::NodeId;
use curfew_store::Vote;

/// The timeout for one round on a LAN, and for a read that waits for one. If a round gave up sooner,
/// a node that is slightly behind would never finish one.
pub(super) const ROUND_TIMEOUT_MS: u64 = 2_000;
/// How long the leader waits for a quorum on a LAN.
const QUORUM_TIMEOUT_MS: u64 = 700;
/// This must be shorter than the round timeout, because a dead connection is dropped only when a
/// request on it times out.
const REQUEST_TIMEOUT_MS: u64 = 600;
/// How often a node compares its state with the leader's.
const COMPARE_INTERVAL_MS: u64 = 1_000;
/// The maximum age of the clock offsets that the leader forwards, chosen so that they are less than
/// a second old on arrival.
const FORWARDED_OFFSET_AGE_MAX_MS: u64 = OFFSET_AGE_MAX_MS - REQUEST_TIMEOUT_MS;

/// Sends and serves read-index requests.
pub(crate) struct ReadIndexRounds {
    pub(crate) local: Arc<LocalNode>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) applied: AppliedIndex,
    pub(crate) monitor: Arc<MemberMonitor>,
    pub(crate) verifier_tracker: Arc<VerifierTracker>,
    pub(crate) writes: Arc<Writes>,
    pub(crate) last_comparison: Mutex<Option<Comparison>>,
    /// Held by the round that is comparing this node's state with the leader's.
    pub(crate) comparison_lock: tokio::sync::Mutex<()>,
    /// Whether the reachable members have reported their archive checks since this node started.
    pub(crate) has_archive_checks: AtomicBool,
}

/// A successful comparison of this node's state with the leader's.
#[derive(Clone, Copy)]
pub(crate) struct Comparison {
    leader: NodeId,
    term: u64,
    at: BootTime,
}

impl ReadIndexRounds {
    /// Handles a member's read-index request.
    pub(crate) async fn respond(
        &self,
        hello: &Hello,
        request: &ReadIndexRequest,
        vote: Option<Vote>,
    ) -> PeerResponse {
        let now = self.local.clock.boot();
        let one_way_ms = self.local.round_trips.rtt_ms(hello.node_id).unwrap_or(0) / 2;
        self.monitor.record_wall_clock(
            hello.node_id,
            request.wall_ms.saturating_add(one_way_ms),
            now,
        );
        self.verifier_tracker
            .peer_counts()
            .record(hello.node_id, request.verifiers, now);
        let reject = |code, detail: &str| {
            PeerResponse::Rejected(CallRejection {
                code,
                detail: detail.to_owned(),
            })
        };
        let index = match self.read_index_with_follower(hello.node_id, vote).await {
            None => self.quorum_read_index().await,
            index => index,
        };
        let Some(index) = index else {
            return reject(
                REJECTED_NOT_LEADER,
                "this node could not confirm that it leads",
            );
        };
        // Check the committed membership again after the quorum round: the member may have been
        // removed meanwhile.
        if !self.local.is_member(hello.node_id, hello.store_uuid) {
            return reject(REJECTED_NOT_MEMBER, "the node is not a member");
        }
        if !self.local.time.is_in_sync() {
            return reject(
                REJECTED_CLOCK,
                "this node leads, but the cluster has no common time yet",
            );
        }
        let reading = self.local.clock.read();
        PeerResponse::ReadIndex(ReadIndexResponse {
            index,
            stamp: self.local.time.current_stamp().to_bits(),
            wall_ms: reading.wall_ms,
            offsets_ms: self
                .monitor
                .clock_offsets(reading, FORWARDED_OFFSET_AGE_MAX_MS),
            verifiers: self
                .verifier_tracker
                .peer_counts()
                .recent(reading.boot)
                .chain([(self.local.node_id(), self.verifier_tracker.local_counts())])
                .collect(),
        })
    }

    /// Returns the read index if this leader and the follower form a quorum.
    async fn read_index_with_follower(
        &self,
        follower: NodeId,
        vote: Option<Vote>,
    ) -> Option<LogIndex> {
        // A rolled-back disk may have lost a later vote.
        let vote = vote.filter(|_| !self.local.disks.is_rolled_back())?;
        let read_index =
            move |state: &RaftState<TypeConfig>| compute_pair_read_index(state, follower, vote);
        self.local.read_raft_state(read_index).await?
    }

    /// Gets a read index for the leader itself by pinging the nearest voter. openraft sends one
    /// heartbeat at a time, so on a slow link a read would otherwise wait for the previous
    /// heartbeat.
    async fn read_index_via_nearest_voter(&self) -> Option<LogIndex> {
        if self.local.max_voter_rtt_ms() == 0 {
            return None;
        }
        let others = Some(self.local.other_voters()).filter(|others| others.len() <= 2)?;
        let with_rtt = |id| Some((self.local.round_trips.rtt_ms(id)?, id));
        let nearest = others.into_iter().filter_map(with_rtt).min();
        let (_, id) = nearest.filter(|(ms, _)| *ms > 0)?;
        match self
            .calls
            .request(id, PeerRequest::Ping, REQUEST_TIMEOUT_MS)
            .await
        {
            Ok(PeerResponse::Pong(pong)) => self.read_index_with_follower(id, pong.vote).await,
            _ => None,
        }
    }

    /// Returns the read index once a quorum confirms this node's leadership.
    async fn quorum_read_index(&self) -> Option<LogIndex> {
        let raft = self.local.running_raft()?;
        let time_limit = Duration::from_millis(QUORUM_TIMEOUT_MS + self.local.extra_timeout_ms());
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(time_limit);
        let linearizer = timeout(time_limit, raft.get_read_linearizer(option));
        Some(linearizer.await.ok()?.ok()?.read_log_id().index())
    }

    /// Runs one round: gets the read index, and waits until this node has applied it.
    pub(crate) async fn run(&self) -> Option<LogIndex> {
        if !self.has_archive_checks.load(Ordering::Acquire) {
            // Wait for a quorum first, because the other members may not have started yet.
            self.run_and_check_history().await?;
            let members = self.local.members().into_iter().map(|(id, _)| id);
            let checks: Vec<_> = members
                .filter(|id| *id != self.local.node_id())
                .map(|id| self.fetch_archive_check(id))
                .collect();
            if join_all(checks).await.contains(&false) {
                return None;
            }
            self.has_archive_checks.store(true, Ordering::Release);
        }
        self.run_and_check_history().await
    }

    /// Requires the history that a member found in its archive, which this node may be unable to
    /// read. Returns `false` if that member is still reading. An unreachable member is skipped.
    async fn fetch_archive_check(&self, id: NodeId) -> bool {
        let request = || {
            self.calls
                .request(id, PeerRequest::ArchiveCheck, REQUEST_TIMEOUT_MS)
        };
        let response = match request().await {
            // A member closes its connections when it is fenced. The next handshake says why.
            Err(PeerCallError::NoResponse(_)) => request().await,
            response => response,
        };
        if let Ok(PeerResponse::ArchiveChecked(Some(point))) = response {
            self.local.consistency.require_history(point);
        }
        !matches!(response, Ok(PeerResponse::ArchiveCheckPending))
    }

    async fn run_and_check_history(&self) -> Option<LogIndex> {
        let time_limit =
            Duration::from_millis(ROUND_TIMEOUT_MS + 2 * self.local.extra_timeout_ms());
        // Each enclosing future would otherwise copy this large one.
        let round = Box::pin(self.run_without_timeout());
        let round = async { timeout(time_limit, round).await.ok()? };
        let local = &self.local;
        local
            .consistency
            .check_history_after(round, &local.view)
            .await
    }

    async fn run_without_timeout(&self) -> Option<LogIndex> {
        let leader = self.local.leader()?;
        let index = if leader == self.local.node_id() {
            let index = tokio::select! {
                index = self.quorum_read_index() => index?,
                Some(index) = self.read_index_via_nearest_voter() => index,
            };
            // A leader that has removed itself briefly remains leader. It must not get a lease,
            // because revocation confirmations no longer wait for it (G4).
            self.local.member(leader)?;
            // A committed entry may have a later timestamp than any entry applied so far.
            self.applied.wait_for(index).await;
            // Winning an election doesn't prove that the state this node loaded is right.
            if !self.local.dispute.was_confirmed() {
                state_comparison::compare(&self.local, &self.calls).await;
            }
            if !self.local.dispute.was_confirmed() || self.local.is_data_suspect() {
                return None;
            }
            self.mark_as_served().await;
            // A quorum has just confirmed this node's leadership, so it may set cluster time.
            match self.compare_clocks() {
                LeaderTime::Ahead => self.writes.propagate_time().await.ok()?,
                LeaderTime::Unconfirmed => recover_cluster_time(&self.local, &self.calls).await,
                LeaderTime::Unknown | LeaderTime::InSync => {}
            }
            if !self.local.time.is_in_sync() {
                return None;
            }
            index
        } else {
            let applied = self.applied.get();
            let index = self.fetch_read_index(leader).await?;
            if index < applied {
                let evidence = format!(
                    "it has applied log entry {applied}, but the leader, node {leader}, has committed only {index}"
                );
                self.local.consistency.report_rollback(&evidence);
                return None;
            }
            if !self.state_matches_leader(leader).await {
                return None;
            }
            self.mark_as_served().await;
            index
        };
        self.applied.wait_for(index).await;
        // Until a restarted node has checked its wall clock, it evaluates expiry against the last
        // entry's timestamp, which may be old.
        (self.local.time.is_settled() && !self.local.is_data_suspect()).then_some(index)
    }

    /// Compares the leader's wall clock with the clocks that the members have reported. In a
    /// single-node cluster, it asks the kernel whether the clock is synchronized instead.
    fn compare_clocks(&self) -> LeaderTime {
        if self.local.members().len() <= 1 {
            self.local.time.update_single_node();
        } else {
            let reading = self.local.clock.read();
            self.local.time.record_member_offsets(
                reading,
                &self.monitor.clock_offsets(reading, OFFSET_AGE_MAX_MS),
            );
        }
        self.local.time.check_leader_time(
            self.local
                .effective_membership()
                .map_or(1, |membership| membership.voter_ids().count()),
        )
    }

    /// Requests the leader's read index. The nodes also exchange clock readings and verifier
    /// counts.
    async fn fetch_read_index(&self, leader: NodeId) -> Option<LogIndex> {
        let before = self.local.clock.read();
        let body = ReadIndexRequest {
            wall_ms: before.wall_ms,
            verifiers: self.verifier_tracker.local_counts(),
        };
        let request = match self.local.reliable_vote() {
            Some(vote) => PeerRequest::PairRead((body, vote)),
            None => PeerRequest::ReadIndex(body),
        };
        // The leader may have to contact the farthest voter.
        let timeout_ms = REQUEST_TIMEOUT_MS + self.local.extra_timeout_ms();
        let response = self.calls.request(leader, request, timeout_ms).await.ok()?;
        let PeerResponse::ReadIndex(response) = response else {
            return None;
        };
        let after = self.local.clock.read();
        response.verifiers.iter().for_each(|(id, counts)| {
            self.verifier_tracker
                .peer_counts()
                .record(*id, *counts, after.boot)
        });
        // Assume that the leader read its clock halfway between the request and the response.
        let one_way_ms = after.boot.ms_since(before.boot) / 2;
        self.monitor
            .record_wall_clock(leader, response.wall_ms, before.boot.plus_ms(one_way_ms));
        let leader_offset = i64::try_from(response.wall_ms)
            .unwrap_or(i64::MAX)
            .saturating_sub_unsigned(before.wall_ms.saturating_add(one_way_ms));
        let offsets: Vec<i64> = response
            .offsets_ms
            .iter()
            .map(|offset| offset.saturating_add(leader_offset))
            .collect();
        self.local.time.record_member_offsets(before, &offsets);
        self.local
            .time
            .adopt_leader_time(Stamp::from_bits(response.stamp));
        Some(response.index)
    }

    /// Records on disk that this node is up to date, before it serves anything. If disks are later
    /// restored from copies, this record shows whether a cluster has used the disk since.
    async fn mark_as_served(&self) {
        if !self.local.disks.has_served() {
            let local = self.local.clone();
            let _ = machine::spawn_blocking(move || local.disks.save()).await;
        }
    }

    /// Returns the leader's state digest and disk information for a member to compare with its own.
    pub(crate) fn handle_leader_state(&self) -> PeerResponse {
        let Some(raft) = self.local.raft() else {
            return PeerResponse::Rejected(not_leader_rejection());
        };
        let (applied, digest) = {
            let state = self.local.view.read();
            (state.last_applied(), state.digest())
        };
        let replication = raft.metrics().borrow_watched().replication.clone();
        let Some(replication) = replication else {
            return PeerResponse::Rejected(not_leader_rejection());
        };
        let matched = replication
            .into_iter()
            .filter_map(|(id, matched)| Some((id, matched?.index().min(applied))));
        let mut acknowledged: BTreeMap<NodeId, LogIndex> = matched.collect();
        let synced = self
            .local
            .store
            .log
            .watch_synced()
            .borrow()
            .map_or(0, |synced| synced.index);
        acknowledged.insert(self.local.node_id(), synced.min(applied));
        PeerResponse::LeaderState(LeaderState {
            applied,
            digest,
            disks: self
                .local
                .disks
                .build_leader_report(self.local.node_id(), &acknowledged),
        })
    }

    /// Whether this node's state matches the leader's state after the same entry. If disks were
    /// restored from copies, openraft may not notice a difference, because it compares only terms
    /// and indexes.
    async fn state_matches_leader(&self, leader: NodeId) -> bool {
        let now = self.local.clock.boot();
        let term = self
            .local
            .raft()
            .map_or(0, |raft| raft.metrics().borrow_watched().current_term);
        let last = *self.last_comparison.lock();
        let trusted = last.filter(|last| last.leader == leader && last.term == term);
        if trusted.is_some_and(|last| now.ms_since(last.at) < COMPARE_INTERVAL_MS) {
            return true;
        }
        // Rounds overlap, and only one of them should wait for the periodic comparison.
        let guard = self.comparison_lock.try_lock();
        if trusted.is_some() && guard.is_err() {
            return true;
        }
        let state = match self
            .calls
            .request(leader, PeerRequest::LeaderState, REQUEST_TIMEOUT_MS)
            .await
        {
            Ok(PeerResponse::LeaderState(state)) => state,
            _ => return trusted.is_some(),
        };
        self.applied.wait_for(state.applied).await;
        let Some(local_digest) = self.local.consistency.digest_at(state.applied) else {
            return trusted.is_some();
        };
        let agrees = local_digest == state.digest;
        self.local.dispute.record(leader, state.applied, agrees);
        *self.last_comparison.lock() = agrees.then_some(Comparison {
            leader,
            term,
            at: now,
        });
        if agrees {
            self.local.disks.apply_leader_report(state.disks);
        }
        agrees
    }
}

fn compute_pair_read_index(
    state: &RaftState<TypeConfig>,
    follower: NodeId,
    vote: Vote,
) -> Option<LogIndex> {
    let to_pair_vote = |vote: Vote| PairVote {
        term: vote.term,
        node: vote.node,
        is_committed: vote.committed,
    };
    let committed = to_log_pos(state.local_committed()?);
    let memberships = &state.membership_state;
    // A member that was just removed must not get a lease (G4).
    memberships.effective().get_node(&follower)?;
    let leader = PairLeaderState {
        leader_vote: (state.server_state == ServerState::Leader)
            .then(|| to_pair_vote(to_store_vote(state.vote_ref()))),
        committed_term: committed.term,
        committed_index: committed.index,
        is_membership_committed: memberships.committed().log_id()
            == memberships.effective().log_id(),
        voters: memberships.effective().membership().get_joint_config(),
    };
    leader.read_index(follower, to_pair_vote(vote))
}

fn not_leader_rejection() -> CallRejection {
    CallRejection {
        code: REJECTED_NOT_LEADER,
        detail: "this node does not lead".to_owned(),
    }
}
