//! Read-index rounds, on both the requesting node and the leader. A node also compares its state
//! with the leader's before it trusts a new leader, and once per second after that.
//!
//! If a follower and the leader form a majority, they establish the index between them
//! (`pair_read.rs`). Otherwise, the leader asks openraft, always with the `ReadIndex` policy,
//! because openraft's lease reads depend on clocks that never pause.

use crate::machine;
use crate::raft::cluster::monitor::OFFSET_AGE_MAX_MS;
use crate::raft::peers::wire::{
    Answered, AskReadIndex, CallRefusal, DISKS_SINCE, DISTANCE_SINCE, Hello, LeaderState,
    PeerRequest, REFUSED_CLOCK, REFUSED_NOT_LEADER, REFUSED_NOT_MEMBER, ReadIndex,
};
use curfew_model::domain::{LogIndex, Stamp};
use curfew_platform::clock::wait::timeout;
use curfew_platform::clock::{BootTime, LeaderTime};
use openraft::async_runtime::WatchReceiver;
use openraft::{LinearizerOption, RaftState, ReadPolicy, ServerState};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::pair_read::{PairLeader, PairVote};
use crate::raft::cluster::followers::FollowerCounts;
use crate::raft::cluster::monitor::MemberMonitor;
use crate::raft::cluster::outage::confirm_time;
use crate::raft::cluster::writes::Writes;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::engine::types::{Engine, pos, to_vote};
use crate::raft::peers::calls::Calls;
use crate::raft::peers::comparison;
use crate::raft::peers::local::Local;
use curfew_model::domain::NodeId;
use curfew_store::Vote;

/// The timeout for one round on a LAN.
const ROUND_MS: u64 = 700;
/// This must be shorter than the round timeout, because a dead connection is dropped only when a
/// request on it times out.
const ASK_MS: u64 = 600;
/// How often a node compares its state with the leader's.
const COMPARE_INTERVAL_MS: u64 = 1_000;
/// The maximum age of the clock offsets that the leader forwards, chosen so that they are less than
/// a second old on arrival.
const PASSED_ON_AGE_MAX_MS: u64 = OFFSET_AGE_MAX_MS - ASK_MS;

/// Sends and serves read-index requests.
pub(crate) struct ReadIndexRounds {
    pub(crate) local: Arc<Local>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) applied: AppliedIndex,
    pub(crate) monitor: Arc<MemberMonitor>,
    pub(crate) followers: Arc<FollowerCounts>,
    pub(crate) writes: Arc<Writes>,
    pub(crate) compared: Mutex<Option<Compared>>,
    /// Held by the round that is comparing this node's state with the leader's.
    pub(crate) comparing: tokio::sync::Mutex<()>,
}

/// A successful comparison of this node's state with the leader's.
#[derive(Clone, Copy)]
pub(crate) struct Compared {
    leader: NodeId,
    term: u64,
    at: BootTime,
}

impl ReadIndexRounds {
    /// Handles a member's read-index request.
    pub(crate) async fn respond(
        &self,
        hello: &Hello,
        asked: &AskReadIndex,
        vote: Option<Vote>,
    ) -> Answered {
        let now = self.local.clock.boot();
        let one_way_ms = self.local.round_trips.ms_to(hello.node_id).unwrap_or(0) / 2;
        self.monitor
            .note_wall(hello.node_id, asked.wall_ms.saturating_add(one_way_ms), now);
        self.followers
            .last_counts()
            .note(hello.node_id, asked.followers, now);
        let refused = |code, detail: &str| {
            Answered::Refused(CallRefusal {
                code,
                detail: detail.to_owned(),
            })
        };
        let index = match self.proven_by_pair(hello.node_id, vote).await {
            None => self.own().await,
            proven => proven,
        };
        let Some(index) = index else {
            return refused(
                REFUSED_NOT_LEADER,
                "this node could not confirm that it leads",
            );
        };
        // Check the committed membership again after the quorum round: the member may have been
        // removed meanwhile.
        if !self.local.is_member(hello.node_id, hello.store_uuid) {
            return refused(REFUSED_NOT_MEMBER, "the node is not a member");
        }
        if !self.local.time.is_common() {
            return refused(
                REFUSED_CLOCK,
                "this node leads, but the cluster has no common time yet",
            );
        }
        let own = self.local.clock.reading();
        Answered::ReadIndex(ReadIndex {
            index,
            stamp: self.local.time.reported().to_bits(),
            wall_ms: own.wall_ms,
            offsets_ms: self.monitor.offsets(own, PASSED_ON_AGE_MAX_MS),
            followers: self
                .followers
                .last_counts()
                .recent(own.boot)
                .chain([(self.local.node_id(), self.followers.own())])
                .collect(),
        })
    }

    /// Returns the read index if this leader and the follower form a quorum.
    async fn proven_by_pair(&self, follower: NodeId, vote: Option<Vote>) -> Option<LogIndex> {
        // A rolled-back disk may have lost a later vote.
        let vote = vote.filter(|_| !self.local.disks.went_back())?;
        let asked = move |state: &RaftState<Engine>| pair_index(state, follower, vote);
        self.local.read_raft_state(asked).await?
    }

