//! Starts elections. openraft cannot change its election timeout at runtime, so this module decides
//! when to campaign, based on the measured round-trip times.

use super::leadership::Leadership;
use crate::raft::engine::types::{Engine, to_vote};
use crate::raft::peers::distance::slack_ms;
use crate::raft::peers::local::{ConsensusSettings, Local};
use curfew_platform::clock::wait::sleep;
use curfew_platform::random;
use openraft::type_config::TypeConfigExt as _;
use openraft::type_config::alias::InstantOf;
use openraft::{Config, Instant as _, RaftState, ServerState};
use std::sync::Arc;
use std::time::Duration;

/// A leader lease long enough for a heartbeat or vote to make an intercontinental round trip.
const EARTH_LEASE_MS: u64 = 450;
/// How long a sole voter waits at startup, so that other nodes can report a rollback of its disk.
const SOLE_VOTER_WAIT: Duration = Duration::from_millis(150);

/// Round trips in a failover until the followers are fresh again: one each for the pre-vote and the
/// vote, four to find the matching log index, one for the leader's first entry, and two for a read.
const TAKE_OVER_ROUND_TRIPS: u64 = 9;
/// Round trips until a learner is fresh under a new leader, which may have to connect twice.
const FOLLOW_ROUND_TRIPS: u64 = 12;

/// Returns openraft's timer configuration. Members do not vote during the leader lease, so the
/// lease must not exceed the shortest election timeout.
pub(crate) fn engine_timers(settings: &ConsensusSettings) -> Config {
    let (min, max) = (settings.election_min_ms, settings.election_max_ms);
    let lease = (max + min).min(EARTH_LEASE_MS).max(max);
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
fn added_ms(settings: &ConsensusSettings, round_trip_ms: u64) -> (u64, u64) {
    match settings.elections_follow_distance {
        true => (
            slack_ms(round_trip_ms),
            slack_ms(round_trip_ms) + 2 * round_trip_ms,
        ),
        false => (0, 0),
    }
}

/// Estimates how much longer a failover takes than it would on a LAN.
pub(crate) fn leader_change_added_ms(local: &Local) -> u64 {
    let voters = local.other_voters().into_iter();
    let trips = voters.filter_map(|id| local.round_trips.certain_us_to(id));
    let round_trip_ms = trips.max().unwrap_or(0) / 1000;
    if !local.is_voter() {
        return FOLLOW_ROUND_TRIPS * round_trip_ms;
    }
    added_ms(&local.settings, round_trip_ms).1 + TAKE_OVER_ROUND_TRIPS * round_trip_ms
}

/// The subset of openraft's state that the election timer needs.
struct SeenState {
    is_leader: bool,
    is_only_voter: bool,
    follows_a_leader: bool,
    /// The number of voters with a lower ID, excluding the leader.
    rank: u64,
    /// When this node last heard from the leader or cast a vote.
    heard: Option<InstantOf<Engine>>,
}

impl SeenState {
    fn new(state: &RaftState<Engine>, me: u64) -> Self {
        let leader = to_vote(state.vote_ref()).node;
        let voters = state.membership_state.effective().voter_ids();
        Self {
            rank: voters.filter(|id| *id < me && *id != leader).count() as u64,
            is_leader: state.server_state == ServerState::Leader,
            is_only_voter: state.membership_state.effective().voter_ids().eq([me]),
            follows_a_leader: state.vote_ref().committed,
            heard: state.vote_last_modified(),
        }
    }
}

struct ElectionTimer {
    /// When this node started or last campaigned.
    since: InstantOf<Engine>,
    /// A random value that selects the timeout within its range.
    chance: u64,
}

impl ElectionTimer {
    fn new() -> Self {
        Self {
            since: Engine::now(),
            chance: u64::from_le_bytes(random::bytes()),
        }
    }

    fn left(&self, local: &Local, seen: &SeenState) -> Duration {
        let settings = &local.settings;
        let heard = seen.heard.filter(|heard| *heard > self.since);
        let rank = Some(seen.rank).filter(|_| heard.is_some() && seen.follows_a_leader);
        let range = (settings.election_min_ms, settings.election_max_ms);
        let added = added_ms(settings, local.farthest_voter_ms());
        let timeout = Duration::from_millis(timeout_ms(range, added, rank, self.chance));
        timeout.saturating_sub(heard.unwrap_or(self.since).elapsed())
    }
}

/// Returns an election timeout within the configured range, plus the allowance for network latency.
///
/// A voter that follows a leader has a `rank`. It also waits for the lease to expire, and gives
/// each voter ahead of it time to request votes. With randomization alone, one in three
/// intercontinental elections would have two candidates.
const fn timeout_ms(
    (min, max): (u64, u64),
    (least, most): (u64, u64),
    rank: Option<u64>,
    chance: u64,
) -> u64 {
    let turn = most - least;
    let wait = match rank {
        Some(rank) => max + rank * turn + chance % (max - min),
        None => chance % (max - min + turn),
    };
    min + least + 1 + wait
}

/// Triggers an election whenever the timer expires. Runs until openraft stops.
pub(crate) async fn run(local: Arc<Local>, leadership: Arc<Leadership>) {
    let (me, mut timer) = (local.node_id(), ElectionTimer::new());
    while let Some(seen) = local
        .read_raft_state(move |it| SeenState::new(it, me))
        .await
        && let Some(raft) = local.running_raft()
    {
        let mut pause = Duration::from_millis(local.settings.heartbeat_ms);
        let unheard = seen.heard.map_or(Duration::ZERO, |heard| heard.elapsed());
        // openraft elects a sole voter as soon as this is enabled.
        let elects_itself =
            seen.is_only_voter && !seen.is_leader && leadership.may_campaign(unheard);
        let wait_left = SOLE_VOTER_WAIT.saturating_sub(timer.since.elapsed());
        raft.runtime_config()
            .elect(elects_itself && wait_left.is_zero());
        if elects_itself && !wait_left.is_zero() {
            pause = pause.min(wait_left);
        } else if !seen.is_leader && !seen.is_only_voter {
            let left = timer.left(&local, &seen);
            if !left.is_zero() {
                pause = pause.min(left);
            } else if leadership.may_campaign(unheard) {
                // Use a pre-vote to avoid deposing a leader that the other voters still follow.
                let _ = raft.trigger().elect(true).await;
                timer = ElectionTimer::new();
            }
        }
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn far_voters_campaign_in_turn() {
        let times = |added, rank| (0..2_000).map(move |it| timeout_ms((150, 300), added, rank, it));
        let far = (slack_ms(240), slack_ms(240) + 480);
        let (first, second) = (times(far, Some(0)).max(), times(far, Some(1)).min());
        assert!(first.unwrap() + 240 < second.unwrap());
        assert!(times((0, 0), Some(0)).eq(times((0, 0), Some(4))), "one LAN");
        assert_eq!(times((0, 0), Some(0)).max(), Some(600));
    }
}
