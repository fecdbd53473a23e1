//! Detects a disk that is too slow for the cluster, based on how long committed entries wait to be
//! applied.
//!
//! A slow log sync on the leader delays nothing, because the other members also make entries
//! durable. However, applying stalls when the disk is so slow that too many rows are queued for the
//! tables, and every write through this leader then times out.

use curfew_model::domain::LogIndex;

/// An entry is slow if it stays unapplied for this many checks (2 s at 5 checks per second).
const LONG_WAIT_CHECKS: u32 = 10;

/// Tracks one committed entry at a time. It counts checks instead of elapsed time, so that a paused
/// machine is not mistaken for a slow disk.
#[derive(Default)]
pub(crate) struct DiskPace {
    /// The tracked entry's index, and the number of checks for which it has been unapplied.
    waiting: Option<(LogIndex, u32)>,
    /// The total number of checks spent on consecutive slow entries.
    slow_looks: u32,
}

impl DiskPace {
    /// Records a check and returns the number of checks for which the disk has been slow.
    pub(crate) fn count_slow_checks(&mut self, committed: LogIndex, applied: LogIndex) -> u32 {
        let Some((index, looks)) = self.waiting else {
            self.waiting = (committed > applied).then_some((committed, 1));
            return self.slow_looks;
        };
        let slow_looks = if looks < LONG_WAIT_CHECKS {
            0
        } else {
            self.slow_looks.saturating_add(looks)
        };
        if index <= applied {
            (self.waiting, self.slow_looks) = (None, slow_looks);
        } else {
            self.waiting = Some((index, looks.saturating_add(1)));
        }
        self.slow_looks.max(slow_looks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates entries that each take `checks` checks to apply, and returns the final count.
    fn after(pace: &mut DiskPace, waits: u64, looks: u32) -> u32 {
        for _ in 0..waits {
            (0..looks).for_each(|_| _ = pace.count_slow_checks(2, 1));
            pace.count_slow_checks(2, 2);
        }
        pace.count_slow_checks(2, 2)
    }

    #[test]
    fn only_lasting_slowness_adds_up() {
        let mut pace = DiskPace::default();
        assert_eq!(after(&mut pace, 100, 9), 0);
        assert_eq!(after(&mut pace, 3, 10), 30);
        assert_eq!(
            after(&mut pace, 1, 1),
            0,
            "one short wait shows that the disk works"
        );
    }

    #[test]
    fn hanging_disk_is_slow_before_it_answers() {
        let mut pace = DiskPace::default();
        (0..20).for_each(|_| _ = pace.count_slow_checks(2, 1));
        assert_eq!(pace.count_slow_checks(2, 1), 20);
    }

    #[test]
    fn idle_disk_keeps_its_judgement() {
        let mut pace = DiskPace::default();
        assert_eq!(after(&mut pace, 1, 20), 20);
        assert_eq!(
            (0..1_000).map(|_| pace.count_slow_checks(2, 2)).last(),
            Some(20)
        );
    }
}