    /// Gets a read index for the leader itself by pinging the nearest voter. openraft sends one
    /// heartbeat at a time, so on a slow link a read would otherwise wait for the previous
    /// heartbeat.
    async fn proven_with_nearest(&self) -> Option<LogIndex> {
        let others = Some(self.local.other_voters()).filter(|others| others.len() <= 2)?;
        let trip = |id| Some((self.local.round_trips.ms_to(id)?, id));
        let nearest = others.into_iter().filter_map(trip).min();
        let (_, id) = nearest.filter(|(ms, _)| *ms > 0)?;
        match self.calls.ask(id, PeerRequest::Ping(()), ASK_MS).await {
            Ok(Answered::Pong(pong)) => self.proven_by_pair(id, pong.vote).await,
            _ => None,
        }
    }

    /// Returns the read index once a quorum confirms this node's leadership.
    async fn own(&self) -> Option<LogIndex> {
        let raft = self.local.running_raft()?;
        let time_limit = Duration::from_millis(ROUND_MS + self.local.slack_ms());
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(time_limit);
        let linearizer = timeout(time_limit, raft.get_read_linearizer(option));
        Some(linearizer.await.ok()?.ok()?.read_log_id().index())
    }

    /// Runs one round: gets the read index, and waits until this node has applied it.
    pub(crate) async fn run(&self) -> Option<LogIndex> {
        let time_limit = Duration::from_millis(ROUND_MS + 2 * self.local.slack_ms());
        timeout(time_limit, self.round()).await.ok()?
    }

    async fn round(&self) -> Option<LogIndex> {
        let leader = self.local.leader()?;
        let index = if leader == self.local.node_id() {
            let index = tokio::select! {
                index = self.own() => index?,
                Some(index) = self.proven_with_nearest() => index,
            };
            // A leader that has removed itself briefly remains leader. It must not get a lease,
            // because revocation confirmations no longer wait for it (G4).
            self.local.member(leader)?;
            // A committed entry may have a later timestamp than any entry applied so far.
            self.applied.at_least(index).await;
            // Winning an election doesn't prove that the state this node loaded is right.
            if !self.local.dispute.was_confirmed() {
                comparison::compare(&self.local, &self.calls).await;
            }
            if !self.local.dispute.was_confirmed() || self.local.is_data_suspect() {
                return None;
            }
            self.note_served().await;
            // A quorum has just confirmed this node's leadership, so it may set cluster time.
            match self.compare_clocks() {
                LeaderTime::Ahead => self.writes.carry_time().await.ok()?,
                LeaderTime::Unconfirmed => confirm_time(&self.local, &self.calls).await,
                LeaderTime::Unknown | LeaderTime::Common => {}
            }
            if !self.local.time.is_common() {
                return None;
            }
            index
        } else {
            let applied = self.applied.get();
            let index = self.ask(leader).await?;
            if index < applied {
                let what = format!(
                    "it has applied log entry {applied}, but the leader, node {leader}, has committed only {index}"
                );
                self.local.contradiction.found(&what);
                return None;
            }
            if !self.agrees_with(leader).await {
                return None;
            }
            self.note_served().await;
            index
        };
        self.applied.at_least(index).await;
        // Until a restarted node has checked its wall clock, it evaluates expiry against the last
        // entry's timestamp, which may be old.
        (self.local.time.is_settled() && !self.local.is_data_suspect()).then_some(index)
    }

    /// Compares the leader's wall clock with the clocks that the members have reported. In a
    /// single-node cluster, it asks the kernel whether the clock is synchronized instead.
    fn compare_clocks(&self) -> LeaderTime {
        if self.local.members().len() <= 1 {
            self.local.time.alone();
        } else {
            let own = self.local.clock.reading();
            self.local
                .time
                .members(own, &self.monitor.offsets(own, OFFSET_AGE_MAX_MS));
        }
        self.local.time.lead(
            self.local
                .effective_membership()
                .map_or(1, |it| it.voter_ids().count()),
        )
    }

    /// Requests the leader's read index. The nodes also exchange clock readings and verifier
    /// counts.
    async fn ask(&self, leader: NodeId) -> Option<LogIndex> {
        let before = self.local.clock.reading();
        let asked = AskReadIndex {
            wall_ms: before.wall_ms,
            followers: self.followers.own(),
        };
        let is_older = (self.local.known_peers).speaks_less_than(leader, DISTANCE_SINCE);
        let request = match self.local.reliable_vote().await.filter(|_| !is_older) {
            Some(vote) => PeerRequest::PairRead((asked, vote)),
            None => PeerRequest::ReadIndex(asked),
        };
        // The leader may have to contact the farthest voter.
        let ask_ms = ASK_MS + self.local.slack_ms();
        let answered = self.calls.ask(leader, request, ask_ms).await.ok()?;
        let Answered::ReadIndex(read) = answered else {
            return None;
        };
        let after = self.local.clock.reading();
        read.followers.iter().for_each(|(id, followers)| {
            self.followers
                .last_counts()
                .note(*id, *followers, after.boot)
        });
        // Assume that the leader read its clock halfway between the request and the response.
        let half_way_ms = after.boot.ms_since(before.boot) / 2;
        self.monitor
            .note_wall(leader, read.wall_ms, before.boot.plus_ms(half_way_ms));
        let leader_offset = i64::try_from(read.wall_ms)
            .unwrap_or(i64::MAX)
            .saturating_sub_unsigned(before.wall_ms.saturating_add(half_way_ms));
        let offsets: Vec<i64> = read
            .offsets_ms
            .iter()
            .map(|offset| offset.saturating_add(leader_offset))
            .collect();
        self.local.time.members(before, &offsets);
        self.local.time.adopt(Stamp::from_bits(read.stamp));
        Some(read.index)
    }

