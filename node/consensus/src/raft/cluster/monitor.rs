//! What this node knows about the other members: how far each has replicated the log, whether it
//! responds, and what its wall clock shows.

use crate::raft::peers::calls::Calls;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{Answered, MemberFacts, PeerRequest};
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::{BootTime, ClockReading};
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A member that has acknowledged nothing for this long counts as unreachable, milliseconds. A far
/// member gets more time, by its round trip.
pub(crate) const REACHABLE_MS: u64 = 1_000;
/// The timeout for a member's report on itself and for the leader's report on all members, in
/// milliseconds.
pub(crate) const MEMBERS_TIMEOUT_MS: u64 = 500;
/// How many entries a member may lack when it gets a vote, or the leadership for its place.
pub(crate) const PROMOTE_LAG_MAX: LogIndex = 1_000;
/// The maximum age of a clock offset that is used, milliseconds.
pub(crate) const OFFSET_AGE_MAX_MS: u64 = 1_000;

/// Observes the other members.
pub(crate) struct MemberMonitor {
    local: Arc<Local>,
    calls: Arc<Calls>,
    /// What each member's wall clock showed, and when, by the boot clock of this node.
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

    /// On the leader: what it knows about its members.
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

    /// On the leader: whether a member has acknowledged one of its messages lately.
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

    /// Records what a member's wall clock showed when this node's boot clock showed `at`.
    ///
    /// The offset is computed only when it is used, from this node's wall clock at that moment. An
    /// offset from before a step of this node's wall clock would seem to confirm the step.
    pub(crate) fn note_wall(&self, id: NodeId, wall_ms: u64, at: BootTime) {
        self.walls().insert(id, (wall_ms, at));
    }

    fn offset_of(&self, id: NodeId) -> Option<i64> {
        let walls = self.walls();
        walls.get(&id).and_then(|(wall_ms, at)| {
            offset(*wall_ms, *at, self.local.clock.reading(), OFFSET_AGE_MAX_MS)
        })
    }

    /// How far each member's wall clock is ahead of this node's at `own`, in milliseconds. Includes
    /// the members heard from within the last `age_max_ms`, and 0 for this node.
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

    /// What the leader knows about its members; `None` when there is no leader, or when it does not
    /// respond.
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

/// Whether the leader has heard a member lately: see [`REACHABLE_MS`].
pub(crate) fn is_reachable(facts: &[MemberFacts], id: NodeId) -> bool {
    facts
        .iter()
        .any(|member| member.node_id == id && member.reachable)
}

/// How far a wall clock that showed `wall_ms` at `at` is ahead of this node's at `own`,
/// milliseconds; `None` when it was heard too long ago.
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
