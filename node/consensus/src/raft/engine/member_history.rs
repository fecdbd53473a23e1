//! The members according to the applied log, and the nodes that left recently. A removed node can
//! remain fresh until its last lease expires (G4).
//!
//! This module performs no I/O and takes the time as an argument.

use crate::feed::lease_ms;
use curfew_model::domain::NodeId;
use curfew_platform::clock::BootTime;
use std::collections::BTreeSet;

/// The maximum number of tracked departures. On overflow, the list is cleared, and the history is
/// considered incomplete for one lease period.
const DEPARTURES_MAX: usize = 64;

/// The current members and the nodes that have left.
#[derive(Debug)]
pub struct MemberHistory {
    members: BTreeSet<NodeId>,
    departures: Vec<(NodeId, BootTime)>,
    /// `departures` lists every node that has left since this time and has not rejoined.
    complete_since: BootTime,
}

impl MemberHistory {
    pub fn new(members: BTreeSet<NodeId>, started: BootTime) -> Self {
        Self {
            members,
            departures: Vec::new(),
            complete_since: started,
        }
    }

    /// Records the membership from an applied entry.
    pub fn record_change(&mut self, members: BTreeSet<NodeId>, now: BootTime) {
        let departed: Vec<NodeId> = self.members.difference(&members).copied().collect();
        self.departures.retain(|(id, _)| !members.contains(id));
        self.departures
            .extend(departed.into_iter().map(|id| (id, now)));
        if self.departures.len() > DEPARTURES_MAX {
            self.departures.clear();
            self.complete_since = now;
        }
        self.members = members;
    }

    /// Records the membership from a snapshot, which omits any nodes that joined and left in
    /// between.
    pub(crate) fn record_snapshot(&mut self, members: BTreeSet<NodeId>, now: BootTime) {
        self.record_change(members, now);
        self.complete_since = now;
    }

    /// Returns the current members, including learners.
    pub fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    /// Returns the former members whose leases may still be valid.
    pub(crate) fn recent_departures(&self, now: BootTime, max_staleness_ms: u64) -> Vec<NodeId> {
        let lease_ms = lease_ms(max_staleness_ms);
        self.departures
            .iter()
            .filter(|(_, left_at)| left_at.plus_ms(lease_ms) > now)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Whether a former member that is missing from this history may still hold a lease.
    pub(crate) fn may_be_incomplete(&self, now: BootTime, max_staleness_ms: u64) -> bool {
        self.complete_since.plus_ms(lease_ms(max_staleness_ms)) > now
    }

    /// Returns the time by which the leases of all former members, tracked or not, will have
    /// expired, or `None` if they already have.
    pub fn leases_expire_at(&self, now: BootTime, max_staleness_ms: u64) -> Option<BootTime> {
        let last_departure = self
            .departures
            .iter()
            .map(|(_, left_at)| *left_at)
            .chain([self.complete_since])
            .max()?;
        let expiry = last_departure.plus_ms(lease_ms(max_staleness_ms));
        (expiry > now).then_some(expiry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALENESS_MS: u64 = 2_000;

    fn at(ms: u64) -> BootTime {
        BootTime(ms * 1000)
    }

    #[test]
    fn removed_node_is_tracked_until_its_lease_expires() {
        let mut history = MemberHistory::new([1, 2, 3].into(), at(0));
        assert!(
            history.may_be_incomplete(at(2_001), STALENESS_MS),
            "a node may have left before the restart"
        );
        assert_eq!(
            (
                history.leases_expire_at(at(2_001), STALENESS_MS),
                history.leases_expire_at(at(2_002), STALENESS_MS)
            ),
            (Some(at(2_002)), None)
        );
        history.record_change([1, 2, 3, 4].into(), at(5_000));
        assert_eq!(
            history.leases_expire_at(at(5_000), STALENESS_MS),
            None,
            "adding a member requires no wait"
        );
        history.record_change([1, 2, 4].into(), at(6_000));
        assert_eq!(
            (
                history.recent_departures(at(8_001), STALENESS_MS),
                history.recent_departures(at(8_002), STALENESS_MS)
            ),
            (vec![3], vec![])
        );
        assert_eq!(
            (
                history.leases_expire_at(at(8_001), STALENESS_MS),
                history.may_be_incomplete(at(8_001), STALENESS_MS)
            ),
            (Some(at(8_002)), false)
        );
    }

    #[test]
    fn history_is_incomplete_after_snapshot() {
        let mut history = MemberHistory::new([1, 2].into(), at(0));
        history.record_snapshot([1, 2].into(), at(9_000));
        assert!(
            history
                .recent_departures(at(9_001), STALENESS_MS)
                .is_empty()
                && history.may_be_incomplete(at(11_001), STALENESS_MS)
                && !history.may_be_incomplete(at(11_002), STALENESS_MS)
        );
    }

    #[test]
    fn history_is_incomplete_after_overflow() {
        let mut history = MemberHistory::new((0..200).collect(), at(0));
        history.record_change((0..190).collect(), at(10_000));
        assert!(!history.may_be_incomplete(at(10_000), STALENESS_MS));
        history.record_change((0..100).collect(), at(11_000));
        assert!(
            history.departures.len() <= DEPARTURES_MAX
                && history.may_be_incomplete(at(13_001), STALENESS_MS)
                && !history.may_be_incomplete(at(13_002), STALENESS_MS)
        );
    }
}
