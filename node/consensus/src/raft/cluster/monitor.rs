//! Tracks the other members' replication progress, health, and wall clocks.

use super::health::HealthTracker;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::{MemberInfo, PeerRequest, PeerResponse};
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::{BootTime, ClockReading};
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A member is considered unreachable after this long without an acknowledgment, plus an allowance
/// for its round-trip time.
pub(crate) const UNREACHABLE_AFTER_MS: u64 = 1_000;
/// The timeout for member status requests.
pub(crate) const MEMBERS_TIMEOUT_MS: u64 = 500;
/// Maximum lag, in entries, for promoting a learner or transferring leadership to a better-placed
/// voter.
pub(crate) const PROMOTE_LAG_MAX: LogIndex = 1_000;
/// Clock samples older than this are ignored.
pub(crate) const OFFSET_AGE_MAX_MS: u64 = 1_000;

pub(crate) struct MemberMonitor {
    local: Arc<LocalNode>,
    calls: Arc<PeerCalls>,
    /// Each member's last wall clock reading, and the local boot time at which it was taken.
    wall_clocks: Mutex<BTreeMap<NodeId, (u64, BootTime)>>,
    health: Mutex<HealthTracker>,
    /// What the planner is doing or waiting for, if this node is the leader.
    repair_status: Mutex<Option<String>>,
}

impl MemberMonitor {
    pub(crate) fn new(local: Arc<LocalNode>, calls: Arc<PeerCalls>) -> Self {
        Self {
            local,
            calls,
            wall_clocks: Mutex::default(),
            health: Mutex::default(),
            repair_status: Mutex::default(),
        }
    }

    pub(crate) fn health(&self) -> MutexGuard<'_, HealthTracker> {
        self.health.lock()
    }

    pub(crate) fn repair_status(&self) -> Option<String> {
        let status = self.repair_status.lock();
        status.clone()
    }

    pub(crate) fn set_repair_status(&self, status: Option<String>) {
        *self.repair_status.lock() = status;
    }

    pub(crate) async fn fetch_repair_status(&self, leader: Option<NodeId>) -> Option<String> {
        if leader? == self.local.node_id() {
            return self.repair_status();
        }
        match self
            .calls
            .request(leader?, PeerRequest::RepairStatus, MEMBERS_TIMEOUT_MS)
            .await
        {
            Ok(PeerResponse::RepairStatus(status)) => status,
            _ => None,
        }
    }

    /// Returns the state of each member. Only meaningful on the leader.
    pub(crate) fn member_states(&self) -> Vec<MemberInfo> {
        let Some(raft) = self.local.raft() else {
            return Vec::new();
        };
        let metrics = raft.metrics().borrow_watched().clone();
        let local_id = self.local.node_id();
        let states = metrics.membership_config.nodes().map(|(id, _)| {
            let id = *id;
            let last_ack = metrics
                .heartbeat
                .as_ref()
                .and_then(|by_node| by_node.get(&id).cloned().flatten());
            let lag_ms = if id == local_id {
                Some(0)
            } else {
                last_ack.map(|acked_at| {
                    u64::try_from(acked_at.elapsed().as_millis()).unwrap_or(u64::MAX)
                })
            };
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|by_node| by_node.get(&id).cloned().flatten())
                .map(|log_id| log_id.index());
            let announced = self.local.peer_info(id);
            let report = if id == local_id {
                Some(self.local.report())
            } else {
                self.local.known_peers.report(id)
            };
            let mut info = MemberInfo {
                node_id: id,
                reachable: lag_ms.is_some_and(|lag| {
                    lag < UNREACHABLE_AFTER_MS + self.local.round_trips.extra_timeout_ms(id)
                }),
                matched: if id == local_id {
                    metrics.last_log_index
                } else {
                    matched
                },
                lag_ms,
                clock_offset_ms: if id == local_id {
                    Some(0)
                } else {
                    self.member_clock_offset(id)
                },
                release: announced
                    .as_ref()
                    .map(|announcement| announcement.release.clone()),
                secret_ids: announced.map(|announcement| announcement.secret_ids),
                fault: None,
                zone: report.as_ref().and_then(|report| report.zone.clone()),
                host: report.as_ref().and_then(|report| report.host.clone()),
            };
            info.fault = self.health().fault(&info, report.as_ref());
            info
        });
        states.collect()
    }

    /// Returns whether a member has recently responded to this leader.
    pub(crate) fn is_reachable(&self, id: NodeId) -> bool {
        is_reachable(&self.member_states(), id)
    }

    pub(crate) fn replication_lags(&self) -> Vec<(NodeId, LogIndex)> {
        let Some(raft) = self.local.raft() else {
            return Vec::new();
        };
        let metrics = raft.metrics().borrow_watched().clone();
        let last_index = metrics.last_log_index.unwrap_or(0);
        let followers = metrics
            .replication
            .into_iter()
            .flatten()
            .filter(|(id, _)| *id != self.local.node_id());
        followers
            .map(|(id, matched)| {
                (
                    id,
                    last_index.saturating_sub(matched.map_or(0, |log_id| log_id.index())),
                )
            })
            .collect()
    }

    /// Records a member's wall clock reading, taken at local boot time `sampled_at`.
    ///
    /// The offset is computed on demand from the current local wall clock. A stored offset would
    /// still show agreement after the local clock jumped, and so appear to confirm the jump.
    pub(crate) fn record_wall_clock(&self, id: NodeId, wall_ms: u64, sampled_at: BootTime) {
        self.wall_clocks.lock().insert(id, (wall_ms, sampled_at));
    }

    fn member_clock_offset(&self, id: NodeId) -> Option<i64> {
        let wall_clocks = self.wall_clocks.lock();
        wall_clocks.get(&id).and_then(|(wall_ms, sampled_at)| {
            clock_offset_ms(
                *wall_ms,
                *sampled_at,
                self.local.clock.read(),
                OFFSET_AGE_MAX_MS,
            )
        })
    }

    /// Returns the members' wall clock offsets from `local_reading` in milliseconds, including 0
    /// for this node. Skips samples older than `age_max_ms`.
    pub(crate) fn clock_offsets(&self, local_reading: ClockReading, age_max_ms: u64) -> Vec<i64> {
        let wall_clocks = self.wall_clocks.lock();
        let members = self.local.members();
        let samples = wall_clocks
            .iter()
            .filter(|(id, _)| members.iter().any(|(member, _)| member == *id));
        samples
            .filter_map(|(_, (wall_ms, sampled_at))| {
                clock_offset_ms(*wall_ms, *sampled_at, local_reading, age_max_ms)
            })
            .chain([0])
            .collect()
    }

    /// Fetches the member states from the leader. Returns `None` if there is no leader or it does
    /// not respond.
    pub(crate) async fn fetch_member_states(
        &self,
        leader: Option<NodeId>,
    ) -> Option<Vec<MemberInfo>> {
        let leader = leader?;
        if leader == self.local.node_id() {
            return Some(self.member_states());
        }
        match self
            .calls
            .request(leader, PeerRequest::Members, MEMBERS_TIMEOUT_MS)
            .await
        {
            Ok(PeerResponse::Members(states)) => Some(states),
            _ => None,
        }
    }
}

