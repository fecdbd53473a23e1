//! Tracks the other members' replication progress, reachability, and wall clocks.

use crate::raft::peers::calls::Calls;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{Answered, MemberFacts, PeerRequest};
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::{BootTime, ClockReading};
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A member is considered unreachable after this long without an acknowledgment, plus an allowance
/// for its round-trip time.
pub(crate) const REACHABLE_MS: u64 = 1_000;
/// The timeout for member status requests.
pub(crate) const MEMBERS_TIMEOUT_MS: u64 = 500;
/// Maximum lag, in entries, for promoting a learner or transferring leadership to a better-placed
/// voter.
pub(crate) const PROMOTE_LAG_MAX: LogIndex = 1_000;
/// Clock samples older than this are ignored.
pub(crate) const OFFSET_AGE_MAX_MS: u64 = 1_000;

pub(crate) struct MemberMonitor {
    local: Arc<Local>,
    calls: Arc<Calls>,
    /// Each member's last wall clock reading, and the local boot time at which it was taken.
    walls: Mutex<BTreeMap<NodeId, (u64, BootTime)>>,
}

impl MemberMonitor {
    pub(crate) fn new(local: Arc<Local>, calls: Arc<Calls>) -> Self {
        Self {
            local,
            calls,
            walls: Mutex::default(),
        }
    }

    /// Returns the state of each member. Only meaningful on the leader.
    pub(crate) fn member_facts(&self) -> Vec<MemberFacts> {
        let Some(raft) = self.local.raft() else {
            return Vec::new();
        };
        let metrics = raft.metrics().borrow_watched().clone();
        let me = self.local.node_id();
        let facts = metrics.membership_config.nodes().map(|(id, _)| {
            let id = *id;
            let acked = metrics
                .heartbeat
                .as_ref()
                .and_then(|all| all.get(&id).cloned().flatten());
            let lag_ms = if id == me {
                Some(0)
            } else {
                acked.map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX))
            };
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|all| all.get(&id).cloned().flatten())
                .map(|at| at.index());
            let announced = self.local.announced(id);
            MemberFacts {
                node_id: id,
                reachable: lag_ms
                    .is_some_and(|lag| lag < REACHABLE_MS + self.local.round_trips.slack_ms_to(id)),
                matched: if id == me {
                    metrics.last_log_index
                } else {
                    matched
                },
                lag_ms,
                clock_offset_ms: if id == me {
                    Some(0)
                } else {
                    self.offset_of(id)
                },
                release: announced.as_ref().map(|one| one.release.clone()),
                secret_ids: announced.map(|one| one.secret_ids),
            }
        });
        facts.collect()
    }

    /// Returns whether a member has recently responded to this leader.
    pub(crate) fn answers(&self, id: NodeId) -> bool {
        is_reachable(&self.member_facts(), id)
    }

    pub(crate) fn replication_lags(&self) -> Vec<(NodeId, LogIndex)> {
        let Some(raft) = self.local.raft() else {
            return Vec::new();
        };
        let metrics = raft.metrics().borrow_watched().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let others = metrics
            .replication
            .into_iter()
            .flatten()
            .filter(|(id, _)| *id != self.local.node_id());
        others
            .map(|(id, matched)| (id, last.saturating_sub(matched.map_or(0, |at| at.index()))))
            .collect()
    }

    /// Records a member's wall clock reading, taken at local boot time `sampled_at`.
    ///
    /// The offset is computed on demand from the current local wall clock. A stored offset would
    /// still show agreement after the local clock jumped, and so appear to confirm the jump.
    pub(crate) fn note_wall(&self, id: NodeId, wall_ms: u64, at: BootTime) {
        self.walls().insert(id, (wall_ms, at));
    }

    fn offset_of(&self, id: NodeId) -> Option<i64> {
        let walls = self.walls();
        walls.get(&id).and_then(|(wall_ms, at)| {
            offset(*wall_ms, *at, self.local.clock.reading(), OFFSET_AGE_MAX_MS)
        })
    }

    /// Returns the members' wall clock offsets from `local_reading` in milliseconds, including 0
    /// for this node. Skips samples older than `age_max_ms`.
    pub(crate) fn offsets(&self, own: ClockReading, age_max_ms: u64) -> Vec<i64> {
        let walls = self.walls();
        let members = self.local.members();
        let heard = walls
            .iter()
            .filter(|(id, _)| members.iter().any(|(member, _)| member == *id));
        heard
            .filter_map(|(_, (wall_ms, at))| offset(*wall_ms, *at, own, age_max_ms))
            .chain([0])
            .collect()
    }

    /// Fetches the member states from the leader. Returns `None` if there is no leader or it does
    /// not respond.
    pub(crate) async fn facts_of(&self, leader: Option<NodeId>) -> Option<Vec<MemberFacts>> {
        let leader = leader?;
        if leader == self.local.node_id() {
            return Some(self.member_facts());
        }
        match self
            .calls
            .ask(leader, PeerRequest::Members(()), MEMBERS_TIMEOUT_MS)
            .await
        {
            Ok(Answered::Members(facts)) => Some(facts),
            _ => None,
        }
    }

    fn walls(&self) -> MutexGuard<'_, BTreeMap<NodeId, (u64, BootTime)>> {
        self.walls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether a member has responded to the leader within [`UNREACHABLE_AFTER_MS`].
pub(crate) fn is_reachable(facts: &[MemberFacts], id: NodeId) -> bool {
    facts
        .iter()
        .any(|member| member.node_id == id && member.reachable)
}

/// Returns how far a sampled wall clock is ahead of the local one, or `None` if the sample is too
/// old.
fn offset(wall_ms: u64, at: BootTime, own: ClockReading, age_max_ms: u64) -> Option<i64> {
    let age_ms = own.boot.ms_since(at);
    let now_ms = i64::try_from(wall_ms.saturating_add(age_ms)).unwrap_or(i64::MAX);
    (age_ms <= age_max_ms).then(|| now_ms.saturating_sub_unsigned(own.wall_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_platform::clock::Clock;

    #[test]
    fn g5_old_offset_does_not_confirm_a_step() {
        let (clock, hands) = Clock::manual();
        let heard = clock.reading();
        hands.advance_ms(400);
        assert_eq!(
            offset(
                heard.wall_ms + 7,
                heard.boot,
                clock.reading(),
                OFFSET_AGE_MAX_MS
            ),
            Some(7)
        );
        hands.step_wall_ms(3_600_000);
        assert_eq!(
            offset(
                heard.wall_ms + 7,
                heard.boot,
                clock.reading(),
                OFFSET_AGE_MAX_MS
            ),
            Some(7 - 3_600_000)
        );
        hands.advance_ms(601);
        assert_eq!(
            offset(
                heard.wall_ms + 7,
                heard.boot,
                clock.reading(),
                OFFSET_AGE_MAX_MS
            ),
            None,
            "heard too long ago"
        );
    }
}