    /// Records on disk that this node is up to date, before it serves anything. If disks are later
    /// restored from copies, this record shows whether a cluster has used the disk since.
    async fn note_served(&self) {
        if !self.local.disks.has_served() {
            let local = self.local.clone();
            let _ = machine::spawn_blocking(move || local.disks.keep()).await;
        }
    }

    /// Returns the leader's state digest and disk information for a member to compare with its own.
    pub(crate) fn respond_state(&self) -> Answered {
        let Some(raft) = self.local.raft() else {
            return Answered::Refused(not_leading());
        };
        let (applied, digest) = {
            let state = self.local.view.read();
            (state.last_applied(), state.digest())
        };
        let replicated = raft.metrics().borrow_watched().replication.clone();
        let Some(replicated) = replicated else {
            return Answered::Refused(not_leading());
        };
        let matched = replicated
            .into_iter()
            .filter_map(|(id, matched)| Some((id, matched?.index().min(applied))));
        let mut acknowledged: BTreeMap<NodeId, LogIndex> = matched.collect();
        let synced = self
            .local
            .store
            .log
            .synced()
            .borrow()
            .map_or(0, |synced| synced.index);
        acknowledged.insert(self.local.node_id(), synced.min(applied));
        Answered::LeaderState(LeaderState {
            applied,
            digest,
            disks: self.local.disks.tell(self.local.node_id(), &acknowledged),
        })
    }

    /// Whether this node's state matches the leader's state after the same entry. If disks were
    /// restored from copies, openraft may not notice a difference, because it compares only terms
    /// and indexes.
    async fn agrees_with(&self, leader: NodeId) -> bool {
        let (now, term) = (
            self.local.clock.boot(),
            self.local
                .raft()
                .map_or(0, |raft| raft.metrics().borrow_watched().current_term),
        );
        let last = *self.compared.lock().unwrap_or_else(PoisonError::into_inner);
        let trusted = last.filter(|last| last.leader == leader && last.term == term);
        if trusted.is_some_and(|last| now.ms_since(last.at) < COMPARE_INTERVAL_MS) {
            return true;
        }
        // Rounds overlap, and only one of them should wait for the periodic comparison.
        let comparing = self.comparing.try_lock();
        if trusted.is_some() && comparing.is_err() {
            return true;
        }
        let state = match self
            .calls
            .ask(leader, PeerRequest::LeaderState(()), ASK_MS)
            .await
        {
            Ok(Answered::LeaderState(state)) => state,
            _ => {
                return trusted.is_some()
                    || self.local.known_peers.speaks_less_than(leader, DISKS_SINCE);
            }
        };
        self.applied.at_least(state.applied).await;
        let Some(own) = self.local.contradiction.digest_at(state.applied) else {
            return trusted.is_some();
        };
        let agrees = own == state.digest;
        self.local.dispute.record(leader, state.applied, agrees);
        *self.compared.lock().unwrap_or_else(PoisonError::into_inner) =
            agrees.then_some(Compared {
                leader,
                term,
                at: now,
            });
        if agrees {
            self.local.disks.learn(state.disks);
        }
        agrees
    }
}

fn pair_index(state: &RaftState<Engine>, follower: NodeId, vote: Vote) -> Option<LogIndex> {
    let whole = |vote: Vote| PairVote {
        term: vote.term,
        node: vote.node,
        is_committed: vote.committed,
    };
    let (committed, memberships) = (pos(state.local_committed()?), &state.membership_state);
    // A member that was just removed must not get a lease (G4).
    memberships.effective().get_node(&follower)?;
    let leader = PairLeader {
        leads_under: (state.server_state == ServerState::Leader)
            .then(|| whole(to_vote(state.vote_ref()))),
        committed_term: committed.term,
        committed_index: committed.index,
        is_membership_committed: memberships.committed().log_id()
            == memberships.effective().log_id(),
        voters: memberships.effective().membership().get_joint_config(),
    };
    leader.read_index(follower, whole(vote))
}

fn not_leading() -> CallRefusal {
    CallRefusal {
        code: REFUSED_NOT_LEADER,
        detail: "this node does not lead".to_owned(),
    }
}
