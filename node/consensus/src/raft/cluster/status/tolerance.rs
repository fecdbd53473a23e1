//! Computes how many more node failures the cluster can tolerate, and logs changes to that number.

use crate::raft::cluster::monitor::{MemberMonitor, is_reachable};
use crate::raft::peers::local::Local;
use curfew_model::domain::NodeId;
use curfew_platform::clock::BootTime;
use std::collections::BTreeSet;

const LOG_TARGET: &str = "curfew_consensus::raft::cluster::tolerance";

/// How long a change must last before it is logged. A new leader needs some time to contact the
/// members.
const LASTING_MS: u64 = 2_000;

/// Returns how many more voters can fail without losing quorum. A joint configuration has two voter
/// sets, and both need a majority.
pub(crate) fn failure_tolerance(
    groups: &[BTreeSet<NodeId>],
    answers: impl Fn(NodeId) -> bool,
) -> usize {
    let spare = groups.iter().map(|voters| {
        let answering = voters.iter().filter(|id| answers(**id)).count();
        answering.saturating_sub(majority(voters.len()))
    });
    spare.min().unwrap_or(0)
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Logs changes in failure tolerance while this node is the leader.
#[derive(Default)]
pub(crate) struct ToleranceLog {
    logged: Option<usize>,
    /// A new value that has not been logged yet, and when it was first observed.
    next: Option<(usize, BootTime)>,
}

impl ToleranceLog {
    pub(crate) fn log_changes(&mut self, local: &Local, monitor: &MemberMonitor) {
        let Some(membership) = local.effective_membership().filter(|_| local.is_leader()) else {
            return *self = Self::default();
        };
        let groups = membership.membership().get_joint_config();
        let voters: BTreeSet<_> = membership.voter_ids().collect();
        let facts = monitor.member_facts();
        let answers = |id| is_reachable(&facts, id);
        let now = failure_tolerance(groups, answers);
        let Some(before) = self.change(now, voters.len(), local.clock.boot()) else {
            return;
        };
        let silent: Vec<_> = voters.into_iter().filter(|id| !answers(*id)).collect();
        if now > before {
            tracing::info!(
                target: LOG_TARGET,
                failure_tolerance = now,
                "the cluster can now tolerate more node failures"
            );
        } else if let Some(first) = silent.first() {
            tracing::warn!(
                target: LOG_TARGET,
                failure_tolerance = now,
                ?silent,
                "the cluster can now tolerate fewer node failures because a node is not responding; start it. If its machine is lost, run `curfew cluster remove {first}`"
            );
        } else {
            tracing::warn!(
                target: LOG_TARGET,
                failure_tolerance = now,
                "the cluster can now tolerate fewer node failures because it has fewer voters; add one with `curfew cluster invite`"
            );
        }
    }

    /// Returns the previous tolerance once a new value has lasted long enough. A new leader starts
    /// from the tolerance of a fully healthy cluster.
    fn change(&mut self, tolerance: usize, voters: usize, now: BootTime) -> Option<usize> {
        let logged = *self
            .logged
            .get_or_insert(voters.saturating_sub(majority(voters)));
        if tolerance == logged {
            self.next = None;
            return None;
        }
        let (_, since) = *self.next.insert(
            self.next
                .filter(|(next, _)| *next == tolerance)
                .unwrap_or((tolerance, now)),
        );
        if now.ms_since(since) < LASTING_MS {
            return None;
        }
        (self.logged, self.next) = (Some(tolerance), None);
        Some(logged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_voters_lower_the_tolerance() {
        let of = |voters: std::ops::RangeInclusive<NodeId>, dead: &[NodeId]| {
            failure_tolerance(&[voters.collect()], |id| !dead.contains(&id))
        };
        assert_eq!(
            [
                of(1..=1, &[]),
                of(1..=2, &[]),
                of(1..=3, &[]),
                of(1..=4, &[]),
                of(1..=5, &[])
            ],
            [0, 0, 1, 1, 2]
        );
        assert_eq!(
            [
                of(1..=3, &[3]),
                of(1..=4, &[4]),
                of(1..=5, &[4]),
                of(1..=3, &[2, 3])
            ],
            [0, 0, 1, 0]
        );
        assert_eq!(
            failure_tolerance(&[(1..=3).collect(), (1..=2).collect()], |_| true),
            0,
            "both sets need a majority"
        );
    }

    #[test]
    fn lasting_change_is_logged_once() {
        let mut log = ToleranceLog::default();
        let mut change = |tolerance, ms| log.change(tolerance, 3, BootTime(0).plus_ms(ms));
        assert_eq!(
            [
                change(0, 0),
                change(1, 500),
                change(0, 600),
                change(0, 2_500)
            ],
            [None; 4],
            "a short silence is no change"
        );
        assert_eq!([change(0, 2_600), change(0, 9_000)], [Some(1), None]);
        assert_eq!(
            [change(1, 9_100), change(1, 11_100), change(1, 20_000)],
            [None, Some(0), None]
        );
    }
}
