//! Decides whether another voter is better placed to be the leader. Performs no I/O.

use crate::raft::cluster::monitor::PROMOTE_LAG_MAX;
use crate::raft::peers::wire::LeaderRank;
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::BootTime;
use std::cmp::Reverse;

/// How long a voter must remain better placed before leadership is transferred to it.
const STABLE_PERIOD_MS: u64 = 10_000;
/// Transfer leadership only if write latency drops by at least this much, and by 20%. Otherwise,
/// leadership would bounce between similar voters.
const LATENCY_GAIN_MIN_US: u64 = 5_000;

/// Tracks which voter is better placed than the leader, and since when.
#[derive(Default)]
pub(crate) struct PlacementTracker(Option<(NodeId, BootTime)>);

impl PlacementTracker {
    /// Returns the voter that should take over, if any, given each reachable voter's placement and
    /// lag. Lagging voters are skipped, because the transfer would fail and block writes until the
    /// next election.
    pub(crate) fn choose_leader(
        &mut self,
        current: LeaderRank,
        candidates: impl Iterator<Item = (NodeId, LeaderRank, LogIndex)>,
        now: BootTime,
    ) -> Option<NodeId> {
        let candidates = candidates
            .filter_map(|(id, placement, lag)| (lag <= PROMOTE_LAG_MAX).then_some((id, placement)));
        let better: Vec<_> = candidates
            .filter(|(_, placement)| is_better(*placement, current))
            .collect();
        // Keep the tracked voter while it beats the leader, so that two similar voters do not keep
        // resetting the timer.
        self.0 = self
            .0
            .filter(|(id, _)| better.iter().any(|candidate| candidate.0 == *id));
        let rank = |(_, placement): &(NodeId, LeaderRank)| {
            (Reverse(placement.priority), placement.write_latency_us)
        };
        let (best, _) = better.into_iter().min_by_key(rank)?;
        let (_, since) = *self.0.get_or_insert((best, now));
        (now.ms_since(since) >= STABLE_PERIOD_MS).then(|| {
            self.0 = None;
            best
        })
    }
}

fn is_better(candidate: LeaderRank, current: LeaderRank) -> bool {
    let is_faster = current
        .write_latency_us
        .zip(candidate.write_latency_us)
        .is_some_and(|(current_us, candidate_us)| {
            current_us.saturating_sub(candidate_us) >= LATENCY_GAIN_MIN_US.max(current_us / 5)
        });
    candidate.priority > current.priority || candidate.priority == current.priority && is_faster
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placement(priority: u64, write_ms: u64) -> LeaderRank {
        LeaderRank {
            priority,
            write_latency_us: Some(write_ms * 1000),
        }
    }

    #[test]
    fn transfer_requires_higher_priority_or_much_lower_latency() {
        assert!(is_better(placement(1, 300), placement(0, 100)));
        assert!(!is_better(placement(0, 100), placement(1, 300)));
        assert!(is_better(placement(0, 80), placement(0, 100)));
        assert!(!is_better(placement(0, 81), placement(0, 100)));
        assert!(
            !is_better(placement(0, 0), placement(0, 4)),
            "the gain is below the minimum"
        );
    }

    #[test]
    fn candidate_is_chosen_only_after_stable_period() {
        let mut tracker = PlacementTracker::default();
        let mut choose = |candidates: &[(NodeId, LeaderRank, LogIndex)], ms: u64| {
            tracker.choose_leader(
                placement(0, 290),
                candidates.iter().copied(),
                BootTime(ms * 1000),
            )
        };
        let both = [(2, placement(0, 200), 0), (3, placement(0, 170), 0)];
        assert_eq!((choose(&both, 0), choose(&[], 9_000)), (None, None));
        assert_eq!((choose(&both, 10_000), choose(&both, 19_999)), (None, None));
        assert_eq!(
            (choose(&both, 20_000), choose(&both, 20_001)),
            (Some(3), None)
        );
        let lagging = [(3, placement(1, 170), PROMOTE_LAG_MAX + 1)];
        assert_eq!(
            (choose(&lagging, 30_000), choose(&lagging, 50_000)),
            (None, None)
        );
    }
}
