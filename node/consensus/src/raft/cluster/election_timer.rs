//! Starts elections. openraft cannot change its election timeout at runtime, so this module decides
//! when to campaign, based on the measured round-trip times.
//!
//! `consensus/src/raft/peers/latency.rs` measures those times, and
//! `consensus/src/raft/peers/spare_connections.rs` speeds up a failover between distant nodes.

use super::leadership::Leadership;
use crate::raft::engine::types::{TypeConfig, to_store_vote};
use crate::raft::peers::latency::extra_timeout_ms;
use crate::raft::peers::local_node::{ConsensusSettings, LocalNode};
use curfew_platform::clock::wait::sleep;
use curfew_platform::random;
use openraft::async_runtime::WatchReceiver as _;
use openraft::type_config::TypeConfigExt as _;
use openraft::type_config::alias::InstantOf;
use openraft::{Config, Instant as _, RaftState, ServerState};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A leader lease long enough for a heartbeat or vote to make an intercontinental round trip.
const WAN_LEASE_MS: u64 = 450;
/// How long a sole voter waits at startup, so that other nodes can report a rollback of its disk.
const SOLE_VOTER_WAIT: Duration = Duration::from_millis(150);

/// Round trips in a failover until the followers are fresh again: one each for the pre-vote and the
/// vote, four to find the matching log index, one for the leader's first entry, and two for a read.
const VOTER_FAILOVER_ROUND_TRIPS: u64 = 9;
/// Round trips until a learner is fresh under a new leader, which may have to connect twice.
const LEARNER_FAILOVER_ROUND_TRIPS: u64 = 12;

/// Returns openraft's timer configuration. Members do not vote during the leader lease, so the
/// lease must not exceed the shortest election timeout.
pub(crate) fn timer_config(settings: &ConsensusSettings) -> Config {
    let min = settings.election_min_ms;
    let max = settings.election_max_ms;
    let lease = (max + min).min(WAN_LEASE_MS).max(max);
    Config {
        heartbeat_interval: settings.heartbeat_ms,
        election_timeout_min: lease - 1,
        election_timeout_max: lease,
        enable_elect: false,
        ..Config::default()
    }
}

/// Returns the minimum and maximum time to add to the election timeout for network latency. The
/// range widens with latency, so that two candidates rarely start before hearing from each other.
fn latency_allowance_ms(settings: &ConsensusSettings, round_trip_ms: u64) -> (u64, u64) {
    if settings.adaptive_election_timeouts {
        (
            extra_timeout_ms(round_trip_ms),
            extra_timeout_ms(round_trip_ms) + 2 * round_trip_ms,
        )
    } else {
        (0, 0)
    }
}

/// Estimates how much longer a failover takes than it would on a LAN.
pub(crate) fn extra_failover_ms(local: &LocalNode) -> u64 {
    let voters = local.other_voters().into_iter();
    let round_trips = voters.filter_map(|id| local.round_trips.reliable_rtt_us(id));
    let round_trip_ms = round_trips.max().unwrap_or(0) / 1000;
    if !local.is_voter() {
        return LEARNER_FAILOVER_ROUND_TRIPS * round_trip_ms;
    }
    latency_allowance_ms(&local.settings, round_trip_ms).1
        + VOTER_FAILOVER_ROUND_TRIPS * round_trip_ms
}

/// The subset of openraft's state that the election timer needs.
struct ElectionState {
    is_leader: bool,
    is_only_voter: bool,
    has_leader: bool,
    /// The number of voters with a lower ID, excluding the leader.
    rank: u64,
    /// When this node last heard from the leader or cast a vote.
    last_contact: Option<InstantOf<TypeConfig>>,
}

impl ElectionState {
    fn new(state: &RaftState<TypeConfig>, local_id: u64) -> Self {
        let leader = to_store_vote(state.vote_ref()).node;
        let voters = state.membership_state.effective().voter_ids();
        Self {
            rank: voters.filter(|id| *id < local_id && *id != leader).count() as u64,
            is_leader: state.server_state == ServerState::Leader,
            is_only_voter: state
                .membership_state
                .effective()
                .voter_ids()
                .eq([local_id]),
            has_leader: state.vote_ref().committed,
            last_contact: state.vote_last_modified(),
        }
    }
}

struct ElectionTimer {
    /// When this node started or last campaigned.
    started_at: InstantOf<TypeConfig>,
    /// A random value that selects the timeout within its range.
    jitter: u64,
}

impl ElectionTimer {
    fn new() -> Self {
        Self {
            started_at: TypeConfig::now(),
            jitter: u64::from_le_bytes(random::bytes()),
        }
    }

