//! The one definition of a healthy member: it is in contact with the leader, caught up, able to
//! write, stable, and large enough.
//! Only the leader can judge this, and a new leader starts without any history.

use crate::raft::peers::wire::{MemberFault, MemberInfo, MemberReport};
use curfew_model::domain::{LogIndex, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// A member has caught up if it has the entries that are at least this old.
const CATCH_UP_MS: u64 = 1_000;
/// A member that was unhealthy for less than this is stable as soon as it works again.
const GLITCH_MS: u64 = 1_000;
/// Any other member is stable after it has worked for this long.
const STABLE_AFTER_MS: u64 = 3_000;

/// Returns how many more voters can fail without losing quorum. A joint configuration has two voter
/// sets, and both need a majority.
pub(crate) fn failure_tolerance(
    voter_sets: &[BTreeSet<NodeId>],
    is_up: impl Fn(NodeId) -> bool,
) -> usize {
    let margins = voter_sets.iter().map(|voters| {
        let healthy = voters.iter().filter(|id| is_up(**id)).count();
        healthy.saturating_sub(majority(voters.len()))
    });
    margins.min().unwrap_or(0)
}

pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// A member's recent health.
#[derive(Clone, Copy, Default)]
pub(crate) struct History {
    /// Rises while the member has a fault and falls while it works, so that a member that fails
    /// most of the time is treated like one that stays down.
    pub(crate) unhealthy_ms: u64,
    /// How long the member has had a fault without replicating anything.
    pub(crate) stalled_ms: u64,
    working_ms: u64,
    matched: Option<LogIndex>,
}

/// One member during one interval.
pub(crate) struct Observation<'a> {
    pub(crate) member: &'a MemberInfo,
    /// A node that catches up for the first time is not unstable.
    pub(crate) is_joining: bool,
    pub(crate) is_receiving_snapshot: bool,
}

#[derive(Default)]
pub(crate) struct HealthTracker {
    histories: BTreeMap<NodeId, History>,
    /// The index that a member must have, and the one that replaces it when it is old enough.
    required_index: Option<LogIndex>,
    next_required_index: Option<LogIndex>,
    next_age_ms: u64,
    /// See [`curfew_state::State::memory_to_vote`].
    pub(crate) memory_to_vote: u64,
}

impl HealthTracker {
    /// Returns why a member is unhealthy. There is no report until it has answered a ping.
    pub(crate) fn fault(
        &self,
        member: &MemberInfo,
        report: Option<&MemberReport>,
    ) -> Option<MemberFault> {
        let history = self.history(member.node_id);
        if report.is_some_and(|report| report.is_stopping) {
            Some(MemberFault::Stopping)
        } else if !member.reachable {
            Some(MemberFault::Unreachable)
        } else if report.is_some_and(|report| !report.can_write) {
            Some(MemberFault::CannotWrite)
        } else if member.matched < self.required_index {
            Some(MemberFault::Behind)
        } else if report.is_some_and(|report| report.has_less_memory_than(self.memory_to_vote)) {
            Some(MemberFault::LowMemory)
        } else {
            (history.unhealthy_ms >= GLITCH_MS && history.working_ms < STABLE_AFTER_MS)
                .then_some(MemberFault::Recovering)
        }
    }

    pub(crate) fn history(&self, id: NodeId) -> History {
        self.histories.get(&id).copied().unwrap_or_default()
    }

    /// Raises the index that members must have. `extra_ms` is the allowance for distant members.
    pub(crate) fn record_log(
        &mut self,
        last_index: Option<LogIndex>,
        elapsed_ms: u64,
        extra_ms: u64,
    ) {
        self.next_age_ms += elapsed_ms;
        if self.required_index.is_none() || self.next_age_ms >= CATCH_UP_MS + extra_ms {
            self.required_index = self.next_required_index.or(last_index);
            self.next_required_index = last_index;
            self.next_age_ms = 0;
        }
    }

    /// Updates the history of the given members, and forgets all others.
    pub(crate) fn record_members<'a>(
        &mut self,
        observations: impl Iterator<Item = Observation<'a>>,
        elapsed_ms: u64,
        unhealthy_max_ms: u64,
    ) {
        let update = |seen: Observation<'_>| {
            let mut history = self.history(seen.member.node_id);
            let is_working = matches!(
                seen.member.fault,
                None | Some(MemberFault::Recovering | MemberFault::LowMemory)
            );
            let is_progressing =
                seen.is_receiving_snapshot || history.matched != seen.member.matched;
            history.matched = seen.member.matched;
            history.stalled_ms = if is_working || is_progressing {
                0
            } else {
                history.stalled_ms + elapsed_ms
            };
            if is_working {
                history.working_ms += elapsed_ms;
                history.unhealthy_ms = history.unhealthy_ms.saturating_sub(elapsed_ms);
            } else if !seen.is_joining {
                history.working_ms = 0;
                history.unhealthy_ms = (history.unhealthy_ms + elapsed_ms).min(unhealthy_max_ms);
            }
            (seen.member.node_id, history)
        };
        self.histories = observations.map(update).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MS: u64 = 20_000;

    fn member(reachable: bool, matched: LogIndex) -> MemberInfo {
        MemberInfo {
            node_id: 2,
            reachable,
            matched: Some(matched),
            ..MemberInfo::default()
        }
    }

    /// Observes node 2 for this many seconds, and returns its fault afterward.
    fn observe(
        tracker: &mut HealthTracker,
        mut member: MemberInfo,
        seconds: u64,
    ) -> Option<MemberFault> {
        for _ in 0..seconds {
            member.fault = tracker.fault(&member, None);
            let seen = Observation {
                member: &member,
                is_joining: false,
                is_receiving_snapshot: false,
            };
            tracker.record_members([seen].into_iter(), 1_000, WAIT_MS);
        }
        tracker.fault(&member, None)
    }

    #[test]
    fn flapping_member_is_never_healthy() {
        let mut tracker = HealthTracker::default();
        for unhealthy_ms in [13_000, WAIT_MS] {
            observe(&mut tracker, member(false, 7), 13);
            assert_eq!(tracker.history(2).unhealthy_ms, unhealthy_ms);
            let fault = observe(&mut tracker, member(true, 7), 2);
            assert_eq!(fault, Some(MemberFault::Recovering));
        }
        assert_eq!(observe(&mut tracker, member(true, 7), 1), None);
    }

    #[test]
    fn member_is_behind_if_it_lacks_an_old_entry() {
        let mut tracker = HealthTracker::default();
        for (last_index, fault) in [(7, None), (9_000, None), (9_001, Some(MemberFault::Behind))] {
            tracker.record_log(Some(last_index), CATCH_UP_MS, 0);
            assert_eq!(tracker.fault(&member(true, 7), None), fault);
        }
        observe(&mut tracker, member(true, 7), 5);
        assert_eq!(tracker.history(2).stalled_ms, 4_000);
        observe(&mut tracker, member(true, 8), 1);
        assert_eq!(tracker.history(2).stalled_ms, 0, "it has made progress");
    }
}
