//! Decides whether another voter is better placed to be the leader. Performs no I/O.

use crate::raft::cluster::monitor::PROMOTE_LAG_MAX;
use crate::raft::peers::wire::Place;
use curfew_model::domain::{LogIndex, NodeId};
use curfew_platform::clock::BootTime;
use std::cmp::Reverse;

/// How long a voter must remain better placed before leadership is transferred to it.
const LASTING_MS: u64 = 10_000;
/// Transfer leadership only if write latency drops by at least this much, and by 20%. Otherwise,
/// leadership would bounce between similar voters.
const SAVING_MIN_US: u64 = 5_000;

/// Tracks which voter is better placed than the leader, and since when.
#[derive(Default)]
pub(crate) struct BetterPlace(Option<(NodeId, BootTime)>);

impl BetterPlace {
    /// Returns the voter that should take over, if any, given each reachable voter's placement and
    /// lag. Lagging voters are skipped, because the transfer would fail and block writes until the
    /// next election.
    pub(crate) fn choose_leader(
        &mut self,
        own: Place,
        others: impl Iterator<Item = (NodeId, Place, LogIndex)>,
        now: BootTime,
    ) -> Option<NodeId> {
        let others =
            others.filter_map(|(id, it, lag)| (lag <= PROMOTE_LAG_MAX).then_some((id, it)));
        let better: Vec<_> = others.filter(|(_, it)| is_better(*it, own)).collect();
        // Keep the tracked voter while it beats the leader, so that two similar voters do not keep
        // resetting the timer.
        self.0 = self.0.filter(|(id, _)| better.iter().any(|it| it.0 == *id));
        let rank = |(_, it): &(NodeId, Place)| (Reverse(it.priority), it.write_us);
        let (best, _) = better.into_iter().min_by_key(rank)?;
        let (_, since) = *self.0.get_or_insert((best, now));
        (now.ms_since(since) >= LASTING_MS).then(|| {
            self.0 = None;
            best
        })
    }
}

fn is_better(other: Place, own: Place) -> bool {
    let saves_time = own
        .write_us
        .zip(other.write_us)
        .is_some_and(|(own, other)| own.saturating_sub(other) >= SAVING_MIN_US.max(own / 5));
    other.priority > own.priority || other.priority == own.priority && saves_time
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(priority: u64, write_ms: u64) -> Place {
        Place {
            priority,
            write_us: Some(write_ms * 1000),
        }
    }

    #[test]
    fn priority_wins_and_small_savings_do_not() {
        assert!(is_better(place(1, 300), place(0, 100)));
        assert!(!is_better(place(0, 100), place(1, 300)));
        assert!(is_better(place(0, 80), place(0, 100)));
        assert!(!is_better(place(0, 81), place(0, 100)));
        assert!(!is_better(place(0, 0), place(0, 4)), "one region");
    }

    #[test]
    fn better_place_must_last() {
        let mut better = BetterPlace::default();
        let mut look = |others: &[(NodeId, Place, LogIndex)], ms: u64| {
            better.choose_leader(place(0, 290), others.iter().copied(), BootTime(ms * 1000))
        };
        let both = [(2, place(0, 200), 0), (3, place(0, 170), 0)];
        assert_eq!((look(&both, 0), look(&[], 9_000)), (None, None));
        assert_eq!((look(&both, 10_000), look(&both, 19_999)), (None, None));
        assert_eq!((look(&both, 20_000), look(&both, 20_001)), (Some(3), None));
        let lagging = [(3, place(1, 170), PROMOTE_LAG_MAX + 1)];
        assert_eq!(
            (look(&lagging, 30_000), look(&lagging, 50_000)),
            (None, None)
        );
    }
}