/// Returns whether a member has responded to the leader within [`UNREACHABLE_AFTER_MS`].
fn is_reachable(states: &[MemberInfo], id: NodeId) -> bool {
    states
        .iter()
        .any(|member| member.node_id == id && member.reachable)
}

pub(crate) fn is_healthy(states: &[MemberInfo], id: NodeId) -> bool {
    states
        .iter()
        .any(|member| member.node_id == id && member.is_healthy())
}

/// Returns how far a sampled wall clock is ahead of the local one, or `None` if the sample is too
/// old.
fn clock_offset_ms(
    wall_ms: u64,
    sampled_at: BootTime,
    local_reading: ClockReading,
    age_max_ms: u64,
) -> Option<i64> {
    let age_ms = local_reading.boot.ms_since(sampled_at);
    let now_ms = i64::try_from(wall_ms.saturating_add(age_ms)).unwrap_or(i64::MAX);
    (age_ms <= age_max_ms).then(|| now_ms.saturating_sub_unsigned(local_reading.wall_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_platform::clock::Clock;

    #[test]
    fn offset_reflects_local_clock_jump_after_sampling() {
        let (clock, manual_clock) = Clock::manual();
        let sample = clock.read();
        manual_clock.advance_ms(400);
        assert_eq!(
            clock_offset_ms(
                sample.wall_ms + 7,
                sample.boot,
                clock.read(),
                OFFSET_AGE_MAX_MS
            ),
            Some(7)
        );
        manual_clock.step_wall_ms(3_600_000);
        assert_eq!(
            clock_offset_ms(
                sample.wall_ms + 7,
                sample.boot,
                clock.read(),
                OFFSET_AGE_MAX_MS
            ),
            Some(7 - 3_600_000)
        );
        manual_clock.advance_ms(601);
        assert_eq!(
            clock_offset_ms(
                sample.wall_ms + 7,
                sample.boot,
                clock.read(),
                OFFSET_AGE_MAX_MS
            ),
            None,
            "the sample is too old"
        );
    }
}