    fn remaining(&self, local: &LocalNode, state: &ElectionState) -> Duration {
        let settings = &local.settings;
        let last_contact = state
            .last_contact
            .filter(|last_contact| *last_contact > self.started_at);
        let rank = (last_contact.is_some() && state.has_leader).then_some(state.rank);
        let range = (settings.election_min_ms, settings.election_max_ms);
        let allowance = latency_allowance_ms(settings, local.max_voter_rtt_ms());
        let timeout =
            Duration::from_millis(election_timeout_ms(range, allowance, rank, self.jitter));
        timeout.saturating_sub(last_contact.unwrap_or(self.started_at).elapsed())
    }
}

/// Returns an election timeout within the configured range, plus the allowance for network latency.
///
/// A voter that follows a leader has a `rank`. It also waits for the lease to expire, and gives
/// each voter ahead of it time to request votes. With randomization alone, one in three
/// intercontinental elections would have two candidates.
const fn election_timeout_ms(
    (min, max): (u64, u64),
    (allowance_min, allowance_max): (u64, u64),
    rank: Option<u64>,
    jitter: u64,
) -> u64 {
    let stagger = allowance_max - allowance_min;
    let wait = match rank {
        Some(rank) => max + rank * stagger + jitter % (max - min),
        None => jitter % (max - min + stagger),
    };
    min + allowance_min + 1 + wait
}

/// Whether a leader that has had no quorum for this long must stop sending for now.
///
/// A follower doesn't vote while it hears from a leader, so a leader that still reaches a minority
/// could block every election. It therefore alternates between sending and pausing for the length
/// of an election. With up to three voters, a single follower is enough for a quorum.
///
/// openraft's `quorum_loss_probe_interval` pauses as soon as the leader's lease expires. Between
/// distant nodes, that happens in a healthy cluster too.
fn must_pause_replication(local: &LocalNode, without_quorum: Duration) -> bool {
    let others = local.other_voters();
    let voters = others.len() as u64 + 1;
    // An old, low sample would make the pause shorter than a follower's election timeout.
    let round_trips = (others.into_iter()).filter_map(|id| local.round_trips.recent_rtt_ms(id));
    let round_trip_ms = round_trips.max().unwrap_or(0);
    let latency_ms = extra_timeout_ms(round_trip_ms) + 2 * (voters + 2) * round_trip_ms;
    let period_ms = 4 * local.settings.election_max_ms + latency_ms;
    voters > 3 && without_quorum.as_millis() / u128::from(period_ms) % 2 == 1
}

/// Triggers an election whenever the timer expires. Runs until openraft stops.
pub(crate) async fn run(local: Arc<LocalNode>, leadership: Arc<Leadership>) {
    let local_id = local.node_id();
    let mut timer = ElectionTimer::new();
    while let Some(state) = local
        .read_raft_state(move |raft_state| ElectionState::new(raft_state, local_id))
        .await
        && let Some(raft) = local.running_raft()
    {
        let mut delay = Duration::from_millis(local.settings.heartbeat_ms);
        let since_contact = state
            .last_contact
            .map_or(Duration::ZERO, |last_contact| last_contact.elapsed());
        let acked_at = raft.metrics().borrow_watched().last_quorum_acked;
        let without_quorum = acked_at.map_or(since_contact, |at| at.elapsed().min(since_contact));
        let must_pause = state.is_leader && must_pause_replication(&local, without_quorum);
        local
            .is_replication_paused
            .store(must_pause, Ordering::Relaxed);
        // openraft elects a sole voter as soon as this is enabled.
        let can_self_elect =
            state.is_only_voter && !state.is_leader && leadership.may_campaign(since_contact);
        let startup_delay = SOLE_VOTER_WAIT.saturating_sub(timer.started_at.elapsed());
        raft.runtime_config()
            .elect(can_self_elect && startup_delay.is_zero());
        if can_self_elect && !startup_delay.is_zero() {
            delay = delay.min(startup_delay);
        } else if !state.is_leader && !state.is_only_voter {
            let remaining = timer.remaining(&local, &state);
            if !remaining.is_zero() {
                delay = delay.min(remaining);
            } else if leadership.may_campaign(since_contact) {
                // Use a pre-vote to avoid deposing a leader that the other voters still follow.
                let _ = raft.trigger().elect(true).await;
                timer = ElectionTimer::new();
            }
        }
        sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn high_latency_staggers_election_timeouts_by_rank() {
        let timeouts = |allowance, rank| {
            (0..2_000).map(move |jitter| election_timeout_ms((150, 300), allowance, rank, jitter))
        };
        let wan = (extra_timeout_ms(240), extra_timeout_ms(240) + 480);
        let first = timeouts(wan, Some(0)).max();
        let second = timeouts(wan, Some(1)).min();
        assert!(first.unwrap() + 240 < second.unwrap());
        assert!(
            timeouts((0, 0), Some(0)).eq(timeouts((0, 0), Some(4))),
            "rank has no effect on a LAN"
        );
        assert_eq!(timeouts((0, 0), Some(0)).max(), Some(600));
    }
}
