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
const LEFT_MAX: usize = 64;

/// The current members and the nodes that have left.
#[derive(Debug)]
pub struct MemberHistory {
    members: BTreeSet<NodeId>,
    left: Vec<(NodeId, BootTime)>,
    /// `departures` lists every node that has left since this time and has not rejoined.
    known_since: BootTime,
}

impl MemberHistory {
    #[must_use]
    pub fn new(members: BTreeSet<NodeId>, started: BootTime) -> Self {
        Self {
            members,
            left: Vec::new(),
            known_since: started,
        }
    }

    /// Records the membership from an applied entry.
    pub fn changed(&mut self, members: BTreeSet<NodeId>, now: BootTime) {
        let left: Vec<NodeId> = self.members.difference(&members).copied().collect();
        self.left.retain(|(id, _)| !members.contains(id));
        self.left.extend(left.into_iter().map(|id| (id, now)));
        if self.left.len() > LEFT_MAX {
            self.left.clear();
            self.known_since = now;
        }
        self.members = members;
    }

    /// Records the membership from a snapshot, which omits any nodes that joined and left in
    /// between.
    pub(crate) fn installed(&mut self, members: BTreeSet<NodeId>, now: BootTime) {
        self.changed(members, now);
        self.known_since = now;
    }

    /// Returns the current members, including learners.
    #[must_use]
    pub fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    /// Returns the former members whose leases may still be valid.
    #[must_use]
    pub(crate) fn left(&self, now: BootTime, max_staleness_ms: u64) -> Vec<NodeId> {
        let lease_ms = lease_ms(max_staleness_ms);
        self.left
            .iter()
            .filter(|(_, at)| at.plus_ms(lease_ms) > now)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Whether a former member that is missing from this history may still hold a lease.
    #[must_use]
    pub(crate) fn unknown(&self, now: BootTime, max_staleness_ms: u64) -> bool {
        self.known_since.plus_ms(lease_ms(max_staleness_ms)) > now
    }

    /// Returns the time by which the leases of all former members, tracked or not, will have
    /// expired, or `None` if they already have.
    #[must_use]
    pub fn settled_at(&self, now: BootTime, max_staleness_ms: u64) -> Option<BootTime> {
        let last = self
            .left
            .iter()
            .map(|(_, at)| *at)
            .chain([self.known_since])
            .max()?;
        let over = last.plus_ms(lease_ms(max_staleness_ms));
        (over > now).then_some(over)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S_MS: u64 = 2_000;

    fn at(ms: u64) -> BootTime {
        BootTime(ms * 1000)
    }

    #[test]
    fn departed_node_counts_until_its_lease_expires() {
        let mut member_history = MemberHistory::new([1, 2, 3].into(), at(0));
        assert!(
            member_history.unknown(at(2_001), S_MS),
            "a process before this one may have seen somebody leave"
        );
        assert_eq!(
            (
                member_history.settled_at(at(2_001), S_MS),
                member_history.settled_at(at(2_002), S_MS)
            ),
            (Some(at(2_002)), None)
        );
        member_history.changed([1, 2, 3, 4].into(), at(5_000));
        assert_eq!(
            member_history.settled_at(at(5_000), S_MS),
            None,
            "who has come is asked"
        );
        member_history.changed([1, 2, 4].into(), at(6_000));
        assert_eq!(
            (
                member_history.left(at(8_001), S_MS),
                member_history.left(at(8_002), S_MS)
            ),
            (vec![3], vec![])
        );
        assert_eq!(
            (
                member_history.settled_at(at(8_001), S_MS),
                member_history.unknown(at(8_001), S_MS)
            ),
            (Some(at(8_002)), false)
        );
    }

    #[test]
    fn snapshot_may_hide_departed_nodes() {
        let mut member_history = MemberHistory::new([1, 2].into(), at(0));
        member_history.installed([1, 2].into(), at(9_000));
        assert!(
            member_history.left(at(9_001), S_MS).is_empty()
                && member_history.unknown(at(11_001), S_MS)
                && !member_history.unknown(at(11_002), S_MS)
        );
    }

    #[test]
    fn too_many_departures_leave_a_doubt() {
        let mut member_history = MemberHistory::new((0..200).collect(), at(0));
        member_history.changed((0..190).collect(), at(10_000));
        assert!(!member_history.unknown(at(10_000), S_MS));
        member_history.changed((0..100).collect(), at(11_000));
        assert!(
            member_history.left.len() <= LEFT_MAX
                && member_history.unknown(at(13_001), S_MS)
                && !member_history.unknown(at(13_002), S_MS)
        );
    }
}
