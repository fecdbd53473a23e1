//! Logs changes to the number of node failures that the cluster can tolerate.

use crate::raft::cluster::health::{failure_tolerance, majority};
use crate::raft::cluster::monitor::{MemberMonitor, is_healthy};
use crate::raft::peers::local_node::LocalNode;
use curfew_platform::clock::BootTime;
use std::collections::BTreeSet;

/// How long a change must last before it is logged. A new leader needs some time to contact the
/// members.
const DEBOUNCE_MS: u64 = 2_000;

/// Logs changes in failure tolerance while this node is the leader.
#[derive(Default)]
pub(crate) struct ToleranceLogger {
    logged: Option<usize>,
    /// A new value that has not been logged yet, and when it was first observed.
    pending: Option<(usize, BootTime)>,
}

impl ToleranceLogger {
    pub(crate) fn log_changes(&mut self, local: &LocalNode, monitor: &MemberMonitor) {
        let Some(membership) = local.effective_membership().filter(|_| local.is_leader()) else {
            return *self = Self::default();
        };
        let voter_sets = membership.membership().get_joint_config();
        let voters: BTreeSet<_> = membership.voter_ids().collect();
        let infos = monitor.member_states();
        let is_up = |id| is_healthy(&infos, id);
        let current = failure_tolerance(voter_sets, is_up);
        let Some(previous) = self.debounce(current, voters.len(), local.clock.boot()) else {
            return;
        };
        let silent: Vec<_> = voters.into_iter().filter(|id| !is_up(*id)).collect();
        if current > previous {
            tracing::info!(
                failure_tolerance = current,
                "the cluster can now tolerate more node failures"
            );
        } else if let Some(first) = silent.first() {
            tracing::warn!(
                failure_tolerance = current,
                ?silent,
                "the cluster can now tolerate fewer node failures because a node is not responding or not healthy; check `curfew cluster status`. If its machine is lost, run `curfew cluster remove {first}`"
            );
        } else if local.view.read().policy().voters.is_some() {
            tracing::warn!(
                failure_tolerance = current,
                "the cluster can now tolerate fewer node failures because it has fewer voters; the leader promotes spares until it has the policy's `voters`"
            );
        } else {
            tracing::warn!(
                failure_tolerance = current,
                "the cluster can now tolerate fewer node failures because it has fewer voters; add one with `curfew cluster invite`"
            );
        }
    }

    /// Returns the previous tolerance once a new value has lasted long enough. A new leader starts
    /// from the tolerance of a fully healthy cluster.
    fn debounce(&mut self, tolerance: usize, voters: usize, now: BootTime) -> Option<usize> {
        let logged = *self
            .logged
            .get_or_insert(voters.saturating_sub(majority(voters)));
        if tolerance == logged {
            self.pending = None;
            return None;
        }
        let (_, since) = *self.pending.insert(
            self.pending
                .filter(|(pending, _)| *pending == tolerance)
                .unwrap_or((tolerance, now)),
        );
        if now.ms_since(since) < DEBOUNCE_MS {
            return None;
        }
        self.logged = Some(tolerance);
        self.pending = None;
        Some(logged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::NodeId;

    #[test]
    fn dead_voters_lower_the_tolerance() {
        let tolerance = |voters: std::ops::RangeInclusive<NodeId>, dead: &[NodeId]| {
            failure_tolerance(&[voters.collect()], |id| !dead.contains(&id))
        };
        assert_eq!(
            [
                tolerance(1..=1, &[]),
                tolerance(1..=2, &[]),
                tolerance(1..=3, &[]),
                tolerance(1..=4, &[]),
                tolerance(1..=5, &[])
            ],
            [0, 0, 1, 1, 2]
        );
        assert_eq!(
            [
                tolerance(1..=3, &[3]),
                tolerance(1..=4, &[4]),
                tolerance(1..=5, &[4]),
                tolerance(1..=3, &[2, 3])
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
    fn sustained_change_is_logged_once() {
        let mut logger = ToleranceLogger::default();
        let mut observe = |tolerance, ms| logger.debounce(tolerance, 3, BootTime(0).plus_ms(ms));
        assert_eq!(
            [
                observe(0, 0),
                observe(1, 500),
                observe(0, 600),
                observe(0, 2_500)
            ],
            [None; 4],
            "brief changes are ignored"
        );
        assert_eq!([observe(0, 2_600), observe(0, 9_000)], [Some(1), None]);
        assert_eq!(
            [observe(1, 9_100), observe(1, 11_100), observe(1, 20_000)],
            [None, Some(0), None]
        );
    }
}
